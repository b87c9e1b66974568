"""What each datanode would be given if those that are quiet just now were lost.

It is told with the lease, so that the next owner reads manifests and logs while the silence is still being watched.
Nothing is decided here: a failover is planned anew when its time comes, and a wrong guess costs only some reading.
"""

from groundwork.core.heartbeat import Expected
from metasrv.core.commands import Ended, Failover, plan_failover
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.records import NodeStatus
from metasrv.core.replicated.state import ClusterState

PLANS_A_LOOK = 5  # a new leader has told of all within some seconds: so long what was read is kept
NODES_A_LOOK = 800  # each plan looks at every datanode, so a large cluster gets fewer plans
Expectation = dict[str, tuple[Expected, ...]]


class Foresight:
    """Of one leader. Plans once for each set of quiet datanodes, and at most once a beat, by which it is told.

    With `standbys` somebody is told of the regions of each datanode all the time, as if that one were lost alone.
    """

    def __init__(self, standbys: bool = False) -> None:
        self._standbys = standbys
        self._quiet: tuple[Ended, ...] = ()
        self._holds_until_ms = float("-inf")  # what was found for them
        self._theirs: Expectation = {}
        self._alone: dict[str, Expectation] = {}  # by the datanode that would be lost
        self._turns: list[str] = []
        self._planned_at: object = None  # what the last plans for each were made from
        self._expected: Expectation = {}

    def look(self, state: ClusterState, inventory: Inventory, wall_ms: int) -> Expectation:
        """The regions that each datanode may expect, by node id."""
        changed = inventory.now_ms >= self._holds_until_ms and self._look_at_quiet(state, inventory, wall_ms)
        plans = min(PLANS_A_LOOK, 1 + NODES_A_LOOK // max(1, len(state.nodes)))
        for _ in range(plans if self._standbys else 0):
            changed |= self._look_at_next(state, inventory, wall_ms)
        if changed:
            names = {end.node_id for end in self._quiet}
            self._expected = _together(self._theirs, *(e for n, e in self._alone.items() if n not in names))
        return self._expected

    def _look_at_quiet(self, state: ClusterState, inventory: Inventory, wall_ms: int) -> bool:
        """Plan the loss of those that are quiet now; whether others are than before."""
        # Those without regions, too: they would be given nothing. Who was never heard may just not have returned yet.
        late = [n for n in sorted(inventory.odd) if inventory[n].late and inventory[n].known]
        quiet = tuple(Ended(node_id, state.nodes[node_id].incarnation) for node_id in late)
        if quiet == self._quiet:
            return False
        self._quiet, self._holds_until_ms = quiet, inventory.now_ms + state.config.beat_ms
        self._theirs = _expected(state, inventory, quiet, wall_ms, self._standbys) if quiet else {}
        return True

    def _look_at_next(self, state: ClusterState, inventory: Inventory, wall_ms: int) -> bool:
        """Plan the loss of one datanode, each in its turn; whether that changed anything."""
        if not self._turns:
            # A region that comes or goes changes the record of its datanode. Most commits are of flushes, and do not.
            now = (inventory.changes, tuple(state.pauses))
            if now == self._planned_at:
                return False
            self._planned_at = now
            self._turns = [n.node_id for n in state.nodes.values() if n.status is NodeStatus.UP]
            self._alone = {node_id: self._alone.get(node_id, {}) for node_id in self._turns}
        node = state.nodes.get(self._turns.pop()) if self._turns else None
        if node is None or node.status is not NodeStatus.UP:
            return False
        before = self._alone[node.node_id]
        found = _expected(state, inventory, (Ended(node.node_id, node.incarnation),), wall_ms, self._standbys)
        self._alone[node.node_id] = found
        return found != before


def _expected(
    state: ClusterState, inventory: Inventory, lost: tuple[Ended, ...], wall_ms: int, standbys: bool
) -> Expectation:
    command = plan_failover(state, inventory, lost, wall_ms=wall_ms, standbys=standbys).command
    if not isinstance(command, Failover):
        return {}
    found: dict[str, tuple[Expected, ...]] = {}
    for move in command.moves:
        regions = move.region_ids if move.region_ids is not None else tuple(sorted(state.regions_of(move.source)))
        node_id = move.target.node_id
        found[node_id] = (*found.get(node_id, ()), Expected(move.source, regions))
    return found


def _together(*all_of: Expectation) -> Expectation:
    found: Expectation = {}
    for one in all_of:
        for node_id, expected in one.items():
            found[node_id] = (*found.get(node_id, ()), *expected)
    return found
