"""Regions that were here and are not any more: under which epoch, and where metasrv said they are now.

So a caller with an old route is sent on at once, instead of waiting until the news of the new route reaches it.
"""

from collections.abc import Sequence
from itertools import groupby
from operator import itemgetter

import structlog

from datanode_agent.engine.context import Context
from groundwork.core.errors import StoreError
from groundwork.core.orders import Order
from groundwork.core.routes import Route
from groundwork.core.wire import route_to_wire
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

log = structlog.get_logger()
KNOWN_MAX = 100_000


class Departed:
    """Bounded: the oldest are forgotten, and callers then wait for the route."""

    def __init__(self) -> None:
        self._epochs: dict[int, int] = {}
        self._routes: dict[int, Route] = {}

    def remember(self, region_id: int, epoch: int, order: Order | None = None) -> None:
        """The region went under this epoch; `order` may tell to whom."""
        if len(self._epochs) >= KNOWN_MAX:
            oldest = next(iter(self._epochs))
            del self._epochs[oldest]
            self._routes.pop(oldest, None)
        self._epochs[region_id] = max(epoch, self.epoch(region_id))
        if order is not None and order.moved_to is not None:
            self._routes[region_id] = order.moved_to

    def epoch(self, region_id: int) -> int:
        """The last epoch known of the region, 0 where none is."""
        return self._epochs.get(region_id, 0)

    def send_on(self, answer: pb.RegionOutcome, epoch: int) -> None:
        """Add to a refusal where the region is, if that is newer than the caller's epoch."""
        route = self._routes.get(answer.region_id)
        if route is not None and route.epoch > epoch:
            answer.moved_to.CopyFrom(route_to_wire(route))

    def clear(self) -> None:
        """Another incarnation begins."""
        self._epochs.clear()
        self._routes.clear()


async def delete_after_grace(context: Context, doomed: Sequence[tuple[float, str]]) -> None:
    """Delete the files that were merged away while a region was here. `doomed` is (when, key), oldest first.

    Its next owner would find them, too, but only after a grace of its own, and each further move begins that anew.
    """
    for removed_ms, files in groupby(doomed, key=itemgetter(0)):
        await context.clock.sleep(max(0.0, removed_ms + context.config.delete_grace_ms - context.clock.now_ms()))
        try:
            await context.store.delete([key for _, key in files])
        except StoreError as error:
            log.warning("files_not_deleted", why=str(error), means="the next owner of their region deletes them")
            return
