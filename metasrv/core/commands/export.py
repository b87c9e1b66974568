"""The cluster's metadata leave their home: it gives up all datanodes, and nothing changes until they have another."""

from groundwork.core.errors import Refused
from groundwork.core.words import counted
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.records import NodeStatus
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import Transaction

GIVEN_UP = "given up with the metadata"


@operation("meta-export")
class ExportRequest(Request, frozen=True):
    """Pause the cluster, and put its metadata into the object store: for another home, or for a standalone."""

    for_administrators = True

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Refused where they are in the object store already."""
        if by.in_store:
            raise Refused("conflict", f"{by.replicas[0]} is the only metasrv: this is a standalone already")
        if state.closed:
            return Plan("The metadata were given up already")
        nodes, regions = counted(len(state.nodes), "datanode"), regions_said(sum(state.phases().values()))
        return Plan(
            f"The cluster gives up its {nodes}, and puts its metadata into the object store. "
            f"Writes to {regions} wait until somebody goes on with them: stop all metasrv, and start a standalone, "
            f"or write `generation = {state.generation + 1}` and the new `state` into each metasrv.toml, and run "
            "`metactl meta import`",
            Close(closed=True),
        )


class Close(Command, frozen=True, kw_only=True):
    """While the state is closed, every other command is refused. Whoever goes on with it opens it again."""

    closed: bool

    def apply(self, tx: Transaction) -> int:
        """No lease and no lane outlives it."""
        tx.state.closed = tx.revision if self.closed else 0
        if self.closed:
            for node in list(tx.state.nodes.values()):
                tx.end_incarnation(node, NodeStatus.LOST, GIVEN_UP)
            tx.event("close", f"{self.asker} gave the metadata up: they go on elsewhere")
        else:
            tx.event("open", "the metadata that were given up go on here")
        return 0
