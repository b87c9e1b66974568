"""What watchers of routes are told: made and encoded once for all who have missed the same, however many they are.

A slow watcher costs the number up to which it has heard, never a growing queue; one that is too far behind is told
everything. What it is told is read from the state as it is then, so it can only be newer than the change.
"""

import asyncio
import heapq
import itertools
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import NamedTuple

from groundwork.protos.metasrv.v1 import routes_pb2
from groundwork.runtime.clock import rest
from metasrv.api.databases import databases_told
from metasrv.api.feeds import QUIET_S, Slices, woken
from metasrv.api.route_pieces import SnapshotPieces, piece_of
from metasrv.core.machine import Machine, names_too_many
from metasrv.core.replicated.audit import Outcome
from metasrv.core.replicated.routes import told_of

CHANGES_MAX = 4_096
SHARED_MAX = 8
TOLD_IN_A_TURN = 10  # watchers: what is encoded already takes some 40 µs for each
WORK_IN_EVENT_MAX = 1_000  # routes and columns: some 5 ms
WORK_IN_SNAPSHOT_MAX = 200  # a snapshot may take seconds, so its events are smaller: heartbeats wait for each
NEW_OWNERS_S = 0.25  # so long is left for deciding who gets regions that were lost, before anybody hears of them


class Told(NamedTuple):
    """An event as it is sent. What is for one watcher alone can be encoded behind it: the other side merges the two."""

    revision: int
    more: bool
    body: bytes


def _encoded(event: routes_pb2.RoutesEvent, pieces: Sequence[bytes] = ()) -> Told:
    return Told(event.revision, event.more, b"".join((event.SerializeToString(), *pieces)))


Events = Iterator[Told]


class _Shared:
    """Events that are made when the first watcher comes to them."""

    def __init__(self, events: Events) -> None:
        self._events, self._made = events, list[Told]()

    def __iter__(self) -> Events:
        for index in itertools.count():
            if index == len(self._made):
                made = next(self._events, None)
                if made is None:
                    return
                self._made.append(made)
            yield self._made[index]


class RouteNews:
    """See the module docstring."""

    def __init__(self, machine: Machine, changes_max: int = CHANGES_MAX) -> None:
        self._machine, self._changes_max = machine, changes_max
        self._changes: deque[Outcome] = deque()
        self._named = 0  # regions, by these
        self._complete_from = 0  # every change after this revision is among them
        self._shared: dict[int, _Shared] = {}  # the last ones, by the revision of the first change that is in each
        self._waiting: dict[asyncio.Event, None] = {}  # in the order in which they came
        self._all_owned = asyncio.Event()  # or regions have been without an owner for NEW_OWNERS_S
        self._turns = Slices(TOLD_IN_A_TURN, self._all_owned)
        self._snapshot_turns = Slices(TOLD_IN_A_TURN, self._all_owned)  # what is new does not wait behind snapshots
        self._snapshot: Callable[[], SnapshotPieces | None] = lambda: None  # its pieces go with its last reader
        self._lost = False
        self._patience: asyncio.TimerHandle | None = None
        self._all_owned.set()
        machine.subscribe(self._applied)

    def _applied(self, revision: int, outcome: Outcome) -> None:
        lost, self._lost = self._lost, bool(self._machine.state.lost)
        if lost and not self._lost:
            self._go_on()
        elif self._lost and not lost:
            self._all_owned.clear()
            self._patience = asyncio.get_running_loop().call_later(NEW_OWNERS_S, self._go_on)
        if pieces := self._snapshot():
            pieces.applied(outcome)
        if outcome.kind == "restored":
            self._changes.clear()
            self._named = 0
            self._shared.clear()
            self._complete_from, self._snapshot = revision, lambda: None
        elif outcome.regions or outcome.tables or outcome.databases:
            self._changes.append(outcome)
            self._named += len(outcome.regions)
            while len(self._changes) > self._changes_max or names_too_many(self._named, self._machine.state):
                oldest = self._changes.popleft()
                self._complete_from, self._named = oldest.revision, self._named - len(oldest.regions)
        else:
            return
        if self._all_owned.is_set():
            self.wake()

    def _go_on(self) -> None:
        if self._patience is not None:
            self._patience.cancel()
        self._all_owned.set()
        self.wake()

    @property
    def last_change(self) -> int:
        """The revision of the last change that watchers are told of."""
        return self._changes[-1].revision if self._changes else self._complete_from

    def wake(self) -> None:
        """Let all who wait look again."""
        for event in self._waiting:
            event.set()

    async def wait(self, since: int, phase_s: float = 0.0) -> None:
        """Until there is a change after a revision, or it is time to say that there is none."""
        if since < self.last_change:
            return
        event = asyncio.Event()
        self._waiting[event] = None
        try:
            await woken(event, rest(QUIET_S, asyncio.get_running_loop().time() + phase_s))
        finally:
            del self._waiting[event]

    async def told(self, since: int) -> AsyncIterator[Told]:
        """What has changed after a revision; for 0 everything there is. In slices, so that it stalls nobody.

        Later slices may be newer than the revision that they name; what changed meanwhile is told again after that.
        """
        missed = self._missed(since)
        if missed == []:
            yield _encoded(routes_pb2.RoutesEvent(revision=self._machine.state.revision))
            return
        turns = self._snapshot_turns if missed is None else self._turns
        await turns.next()  # a thousand watchers are not told before the leader may decide more
        for event in self._news_since(since):
            yield event
            if event.more:
                await turns.next()

    def _news_since(self, since: int) -> Events:
        missed = self._missed(since)
        if missed is None:
            return self._events(None)
        # What came since these were made follows in others, which are again the same for all who have heard these.
        shared = self._shared.get(missed[0].revision)
        if shared is None:
            shared = self._shared[missed[0].revision] = _Shared(self._events(missed))
            while len(self._shared) > SHARED_MAX:
                del self._shared[next(iter(self._shared))]
        return iter(shared)

    def _missed(self, since: int) -> list[Outcome] | None:
        """None where it is everything."""
        if not since or since < self._complete_from:
            return None
        found: list[Outcome] = []
        for outcome in reversed(self._changes):
            if outcome.revision <= since:
                break
            found.append(outcome)
        return found[::-1]

    def _events(self, missed: Sequence[Outcome] | None) -> Events:
        """What these changes have come to; None for everything."""
        state = self._machine.state
        revision, is_all = state.revision, missed is None
        if missed is None:
            pieces = self._snapshot() or SnapshotPieces()
            self._snapshot = weakref.ref(pieces)
            told, encode, work_max = told_of(state, list(state.tables)), pieces.piece_of, WORK_IN_SNAPSHOT_MAX
        else:
            tables = {table_id for outcome in missed for table_id in outcome.tables}
            told = told_of(state, sorted(tables), heapq.merge(*(outcome.regions for outcome in missed)))
            encode, work_max = piece_of, WORK_IN_EVENT_MAX
        databases = databases_told(state) if missed is None or any(o.databases for o in missed) else []
        event = routes_pb2.RoutesEvent(revision=revision, snapshot=is_all, databases=databases)
        bodies, work = list[bytes](), 0
        for one in told:
            piece = encode(state, one)
            if bodies and work + piece.work > work_max:
                event.more = True
                yield _encoded(event, bodies)
                event, bodies, work = routes_pb2.RoutesEvent(revision=revision, snapshot=is_all), [], 0
            bodies.append(piece.body)
            work += piece.work
        yield _encoded(event, bodies)
