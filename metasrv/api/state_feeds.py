"""From applied commands to open streams: which nodes' orders, which routes, whether the audit trail changed."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal

from metasrv.api.feeds import QUIET_S, Feed, Feeds, Slices
from metasrv.api.route_news import RouteNews
from metasrv.core.machine import Machine
from metasrv.core.replicated.audit import Outcome
from metasrv.core.replicated.orders import table_holders

# What changed: an order of a region, a table, a node's trim orders, a node's record, the audit trail.
Key = tuple[Literal["region", "table", "trim", "node", "audit"], int]
TRIM: Key = ("trim", 0)
NODE: Key = ("node", 0)
AUDIT: Key = ("audit", 0)

AT_ONCE, PHASES = 50, 20  # streams, and instants in a second
REST_S = 0.000_1  # for each open stream


class StateFeeds:
    """Subscribed to the machine; marks only, so an apply costs little however many streams are open."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.slices = Slices()
        self.routes = RouteNews(machine)
        self.audit: Feeds[Key] = Feeds()
        self._orders: dict[str, Feeds[Key]] = {}
        self._open = 0  # streams of orders and routes
        self.closing = False  # streams end by themselves, so that nothing has to be cut off
        machine.subscribe(self._applied)

    @contextmanager
    def phase(self) -> Iterator[float]:
        """When in each second a stream says that it lives, if it has nothing else to say.

        Few do so at one instant, and an idle cluster rests in between; of many only some do, so that they stall nobody.
        """
        self._open += 1
        try:
            yield self._open // AT_ONCE % PHASES * QUIET_S / PHASES
        finally:
            self._open -= 1

    @property
    def rest_s(self) -> float:
        """For how long whoever was told of routes hears no more: what changes meanwhile is told together.

        In a failover of many regions their owners report one after the other. Telling thousands of each report would
        leave the leader no time for heartbeats.
        """
        return self._open * REST_S

    @contextmanager
    def orders(self, node_id: str, from_revision: int) -> Iterator[Feed[Key]]:
        """A feed of one node's orders. It begins with what changed after that revision, where that is still known."""
        feeds = self._orders.setdefault(node_id, Feeds())
        with feeds.reader() as feed:
            if (missed := self._missed(node_id, from_revision)) is not None:
                feed.take()  # no snapshot is needed
                feed.mark([TRIM, *(("table", t) for outcome in missed for t in outcome.tables)])
                feed.mark(("region", r) for outcome in missed for r in outcome.orders.get(node_id, ()))
            yield feed
        if not len(feeds):
            self._orders.pop(node_id, None)

    def _missed(self, node_id: str, revision: int) -> list[Outcome] | None:
        state = self._machine.state
        # A new generation may use revisions again. It ends every incarnation that knew the old ones.
        if not revision or not state.is_alive(node_id, state.nodes[node_id].incarnation):
            return None
        # Where this replica is behind, the datanode ignores its replies until it has caught up.
        return self._machine.changes_since(min(revision, state.revision))

    def close(self) -> None:
        """Let every stream end at its next turn, which is now."""
        self.closing = True
        self.routes.wake()
        for feeds in (self.audit, *self._orders.values()):
            feeds.mark_everything()

    def _applied(self, revision: int, outcome: Outcome) -> None:
        if outcome.kind == "restored":
            for feeds in (self.audit, *self._orders.values()):
                feeds.mark_everything()
            return
        if outcome.events:
            self.audit.mark([AUDIT])
        for node_id, region_ids in outcome.orders.items():
            self._mark(node_id, [("region", r) for r in region_ids])
        for node_id in outcome.trims:
            self._mark(node_id, [TRIM])
        for node_id in outcome.nodes:
            self._mark(node_id, [NODE])
        for table_id in outcome.tables if self._orders else ():
            for node_id in sorted(table_holders(self._machine.state, table_id)):
                self._mark(node_id, [("table", table_id)])

    def _mark(self, node_id: str, keys: list[Key]) -> None:
        feeds = self._orders.get(node_id)
        if feeds is not None:
            feeds.mark(keys)
