"""What changed since a stream last looked: keys, coalesced and bounded, instead of a queue of messages.

A slow reader costs a set of keys, never a growing queue; beyond the limit it is told to begin with a new snapshot.
The reader computes what it sends from the state as it is then, so it can only be newer than the change it was told of.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

from groundwork.core import probes as marks
from groundwork.runtime.clock import rest

K = TypeVar("K")
KEYS_MAX = 20_000
QUIET_S = 1.0  # an empty message at least so often, so that a reader can tell a dead stream from a quiet one
HURRY = 5  # times as many readers get a turn once one has waited for QUIET_S, or it would give up and begin again


async def woken(event: asyncio.Event, within_s: float) -> None:
    """Until it is set, also after so long. Thousands of streams wait so each second; a timeout costs far more."""
    timer = asyncio.get_running_loop().call_later(within_s, event.set)
    try:
        await event.wait()
    finally:
        timer.cancel()


class Slices:
    """What is much work for the loop is done in slices, a few in each turn of it, however many readers have some left.

    After a cold start every frontend asks for all routes, and heartbeats are not to wait for that.
    """

    def __init__(self, in_a_turn: int = 1, allowed: asyncio.Event | None = None) -> None:
        """Nobody gets a turn while `allowed` is not set."""
        self._in_a_turn, self._allowed = in_a_turn, allowed
        self._waiting: deque[tuple[float, asyncio.Future[None]]] = deque()  # each with the time since when
        self._admitting: asyncio.Task[None] | None = None

    async def next(self) -> None:
        """Wait for a turn."""
        loop = asyncio.get_running_loop()
        turn = loop.create_future()
        self._waiting.append((loop.time(), turn))
        if self._admitting is None or self._admitting.done():
            self._admitting = loop.create_task(self._admit(), name="slices")
        await turn

    async def _admit(self) -> None:
        while self._waiting:
            if self._allowed is not None:
                await self._allowed.wait()
            is_overdue = asyncio.get_running_loop().time() - self._waiting[0][0] > QUIET_S
            for _ in range(min(len(self._waiting), self._in_a_turn * (HURRY if is_overdue else 1))):
                _, turn = self._waiting.popleft()
                if not turn.done():
                    turn.set_result(None)
            await asyncio.sleep(0)


class Feed(Generic[K]):
    """The changed keys of one reader."""

    def __init__(self, keys_max: int = KEYS_MAX) -> None:
        self._keys: set[K] = set()
        self._keys_max = keys_max
        self._everything = True  # a stream begins with a snapshot
        self._event = asyncio.Event()

    def mark(self, keys: Iterable[K]) -> None:
        """These have changed."""
        if self._everything:
            self._event.set()
            return
        self._keys.update(keys)
        if len(self._keys) > self._keys_max:
            self.mark_everything()
        elif self._keys:
            self._event.set()

    def mark_everything(self) -> None:
        """The reader has to begin again with a snapshot."""
        marks.mark("feed_began_again")
        self._keys.clear()
        self._everything = True
        self._event.set()

    async def wait(self, timeout_ms: float) -> None:
        """Until something has changed, or for so long: then the caller says that the stream lives."""
        if self._everything or self._keys:
            return
        self._event.clear()
        await woken(self._event, timeout_ms / 1000)

    async def wait_quietly(self, phase_s: float) -> None:
        """Until something has changed, or it is time to say that nothing has."""
        await self.wait(1_000 * rest(QUIET_S, asyncio.get_running_loop().time() + phase_s))

    def take(self) -> set[K] | None:
        """The keys changed since the last take; None means everything."""
        keys, self._keys = self._keys, set()
        if self._everything:
            self._everything = False
            return None
        return keys


class Feeds(Generic[K]):
    """All the readers of one kind."""

    def __init__(self) -> None:
        self._feeds: dict[Feed[K], None] = {}  # in the order in which they were opened

    @contextmanager
    def reader(self) -> Iterator[Feed[K]]:
        """A feed while the stream is open."""
        feed: Feed[K] = Feed()
        self._feeds[feed] = None
        try:
            yield feed
        finally:
            del self._feeds[feed]

    def mark(self, keys: Iterable[K]) -> None:
        """These have changed."""
        if not self._feeds:
            return
        found = tuple(keys)
        if not found:
            return
        for feed in self._feeds:
            feed.mark(found)

    def mark_everything(self) -> None:
        """A snapshot replaced the state."""
        for feed in self._feeds:
            feed.mark_everything()

    def __len__(self) -> int:
        return len(self._feeds)
