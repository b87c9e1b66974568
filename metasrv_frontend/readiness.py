"""Whether this frontend can serve, by what it has seen lately: a balancer that asks often costs no request to anybody.

A frontend that is cut off from the other sites refuses nearly everything, while another one may serve. A datanode that
is lost is no reason: its regions move, and requests wait for them.
"""

from groundwork.client.routes import STALL_MS, RouteClient
from groundwork.core.ports import Clock
from groundwork.core.routes import Route
from metasrv_frontend.regions.datanodes import Datanodes

METASRV_SILENT_MS_MAX = 2 * STALL_MS  # a watch that has stalled is noticed, and another replica heard
DATANODES_AWAY_MS_MAX = 10_000  # lost ones have no regions any more by then
NODES_TOLD_MAX = 5
LOOK_MS = 1_000


class Readiness:
    """See the module docstring."""

    def __init__(self, routes: RouteClient, nodes: Datanodes, clock: Clock) -> None:
        self._routes = routes
        self._nodes = nodes
        self._clock = clock
        self._away_ms: dict[str, float] = {}  # datanode -> since when it is seen to be away
        self._unreached: list[str] = []
        self._looked_ms = float("-inf")

    def why_not(self) -> str:
        """Why a balancer should send requests elsewhere; an empty string when it should not."""
        now_ms = self._clock.now_ms()
        if self._routes.closed:
            return "the cluster was given up by `metactl meta export`, and goes on elsewhere"
        if now_ms - self._routes.led_ms > METASRV_SILENT_MS_MAX:
            return (
                f"no metasrv replica that hears the leader was heard for {METASRV_SILENT_MS_MAX} ms: "
                f"this frontend is cut off or refused, or metasrv is down{self._routes.last_failure}"
            )
        away, needed = self._look(now_ms)
        if 2 * len(away) <= len(needed):
            return ""
        named = ", ".join(away[:NODES_TOLD_MAX])
        return (
            f"{len(away)} of {len(needed)} datanodes cannot be reached from here, while metasrv reaches them: {named}"
        )

    def unreached(self) -> list[str]:
        """The first datanodes that are needed and away, for `metactl doctor`. It is asked at each event of routes."""
        if (now_ms := self._clock.now_ms()) - self._looked_ms >= LOOK_MS:
            away, _ = self._look(now_ms)
            self._unreached, self._looked_ms = sorted(away)[:NODES_TOLD_MAX], now_ms
        return self._unreached

    def _look(self, now_ms: float) -> tuple[list[str], list[str]]:
        """The datanodes that have been away for long, and all that are needed."""
        self._nodes.forget_unused(self._leads_there)
        needed = {route.node_id: there for route, there in self._nodes.connections() if self._leads_there(route)}
        self._away_ms = {node: self._away_ms.get(node, now_ms) for node, there in needed.items() if not there}
        away = [node for node, since_ms in self._away_ms.items() if now_ms - since_ms > DATANODES_AWAY_MS_MAX]
        return away, list(needed)

    def _leads_there(self, route: Route) -> bool:
        """Whether its region is still at that datanode, and metasrv hears that one, as far as it has told."""
        if route.node_id in self._routes.suspects:  # then other frontends do not reach it, either
            return False
        now = self._routes.route(route.region_id)
        return now is not None and now.owned and (now.node_id, now.incarnation) == (route.node_id, route.incarnation)
