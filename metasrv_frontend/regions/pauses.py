"""The pauses of writes that a datanode refused, or did not answer. A newer route ends each pause at once.

Thousands of writes that keep trying a dead datanode would take all the time of a frontend. So only some of them keep
trying. The others rest until that datanode serves again.
"""

import asyncio
from dataclasses import dataclass, field

from groundwork.core.routes import Route
from metasrv_frontend.core.outcomes import PAUSE_MS_MAX, FailedAttempt
from metasrv_frontend.regions.route_waits import RouteWaits

TRYING_MAX = 100  # writes with short pauses, for each datanode
REST_MS_MAX = 5_000  # then a write tries by itself, since those that kept trying may have ended
OF_THE_NODE = ("UNREACHABLE", "NO_LEASE", "WRONG_NODE")  # these failures are the same for all regions of a datanode


@dataclass
class _Outage:
    """The writes that pause for one incarnation of a datanode, in the order in which they came."""

    trying: dict[asyncio.Future[None], None] = field(default_factory=dict)
    resting: dict[asyncio.Future[None], None] = field(default_factory=dict)


class Pauses:
    """See the module docstring."""

    def __init__(self, waits: RouteWaits) -> None:
        self._waits = waits
        self._outages: dict[tuple[str, int], _Outage] = {}

    async def pause(self, route: Route, failure: FailedAttempt, pause_ms: float, left_ms: float) -> None:
        """Wait before the next attempt: for `pause_ms`, or longer where enough other writes keep trying."""
        if failure.code not in OF_THE_NODE:
            await self._waits.newer(route.region_id, route.epoch, pause_ms)
            return
        node = (route.node_id, route.incarnation)
        outage = self._outages.setdefault(node, _Outage())
        among = outage.trying
        if len(among) >= TRYING_MAX:
            among, pause_ms = outage.resting, min(left_ms, REST_MS_MAX, max(PAUSE_MS_MAX, left_ms / 2))
        over: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waits.end_at_newer(over, None, route.region_id, route.epoch, pause_ms)
        among[over] = None
        try:
            await over
        finally:
            del among[over]
            if not outage.trying and not outage.resting and self._outages.get(node) is outage:
                del self._outages[node]

    def served(self, route: Route) -> None:
        """The datanode of this route has taken a write, so all that rest for it go on."""
        if outage := self._outages.pop((route.node_id, route.incarnation), None):
            for over in outage.resting:
                if not over.done():
                    over.set_result(None)
