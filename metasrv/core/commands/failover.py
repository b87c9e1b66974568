"""End datanodes and lanes that are lost, and give their regions to survivors: the plan, its check, and the command.

A region leaves a lane only by that lane's end or by its owner's committed last position, never by a time-out: so a
failover moves regions of lanes that are over, and nothing else.
"""

import sys
from collections.abc import Collection, Sequence
from typing import Any

from msgspec import Struct

from groundwork.core.check import require
from groundwork.core.ids import Lane, RegionId, Text, Token, table_of
from metasrv.core.commands.command import Command, Plan, PlanStep
from metasrv.core.inventory import Inventory
from metasrv.core.placement import Capacity, overfull, pause_of, paused_tables
from metasrv.core.replicated.audit import listed, regions_said
from metasrv.core.replicated.records import NodeStatus
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction


class Ended(Struct, frozen=True, array_like=True):
    """An incarnation that a failover ends. `silent` needs it to be suspect still; `unwell` and `operator` do not."""

    node_id: str
    incarnation: Token
    cause: str = "silent"


class Move(Struct, frozen=True, array_like=True):
    """Regions of a lane that is over, to one lane of a survivor. No ids: all that the lane owns when it is applied."""

    source: Lane
    target: Lane
    region_ids: tuple[RegionId, ...] | None = None


class Failover(Command, frozen=True, kw_only=True):
    """All of it under one new epoch: the value."""

    ended: tuple[Ended, ...] = ()
    lanes: tuple[Lane, ...] = ()
    moves: tuple[Move, ...] = ()
    sentence: Text = ""

    def apply(self, tx: Transaction) -> int:
        """Refused as a whole when the plan was made for another state."""
        state = tx.state
        ending = self._ending(tx)
        for move in self.moves:
            if not state.is_over(move.source) and move.source not in ending:
                raise CommandRefused(f"lane {move.source} is not over: its regions stay")
            target = state.nodes.get(move.target.node_id)
            if state.is_over(move.target) or move.target in ending or target is None:
                raise CommandRefused(f"lane {move.target} is over: plan again")
            if target.status is not NodeStatus.UP:
                raise CommandRefused(f"{target.node_id} is {target.status.name.lower()} by now: plan again")
        ended = moved = 0
        for end in self.ended:
            node = state.nodes[end.node_id]
            if node.status <= NodeStatus.SUSPECT:
                tx.end_incarnation(node, NodeStatus.LOST, f"failed over: {end.cause}")
                ended += 1
        tx.end_lanes(sorted(ending))
        for move in self.moves:
            if move.region_ids is None:
                region_ids = state.regions_of(move.source)
            else:
                named = ((r, state.regions.get(r)) for r in sorted(set(move.region_ids)))
                region_ids = [r for r, region in named if region is not None and region.lane == move.source]
            if region_ids:
                tx.assign(region_ids, move.target)
                moved += len(region_ids)
        if not (ended or moved or ending):
            raise CommandRefused("there is nothing left to fail over")
        nodes = (
            [e.node_id for e in self.ended]
            + [m.source.node_id for m in self.moves]
            + [m.target.node_id for m in self.moves]
        )
        sentence = self.sentence or f"{regions_said(moved)} failed over"
        waiting = sorted({lane.node_id for lane in state.lost}.intersection(nodes))  # who has regions left behind
        more: dict[str, Any] = {"waiting": ",".join(waiting)} if waiting else {}
        tx.event("failover", sentence, nodes, token=tx.epoch(), moved=moved, **more)
        return tx.epoch()

    def _ending(self, tx: Transaction) -> set[Lane]:
        state, ending = tx.state, set[Lane]()
        for end in self.ended:
            node = state.nodes.get(end.node_id)
            if node is None or node.incarnation != end.incarnation:
                raise CommandRefused(f"{end.node_id} is not incarnation {end.incarnation} by now: plan again")
            if end.cause == "silent" and node.status is NodeStatus.UP:
                raise CommandRefused(f"{end.node_id} was cleared: it is not to be failed over")
            ending.update(state.open_lanes(end.node_id))
        for lane in self.lanes:
            if lane not in state.lanes:
                raise CommandRefused(f"lane {lane} is not known")
            if not state.is_over(lane):
                ending.add(lane)
        return ending


class _Group(Struct):
    """Regions of one lane that go together. No ids: all that the lane owns."""

    source: Lane
    count: int
    region_ids: list[int] | None = None
    priority: int = 0
    paused: str = ""


def plan_failover(
    state: ClusterState, inventory: Inventory, ended: Sequence[Ended] = (), lanes: Sequence[Lane] = (), why: str = "",
    wall_ms: int = 0, standbys: bool = False, awaited: Collection[str] = (),
) -> Plan:  # fmt: skip
    """One command for all regions of all lanes that are over, or that `ended` and `lanes` end with it.

    The regions of an `awaited` datanode go to no other, as under a pause.
    """
    ending = {lane for e in ended for lane in state.open_lanes(e.node_id)} | set(lanes)
    sources = sorted({*state.lost_lanes(), *(lane for lane in ending if state.owned(lane))})
    pool = Capacity(state, inventory, ending, {e.node_id for e in ended})
    drained = Capacity(state, inventory, ending, {e.node_id for e in ended}, drained=True) if state.drains else None
    moves: list[Move] = []
    reasons: dict[str, int] = {}
    budget, later, held = state.config.failover_regions_max, 0, 0
    short = pool.free() < sum(state.owned(lane) for lane in sources)
    groups = _groups(state, sources, wall_ms, short, awaited)
    homes = set(drained.nodes() if drained and short else ())  # their regions leave scarce room to the others
    for group in sorted(groups, key=lambda g: (g.source.node_id in homes, -g.priority, -g.count, g.source)):
        if group.count > budget:
            if moves:
                later += group.count
                continue
            chosen = (group.region_ids or _by_priority(state, group.source))[:budget]
            later += group.count - budget
            group = _Group(group.source, len(chosen), chosen, group.priority, group.paused)
        placed = _place(state, pool, drained, group, moves, standbys)
        if placed < group.count:
            reason = group.paused or _why_no_room(pool, drained)
            reasons[reason] = reasons.get(reason, 0) + group.count - placed
            held += group.count - placed if group.paused else 0
        budget -= placed
    placed = sum(_count(state, m) for m in moves)
    unplaced = sum(reasons.values())
    why_unplaced = "; ".join(f"{regions_said(n)} waiting: {reason}" for reason, n in reasons.items())
    sentence = _failover_sentence(state, why, moves, placed, later, why_unplaced)
    if not (moves or ending or ended):
        return Plan(sentence, None, (), unplaced, why_unplaced, held=held)
    command = Failover(ended=tuple(ended), lanes=tuple(lanes), moves=tuple(moves), sentence=sentence)
    faults = check_failover(state, command, unplaced + later)
    require(not faults, f"the failover plan breaks its own rules: {faults[:3]}")
    steps = tuple(PlanStep(0, m.source.node_id, m.target.node_id, why, _count(state, m)) for m in moves)
    return Plan(sentence, command, steps, unplaced, why_unplaced, held=held)


def _count(state: ClusterState, move: Move) -> int:
    return state.owned(move.source) if move.region_ids is None else len(move.region_ids)


def _failover_sentence(state: ClusterState, why: str, moves: list[Move], placed: int, later: int, waiting: str) -> str:
    by_node: dict[str, int] = {}
    for move in moves:
        by_node[move.target.node_id] = by_node.get(move.target.node_id, 0) + _count(state, move)
    to = listed([f"{n} ({c})" for n, c in sorted(by_node.items())])
    lanes = len({m.source for m in moves})
    parts = [
        f"{regions_said(placed)} of {lanes} lane{'s' if lanes > 1 else ''} to {to}" if placed else "no region is moved"
    ]
    if later:
        parts.append(f"{later} more follow at once")
    if waiting:
        parts.append(waiting)
    return (f"{why}: " if why else "") + "; ".join(parts)


def _priority(state: ClusterState, region_id: int) -> int:
    """A region that is being dropped comes first: it needs an owner for that, and gives its room back at once."""
    table = state.tables[table_of(region_id)]
    return sys.maxsize if table.dropping else table.priority


def _by_priority(state: ClusterState, source: Lane) -> list[int]:
    return sorted(state.regions_of(source), key=lambda r: (-_priority(state, r), r))


def _groups(
    state: ClusterState, sources: Sequence[Lane], wall_ms: int, short: bool, awaited: Collection[str]
) -> list[_Group]:
    """One group per lane, looked at region by region only where that can matter.

    That is where tables are paused, or where they differ in importance; a lane is split by importance only when there
    is not room for all (`short`).
    """
    paused = paused_tables(state, wall_ms)
    ranked = any(t.priority or (short and t.dropping) for t in state.tables.values())
    groups = []
    for source in sources:
        pause = pause_of(state, wall_ms, source.node_id)
        scope = f"{pause.scope} is paused" if pause else ""
        if not scope and source.node_id in awaited:
            scope = "their datanode has started again, and may be ready in a moment"
        if not paused and not ranked:
            groups.append(_Group(source, state.owned(source), paused=scope))
            continue
        parts: dict[tuple[int, str], list[int]] = {}
        for region_id in _by_priority(state, source):
            priority = _priority(state, region_id) if short else 0
            parts.setdefault((priority, scope or paused.get(table_of(region_id), "")), []).append(region_id)
        for (_, reason), ids in parts.items():
            highest = _priority(state, ids[0])
            groups.append(_Group(source, len(ids), ids if len(parts) > 1 else None, highest, reason))
    return groups


def _place(
    state: ClusterState, pool: Capacity, drained: Capacity | None, group: _Group, moves: list[Move], standbys: bool
) -> int:
    """Keep the group together if any node has room for it; else spread it, most important first. How many fit.

    A node that is being drained gets back those of its own regions that no other may have.
    """
    home = group.source.node_id
    only = [home] if group.paused else None  # a pause holds regions where they are: their own node may have them back
    preferred = pool.standbys(group.source, group.count) if standbys else []
    target = pool.take(group.count, home, only or preferred or None)
    if target:
        moves.append(Move(group.source, target, tuple(group.region_ids) if group.region_ids is not None else None))
        return group.count
    region_ids, placed = group.region_ids, 0
    for nodes, names in ((pool, only), (drained, [home])):
        while nodes and placed < group.count and (best := nodes.roomiest(names)):
            node_id, room = best
            # Not before there is room: where a whole cluster is quiet these would be all its regions.
            region_ids = region_ids or _by_priority(state, group.source)
            part = region_ids[placed : placed + room]
            moves.append(Move(group.source, nodes.put(node_id, len(part)), tuple(sorted(part))))
            placed += len(part)
    return placed


def _why_no_room(pool: Capacity, drained: Capacity | None) -> str:
    if drained and (best := drained.roomiest()):
        return f"only drained datanodes have room (metactl drain {best[0]} --undo)"
    if not pool.nodes():
        return "no other datanode is up and well"
    if pool.free():
        return "no datanode that has room has been heard yet"
    return f"the datanodes that are up and well ({len(pool.nodes())}) have no room left"


def check_failover(state: ClusterState, plan: Failover, unplaced: int) -> list[str]:
    """The rules that the plan breaks, in words; empty for a sound plan. `unplaced`: regions that it leaves out."""
    faults = []
    ended_nodes = {e.node_id for e in plan.ended}
    ending = {lane for n in ended_nodes for lane in state.open_lanes(n)} | set(plan.lanes)
    lost = {lane: state.owned(lane) for lane in {*state.lost_lanes(), *ending}}
    moved: dict[int, int] = {}
    whole = set()
    incoming: dict[str, int] = {}
    for move in plan.moves:
        node = state.nodes.get(move.target.node_id)
        if move.source not in lost:
            faults.append(f"lane {move.source} is not lost")
        if node is None or node.status is not NodeStatus.UP or node.node_id in ended_nodes:
            faults.append(f"{move.target.node_id} is not up")
        if state.is_over(move.target) or move.target in ending:
            faults.append(f"lane {move.target} is over")
        if move.source in whole:
            faults.append(f"lane {move.source} is given away twice")
        if move.region_ids is None:
            whole.add(move.source)
        for region_id in move.region_ids or ():
            region = state.regions.get(region_id)
            if region is None or region.lane != move.source:
                faults.append(f"region {region_id} is not in lane {move.source}")
            moved[region_id] = moved.get(region_id, 0) + 1
        count = state.owned(move.source) if move.region_ids is None else len(move.region_ids)
        incoming[move.target.node_id] = incoming.get(move.target.node_id, 0) + count
    faults += [f"region {r} is given away {n} times" for r, n in moved.items() if n > 1]
    faults += overfull(state, incoming, ending)
    placed = sum(incoming.values())
    if placed + unplaced != sum(lost.values()):
        faults.append(f"{placed} regions are placed and {unplaced} left out, but {sum(lost.values())} are lost")
    return faults
