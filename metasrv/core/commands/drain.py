"""Move all regions away from a datanode, and give it none until the drain ends.

The command only begins it. The moves follow in batches, planned anew as datanodes come and go (procedures.py).
"""

from typing import Annotated

from msgspec import Meta

from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import Name, region_text, table_of
from groundwork.core.routes import Phase
from metasrv.core.commands.command import Caller, Command, Plan, PlanStep, Request, operation, targets_said
from metasrv.core.inventory import Inventory
from metasrv.core.placement import Capacity, pause_of, paused_tables
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.records import DrainRecord
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction


@operation("drain")
class DrainRequest(Request, frozen=True):
    """Move all regions away from a datanode, and give it none until --undo."""

    node_id: Name
    undo: Annotated[bool, Meta(description="Let it have regions again.")] = False

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Where its regions would go. Raises BadInput for the last datanode that can have them."""
        node_id = self.node_id
        if node_id not in state.nodes:
            raise Refused("not_found", f"no datanode {node_id!r} is registered")
        if by.node_id == node_id and by.incarnation not in (0, state.nodes[node_id].incarnation):
            raise Refused("conflict", f"another process is {node_id} by now, and that one is not stopping")
        if self.undo:
            if node_id not in state.drains:
                raise Refused("conflict", f"{node_id} is not being drained")
            return plan_undrain(state, node_id, f"{node_id} may be given regions again.")
        if node_id in state.drains and state.drains[node_id].by_node and by.node_id != node_id:
            raise Refused("conflict", f"{node_id} drains itself because it is stopping, and that drain does not last: "
                          "to keep it empty, drain it once it has stopped")  # fmt: skip
        pool = Capacity(state, inventory, without_nodes=[node_id])
        here = [region_id for lane in state.open_lanes(node_id) for region_id in state.regions_of(lane)]
        stuck = [region_id for region_id in here if state.is_undecided(region_id)]
        failing = {r for r in here if r in state.failures and state.regions[r].phase is Phase.OPENING}.difference(stuck)
        here = [region_id for region_id in here if not state.is_undecided(region_id) and region_id not in failing]
        pause, paused = pause_of(state, by.wall_ms, node_id), paused_tables(state, by.wall_ms)
        leaving = [] if pause else [region_id for region_id in here if table_of(region_id) not in paused]
        targets = pool.spread(len(leaving))
        steps = [PlanStep(r, node_id, t.node_id, "drain") for r, t in zip(leaving, targets, strict=False)]
        unplaced = len(leaving) - len(steps)
        if not pool.nodes() or (unplaced and not steps):
            raise BadInput("node_id", f"{node_id} is the last datanode that can have its {regions_said(unplaced)}: "
                           "start another one, or end a drain (metactl drain NODE --undo)")  # fmt: skip
        why = "the other datanodes have no room for them: it will not become empty" if unplaced else ""
        held = len(here) - len(leaving)
        if held:
            scopes = f"{pause.scope} is paused" if pause else ", ".join(sorted(paused.values()))
            stay = f"it keeps {regions_said(held)} until a pause ends: {scopes}"
            unplaced, why = unplaced + held, f"{why}; {stay}" if why else stay
        if stuck:
            unplaced, why = unplaced + len(stuck), "; ".join(filter(None, (why, stuck_said(stuck))))
        if failing:
            cure = f"see `metactl explain {region_text(min(failing))}`, or stop {node_id}"
            stay = f"it keeps {regions_said(len(failing))} that it fails to open: {cure}"
            unplaced, why = unplaced + len(failing), f"{why}; {stay}" if why else stay
        to = f", to {targets_said(steps)}" if steps else ""
        sentence = f"{node_id} is drained of {regions_said(len(leaving))}{to}"
        return Plan(sentence, Drain(node_id=node_id, by_node=by.node_id == node_id), tuple(steps), unplaced, why)


def plan_undrain(state: ClusterState, node_id: str, sentence: str) -> Plan:
    """The end of a drain, and what it does not hold back: its moves are procedures of their own."""
    if leaving := sum(move.source.node_id == node_id for move in state.migrations.values()):
        sentence += f" What is on the way still leaves it: {regions_said(leaving)}."
    return Plan(sentence, Undrain(node_id=node_id))


def stuck_said(region_ids: list[int]) -> str:
    """Why a drain leaves these regions, of which something is damaged or gone."""
    cure = f"see `metactl accept-loss {region_text(min(region_ids))} --dry-run`"
    return f"it keeps {regions_said(len(region_ids))} with a loss until an operator decides: {cure}"


class Drain(Command, frozen=True, kw_only=True):
    """All regions are to leave the node. The value is the procedure id."""

    node_id: Name
    by_node: bool = False  # it asked for it itself, to stop: then the drain ends with that incarnation

    def apply(self, tx: Transaction) -> int:
        """Asked for again, the same procedure goes on."""
        if self.node_id not in tx.state.nodes:
            raise CommandRefused(f"{self.node_id} is not registered")
        running = tx.state.drains.get(self.node_id)
        if running:
            return running.procedure_id
        procedure_id = tx.token()
        tx.state.drains[self.node_id] = DrainRecord(procedure_id, self.who, self.by_node, self.wall_ms)
        tx.set_node(tx.state.nodes[self.node_id])
        said = f"{self.asker} drains {self.node_id}: {regions_said(tx.state.node_region_count(self.node_id))} to go"
        tx.event("drain", said, (self.node_id,), token=procedure_id)
        return procedure_id


class Undrain(Command, frozen=True, kw_only=True):
    """The node may be given regions again."""

    node_id: Name

    def apply(self, tx: Transaction) -> int:
        """Moves in flight go on."""
        if self.node_id not in tx.state.drains:
            raise CommandRefused(f"{self.node_id} is not being drained")
        procedure_id = tx.state.drains.pop(self.node_id).procedure_id
        if self.node_id in tx.state.nodes:
            tx.set_node(tx.state.nodes[self.node_id])
        tx.event("undrain", f"{self.asker} ended the drain of {self.node_id}", (self.node_id,), attempt=procedure_id)
        return 0
