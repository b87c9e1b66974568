"""Few flushes and merges run at once, since each holds its files in memory. A region that is stuck gives way."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Self, TypeVar

from datanode_agent.core.replay_pace import ReplayPace
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ports import Clock

T = TypeVar("T")
MANIFEST_MS_MAX = 5_000.0
# Small files may travel in the log of the stores, where writes of rows wait behind them.
SMALL_BYTES_MAX, SMALL_FLUSHES_MAX = 512 << 10, 16
# One more flush may run for each 2 ms that the store takes to answer. More than that would only hold up writes.
DISTANCE_MS = 2.0


class SmallFlushes:
    """The flushes that go on without a slot. Their files are made, and they only wait for the store."""

    def __init__(self, pace: ReplayPace) -> None:
        self._pace = pace
        self.sizes: list[int] = []

    def have_room(self, size: int) -> bool:
        """For one more, whose files have so many bytes."""
        places = min(SMALL_FLUSHES_MAX, self._pace.distance_ms // DISTANCE_MS)
        return len(self.sizes) < places and sum(self.sizes) + size <= SMALL_BYTES_MAX


class Slot:
    """Of one flush, merge or claim: a place in each of these."""

    def __init__(self, clock: Clock, *limits: asyncio.Semaphore) -> None:
        self._clock, self._limits = clock, limits
        self._held: list[asyncio.Semaphore] = []
        self._small: tuple[SmallFlushes, int] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.give_back()

    async def take(self) -> None:
        """Wait for it, unless it is held."""
        for limit in self._limits[len(self._held) :]:
            await limit.acquire()
            self._held.append(limit)

    async def attempt(self, request: Callable[[], Awaitable[T]]) -> T:
        """Its answer. Where the store fails, the wait for the next attempt holds no slot: it may never end."""
        await self.take()
        try:
            return await request()
        except StoreUnavailable:
            self.give_back()
            raise

    @contextmanager
    def waiting_for_manifest(self) -> Iterator[None]:
        """The put of a manifest cannot be given up, since it may land. A long wait for one holds no slot."""

        async def give_way() -> None:
            await self._clock.sleep(MANIFEST_MS_MAX)
            self.give_back()

        timer = asyncio.create_task(give_way(), name="slot gives way")
        try:
            yield
        finally:
            timer.cancel()

    def trade(self, small: SmallFlushes, size: int) -> None:
        """Give it back for a place among these, if they have room."""
        if small.have_room(size):
            self.give_back()
            small.sizes.append(size)
            self._small = small, size

    def give_back(self) -> None:
        """Whatever it holds."""
        if self._small is not None:
            (small, size), self._small = self._small, None
            small.sizes.remove(size)
        while self._held:
            self._held.pop().release()
