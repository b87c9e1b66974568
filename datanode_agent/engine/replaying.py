"""One seal and one replay pass per dead lane, for all the regions that this node takes over from it.

Regions are expected as soon as their orders are here; each says where its replay begins once it has read its
manifest, before it claims. The pass starts when all have spoken, or when the slow ones have had their time: those get
a pass of their own later. It does not wait for the seal, but ends there. A region takes its rows after its own claim.

A pass holds no more than the memory budget has room for. It puts off the regions that do not fit: these share the next
pass, once flushes have made room. A region always gets all of a stay from one pass, or nothing.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable

import structlog

from datanode_agent.core.replay import Demux, Found
from datanode_agent.engine.context import Context
from datanode_agent.engine.waiting import Changed
from groundwork.core.errors import Trimmed
from groundwork.core.ids import Lane
from groundwork.runtime.outcomes import outcome_of, outcome_seen
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
SHARED_PASSES = 2  # that may meet a trimmed part, before each region reads for itself
YIELD_CHUNKS = 64  # other work runs after so many chunks
ROOM_WAIT_MS = 10_000.0  # where nothing is freed for so long the next pass begins: the rows may never be flushed


class LaneReplay:
    """One lane of somebody else. `all_held` tells how many bytes the passes of all lanes hold."""

    def __init__(self, context: Context, lane: Lane, all_held: Callable[[], int]) -> None:
        self.lane = lane
        self.end: int | None = None  # once it is sealed
        self.seal_ms = 0.0
        self.users: set[int] = set()  # the regions that asked for it, and have not left
        self.held: list[Demux] = []  # of the shared passes, until their regions have left
        self.is_read_first = False  # its regions claim only once they have read it
        self._context = context
        self._all_held = all_held
        self._puts_off = False  # a pass had no room for all of its regions
        self._least_bytes = 0  # that a pass may hold: not 0 where flushes have made no room
        self._expected: set[int] = set()
        self._all_spoke = Changed()
        self._wanted: dict[int, tuple[int, int | None]] = {}
        self._passes: dict[int, asyncio.Task[Demux]] = {}
        self._begins: dict[int, tuple[int, int | None]] = {}
        self._seal: asyncio.Task[int] | None = None
        self._gathering: asyncio.Task[Demux] | None = None
        self._running: set[asyncio.Task[Demux]] = set()

    def expect(self, region_id: int) -> None:
        """This region is being opened, and may need the lane."""
        if region_id not in self._passes:
            self._expected.add(region_id)

    def skip(self, region_id: int) -> None:
        """It does not, or it failed."""
        self._expected.discard(region_id)
        if not self._expected:
            self._all_spoke.notify()

    def need(self, region_id: int, start: int, end: int | None) -> None:
        """It will need the lane from `start` on, up to `end` (None: the seal). Said before it claims."""
        known = self._begins.get(region_id)
        if known is not None and known[0] <= start and (known[1] is None or (end is not None and end <= known[1])):
            self.skip(region_id)
            return
        if known is not None:  # a region may have had several stays in this lane: one pass for all of them
            start = min(start, known[0])
            end = None if end is None or known[1] is None else max(end, known[1])
        self._begins[region_id] = (start, end)
        self._wanted[region_id] = (start, end)
        if self._gathering is None:
            self._gathering = asyncio.get_running_loop().create_task(self._gather(), name=f"replay {self.lane}")
            self._gathering.add_done_callback(outcome_seen)
            self._gathering.add_done_callback(self._running.discard)
            self._running.add(self._gathering)
        self._passes[region_id] = self._gathering
        self.skip(region_id)

    async def seal(self) -> int:
        """End the lane; its end. The caller knows that it is committed as over. One seal serves all."""
        return await outcome_of(self.begin_seal())

    def begin_seal(self) -> "asyncio.Task[int]":
        """The same, without waiting: it need not wait for the first manifest."""
        if self._seal is None or (self._seal.done() and (self._seal.cancelled() or self._seal.exception())):
            self._seal = asyncio.get_running_loop().create_task(self._do_seal(), name=f"seal {self.lane}")
            self._seal.add_done_callback(outcome_seen)
        return self._seal

    async def collect(self, region_id: int, start: int, end: int) -> Found:
        """The region's entries in [start, end). Raises Trimmed when some of them are gone."""
        if start >= end:
            self.skip(region_id)
            return Found()
        trimmed = 0
        while trimmed < SHARED_PASSES:
            self.need(region_id, start, end)
            shared = self._passes[region_id]
            served: Collection[int] = ()
            try:
                demux = await outcome_of(shared)
            except Trimmed:
                trimmed += 1
            else:
                if region_id in demux.regions:
                    return demux.take(region_id, start, end)
                served, self._puts_off = demux.regions, True
            if self._passes.get(region_id) is shared:
                self._gather_again(shared, served)
        # One region's loss must not stop the others of the pass. As copies: else each would keep the whole lane.
        return (await self._pass(Demux({region_id: start}, copies=True), end)).take(region_id, start, end)

    def _gather_again(self, ended: "asyncio.Task[Demux]", served: Collection[int]) -> None:
        """It had no room, or began where an old manifest said. The others say anew where they begin, once claimed."""
        for region_id in [one for one, task in self._passes.items() if task is ended and one not in served]:
            del self._passes[region_id], self._begins[region_id]
            self._expected.add(region_id)

    async def remains(self, region_id: int, start: int, end: int) -> tuple[Found, list[range]]:
        """What is left of the region's entries in [start, end), and the positions that are gone.

        Raises Trimmed where the log store cannot say which those are.
        """
        found, gone, left = Found(), list[range](), [(start, end)]
        while left:
            start, end = left.pop()
            if start >= end:
                continue
            try:
                found += (await self._pass(Demux({region_id: start}), end)).take(region_id, start, end)
            except Trimmed as error:
                if error.gone is None:
                    raise
                gap = range(max(start, error.gone.start), min(end, error.gone.stop))
                gone.append(gap)
                left += [(gap.stop, end), (start, gap.start)]
        return found, gone

    def leave(self, region_id: int) -> None:
        """It is open, or gave up."""
        self.users.discard(region_id)
        self.skip(region_id)
        self._passes.pop(region_id, None)
        for demux in self.held:
            demux.give_up(region_id)
        self._begins.pop(region_id, None)
        self._wanted.pop(region_id, None)

    def close(self) -> None:
        """Give up what runs."""
        for task in [*self._running, *([self._seal] if self._seal else [])]:
            task.cancel()

    async def _do_seal(self) -> int:
        began_ms = self._context.clock.now_ms()
        config = self._context.config

        def note(why: str) -> None:
            self._context.hindered(why)
            log.warning("seal_waits", lane=str(self.lane), why=why)

        end = await while_unavailable(
            self._context.clock, config.retry_ms, config.retry_ms_max, lambda: self._context.logs.seal(self.lane), note
        )
        self.end, self.seal_ms = end, self._context.clock.now_ms() - began_ms
        log.info("lane_sealed", lane=str(self.lane), end=end, took_ms=round(self.seal_ms, 1))
        return end

    async def _gather(self) -> Demux:
        if self._puts_off:
            await self._room()
        # As long as one after another speaks it is worth waiting: a pass for all costs as much as a pass for one.
        left = len(self._expected)
        while self._expected:
            if await self._all_spoke.within(self._context.clock, self._context.config.manifest_wait_ms):
                break
            if len(self._expected) == left:
                break
            left = len(self._expected)
        await asyncio.sleep(0)  # those that speak in this very turn
        wanted, self._wanted, self._gathering = self._wanted, {}, None
        ends = [end for _, end in wanted.values()]
        end = None if None in ends else max(e for e in ends if e is not None)
        # A failover takes most of a lane. Regions that move take little of it, since they move a few at a time.
        copies = self._seal is None
        demux = Demux({region: start for region, (start, _) in wanted.items()}, copies or self._puts_off)
        self.held = [*(other for other in self.held if other.regions), demux]
        try:
            return await self._pass(demux, end)
        except Trimmed:
            demux.start_over()  # nobody will take what it has
            raise

    async def _room(self) -> None:
        """Wait until flushes have brought the memory back within its budget, for as long as they free any of it.

        Else the next pass may hold as much as is used already, so that only few such waits follow.
        """
        clock, memory = self._context.clock, self._context.memory
        log.info("replay_put_off", lane=str(self.lane), used_bytes=memory.used_bytes, budget_bytes=memory.limit_bytes)
        lowest, until_ms = self._used_bytes(), clock.now_ms() + ROOM_WAIT_MS
        while (used := self._used_bytes()) > memory.limit_bytes and clock.now_ms() < until_ms:
            if used < lowest:
                lowest, until_ms = used, clock.now_ms() + ROOM_WAIT_MS
            await clock.sleep(self._context.config.retry_ms)
        self._least_bytes = used if used > memory.limit_bytes else 0

    def _used_bytes(self) -> int:
        """With the rows that wait for their claims, where those come last. Elsewhere that would slow a failover."""
        return self._context.memory.used_bytes + (self._all_held() if self.is_read_first else 0)

    async def _pass(self, demux: Demux, end: int | None) -> Demux:
        """Read what `demux` collects, up to `end` or to the seal. What is there already is read while that is put."""
        config = self._context.config

        def note(why: str) -> None:
            self._context.hindered(why)
            log.warning("replay_waits", lane=str(self.lane), why=why)

        async def read() -> Demux:
            demux.start_over()
            began_ms = self._context.clock.now_ms()
            start, until = demux.start, self.end if end is None else end
            if until is None:
                start = await self._feed(demux, start, None)
                until = await self.seal()
            await self._feed(demux, start, until)
            self._measured(demux, self._context.clock.now_ms() - began_ms)
            return demux

        return await while_unavailable(self._context.clock, config.retry_ms, config.retry_ms_max, read, note)

    async def _feed(self, demux: Demux, start: int, end: int | None) -> int:
        """The chunks from `start` on, up to `end` or to what is there now; where to go on."""
        async for chunk in self._context.logs.read(self.lane, start, end):
            demux.feed(chunk)
            start = chunk.position + 1
            if demux.chunks % YIELD_CHUNKS == 0:
                await asyncio.sleep(0)
            size = demux.size_bytes
            room = max(self._least_bytes, self._context.memory.replay_room(self._all_held() - size))
            if size > room:
                if not demux.copies:
                    break
                demux.shrink(room)
        else:
            return start
        demux.copies = True  # a region that is put off frees nothing while others look into the same chunks
        demux.start_over()
        return await self._feed(demux, demux.start, end)

    def _measured(self, demux: Demux, took_ms: float) -> None:
        context = self._context
        context.metrics.replayed_bytes.inc(demux.bytes)
        if demux.damage:
            context.metrics.lane_damage.inc(len(demux.damage))
        log.info(
            "lane_read", lane=str(self.lane), start=demux.start, chunks=demux.chunks, entries=demux.entries,
            bytes=demux.bytes, damaged=len(demux.damage), took_ms=round(took_ms, 1),
        )  # fmt: skip


class Replays:
    """All lanes that are being replayed."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._lanes: dict[Lane, LaneReplay] = {}
        self._asked: defaultdict[int, list[LaneReplay]] = defaultdict(list)  # by region

    def of(self, lane: Lane, region_id: int) -> LaneReplay:
        """The one of a lane; it is kept while any region opens that asked for it."""
        replay = self._lanes.get(lane)
        if replay is None:
            replay = self._lanes[lane] = LaneReplay(self._context, lane, self._held_bytes)
        if region_id not in replay.users:
            replay.users.add(region_id)
            self._asked[region_id].append(replay)
        return replay

    def _held_bytes(self) -> int:
        return sum(demux.size_bytes for replay in self._lanes.values() for demux in replay.held)

    def ends_of(self, lanes: Iterable[Lane]) -> dict[Lane, int]:
        """Of those among them that were sealed here already."""
        return {lane: end for lane in lanes if lane in self._lanes and (end := self._lanes[lane].end) is not None}

    def forget(self, region_id: int) -> None:
        """A region is open, or gave up: a lane that nobody uses is let go, with what was read of it."""
        for replay in self._asked.pop(region_id, ()):
            replay.leave(region_id)
            if not replay.users:
                self._lanes.pop(replay.lane).close()

    def close(self) -> None:
        """Give up everything."""
        for region_id in list(self._asked):
            self.forget(region_id)
