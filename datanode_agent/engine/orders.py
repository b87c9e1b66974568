"""Orders carried out: each region's standing order is compared with its state, and the next step is begun.

What takes a region away or stops it happens at once, in the call that brings the order; what takes time is the one
task of the region. When that ends, the standing order is looked at again.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from itertools import chain
from typing import Any

import structlog
from msgspec.structs import replace

from datanode_agent.core.region_state import RegionState, Trigger, decide
from datanode_agent.engine.context import Context
from datanode_agent.engine.departed import Departed, delete_after_grace
from datanode_agent.engine.dropped import Dropped
from datanode_agent.engine.flushing import Flusher
from datanode_agent.engine.handover import Handover
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.lost_files import LostFiles
from datanode_agent.engine.manifests import Manifests
from datanode_agent.engine.opened_log import OpenedLog
from datanode_agent.engine.opening import Opener, OpenFailed
from datanode_agent.engine.read_ahead import ReadAhead
from datanode_agent.engine.region import OWNS, Region
from datanode_agent.engine.replaying import Replays
from datanode_agent.engine.rounds import Rounds
from datanode_agent.engine.tailing import Tails
from datanode_agent.engine.waiting import Changed, within
from datanode_agent.engine.warm import WarmRegions
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import Damaged, LaneError, StoreUnavailable
from groundwork.core.ids import partition_of
from groundwork.core.manifest import StayKey
from groundwork.core.orders import Order, OrderKind, Orders
from groundwork.core.reports import Closed, Covered, RegionFailed, Serving
from groundwork.runtime.free_memory import rest_collector
from groundwork.runtime.outcomes import outcome_seen

log = structlog.get_logger()
MANY_ORDERS, COLLECTOR_REST_MS = 200, 1_000
LAST_FLUSH_MS = 10_000.0  # the regions of a lane that has ended take no writes meanwhile


class OrderExecutor:
    """All regions of one incarnation, and what is to be done with them."""

    def __init__(self, context: Context, regions: dict[int, Region], departed: Departed) -> None:
        self.manifests = Manifests(context)
        self.flusher = Flusher(context, self.manifests, self.fail, self.damaged)
        self.dropped = Dropped(context, self.manifests)
        self._context = context
        self._regions = regions
        self._departed = departed
        self.arrived = Changed()  # an order came, perhaps for a region that requests wait for
        self._replays = Replays(context)
        self._tails = Tails(context)
        self._lost_files = LostFiles(context, self.manifests, self.damaged)
        self._opener = Opener(context, self.manifests, self._replays, self._lost_files)
        self._handover = Handover(context, self.manifests, self._replays, self._tails)
        self._rounds = Rounds(context)
        self._warm = WarmRegions()
        self.ahead = ReadAhead(context, regions, self._handover, self._replays, self._tails, self._warm)
        self._tasks: set[asyncio.Task[None]] = set()
        self._served = context.metrics.opens.labels("serving")
        self._opened_log = OpenedLog()
        self._work = {
            Trigger.OPEN: self._open,
            Trigger.PREPARE: self._prepare,
            Trigger.STOP: self._stop,
            Trigger.DROP: self._drop,
        }

    # ---------------------------------------------------------------- orders in

    def apply(self, told: Orders) -> None:
        """Take what one message orders."""
        if len(told.orders) >= MANY_ORDERS:  # collections would slow down the opening of these regions
            rest_collector(until=self._keep(self._context.clock.sleep(COLLECTOR_REST_MS), "collector rests"))
        due: list[tuple[Region, Trigger]] = []
        for order in told.orders:
            region = self._regions.get(order.region_id)
            if region is None:
                if order.kind in (OrderKind.CLOSE, OrderKind.STOP):
                    continue
                region = self._regions[order.region_id] = Region(self._context, order.region_id)
                if order.kind is OrderKind.OPEN:
                    self.ahead.hand_over(region)
                else:
                    self.ahead.drop(order.region_id)
            if order.kind is OrderKind.UNKNOWN or (region.order and order.revision < region.order.revision):
                continue
            region.order = order
            event = decide(region.view, order)
            if event is not None:
                due.append((region, event))
        if told.snapshot:
            named = {order.region_id for order in told.orders}
            for region in [r for i, r in self._regions.items() if i not in named]:
                region.order = None
                self._close(region)
        for region, event in due:
            if event in (Trigger.OPEN, Trigger.RESUME) and region.order is not None:
                self._opener.announce(region.region_id, region.order)
        for region, event in due:
            self._begin(region, event)
        self.arrived.notify()

    def look_again(self, region: Region) -> None:
        """A task of the region ended: what does its standing order ask now?"""
        if region.order is None or self._regions.get(region.region_id) is not region:
            return
        event = decide(region.view, region.order)
        if event is not None:
            self._begin(region, event)

    def _begin(self, region: Region, event: Trigger) -> None:
        order = region.order
        assert order is not None
        if event is Trigger.CLOSE:
            self._close(region)
            if order.kind is not OrderKind.CLOSE:
                self._regions[region.region_id] = region
                self.look_again(region)
            return
        if event is Trigger.RESUME:
            self._resume(region, order)
            return
        if event is Trigger.DROP:
            self._end_task(region)
            self._forget(region)
        if not region.step(event):
            return
        self._end_task(region)
        region.working_on = order
        region.attempt = max(region.attempt, order.attempt)
        if event is not Trigger.PREPARE:
            region.epoch = order.epoch
        region.task = self._keep(self._guard(self._work[event], region, order), f"{event} {region.region_id}")

    def _resume(self, region: Region, order: Order) -> None:
        """Go on in the stay it has, under a new epoch, without a claim."""
        self._replays.forget(region.region_id)
        self._end_task(region)
        region.epoch = region.written_epoch = order.epoch
        region.working_on = order
        region.step(Trigger.RESUME)
        log.info("region_resumed", region_id=region.region_id, epoch=region.epoch, state=region.state)
        if region.state is RegionState.SERVING:
            self._context.report(Serving(*region.who, region.epoch))

    def _close(self, region: Region) -> None:
        """Metasrv is not told: it has given the region to another owner already, and waits for nothing."""
        self._end_task(region)
        order = region.order
        epoch = max(region.epoch, order.epoch if order else 0)
        held = region.state
        region.step(Trigger.CLOSE)
        self._forget(region)
        self._departed.remember(region.region_id, epoch, order)
        self._regions.pop(region.region_id, None)
        region.changed.notify()
        doomed, region.doomed = region.doomed, []
        if doomed:
            self._keep(delete_after_grace(self._context, doomed), f"left files {region.region_id}")
        log.info("region_closed", region_id=region.region_id, epoch=region.epoch, was=held)

    def fail(self, region: Region, kind: str, message: str, stay: StayKey | None = None) -> None:
        """The region is out under this epoch: it serves nothing, holds nothing, and says so. `stay` is in its way."""
        left = region.stay.key if kind == "fenced" and region.state in OWNS else None
        lane = region.lane
        report = self._failed_report(region, kind, message, stay or left)
        owned = region.state is not RegionState.PREPARING
        if not region.step(Trigger.FAIL):
            return
        region.failure, region.failure_told_ms = report if owned else None, self._context.clock.now_ms()
        region.failed_on = region.working_on
        self._end_task(region)
        self._forget(region)
        log.warning("region_failed", region_id=region.region_id, epoch=region.epoch, kind=kind, why=message)
        if left is not None and lane is not None and not lane.sealed:
            self._keep(self._report_left(report, lane), f"left {region.region_id}")
        else:
            self._context.report(report)
        if region.working_on is not None and region.working_on.kind is OrderKind.DROP:
            self._keep(self._drop_again(region), f"drop again {region.region_id}")

    async def _drop_again(self, region: Region) -> None:
        """A drop has no other order to come: what was in its way may have gone by itself."""
        await self._context.clock.sleep(self._context.config.tell_again_ms)
        if region.state is RegionState.FAILED and region.order is not None and region.order.kind is OrderKind.DROP:
            region.failed_on = None
            self.look_again(region)

    def damaged(self, region: Region, message: str) -> None:
        """A serving region has rows that cannot be used: reads only, until an operator accepts the loss."""
        if not region.step(Trigger.DAMAGED):
            return
        log.error("region_damaged", region_id=region.region_id, epoch=region.epoch, why=message)
        region.failure = RegionFailed(*region.who, region.epoch, "damaged", message, read_only=True)
        region.failure_told_ms = self._context.clock.now_ms()
        self._context.report(region.failure)

    def file_lost(self, region: Region, error: Exception) -> None:
        """A scan or a merge has met a file that is lost or damaged: the region is to say how much that is."""
        self._keep(self._lost_files.tell(region, error), f"lost files {region.region_id}")

    async def _report_left(self, report: RegionFailed, lane: OwnLane) -> None:
        """Say also where its stay ended, if a barrier behind its last append comes through soon: then all are settled.

        With that position the region can be claimed again though its lane lives.
        """
        barrier = Entry(EntryKind.BARRIER, report.region_id, report.epoch, 0, 0, 0, b"")
        settling = asyncio.get_running_loop().create_task(lane.append(barrier, at_once=True))
        settling.add_done_callback(outcome_seen)
        try:
            if await within(self._context.clock, settling, self._context.config.retry_ms_max):
                report = replace(report, closed_position=settling.result() + 1)
        except (LaneError, StoreUnavailable) as error:
            log.warning("stay_left_open", region_id=report.region_id, lane=str(lane.lane), why=str(error))
        finally:
            settling.cancel()
        self._context.report(report)

    # ---------------------------------------------------------------- tasks

    async def _open(self, region: Region, order: Order) -> None:
        began_ms = self._context.clock.now_ms()
        warm = self._warm.of(region.region_id)
        self._tails.leave(region.region_id)
        lane = self._context.lanes.get(order.lane_index)
        if order.kind is OrderKind.RESUME or region.written_epoch >= order.epoch:
            # Its rows are in the lane only, and metasrv does not know of another claim under this epoch.
            self.fail(region, "closed", f"it failed and holds nothing any more to go on with under epoch {order.epoch}")
            return
        if lane is None or lane.sealed:
            self.fail(region, "lane_over", f"lane {order.lane_index} of this incarnation takes no appends")
            return
        opened = await self._opener.open(region, order, lane, warm, region.known_version)
        metrics, open_ms = self._context.metrics, self._context.clock.now_ms() - began_ms
        metrics.open_s.observe(open_ms / 1000)
        metrics.seal_s.observe(opened.seal_ms / 1000)
        metrics.replay_s.observe(opened.replay_ms / 1000)
        if opened.lost:
            metrics.opens.labels("damaged").inc()
            self.damaged(region, f"{opened.lost}; open for reads only until an operator accepts the loss")
            return
        region.claimed_ms = self._context.clock.now_ms()
        region.step(Trigger.OPENED)
        self._served.inc()
        self._opened_log.add(region.region_id, region.epoch, opened.replayed_entries, open_ms)
        took_ms = (int(opened.seal_ms), int(opened.claim_ms), int(opened.replay_ms))
        self._context.report(Serving(*region.who, region.epoch, opened.replayed_entries, *took_ms))
        if (order.ends or order.over) and region.manifest is not None and len(region.manifest.stays) == 1:
            region.report_covered()  # it brought no rows, so no flush may come that lets its former lanes be trimmed

    async def _prepare(self, region: Region, order: Order) -> None:
        assert order.from_lane is not None
        caught_up = partial(self._rounds.join, region, order)
        await self._handover.follow(region, order.from_lane, self._warm.of(region.region_id), caught_up)

    async def _stop(self, region: Region, order: Order) -> None:
        region.epoch = max(region.epoch, order.epoch)
        position = await self._handover.quiet(region)
        if region.step(Trigger.QUIET):
            self._handover.report_stopped(region, position)

    async def _drop(self, region: Region, order: Order) -> None:
        self._opener.announce(region.region_id, order)
        left = await self._handover.drop(region, order)
        await self.dropped.note(region.region_id)
        if left:  # or its last rows would stay in the lanes
            self._context.report(Covered(*region.who, order.epoch, left))
        for lane in self._context.lanes.values():
            lane.dropped_below = lane.end
        region.step(Trigger.DROPPED)
        self._regions.pop(region.region_id, None)
        self._departed.remember(region.region_id, order.epoch)
        self._forget_table(region.region_id)
        self._context.report(Closed(*region.who, region.epoch))

    def _forget_table(self, region_id: int) -> None:
        """Forget the table once none of its regions is left here. The next partition is the likeliest to be left."""
        if (table := self._context.table(region_id)) is not None:
            regions, at = table.region_ids, partition_of(region_id)
            if not any(one in self._regions for one in chain(regions[at:], regions[:at])):
                del self._context.tables[table.table_id]

    def _keep(self, work: Coroutine[Any, Any, None], name: str) -> "asyncio.Task[None]":
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _guard(self, work: Callable[[Region, Order], Awaitable[None]], region: Region, order: Order) -> None:
        """A task's failures become the region's: reported, never swallowed."""
        me = asyncio.current_task()
        try:
            await work(region, order)
        except OpenFailed as error:
            self._failed(region, me, error.kind, str(error), error.stay)
        except Damaged as error:
            self._failed(region, me, "damaged", str(error))
        except LaneError as error:
            self._failed(region, me, "lane_over", str(error))
        except Exception as error:
            log.exception("region_task_failed", region_id=region.region_id)
            self._failed(region, me, "internal", f"{type(error).__name__}: {error}")
            raise
        finally:
            if region.task is me:
                region.task = None
                if region.state is not RegionState.PREPARING:
                    self._replays.forget(region.region_id)
                    if region.state is not RegionState.OPENING:
                        self._warm.drop(region.region_id)
        if region.task is None:
            self.look_again(region)

    def _failed(
        self, region: Region, task: "asyncio.Task[None] | None", kind: str, message: str, stay: StayKey | None = None
    ) -> None:
        if region.task is task:
            region.task = None
            self.fail(region, kind, message, stay)

    # ---------------------------------------------------------------- letting go

    def _end_task(self, region: Region) -> None:
        task, region.task = region.task, None
        if task is not None and not task.done() and task is not asyncio.current_task():
            task.cancel()

    def _forget(self, region: Region) -> None:
        self._replays.forget(region.region_id)
        self._tails.leave(region.region_id)
        self._warm.drop(region.region_id)
        region.release()

    @staticmethod
    def _failed_report(region: Region, kind: str, message: str, stay: StayKey | None) -> RegionFailed:
        epoch = region.epoch
        if region.state is RegionState.PREPARING and region.working_on is not None:
            epoch = region.working_on.epoch  # its owner's: this node has none
        lane, stay_epoch = stay or (None, 0)
        return RegionFailed(*region.who, epoch, kind, message, lane=lane, stay_epoch=stay_epoch)

    def lane_sealed(self, lane: OwnLane) -> None:
        """A lane of ours takes no append any more: another sealed it, or it is damaged. Its regions go elsewhere."""
        if self._context.logs.in_store:
            self._leave(lane)
        else:
            self._keep(self._flush_and_leave(lane), f"last flush {lane.lane}")

    async def _flush_and_leave(self, lane: OwnLane) -> None:
        """The log store may have lost what it acknowledged. Then memory has the only copy, and the files must get it.

        Where the lane is now shorter than the files say, the next claim tells an operator.
        """
        with_rows = [r for r in self._regions.values() if r.lane is lane and r.can_flush and r.unflushed_bytes]
        flushes = asyncio.gather(*(self.flusher.flush(r, "lane_over") for r in with_rows), return_exceptions=True)
        flushes.add_done_callback(outcome_seen)
        try:
            await within(self._context.clock, flushes, LAST_FLUSH_MS)
        finally:
            flushes.cancel()
        if left := sum(r.lane is lane and r.unflushed_bytes > 0 for r in self._regions.values()):
            log.warning("left_without_flush", lane=str(lane.lane), regions=left)
        self._leave(lane)

    def _leave(self, lane: OwnLane) -> None:
        lane.is_left = True
        for region in [r for r in self._regions.values() if r.lane is lane]:
            self.fail(region, "lane_over", f"lane {lane.lane} is over: the region has, or will have, another owner")

    async def close(self) -> None:
        """Close every region at once and wait for what was cancelled."""
        for region in list(self._regions.values()):
            region.order = None
            self._close(region)
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        self.ahead.close()
        self._opener.close()
        self._replays.close()
        self._tails.close()
        self._rounds.close()
        await asyncio.gather(*tasks, return_exceptions=True)
