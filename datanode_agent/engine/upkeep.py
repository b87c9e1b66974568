"""What goes on by itself: flushes, compaction, clean-up, proof of work."""

import asyncio
import math
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import structlog
from msgspec.structs import replace

from datanode_agent.core import flush_policy
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.cleaning import clean, deletable
from datanode_agent.engine.context import Context
from datanode_agent.engine.flushing import FILE_MS_MAX, Flusher, NotOwned
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.loads import Loads
from datanode_agent.engine.manifests import Fenced
from datanode_agent.engine.region import Region
from datanode_agent.engine.sst import Undecodable
from datanode_agent.engine.trims import Trims
from datanode_agent.engine.waiting import Changed
from groundwork.core.errors import Damaged, Lost, NotFound, StoreError, StoreUnavailable, Unreadable
from groundwork.runtime.clock import rest
from groundwork.runtime.free_memory import give_back_memory
from groundwork.runtime.outcomes import outcome_of

log = structlog.get_logger()
CONSIDER_REST = 20
CONSIDER_MS_MAX = 250.0  # a longer look at what is due counts as this: the process may have been stopped during it
REGIONS_A_MS = 20  # between two looks at what is due, there is at least 1 ms for so many regions
REST_TICKS = 2.5  # between two looks at what is due, while nobody uses this datanode
LOOKS = 2  # within the time between two probes, whether somebody needs the next one
PAUSE_MS_MAX = 1_000  # heartbeats count at most this much of a pause between two probes as waiting
LATELY_MS = 10_000.0  # who used the object store so recently may do so again
DEMANDED_MAX = 8  # files that flushes on demand may leave in a region before they are merged
MERGE_AGAIN_MS = 600_000.0  # unless a flush or a clean-up comes first
# A merge waits this long after the store did not give one file. That is often enough to raise StoreRequestsFail.
READ_AGAIN_MS = 240_000.0
Crashed = Callable[[BaseException], None]


class Upkeep:
    """Of one incarnation."""

    def __init__(
        self,
        context: Context,
        regions: Mapping[int, Region],
        flusher: Flusher,
        crashed: Crashed,
        file_lost: Callable[[Region, Exception], None],
    ) -> None:
        self._file_lost = file_lost
        self._context = context
        self._crashed = crashed
        self._regions = regions
        self._flusher = flusher
        self._tasks: set[asyncio.Task[None]] = set()
        self._busy: set[int] = set()  # regions that are flushed, or cleaned up
        self._queued_ms: dict[int, float] = {}  # when each of these was queued
        self._merging: set[int] = set()  # apart: a merge takes many seconds, and flushes are due meanwhile
        self._merges_put_off: dict[Region, float] = {}  # until when, since the store did not let them
        self._unreadable: set[Region] = set()  # put off for an unreadable file: a flush does not end their wait
        self._clearing: set[int] = set()  # apart: their flush may wait for the room that this makes
        self.trims = Trims(context, self.spawn)
        self._nudged, self._looked_ms = Changed(), -math.inf
        self.rests = False  # nobody has used it lately: it looks less often what is due
        self.probe_ok_ms = context.clock.now_ms()
        self.replay_ms = 0.0  # what a replay of this node's lanes would take, were it lost now
        self.flush_age_ms = 0.0  # for how long the slowest region has tried to flush, or to commit a manifest

    def start(self) -> None:
        """Begin. The store has answered just now: the lanes were opened. How long nobody asked it proves nothing."""
        self.probe_ok_ms = self._context.clock.now_ms()
        for work in (self._ticks(), self._canaries(), self._probes()):
            self.keep(work, "upkeep")

    def keep(self, work: Coroutine[Any, Any, None], name: str) -> None:
        """Run a task without which nothing here may go on: a defect in it ends the process."""
        self.spawn(work, name).add_done_callback(self._must_run)

    def _must_run(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._crashed(error)

    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Run a task that ends with the engine."""
        task: asyncio.Task[None] = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            log.error("upkeep_failed", task=task.get_name(), exc_info=task.exception())
            self._context.failed("upkeep", f"{task.get_name()} failed: {task.exception()!r}")

    async def close(self) -> None:
        """Stop everything."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # ---------------------------------------------------------------- flush, compaction, clean-up

    async def _ticks(self) -> None:
        wait_ms = self._context.config.tick_ms
        while True:
            self.rests = not self._is_lately(self._context.used_ms)
            if self.rests:
                wait_ms = self._rest_ms(REST_TICKS * wait_ms)
            await self._nudged.within(self._context.clock, wait_ms)
            took_ms = await self.consider()
            self._looked_ms = self._context.clock.now_ms()
            # With very many regions, looking at all of them must not become the main work.
            wait_ms = max(self._context.config.tick_ms, CONSIDER_REST * min(took_ms, CONSIDER_MS_MAX))

    def nudge(self) -> None:
        """Do not wait for the next tick, unless the last look was a moment ago and there are many regions."""
        if self._context.clock.now_ms() - self._looked_ms >= len(self._regions) // REGIONS_A_MS:
            self._nudged.notify()

    async def consider(self) -> float:
        """Start what is due now. Returns for how many ms that kept the loop busy."""
        context, now_ms = self._context, self._context.clock.now_ms()
        lanes = [lane.load(context.pace, context.room_bytes <= 0) for lane in context.lanes.values() if lane.is_open]
        loads = Loads(self._flusher, now_ms)
        await loads.look_at(self._regions.values(), context.clock)
        self.replay_ms = 0.0
        for lane in lanes:
            lowest = loads.lowest.get(lane.lane_index, lane.end)
            context.lanes[lane.lane_index].forget_below(lowest)
            self.replay_ms += lane.replay_ms(lowest)
        limits = flush_policy.FlushLimits(
            context.config.flush_bytes, context.config.flush_age_ms, context.config.settle_ms,
            context.config.replay_objective_ms, context.memory.pressed, context.config.idle_lag_max,
        )  # fmt: skip
        stuck = self._stuck(now_ms)
        for due in flush_policy.choose(lanes, loads.free, limits):
            if len(self._busy) - stuck >= context.config.flushes_queued_max:
                break
            if due.region_id not in self._busy and not loads.is_outdated(due.region_id):
                self._busy.add(due.region_id)
                self._queued_ms[due.region_id] = now_ms
                self.spawn(self._maintain(loads.owned[due.region_id], due.reason), f"flush {due.region_id}")
        self._go_on(now_ms, loads)
        trying = (r for r in loads.flushing if r.region_id in self._busy or r.flushing.locked())
        self.flush_age_ms = now_ms - min([loads.commit_began_ms, *(r.flush_began_ms for r in trying)])
        self._tell_failures(now_ms, loads.failed)
        if not self._makes_files and context.memory.emptied():
            self.freed_much()
        return context.clock.now_ms() - now_ms - loads.paused_ms

    def _stuck(self, now_ms: float) -> int:
        """How many regions have waited long for the store. That may last for good, so the queue ignores them."""
        self._queued_ms = {region_id: self._queued_ms[region_id] for region_id in self._busy}
        queued = ((self._regions.get(one), since_ms) for one, since_ms in self._queued_ms.items())
        old = (r for r, at_ms in queued if now_ms - min(at_ms, r.flush_began_ms if r else at_ms) > FILE_MS_MAX)
        return sum(r is None or r.flush_began_ms < now_ms or r.committing.locked() for r in old)

    def _go_on(self, now_ms: float, loads: Loads) -> None:
        """Delete files beside work that waits for room in a full store, and resume merges that were put off."""
        queued_max = self._context.config.flushes_queued_max
        for load in loads.untidy:
            if load.region_id not in self._clearing:
                region = loads.owned[load.region_id]
                passed_over = load.region_id not in self._busy and len(self._clearing) < queued_max <= len(self._busy)
                if load.deletes if region.committing.locked() else passed_over:
                    self._clearing.add(region.region_id)
                    self.spawn(self._clear(region), f"clean {region.region_id}")
        for region in [region for region, until_ms in self._merges_put_off.items() if until_ms <= now_ms]:
            del self._merges_put_off[region]
            self._unreadable.discard(region)
            self._merge_soon(region)

    async def _clear(self, region: Region) -> None:
        with self._keeping(region, self._clearing):
            if await self._cleaned(region) and not region.committing.locked():
                await outcome_of(self._flusher.widening(region))
                await self._flusher.expire(region)

    async def _cleaned(self, region: Region) -> bool:
        """Clean up, and return whether no removed file is still in its grace period.

        In a full store a new manifest might wait for the room of such a file. A file that the store refuses to delete
        does not count, since it may stay for good.
        """
        tried = deletable(region, self._context.clock.now_ms())
        try:
            await clean(region)
        except StoreUnavailable as error:
            self._context.failed("upkeep", str(error))
            log.warning("flush_put_off", region_id=region.region_id, why=str(error))
        return set(region.doomed) <= set(tried)

    def freed_much(self) -> None:
        """Give free memory back to the machine, unless a flush or a merge is about to need it again."""
        if self._tasks and not self._makes_files:  # there are tasks from the start to the end of the engine
            self.spawn(self._context.workers.run(give_back_memory), "give back memory")

    @property
    def _makes_files(self) -> bool:
        return bool(self._busy or self._merging or self._flusher.flushes)

    def _tell_failures(self, now_ms: float, failed: Sequence[Region]) -> None:
        """Again: an older report that came late may have made metasrv believe that such a region serves."""
        for region in failed:
            if region.failure is None:
                continue
            due = now_ms - region.failure_told_ms >= self._context.config.tell_again_ms
            if region.state in (RegionState.FAILED, RegionState.READ_ONLY) and due:
                region.failure_told_ms = now_ms
                self._context.report(replace(region.failure, epoch=region.epoch))  # it may have resumed since

    async def _maintain(self, region: Region, reason: str) -> None:
        with self._keeping(region, self._busy):
            if reason == "expired":
                await self._flusher.expire(region)
            elif reason == "ttl":
                await outcome_of(self._flusher.widening(region))
            elif reason == "clean":
                await clean(region)
                self._merge_soon(region)  # also soon after a takeover: the last owner may have been in the middle of it
            elif region.frees_its_lane and not region.can_flush:
                await self._flusher.free_lane(region)
                await clean(region)
            else:
                try:
                    await self.flush(region, reason)
                except StoreUnavailable:
                    # The store may be full, and a flush that stays due would always come first.
                    if await self._cleaned(region):
                        await self._flusher.expire(region)
                    raise
                self._merge_soon(region)

    def _merge_soon(self, region: Region) -> None:
        if region.region_id not in self._merging and region not in self._unreadable:
            self._merging.add(region.region_id)
            self.spawn(self._merge(region), f"merge {region.region_id}")

    async def _merge(self, region: Region) -> None:
        with self._keeping(region, self._merging):
            try:
                while await self._flusher.compact(region):
                    pass
            except Unreadable:
                self._merges_put_off[region] = self._context.clock.now_ms() + READ_AGAIN_MS
                self._unreadable.add(region)
                raise
            except StoreUnavailable:
                self._merges_put_off[region] = self._context.clock.now_ms() + MERGE_AGAIN_MS
                raise
            await clean(region)

    @contextmanager
    def _keeping(self, region: Region, among: set[int]) -> Iterator[None]:
        """Work on a region, which is among these until it ends. What fails is due again later."""
        try:
            yield
        except (Fenced, NotOwned) as error:
            log.info("flush_put_off", region_id=region.region_id, why=str(error))
        except StoreUnavailable as error:
            self._context.failed("upkeep", str(error))
            log.warning("flush_put_off", region_id=region.region_id, why=str(error))
        except (Damaged, NotFound) as error:
            self._context.failed("upkeep", str(error))
            if isinstance(error, Lost | NotFound | Undecodable):
                self._file_lost(region, error)
            if region.state is RegionState.SERVING:  # else it is read-only since the flush, and has said so
                log.exception("compaction_failed", region_id=region.region_id, why=str(error))
        finally:
            among.discard(region.region_id)

    async def flush(self, region: Region, reason: str) -> None:
        """Flush one region now. Raises NotOwned, StoreUnavailable, Fenced (the region is closed already)."""
        await self._flusher.flush(region, reason)

    def tidy(self, region: Region) -> None:
        """Merge its files, where flushes on demand left many: whoever orders them often keeps others from being due."""
        files = region.manifest.ssts if region.manifest is not None else ()
        if sum(not sst.level for sst in files) > DEMANDED_MAX:
            self._merge_soon(region)

    def refresh_gauges(self) -> None:
        """Bring the gauges up to date: somebody looks."""
        metrics, now_ms = self._context.metrics, self._context.clock.now_ms()
        metrics.memory.set(self._context.memory.used_bytes)
        metrics.memory_budget.set(self._context.config.memory_budget_bytes)
        metrics.read_ahead.set(self._context.memory.tailed_bytes)
        metrics.unflushed.set(self._context.memory.unflushed_bytes)
        metrics.flush_age.set(self.flush_age_ms / 1000)
        metrics.replay_expected.set(self.replay_ms / 1000)
        metrics.store_probe_age.set(max(0.0, now_ms - self.probe_ok_ms) / 1000)
        for lane in self._context.lanes.values():
            index = str(lane.index)  # there are few lanes, and each incarnation has the same ones
            metrics.lane_open.labels(index).set(lane.is_open and not lane.sealed)
            metrics.lane_append_age.labels(index).set(max(0.0, now_ms - lane.proven_ms) / 1000)
            metrics.lane_appends_waiting.labels(index).set(lane.appends_waiting)
            metrics.lane_appended.labels(index).set(lane.appended_bytes)
        states = [r.state for r in self._regions.values()]
        for state in RegionState:
            metrics.regions.labels(state.value).set(states.count(state))

    # ---------------------------------------------------------------- proof of work

    async def _canaries(self) -> None:
        every_ms = self._context.config.canary_ms
        while True:
            await self._context.clock.sleep(self._rest_ms(every_ms))
            is_doubted = self._is_lately(self._context.doubted_ms)
            idle_ms = every_ms if is_doubted else self._context.config.idle_ms
            spared = self._spared()
            for lane in self._context.lanes.values():
                if is_doubted:
                    lane.hurry()  # a pause proves nothing, and metasrv has to know now whether all lanes hang
                if not lane.is_open or lane.rests(math.inf if lane in spared else idle_ms):
                    continue
                if self._context.clock.now_ms() - lane.proven_ms >= every_ms:
                    self.spawn(lane.canary(self._context.hindered), f"canary {lane.index}")

    def _spared(self) -> list[OwnLane]:
        """Lanes that need no proof while all is well. They have no regions, so nothing would trim them."""
        lanes = [lane for lane in self._context.lanes.values() if lane.is_open and not lane.sealed]
        asked = [lane for lane in lanes if lane.receivers] or lanes[:1]
        late_ms = self._context.clock.now_ms() - 2 * self._context.config.canary_ms
        if self._is_lately(self._context.doubted_ms) or any(lane.hangs_since(late_ms) for lane in asked):
            return []
        return [lane for lane in lanes if lane not in asked]

    def _rest_ms(self, every_ms: float) -> float:
        return rest(every_ms, self._context.clock.now_ms())

    def _is_lately(self, at_ms: float) -> bool:
        return self._context.clock.now_ms() - at_ms < LATELY_MS

    async def _probes(self) -> None:
        config, answered_ms = self._context.config, -math.inf
        while True:
            began_ms = self._context.clock.now_ms()
            asked = self._is_lately(self._context.used_ms) or self._is_lately(self._context.doubted_ms)
            proven = began_ms - answered_ms < config.idle_ms
            if answered_ms > -math.inf:  # else it is asked until it answers
                proven = proven or self._lane_proves(began_ms)
            if proven and not asked:
                self.probe_ok_ms = began_ms  # nobody waits for it
                await self._context.clock.sleep(self._rest_ms(min(config.probe_ms, PAUSE_MS_MAX) / LOOKS))
                continue
            try:
                await self._context.store.get(f"probes/{self._context.node_id}")
            except NotFound:
                pass  # an answer is what was asked for
            except StoreError as error:
                log.warning("store_probe_failed", why=str(error))
                self._context.hindered(str(error))
                answered_ms = -math.inf
                await self._context.clock.sleep(min(config.probe_ms, PAUSE_MS_MAX))
                continue
            self.probe_ok_ms = answered_ms = self._context.clock.now_ms()
            self._context.pace.asked(self.probe_ok_ms - began_ms)
            await self._pause(config.probe_ms)

    async def _pause(self, left_ms: float) -> None:
        """Wait after a probe that was answered. A long pause must not look like a store that hangs."""
        while left_ms > PAUSE_MS_MAX and not self._is_lately(self._context.doubted_ms):
            await self._context.clock.sleep(PAUSE_MS_MAX)
            self.probe_ok_ms, left_ms = self._context.clock.now_ms(), left_ms - PAUSE_MS_MAX
        await self._context.clock.sleep(min(left_ms, PAUSE_MS_MAX))

    def _lane_proves(self, now_ms: float) -> bool:
        """Whether a lane that works shows that the object store does: then the one request does for both."""
        context = self._context
        lately_ms = now_ms - 2 * context.config.canary_ms  # so often the lanes are looked at
        return context.logs.in_store and any(lane.proven_ms >= lately_ms for lane in context.lanes.values())
