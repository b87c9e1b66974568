"""Give up a procedure that has not passed its point of no return."""

from groundwork.core.errors import Refused
from groundwork.core.ids import RegionId, Text, Token, token_text
from groundwork.core.probes import mark
from metasrv.core.commands.command import Caller, Command, Plan, ProcedureId, Request, operation
from metasrv.core.commands.drain import plan_undrain
from metasrv.core.inventory import Inventory
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction


@operation("cancel")
class CancelRequest(Request, frozen=True):
    """Cancel a PROCEDURE (its id) that has not passed its point of no return."""

    procedure: ProcedureId

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """A migration or a drain."""
        moving = sum(m.attempt == self.procedure for m in state.migrations.values())
        if moving:
            command = CancelMigration(attempt=self.procedure, why="asked for")
            return Plan(f"The move of {regions_said(moving)} is given up.", command)
        for node_id, drain in state.drains.items():
            if drain.procedure_id == self.procedure:
                return plan_undrain(state, node_id, f"The drain of {node_id} ends.")
        number = token_text(self.procedure)
        raise Refused("not_found", f"no procedure {number} is in flight that could be cancelled")


class CancelMigration(Command, frozen=True, kw_only=True):
    """Give up an attempt: its regions, or only some. An owner that was told to stop resumes under a new epoch."""

    attempt: Token
    region_ids: tuple[RegionId, ...] | None = None
    why: Text = ""

    def apply(self, tx: Transaction) -> int:
        """Either this commits for a region, or its hand-over: each ends the attempt for the other. Value: how many."""
        state = tx.state
        mine = [r for r, m in state.migrations.items() if m.attempt == self.attempt]
        chosen = sorted(mine if self.region_ids is None else set(mine).intersection(self.region_ids))
        if not chosen:
            mark("cancel_after_hand_over")
            raise CommandRefused(
                f"attempt {self.attempt} has no such region in flight: handed over or cancelled before"
            )
        nodes = {state.migrations[r].target.node_id for r in chosen} | {state.regions[r].lane.node_id for r in chosen}
        stopped = sum(state.migrations[r].stopping for r in chosen)
        for region_id in chosen:
            tx.end_migration(region_id)
        who, why = self.who or "metasrv", self.why or "no reason given"
        said = f"the move of {regions_said(len(chosen))} was cancelled by {who}: {why}"
        if stopped:
            said += f"; {regions_said(stopped)} resume under a new epoch"
        tx.event("cancel", said, sorted(nodes), chosen, attempt=self.attempt)
        return len(chosen)
