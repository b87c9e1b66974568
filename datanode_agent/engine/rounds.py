"""Regions that have caught up with their owner are handed over in rounds.

The report that a region is prepared stops its owner. Regions that are opened together refuse writes until all of them
are open, so only a few are reported at once (P4). The others go on reading along, and share one pass of their lane.
"""

import asyncio
from collections import deque

import structlog

from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.context import Context
from datanode_agent.engine.region import Region
from datanode_agent.engine.warm import Warm
from groundwork.core.orders import Order
from groundwork.core.reports import Prepared

log = structlog.get_logger()
# After so long the next round begins anyway. Moves from an owner that has not handed over go behind all others then.
ROUND_MS_MAX = 2_000.0


class Rounds:
    """The regions that wait to be handed over to this datanode."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._waiting = deque[tuple[Region, Order, Warm]]()
        self._task: asyncio.Task[None] | None = None

    def join(self, region: Region, order: Order, warm: Warm) -> None:
        """The region has caught up under this order."""
        self._waiting.append((region, order, warm))
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="rounds")

    def close(self) -> None:
        """Report no more."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        clock = self._context.clock
        while moves := self._report_next():
            until_ms = clock.now_ms() + ROUND_MS_MAX
            for region, order in moves:
                while (_prepares(region, order) or region.state is RegionState.OPENING) and clock.now_ms() < until_ms:
                    await region.changed.within(clock, until_ms - clock.now_ms())
            if hanging := {_owner(order) for region, order in moves if _prepares(region, order)}:
                self._waiting = deque(sorted(self._waiting, key=lambda move: _owner(move[1]) in hanging))

    def _report_next(self) -> list[tuple[Region, Order]]:
        """Begin the next round, and return its moves."""
        moves = list[tuple[Region, Order]]()
        while self._waiting and len(moves) < self._context.config.handovers_parallel_max:
            region, order, warm = self._waiting.popleft()
            # A move with new damage is not reported. It runs out of time, and the next attempt tells of the damage.
            is_whole = all(one.position < warm.start for one in warm.damage)
            if is_whole and _prepares(region, order):
                log.info("region_prepared", region_id=region.region_id, attempt=order.attempt, position=warm.until)
                self._context.report(Prepared(*region.who, order.epoch, order.attempt))
                moves.append((region, order))
        return moves


def _prepares(region: Region, order: Order) -> bool:
    """Whether that move still stands: it may have been cancelled, or begun anew."""
    return region.state is RegionState.PREPARING and region.working_on is order


def _owner(order: Order) -> str:
    assert order.from_lane is not None
    return order.from_lane.node_id
