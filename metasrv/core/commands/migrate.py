"""Move regions as planned work: targets begin to tail, and owners serve on until their targets have caught up.

The hand-over itself is the commit of the owner's Stopped report (reports.py).
"""

from collections.abc import Iterable
from typing import Annotated

from msgspec import Meta, Struct

from groundwork.core.check import require
from groundwork.core.errors import BadInput
from groundwork.core.ids import Lane, Name, Text, region_text, token_text
from groundwork.core.routes import Phase
from metasrv.core.commands.command import Caller, Command, Plan, PlanStep, RegionId, Request, operation
from metasrv.core.inventory import Inventory
from metasrv.core.placement import Capacity, overfull, pause_of, unfit
from metasrv.core.replicated.audit import listed, regions_said
from metasrv.core.replicated.records import MigrationRecord
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction

_BY_HAND = "asked for by"


@operation("migrate")
class MigrateRequest(Request, frozen=True):
    """Move each REGION, such as 1.0 or cpu.0, or all of cpu: writes are refused for a few milliseconds (P4)."""

    region_ids: Annotated[tuple[RegionId, ...], Meta(min_length=1)]
    to: Annotated[Name, Meta(description="The datanode to move them to; without it the planner chooses.")] = ""

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """One command for all of them. Raises BadInput for what cannot be moved, with the reason.

        What `to` has already, or is about to have, stays as it is: metasrv may have moved it there by itself.
        """
        if self.to and self.to not in state.nodes:
            raise BadInput("to", f"{self.to} is not registered")
        if self.to in state.drains:
            raise BadInput("to", f"{self.to} is being drained")
        why = f"{_BY_HAND} {by.who or 'an operator'}"
        pool = Capacity(state, inventory)
        moves, steps, there = [], [], []
        for region_id in sorted(set(self.region_ids)):
            arrival = _arrival(state, region_id, self.to)
            if arrival:
                there.append(f"region {region_text(region_id)} {arrival}")
                continue
            stays = _why_it_stays(state, region_id)
            if stays:
                raise BadInput("region_ids", f"region {region_text(region_id)} {stays}")
            source = state.regions[region_id].lane.node_id
            if inventory[source].silent and pause_of(state, 0, source):  # without a pause it is failed over soon
                silent = f"which is silent and can hand nothing over: see metactl explain {source}"
                raise BadInput("region_ids", f"region {region_text(region_id)} is on {source}, {silent}")
            lane = pool.take(1, only=[self.to] if self.to else [n for n in pool.nodes() if n != source])
            if lane is None:
                where = self.to if self.to else f"no datanode but {source}"
                how = "is not up and well, or has no room" if self.to else "is up and well with room"
                raise BadInput("to", f"{where} {how} for region {region_text(region_id)}")
            moves.append(Placement(region_id, lane))
            steps.append(PlanStep(region_id, source, lane.node_id, why))
        if not steps:
            return Plan(f"{listed(there)}: there is nothing to move")
        targets = ", ".join(sorted({s.to_node for s in steps}))
        sentence = f"{regions_said(len(steps))} to move to {targets}: {why}"
        if there:
            sentence += f"; {listed(there)}"
        return Plan(sentence, plan_moves(state, moves, why), tuple(steps))


class Placement(Struct, frozen=True, array_like=True):
    """One region of a StartMigration."""

    region_id: RegionId
    target: Lane


class StartMigration(Command, frozen=True, kw_only=True):
    """All regions share one attempt token: the value. Those that cannot move are left out."""

    moves: tuple[Placement, ...]
    why: Text = ""

    def apply(self, tx: Transaction) -> int:
        """Refused where none of them can move."""
        state, reasons = tx.state, {move.region_id: _why_not(tx.state, move) for move in self.moves}
        chosen = {move.region_id: move.target for move in self.moves if not reasons[move.region_id]}
        if not chosen:
            first = min(reasons.items(), default=None)
            raise CommandRefused(f"region {region_text(first[0])} {first[1]}" if first else "no region was named")
        attempt = tx.epoch()
        for region_id, target in sorted(chosen.items()):
            source = state.regions[region_id].lane
            record = MigrationRecord(attempt, source, target, False, self.who, self.why, self.wall_ms)
            tx.set_migration(region_id, record)
        targets = sorted({target.node_id for target in chosen.values()})
        nodes = sorted({*targets, *(state.regions[r].lane.node_id for r in chosen)})
        why = self.why or self.who or "no reason given"
        said = f"{regions_said(len(chosen))} on the way to {', '.join(targets)}: {why}"
        tx.event("migration", said, nodes, chosen, attempt=attempt)
        return attempt


def epochs_by_hand(state: ClusterState) -> set[int]:
    """The epochs of the hand-overs that operators asked for, as far as the audit trail remembers."""
    attempts = {e.fields.get("attempt") for e in state.audit if e.kind == "migration" and _BY_HAND in e.sentence}
    return {e.token for e in state.audit if e.kind == "handover" and e.fields.get("attempt") in attempts}


def plan_moves(state: ClusterState, moves: Iterable[Placement], why: str, who: str = "") -> StartMigration:
    """Voluntary moves, whoever planned them, once they were held against the rules."""
    command = StartMigration(moves=tuple(moves), why=why, who=who)
    faults = check_moves(state, command)
    require(not faults, f"the plan of these moves breaks its own rules: {faults[:3]}")
    return command


def check_moves(state: ClusterState, plan: StartMigration) -> list[str]:
    """The rules that a plan of voluntary moves breaks: an operator's, a drain's, or one to even loads out."""
    faults = [f"region {region_text(m.region_id)} {why}" for m in plan.moves if (why := _why_not(state, m))]
    if len({m.region_id for m in plan.moves}) < len(plan.moves):
        faults.append("a region is moved twice")
    incoming = dict.fromkeys((m.target.node_id for m in plan.moves), 0)
    for target in (*(m.target for m in state.migrations.values()), *(m.target for m in plan.moves)):
        if target.node_id in incoming:
            incoming[target.node_id] += 1
    return faults + overfull(state, incoming)


def _why_not(state: ClusterState, move: Placement) -> str:
    why, node_id = _why_it_stays(state, move.region_id), move.target.node_id
    if why:
        return why
    faults = unfit(state, move.target)
    if faults:
        return f"cannot go to {node_id}: {' and '.join(faults)}"
    if node_id == state.regions[move.region_id].lane.node_id:
        return f"is on {node_id} already"
    return f"cannot go to {node_id}, which is being drained" if node_id in state.drains else ""


def _arrival(state: ClusterState, region_id: int, node_id: str) -> str:
    """How the region has come to that datanode already, or is on its way there; "" where neither is so."""
    region, move = state.regions.get(region_id), state.migrations.get(region_id)
    if move is not None:
        moving = f"is on its way to {node_id} already, by procedure {token_text(move.attempt)}"
        return moving if move.target.node_id == node_id else ""
    if region is None or region.lane.node_id != node_id or state.phase_of(region) in (Phase.LOST, Phase.DROPPING):
        return ""
    return f"is on {node_id} already"


def _why_it_stays(state: ClusterState, region_id: int) -> str:
    """Why the region can be moved nowhere now; "" where it can."""
    region = state.regions.get(region_id)
    if region is None:
        return "does not exist"
    if region_id in state.migrations:
        return f"is being moved already, by procedure {token_text(state.migrations[region_id].attempt)}"
    if state.phase_of(region) is not Phase.SERVING:
        return f"is {state.phase_of(region).name.lower()}: only a serving region can be moved"
    if state.reads_only(region_id):
        return "has damaged entries and serves reads only: accept its loss before it is moved"
    return ""
