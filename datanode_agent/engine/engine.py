"""The region engine of one datanode: lanes, regions, and the orders of metasrv carried out on them.

Everything runs on one event loop; heavy work goes through the Workers port. See docs/regions.md.
"""

import asyncio
import math
import operator
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

import structlog
from prometheus_client import CollectorRegistry

from datanode_agent.core.losses import way_on
from datanode_agent.core.memory import MemoryBudget
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.admission import Admission
from datanode_agent.engine.config import EngineConfig
from datanode_agent.engine.context import Context, LeaseView
from datanode_agent.engine.departed import Departed
from datanode_agent.engine.flushing import NotOwned
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.manifests import Fenced
from datanode_agent.engine.metrics import EngineMetrics
from datanode_agent.engine.orders import OrderExecutor
from datanode_agent.engine.region import COMPLETE, Region
from datanode_agent.engine.scanning import Scanner
from datanode_agent.engine.sst import Undecodable
from datanode_agent.engine.upkeep import Upkeep
from datanode_agent.engine.writing import Writer
from groundwork.core.check import require
from groundwork.core.errors import Damaged, Lost, NotFound, StoreUnavailable
from groundwork.core.heartbeat import Expected, Heartbeat, LaneHealth
from groundwork.core.ids import Lane
from groundwork.core.large_writes import Write
from groundwork.core.orders import Orders
from groundwork.core.ports import Clock, LogStore, ObjectStore, Workers
from groundwork.core.reports import Report
from groundwork.core.table import Table
from groundwork.protos.datanode.v1 import datanode_pb2

log = structlog.get_logger()
__all__ = ["Engine", "EngineConfig"]


class Engine:
    """See the module docstring. Methods are called on the loop, except where they say otherwise."""

    def __init__(
        self,
        *,
        node_id: str,
        store: ObjectStore,
        logs: LogStore,
        clock: Clock,
        workers: Workers,
        config: EngineConfig,
        lease: LeaseView,
        report: Callable[[Report], None],
        registry: CollectorRegistry | None = None,
        crashed: Callable[[BaseException], None] = lambda _: None,
        is_standalone: bool = False,
    ) -> None:
        """`crashed` is told of a defect behind which the process must not go on."""
        self.stores_unreached: tuple[str, ...] = ()  # the agent sets it, for the heartbeat
        self._crashed = crashed
        self._context = Context(
            node_id, store, logs, clock, workers, config, lease, report, EngineMetrics(registry),
            MemoryBudget(config.memory_budget_bytes), is_standalone,
        )  # fmt: skip
        self._regions: dict[int, Region] = {}
        self._departed = Departed()
        self._revision = 0
        self._running = False
        self._assemble()

    def _assemble(self) -> None:
        """The parts of one incarnation."""
        context = self._context
        self._orders = OrderExecutor(context, self._regions, self._departed)
        admission = self._admission = Admission(context, self._regions, self._departed, self._orders.arrived)
        self._writer = Writer(context, admission, self._orders.flusher)
        self._upkeep = Upkeep(context, self._regions, self._orders.flusher, self._crashed, self._orders.file_lost)
        self._scanner = Scanner(context, admission, self._orders.file_lost, self._upkeep.freed_much)

    # ---------------------------------------------------------------- life

    async def start(
        self, incarnation: int, lanes: int,
        trying: Callable[[Callable[[], Awaitable[None]]], Awaitable[None]] = operator.call,
    ) -> None:  # fmt: skip
        """Open this incarnation's lane writers (their OPEN marks) and begin. Raises LaneError, StoreUnavailable.

        `trying` is given the attempt to open each lane, and may repeat it.
        """
        require(not self._running, "the engine is started already")
        context = self._context
        context.incarnation = incarnation
        context.lanes.clear()
        for index in range(lanes):
            lane = Lane(context.node_id, incarnation, index)
            own = OwnLane(lane, context.logs, context.clock, context.metrics, self._orders.lane_sealed)
            context.lanes[index] = own
        await asyncio.gather(*(trying(own.open) for own in context.lanes.values()))
        self._running = True
        self._upkeep.start()
        self._upkeep.keep(self._orders.dropped.run(), "dropped")
        budget_bytes = self._context.config.memory_budget_bytes
        log.info("engine_started", incarnation=incarnation, lanes=lanes, memory_budget_bytes=budget_bytes)

    def admit(self, lanes: Sequence[int], level: int = 1) -> None:
        """A grant that was asked for after OPEN was durable named these lanes: their appends may be acknowledged."""
        self._context.level = level
        for index in lanes:
            if index in self._context.lanes:
                self._context.lanes[index].admit(level)

    async def stop(self, flush: bool) -> None:
        """End cleanly; with `flush`, every serving region is flushed first. Lanes are closed, not sealed."""
        if flush:
            await self.flush([])
        await self._end()
        await asyncio.gather(*(lane.close() for lane in self._context.lanes.values()), return_exceptions=True)

    async def abandon(self) -> None:
        """This incarnation was superseded: close every region at once and forget all. start() may follow."""
        lanes = list(self._context.lanes.values())
        await self._end()
        self._context.lanes.clear()
        self._context.tables.clear()  # a new generation of metasrv may have lost the newest version of one
        self._revision = 0
        self._departed.clear()
        self._assemble()
        # What is still in flight belongs to lanes that are over: nobody waits for it.
        for lane in lanes:
            self._upkeep.spawn(lane.close(), f"close {lane.lane}")
        await asyncio.sleep(0)  # these tasks begin: one that is cancelled before that would leave its writer running

    async def _end(self) -> None:
        self._running = False
        for lane in self._context.lanes.values():
            lane.shut()
        await self._orders.close()
        await self._upkeep.close()
        await self._orders.flusher.close()
        self._admission.close()

    # ---------------------------------------------------------------- orders

    def apply(self, told: Orders) -> None:
        """Take orders: idempotent, at once; work goes on in tasks. Older revisions, epochs and attempts are ignored.

        Returns when every region that was taken away or stopped refuses writes already.
        """
        if not self._running or told.revision < self._revision:
            return
        self._revision = told.revision
        if told.orders or told.trims:  # a quiet stream says only that it lives
            self._context.used()
        self.learn(told.tables)
        self._orders.apply(told)
        self._upkeep.trims.forget([order.lane for order in told.trims if order.finished])
        for order in told.trims:
            self._upkeep.trims.trim(order.lane, order.below)

    def read_ahead(self, expected: Sequence[Expected]) -> None:
        """Begin to read regions that this node may be given soon, by the lane of their quiet owner."""
        if self._running:
            if expected:  # each beat is answered, mostly with none
                self._context.used()
            self._orders.ahead.expect(expected)

    @property
    def used_ms(self) -> float:
        """When somebody last wrote, read, or had something opened here."""
        return self._context.used_ms

    def prove(self) -> None:
        """Something hangs somewhere: show for a while that all works here, also where nobody uses it."""
        self._context.doubted_ms = self._context.clock.now_ms()

    def learn(self, tables: Sequence[Table]) -> None:
        """Keep the schemas of tables, each unless a newer one is known."""
        for table in tables:
            self._context.learn(table)
        if tables:
            self._context.tables_changed.notify()

    # ---------------------------------------------------------------- data

    async def write(
        self, writes: Sequence[Write], deadline_ms: float, counts: Callable[[], bool] = lambda: True
    ) -> list[datanode_pb2.RegionOutcome]:
        """Write rows; one outcome per write, in order. `deadline_ms` is what is left of the caller's patience.

        Nothing is written any more once `counts` says no.
        """
        self._context.used()
        outcomes = await self._writer.write(writes, deadline_ms, counts)
        self._orders.ahead.give_way()
        if self._context.memory.pressed or self._upkeep.rests:
            self._upkeep.nudge()
        return outcomes

    def scan(self, request: datanode_pb2.ScanRequest, deadline_ms: float) -> AsyncIterator[datanode_pb2.ScanReply]:
        """Rows of one region as pieces of one Arrow IPC stream; or a refusal, also in the middle of it."""
        self._context.used()
        return self._scanner.scan(request, deadline_ms)

    async def flush(self, region_ids: Sequence[int], merge: bool = False) -> list[datanode_pb2.RegionOutcome]:
        """Flush these regions now (none given: all that this node owns), and with `merge` merge their files."""
        chosen = region_ids or [r.region_id for r in self._regions.values() if r.state in COMPLETE]
        return list(await asyncio.gather(*(self._flush(region_id, merge) for region_id in chosen)))

    async def _flush(self, region_id: int, merge: bool) -> datanode_pb2.RegionOutcome:
        outcome = datanode_pb2.RegionOutcome(region_id=region_id, outcome=datanode_pb2.NOT_OWNER)
        region = self._regions.get(region_id)
        if region is None:
            outcome.message = "this node does not own the region"
            return outcome
        outcome.epoch = region.epoch
        if why := region.why_stuck():
            outcome.outcome, outcome.message = datanode_pb2.READ_ONLY, why
            return outcome
        try:
            await self._upkeep.flush(region, "demand")
            while merge and await self._orders.flusher.compact(region, files_max=0):
                pass
            self._upkeep.tidy(region)
            outcome.outcome = datanode_pb2.DONE
        except (NotOwned, Fenced) as error:
            outcome.message = str(error)
        except (StoreUnavailable, NotFound) as error:  # a file may have been merged and deleted meanwhile
            outcome.outcome, outcome.message = datanode_pb2.UNKNOWN_OUTCOME, str(error)
            if isinstance(error, NotFound):
                self._orders.file_lost(region, error)
        except Damaged as error:
            outcome.outcome, outcome.message = datanode_pb2.READ_ONLY, str(error)
            if isinstance(error, Lost | Undecodable):
                self._orders.file_lost(region, error)
            if isinstance(error, Lost):
                outcome.message += f"; {way_on(region_id)}"
        return outcome

    # ---------------------------------------------------------------- what goes on

    def regions(self) -> list[datanode_pb2.RegionInfo]:
        """What this node holds, for operators."""
        return [self._describe(region) for region in self._regions.values()]

    def _describe(self, region: Region) -> datanode_pb2.RegionInfo:
        info = datanode_pb2.RegionInfo(
            region_id=region.region_id, epoch=region.epoch, state=region.state.value,
            memtable_bytes=region.unflushed_bytes,
        )  # fmt: skip
        if region.lane is not None:
            info.lane, info.lane_end = str(region.lane.lane), region.lane.end
        if region.manifest is not None:
            info.sst_files = len(region.manifest.ssts)
            info.sst_bytes = sum(s.bytes for s in region.manifest.ssts)
            info.manifest_version = region.manifest.version
            info.files_version = region.files_version
        return info

    def heartbeat(self) -> Heartbeat:
        """How this datanode is now. Called on the heartbeat thread: it reads plain numbers only."""
        context, now_ms = self._context, self._context.clock.now_ms()

        def age_ms(since_ms: float) -> int:
            return max(0, int(now_ms - since_ms))

        # A full store makes no lane unwell: a failover would only put off the deletes.
        full_ms = context.full_ms if context.logs.in_store else float("-inf")
        lanes = tuple(
            LaneHealth(lane.index, lane.is_open and not lane.sealed, age_ms(max(lane.proven_ms, full_ms)))
            for lane in list(context.lanes.values())
        )
        return Heartbeat(
            context.node_id, context.incarnation, lanes, age_ms(self._upkeep.probe_ok_ms),
            context.memory.unflushed_bytes, int(self._upkeep.replay_ms), int(context.config.replay_objective_ms),
            hindrance=context.hindrance(now_ms), flush_age_ms=int(self._upkeep.flush_age_ms),
            stores_unreached=self.stores_unreached,
            directory_room_bytes=int(room) if (room := context.room_bytes) < math.inf else None,
        )  # fmt: skip

    def note_time(self, wall_ms: int | None) -> None:
        """A replica of metasrv has just had this time of day. After None nothing expires, until a time is told."""
        clock, self._context.doubts_time = self._context.clock, wall_ms is None
        if wall_ms is not None:
            self._context.time.told(min(wall_ms, clock.wall_ms()), clock.now_ms())

    def found_full(self) -> None:
        """The object store has just refused an object for lack of room."""
        self._context.full_ms = self._context.clock.now_ms()

    def note_room(self, room_bytes: int) -> None:
        """The disk of the directory has so much more room than its reserve."""
        self._context.room_bytes = room_bytes

    @property
    def out_of_lanes(self) -> bool:
        """Whether it runs and no lane of its incarnation takes appends any more: it can be given nothing to do."""
        lanes = self._context.lanes.values()
        return self._running and bool(lanes) and all(lane.is_left for lane in lanes)

    def refresh_gauges(self, waits_for_metasrv: bool = False) -> None:
        """Bring the gauges up to date: somebody looks. While it waits for metasrv, it does not ask the store."""
        self._upkeep.refresh_gauges()
        if waits_for_metasrv:
            self._context.metrics.store_probe_age.set(0)

    def serving(self) -> int:
        """How many regions serve here."""
        return sum(region.state is RegionState.SERVING for region in self._regions.values())
