"""Take a datanode that is gone for good off the books. Refused while it lives, or owns regions."""

from groundwork.core.errors import Refused
from groundwork.core.ids import Name
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.placement import pause_of
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.records import NodeRecord, NodeStatus
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction


@operation("forget")
class ForgetRequest(Request, frozen=True):
    """Take a datanode that is gone for good off the books. It must be stopped, and its regions elsewhere."""

    for_administrators = True
    node_id: Name

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Refused with what to do instead."""
        node = state.nodes.get(self.node_id)
        if node is None:
            raise Refused("not_found", f"no datanode {self.node_id!r} is registered")
        why = why_kept(state, node)
        pause = pause_of(state, by.wall_ms, node.node_id)
        if why and pause and (node.status is not NodeStatus.UP or inventory[node.node_id].silent):
            why = f"{node.node_id} is not failed over while {pause.scope} is paused: metactl resume {pause.scope}"
        if why:
            raise Refused("conflict", why)
        gone = f"{node.node_id} ({node.locality}; {node.why or node.status.name.lower()})"
        sentence = f"{gone} is taken off the books; if it starts again, it registers as a new datanode"
        return Plan(sentence, Forget(node_id=self.node_id))


class Forget(Command, frozen=True, kw_only=True):
    """See the module docstring."""

    node_id: Name

    def apply(self, tx: Transaction) -> int:
        """Its lanes stay known as long as a stay needs them; without a record they count as over."""
        state = tx.state
        node = state.nodes.get(self.node_id)
        if node is None:
            raise CommandRefused(f"{self.node_id} is not registered")
        why = why_kept(state, node)
        if why:
            raise CommandRefused(why)
        tx.set_node(node)
        del state.nodes[self.node_id]
        state.drains.pop(self.node_id, None)
        tx.event("forget", f"{self.asker} took {self.node_id} off the books", (self.node_id,))
        return 0


def why_kept(state: ClusterState, node: NodeRecord) -> str:
    """Why it cannot be taken off the books, and what to do instead; "" where it can."""
    name, owned = node.node_id, state.regions_left_on(node.node_id)
    if node.status is NodeStatus.UP:
        return (
            f"{name} is up: stop it first, which moves its regions away (to keep it, but empty: metactl drain {name})"
        )
    if node.status is NodeStatus.SUSPECT:
        return f"{name} is silent, and not failed over yet: metactl explain {name} says what that waits for"
    if owned:
        return f"{regions_said(owned)} of {name} without a new owner yet: metactl explain {name} says why"
    return ""
