"""Voluntary moves: a returned or new datanode gets its share; small differences are left alone (T16).

Only when nothing more important is going on, only onto datanodes that have been well for settle_ms without a break, and
only one batch at a time: so a node that flaps never gets any, and one that stays well always does in the end. What
is the share of a datanode that has not settled yet stays where it is until then: nothing is moved twice.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from itertools import islice
from typing import Annotated

from msgspec import Meta

from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import Text
from groundwork.core.routes import Phase
from metasrv.core.commands.change_setting import ChangeSetting
from metasrv.core.commands.command import Caller, Command, Plan, PlanStep, Request, operation, targets_said
from metasrv.core.commands.migrate import Placement, epochs_by_hand, plan_moves
from metasrv.core.inventory import Inventory
from metasrv.core.placement import UNLIMITED, Capacity
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.records import REBALANCE_MOVES_MAX, NodeStatus
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import Transaction

Shift = tuple[str, str, int]  # from, to, how many regions
TURNED_OFF = "that is turned off"  # by these words `metactl rebalance --wait` knows that it waits in vain


@operation("rebalance")
class RebalanceRequest(Request, frozen=True):
    """Even out the regions now; metasrv does it by itself once a datanode has been well for a minute."""

    off: Annotated[bool, Meta(description="Do so no more, until --on. Failovers and drains go on.")] = False
    on: Annotated[bool, Meta(description="Do so by itself again.")] = False

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """All moves that would come once every datanode has settled. Refused with what stands in the way."""
        if self.off or self.on:
            return _switched(state, self.on, self.off)
        why = why_not(state)
        if why:
            raise Refused("conflict", f"regions are not evened out now: {why}")
        if state.migrations:
            return _behind_moves(state)
        pool = Capacity(state, inventory)
        takers = {n for n in pool.nodes() if not inventory[n].doubtful} - _failing_to_open(state)
        wanted = list(_wanted(state, pool, takers))
        given = Counter[str]()
        for source, _, count in wanted:
            given[source] += count
        by_hand = epochs_by_hand(state)
        regions = {source: iter(_movable(state, source, count, by_hand)) for source, count in given.items()}
        steps = [PlanStep(r, source, to, "rebalance") for source, to, n in wanted for r in islice(regions[source], n)]
        if not steps:
            if why := _passed_over(state, inventory, takers):
                raise Refused("conflict", f"regions are not evened out now: {why}")
            return Plan("the datanodes have their shares: there is nothing to move")
        at_a_time = f"at most {state.config.rebalance_moves_max} at a time"
        said = f"up to {regions_said(len(steps))} to move to {targets_said(steps)}, {at_a_time}"
        return Plan(said, Rebalance(sentence=said), tuple(steps))


def _behind_moves(state: ClusterState) -> Plan:
    """The shares are known only once these have arrived."""
    steps = [PlanStep(r, m.source.node_id, m.target.node_id, m.why) for r, m in sorted(state.migrations.items())]
    said = f"{regions_said(len(steps))} on the move already; what is uneven after that is moved next"
    return Plan(said, Rebalance(sentence=said), tuple(steps))


def _failing_to_open(state: ClusterState) -> set[str]:
    """Datanodes that could not open a region, and try again. The cause may be theirs, and hit each that they get."""
    failed = (state.regions[r] for r in state.failures if not state.is_undecided(r))
    return {region.lane.node_id for region in failed if region.phase is Phase.OPENING}


def _passed_over(state: ClusterState, inventory: Inventory, takers: Collection[str]) -> str:
    """Who may lack its share, and is left out only for some seconds: then it takes regions, or is unwell or lost."""
    for node_id, node in state.nodes.items():
        left_out = node.status is NodeStatus.UP and node_id not in takers and node_id not in state.drains
        if left_out and inventory[node_id].well:
            return f"{node_id} can be given no regions just now (metactl explain {node_id})"
    return ""


def _switched(state: ClusterState, on: bool, off: bool) -> Plan:
    """Turn it off by itself, or on again. What is on the move arrives."""
    if on and off:
        raise BadInput("on", "choose one of --on and --off")
    config, setting = state.config, "rebalance_moves_max"
    if bool(config.rebalance_moves_max) is on:
        return Plan(f"rebalancing is {'on' if on else 'off'} already: there is nothing to do")
    if on and setting not in config.by_hand:
        usual = REBALANCE_MOVES_MAX
        raise Refused("conflict", f"metasrv.toml turns it off: `metactl set {setting} {usual}` counts more")
    if on:
        said = f"Regions are evened out by themselves again, unless metasrv.toml has {setting} = 0."
        return Plan(said, ChangeSetting(setting=setting))
    moving = f". What is on the move still arrives: {regions_said(len(state.migrations))}" if state.migrations else ""
    said = f"Regions are not evened out until `metactl rebalance --on`; failovers and drains go on{moving}."
    return Plan(said, ChangeSetting(setting=setting, value=0))


class Rebalance(Command, frozen=True, kw_only=True):
    """An operator wants the regions evened out: whoever leads counts every datanode that is well as settled.

    Should it die before it moved them, the next one waits until they have settled, and moves them then.
    """

    sentence: Text

    def apply(self, tx: Transaction) -> int:
        """The state keeps nothing of it."""
        tx.event("rebalance", f"{self.asker} has regions evened out at once: {self.sentence}")
        return 0


def plan_rebalance(
    state: ClusterState, inventory: Inventory, tried: Collection[int] = (), avoided: Collection[str] = ()
) -> Plan | None:
    """At most one batch of moves to a datanode that has settled. It leaves out `tried` regions and `avoided` nodes."""
    settled = {n for n, view in inventory.items() if view.settled and not view.doubtful and n not in avoided}
    if not settled or state.migrations or why_not(state):
        return None
    pool = Capacity(state, inventory)
    by_hand = cache(lambda: epochs_by_hand(state))  # the audit trail is read only if something is to move
    for source, target, count in _wanted(state, pool, settled.intersection(pool.nodes()) - _failing_to_open(state)):
        regions = _movable(state, source, min(count, state.config.rebalance_moves_max), by_hand(), tried)
        placements = [Placement(r, lane) for r in regions if (lane := pool.take(1, only=[target]))]
        if placements:
            owned = state.node_region_count(source)
            why = f"rebalance: {source} owns {regions_said(owned)}, {target} {state.node_region_count(target)}"
            said = f"{regions_said(len(placements))} to move from {source} to {target}: {why}"
            return Plan(said, plan_moves(state, placements, why, "metasrv"))
    return None


def why_not(state: ClusterState) -> str:
    """What keeps metasrv from evening out regions, and where to look; "" for nothing."""
    if not state.config.rebalance_moves_max:
        by_hand = "rebalance_moves_max" in state.config.by_hand
        how = "by an operator (metactl rebalance --on)" if by_hand else "by policy.rebalance_moves_max in metasrv.toml"
        return f"{TURNED_OFF}, {how}"
    if state.pauses:
        pause = next(iter(state.pauses.values()))
        return f"{pause.scope} is paused by {pause.who or 'somebody'} (metactl resume {pause.scope})"
    stuck = Counter(state.regions[r].lane.node_id for r in state.failures if state.is_undecided(r))
    for node_id in state.drains:
        left = state.node_region_count(node_id)
        if left > stuck[node_id]:  # regions with a loss stay until an operator decides, which may take days
            return f"{node_id} is being drained, {regions_said(left)} to go (metactl procedures --watch)"
    gone = [n.node_id for n in state.nodes.values() if n.status is NodeStatus.SUSPECT]
    gone += [lane.node_id for lane in state.lost_lanes()]
    return f"{gone[0]} is silent or lost, and not failed over yet (metactl explain {gone[0]})" if gone else ""


def _wanted(state: ClusterState, pool: Capacity, takers: Collection[str]) -> Iterator[Shift]:
    counts = {n: state.node_region_count(n) for n in pool.nodes()}
    capacity = {n: state.nodes[n].capacity_regions or UNLIMITED for n in counts}
    return shifts(counts, capacity, takers, state.config.rebalance_spread)


def shifts(
    counts: Mapping[str, int], capacity: Mapping[str, int], takers: Collection[str], spread: float
) -> Iterator[Shift]:
    """What gives each of `takers` its share, the fullest giving first; nothing where loads differ by up to `spread`.

    In whole numbers: as fractions the last region of a share can come to 0.9999 regions. What cannot be shared stays
    with those that have most, or it would go round for ever.
    """
    total, room = sum(counts.values()), sum(capacity.values())
    loads = {n: counts[n] / capacity[n] for n in counts}
    if not takers or max(loads.values()) - min(loads[n] for n in takers) <= spread * total / room:
        return
    over = {n: counts[n] - total * capacity[n] // room for n in counts}
    for node_id in sorted(over, key=lambda n: (-over[n], n))[: sum(over.values())]:
        over[node_id] -= 1
    givers = sorted((n for n in over if over[n] > 0), key=lambda n: (-loads[n], n))
    for taker in sorted(takers, key=lambda n: (loads[n], n)):
        while givers and over[taker] < 0:
            count = min(over[givers[0]], -over[taker])
            yield givers[0], taker, count
            over[taker] += count
            over[givers[0]] -= count
            if not over[givers[0]]:
                givers.pop(0)


def _movable(
    state: ClusterState, node_id: str, limit: int, by_hand: set[int], tried: Collection[int] = ()
) -> list[int]:
    """Up to `limit` of its regions that can be moved now, those of its fullest lanes first.

    Those that an operator has sent there, under one of the epochs `by_hand`, come after all others.
    """
    first: list[int] = []
    last: list[int] = []
    for lane in sorted(state.open_lanes(node_id), key=lambda x: (-state.owned(x), x)):
        if len(first) >= limit:
            break
        for region_id in state.regions_of(lane):
            region = state.regions[region_id]
            if region.phase is Phase.SERVING and region_id not in tried and not state.reads_only(region_id):
                (last if region.stay_epoch in by_hand else first).append(region_id)
    return [*first, *last][:limit]
