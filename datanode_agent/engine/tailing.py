"""Tailing another node's lane while its owner still serves: one reader per lane for all regions that prepare."""

import asyncio
from collections.abc import Callable, Mapping

import structlog

from datanode_agent.core.memory import MemoryBudget
from datanode_agent.core.replay import Demux
from datanode_agent.engine.context import Context
from datanode_agent.engine.opening import OpenFailed
from datanode_agent.engine.waiting import Changed
from datanode_agent.engine.warm import Warm
from groundwork.core.errors import StoreUnavailable, Trimmed
from groundwork.core.ids import Lane

log = structlog.get_logger()
POLL_SLOWDOWN_MAX = 20  # an idle lane is looked at this many times less often
YIELD_ENTRIES = 500  # other work runs after so many: about a millisecond
PIECE_ENTRIES, PIECE_BYTES = 4_000, 4 << 20  # after so much its readers get what was found


def no_room(memory: MemoryBudget) -> OpenFailed:
    """The reason of a preparation that is given up for want of memory."""
    return OpenFailed(
        "memory_budget",
        f"this datanode has no room for the rows that it would take over: {memory.used_bytes:,} of"
        f" {memory.limit_bytes:,} bytes are used, {memory.tailed_bytes:,} of them by regions on their way here;"
        " move fewer at a time, flush, or raise memory_budget_bytes",
    )


class LaneTail:
    """Reads one lane to its present end, over and over, into the warm rows of its members."""

    def __init__(self, context: Context, lane: Lane, give_way: Callable[[], None]) -> None:
        self.lane = lane
        self.progress = Changed()  # a look at the lane found nothing more, or a member was lost
        self.broke = Changed()  # a member was lost
        self._context = context
        self._give_way = give_way
        self._expected: set[int] = set()
        self._nobody_expected = Changed()
        self._members: dict[int, Warm] = {}
        self._joining: dict[int, Warm] = {}
        self._lags_ms: dict[int, float] = {}
        self._lost: set[int] = set()
        self._no_room: dict[int, OpenFailed] = {}
        self._failure: Exception | None = None
        self._position = 0
        self._task: asyncio.Task[None] | None = None

    def expect(self, region_id: int) -> None:
        """It will join, once its manifest has been read: one pass of the lane is for all who do."""
        self._expected.add(region_id)

    async def _all_here(self) -> None:
        """Wait for those that are expected, as long as one after another comes."""
        left = 0
        while self._expected and len(self._expected) != left:
            left = len(self._expected)
            await self._nobody_expected.within(self._context.clock, self._context.config.manifest_wait_ms)

    def _came(self, region_id: int) -> None:
        self._expected.discard(region_id)
        if not self._expected:
            self._nobody_expected.notify()

    def reads(self, region_id: int) -> bool:
        """Whether it has joined, and was not lost since."""
        return region_id in self._members or region_id in self._joining

    def join(self, region_id: int, warm: Warm, lag_ms: float) -> None:
        """Collect this region's entries from warm.start on, each at most so much later than it can be read."""
        self._came(region_id)
        self._lost.discard(region_id)
        self._no_room.pop(region_id, None)
        self._joining[region_id] = warm
        self._lags_ms[region_id] = lag_ms
        if self._task is None or self._task.done():
            self._failure = None
            self._task = asyncio.get_running_loop().create_task(self._run(), name=f"tail {self.lane}")

    def leave(self, region_id: int) -> None:
        """Stop collecting; what was collected stays with its owner."""
        self._came(region_id)
        self._members.pop(region_id, None)
        self._joining.pop(region_id, None)
        self._lags_ms.pop(region_id, None)

    def caught_up(self, region_id: int) -> bool:
        """Whether it has seen the end of the lane at least once."""
        return region_id in self._members

    def lost(self, region_id: int) -> bool:
        """The lane was trimmed beyond what it had: it must start again from a newer manifest.

        Raises what ended the tail for all, Damaged where the lane cannot be read; OpenFailed where memory ended it.
        """
        if region_id in self._no_room:
            raise self._no_room.pop(region_id)
        if self._failure is not None:
            raise self._failure
        return region_id in self._lost

    @property
    def idle(self) -> bool:
        """Nobody needs it."""
        return not self._members and not self._joining and not self._expected

    def close(self) -> None:
        """Stop reading."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        try:
            await self._follow()
        except Exception as error:  # noqa: BLE001  the members' own tasks raise it: each region fails, and says why
            self._failure = error
            self._members, self._joining = {}, {}
            self._tell_lost()

    def _tell_lost(self) -> None:
        self.progress.notify()
        self.broke.notify()

    async def _follow(self) -> None:
        wait_ms = 0.0
        while not self.idle:
            try:
                moved = await self._look()
            except StoreUnavailable as error:
                log.warning("tail_waits", lane=str(self.lane), why=str(error))
                moved = False
            except Trimmed as error:
                log.info("tail_trimmed", lane=str(self.lane), why=str(error))
                self._lost |= {*self._members, *self._joining}
                self._members, self._joining, moved = {}, {}, True
                self.broke.notify()
            self.progress.notify()
            poll_ms = max(self._context.config.tail_poll_ms, min(self._lags_ms.values(), default=0.0))
            wait_ms = poll_ms if moved else min(max(2 * wait_ms, poll_ms), poll_ms * POLL_SLOWDOWN_MAX)
            await self._context.clock.sleep(wait_ms)

    async def _look(self) -> bool:
        await self._all_here()
        joining = dict(self._joining)
        if joining:
            lowest = min(w.start for w in joining.values())
            if not self._members:
                self._position = lowest
                await self._read(joining, None)
            else:
                if lowest < self._position:
                    await self._read(joining, self._position)
            await self._read_past_gaps(joining)
            for region_id, warm in joining.items():
                if self._joining.get(region_id) is warm:
                    del self._joining[region_id]
                    warm.until = max(warm.until, self._position)
                    self._members[region_id] = warm
            return True
        if not self._members:
            return False
        before = self._position
        await self._read(self._members, None)
        return self._position > before

    async def _read_past_gaps(self, joining: dict[int, Warm]) -> None:
        """A deleted object looks like the end. A move that needs it starts again, and so waits for a flush."""
        moving = {region_id: warm for region_id, warm in joining.items() if self._lags_ms.get(region_id) == 0}
        end = await self._context.logs.end_behind(self.lane, self._position) if moving else None
        while moving and end:
            try:
                await self._read(moving, end)
            except Trimmed as error:
                log.warning("move_needs_flush", lane=str(self.lane), why=str(error))
                gap = error.gone.start if error.gone else end
                for region_id in [r for r, warm in moving.items() if max(warm.start, warm.until) <= gap]:
                    if self._joining.get(region_id) is moving.pop(region_id):
                        del self._joining[region_id]
                        self._lost.add(region_id)
                self._tell_lost()
            else:
                return

    async def _read(self, into: dict[int, Warm], end: int | None) -> None:
        """Add the entries from the members' own places on, piece by piece: what was read stays if it breaks off."""
        into = dict(into)
        demux = _demux(into)
        position = demux.start if end is not None else max(self._position, demux.start)
        memory, counted, due = self._context.memory, 0, YIELD_ENTRIES
        self._make_room(into, demux)
        try:
            async for chunk in self._context.logs.read(self.lane, position, end):
                demux.feed(chunk)
                memory.tail(demux.held_bytes - counted)
                self._make_room(into, demux)
                counted = demux.held_bytes
                position = max(position, chunk.position + 1)
                if demux.entries >= due:
                    due = demux.entries + YIELD_ENTRIES
                    await asyncio.sleep(0)
                if (demux.entries >= PIECE_ENTRIES or demux.bytes >= PIECE_BYTES) and not demux.damage:
                    memory.end_tail(counted)
                    _deliver(into, demux, position)
                    demux, counted, due = _demux(into), 0, YIELD_ENTRIES
        finally:
            memory.end_tail(counted)
        if end is None:
            self._position = max(self._position, position)
        _deliver(into, demux, position)

    def _make_room(self, into: dict[int, Warm], demux: Demux) -> None:
        """Past the memory budget the region that holds most is given up: it says why, and its owner goes on."""
        memory = self._context.memory
        if memory.crowded and not all(self._lags_ms.values()):  # who allows no lag is a planned move
            self._give_way()
        if not memory.crowded:
            return
        # One that left is being opened with what it has, up to where it has read.
        mine = [r for r, warm in into.items() if warm in (self._members.get(r), self._joining.get(r))]
        for region_id in sorted(mine, key=lambda r: into[r].size_bytes + demux.held_by(r), reverse=True):
            if not memory.crowded:
                return
            self._no_room[region_id] = no_room(memory)
            self.leave(region_id)
            into.pop(region_id).drop()
            memory.end_tail(demux.give_up(region_id))
            memory.gave_up()
            self._tell_lost()  # now: with nobody left, this tail may be closed before it has read on


def _demux(into: Mapping[int, Warm]) -> Demux:
    """To collect what these have not read yet. As copies: a view would keep the rows of other regions, too."""
    return Demux({region_id: max(w.start, w.until) for region_id, w in into.items()}, copies=True)


def _deliver(into: Mapping[int, Warm], demux: Demux, position: int) -> None:
    """Each takes its entries below `position`."""
    for region_id, warm in into.items():
        if demux.damage or demux.held_by(region_id):  # of thousands of regions, few have news at each look
            warm.take(demux.take(region_id, 0, 1 << 63))
        warm.until = max(warm.until, position)


class Tails:
    """One per lane."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._lanes: dict[Lane, LaneTail] = {}
        self.give_way: Callable[[], None] = lambda: None  # what is only read ahead goes before a move is given up

    def of(self, lane: Lane) -> LaneTail:
        """The tail of a lane."""
        if lane not in self._lanes:
            self._lanes[lane] = LaneTail(self._context, lane, self.give_way)
        return self._lanes[lane]

    def leave(self, region_id: int) -> None:
        """The region prepares no more."""
        for lane, tail in list(self._lanes.items()):
            tail.leave(region_id)
            if tail.idle:
                tail.close()
                del self._lanes[lane]

    def close(self) -> None:
        """Stop all."""
        for tail in self._lanes.values():
            tail.close()
        self._lanes.clear()
