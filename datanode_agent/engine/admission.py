"""Whether a request may use a region now, what it may wait for, and how many requests may wait."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.context import Context
from datanode_agent.engine.departed import Departed
from datanode_agent.engine.region import TAKES_WRITES, Region
from datanode_agent.engine.waiting import Changed
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

WAITS = (RegionState.OPENING, RegionState.REPLAYING, RegionState.PREPARING)
WAITING_PART = 4  # of the memory budget: the writes that wait for regions to open hold no more than one such part


class Patience(NamedTuple):
    """Until when a request waits for a region to open or for a schema, and until when for the end of a hand-over."""

    until_ms: float
    handed_ms: float


class Admission:
    """Of one engine, for its writes and its reads."""

    def __init__(self, context: Context, regions: Mapping[int, Region], departed: Departed, arrived: Changed) -> None:
        self.regions = regions
        self._context = context
        self._departed = departed
        self._arrived = arrived  # an order came
        self._waiting = self._waiting_bytes = 0

    async def ready(
        self, region_id: int, epoch: int, patience: Patience, size: int = 0, *, reads: bool = False
    ) -> Region | pb.RegionOutcome:  # fmt: skip
        """The region when it serves under this epoch and the lease runs; else a refusal. Waits within the deadline.

        A request with an epoch that this node does not know yet waits for it: routes may be faster than orders. One to
        a region that is being handed over waits to be told who has it: that is sooner than the route.
        `size` is what the request holds in memory meanwhile.
        """
        while True:
            refusal, waits_for = self.look(region_id, epoch, (RegionState.SERVING,) if reads else TAKES_WRITES)
            if refusal is None:
                return self.regions[region_id]
            until_ms = patience.handed_ms if refusal.outcome == pb.STOPPED else patience.until_ms
            left_ms = until_ms - self._context.clock.now_ms()
            if waits_for is None or left_ms <= 0 or not self.begin_wait(size, refusal):
                return refusal
            try:
                await waits_for.within(self._context.clock, left_ms)
            finally:
                self.end_wait(size)

    def begin_wait(self, size: int, refusal: pb.RegionOutcome) -> bool:
        """Count one more request of that size as waiting. False where too many wait: `refusal` then says so.

        One alone may wait, however big it is.
        """
        config = self._context.config
        bytes_max = config.memory_budget_bytes // WAITING_PART
        full = self._waiting_bytes > 0 and self._waiting_bytes + size > bytes_max
        if self._waiting >= config.waiting_requests_max or (size > 0 and full):
            refusal.outcome, refusal.retry_after_ms = pb.OVERLOADED, 100
            held = f"{self._waiting} requests of {self._waiting_bytes} bytes"
            refusal.message = f"{held} wait for regions to open here already; try again"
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

    def look(
        self, region_id: int, epoch: int, able: Collection[RegionState] = TAKES_WRITES
    ) -> tuple[pb.RegionOutcome | None, Changed | None]:
        """(None, None) if it may go on in one of these states; else the refusal, and what to wait for, if any."""
        region = self.regions.get(region_id)
        if region is None or region.state is RegionState.CLOSED:
            known = self._departed.epoch(region_id)
            answer = pb.RegionOutcome(region_id=region_id, outcome=pb.NOT_OWNER, epoch=known)
            answer.message = "this node does not own the region: ask for the route again"
            self._departed.send_on(answer, epoch)
            return answer, self._arrived if epoch > known else None
        if region.state in able and epoch == region.epoch and self._context.lease.valid():
            return None, None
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
