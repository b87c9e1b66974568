"""Whether a request may use a region now, what it may wait for, and how many requests may wait."""

from collections.abc import Collection, Mapping

from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.context import Context
from datanode_agent.engine.departed import Departed
from datanode_agent.engine.region import TAKES_WRITES, Region
from datanode_agent.engine.waiting import Changed
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

WAITS = (RegionState.OPENING, RegionState.REPLAYING, RegionState.PREPARING)
WAITING_PART = 4  # of the memory budget: the writes that wait hold no more than one such part


class Admission:
    """Decides for the writes and reads of one engine, and counts those that wait."""

    def __init__(self, context: Context, regions: Mapping[int, Region], departed: Departed, arrived: Changed) -> None:
        self.regions = regions
        self._context = context
        self._departed = departed
        self._arrived = arrived  # an order came
        self._waiting = self._waiting_bytes = 0
        self._is_over = False

    def close(self) -> None:
        """The incarnation is over: whoever waits is refused now."""
        self._is_over = True
        self._arrived.notify()
        self._context.tables_changed.notify()

    def usable(self, region_id: int, epoch: int, able: Collection[RegionState] = TAKES_WRITES) -> Region | None:
        """The region, if it is in one of these states under this epoch, and the lease runs."""
        region = self.regions.get(region_id)
        if region is not None and region.state in able and epoch == region.epoch and self._context.lease.valid():
            return region
        return None

    async def for_reads(self, region_id: int, epoch: int, until_ms: float) -> Region | pb.RegionOutcome:
        """The region once it serves, or a refusal. Waits no longer than `until_ms`."""
        clock, able = self._context.clock, (RegionState.SERVING,)
        handed_ms = min(until_ms, clock.now_ms() + self._context.config.handed_wait_ms)
        while (region := self.usable(region_id, epoch, able)) is None:
            refusal, waits_for = self.refusal(region_id, epoch, able)
            left_ms = (handed_ms if refusal.outcome == pb.STOPPED else until_ms) - clock.now_ms()
            if waits_for is None or left_ms <= 0 or not self.begin_wait(0, refusal):
                return refusal
            try:
                await waits_for.within(clock, left_ms)
            finally:
                self.end_wait(0)
        return region

    def begin_wait(self, size: int, refusal: pb.RegionOutcome) -> bool:
        """Count one more request of that size as waiting. False where too many wait: `refusal` then says so.

        One alone may wait, however big it is.
        """
        if self._is_over:
            return False
        config = self._context.config
        bytes_max = config.memory_budget_bytes // WAITING_PART
        full = self._waiting_bytes > 0 and self._waiting_bytes + size > bytes_max
        if self._waiting >= config.waiting_requests_max or (size > 0 and full):
            refusal.outcome, refusal.retry_after_ms = pb.OVERLOADED, 100
            held = f"{self._waiting} requests of {self._waiting_bytes} bytes"
            refusal.message = f"{held} wait here already, for regions to open or for schemas; try again"
            return False
        self._waiting += 1
        self._waiting_bytes += size
        self._context.memory.take(size)
        return True

    def end_wait(self, size: int) -> None:
        """A request of that size waits no longer."""
        self._waiting -= 1
        self._waiting_bytes -= size
        self._context.memory.give(size)

    def refusal(
        self, region_id: int, epoch: int, able: Collection[RegionState] = TAKES_WRITES
    ) -> tuple[pb.RegionOutcome, Changed | None]:
        """Why the region is not usable, and what a request may wait for.

        A request may wait for an epoch that this node does not know yet, since routes may be faster than orders.
        During a hand-over it may wait for the name of the new owner, which comes here sooner than the route does.
        """
        region = self.regions.get(region_id)
        if region is None or region.state is RegionState.CLOSED:
            known = self._departed.epoch(region_id)
            answer = pb.RegionOutcome(region_id=region_id, outcome=pb.NOT_OWNER, epoch=known)
            answer.message = "this node does not own the region: ask for the route again"
            self._departed.send_on(answer, epoch)
            return answer, self._arrived if epoch > known else None
        answer = pb.RegionOutcome(region_id=region_id, epoch=region.epoch)
        if epoch > region.epoch or (region.state in WAITS and region.state not in able):
            answer.outcome = pb.OPENING
            answer.message = f"the region is {region.state} here under epoch {region.epoch}: it will serve"
            return answer, region.changed
        if epoch < region.epoch:
            answer.outcome = pb.STALE_EPOCH
            answer.message = f"the route names epoch {epoch}, the region has {region.epoch}: ask for the route again"
            return answer, None
        if region.state in able:
            answer.outcome, answer.message = pb.NO_LEASE, "this node may not serve now: its lease is not renewed"
            return answer, None
        if why := region.why_stuck():
            answer.outcome, answer.message = pb.READ_ONLY, why
            return answer, None
        handed = region.state in (RegionState.STOPPING, RegionState.STOPPED)
        answer.outcome = pb.STOPPED if handed else pb.NOT_OWNER
        answer.message = f"the region is {region.state} here: ask for the route again"
        return answer, region.changed if handed else None
