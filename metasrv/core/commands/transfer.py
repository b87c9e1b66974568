"""Hand leadership to another replica. Nothing of it is in the log: Raft itself does it."""

from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import Name
from metasrv.core.commands.command import Caller, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.state import ClusterState


@operation("transfer-leader")
class TransferRequest(Request, frozen=True):
    """Hand the leadership of metasrv to the replica TO."""

    about_replicas = True
    to: Name

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Nothing to do where that one leads."""
        leader = by.replicas[0]
        if self.to not in by.replicas:
            raise BadInput("to", f"{self.to!r} is not a replica; replicas: {', '.join(sorted(by.replicas))}")
        if self.to == leader:
            return Plan(f"{self.to} leads already: there is nothing to do.")
        if self.to not in by.levels:  # and nothing would be committed while the leader waits for it
            raise Refused("conflict", f"{self.to} does not answer, so {leader} goes on leading: see `metactl status`")
        return Plan(f"Leadership goes from {leader} to {self.to}.", transfer_to=self.to)
