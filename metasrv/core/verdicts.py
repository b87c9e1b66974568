"""The first sentence of an explanation: whether a datanode or a region is as it should be, and what it lacks."""

from groundwork.core.ids import region_text
from groundwork.core.routes import Phase
from metasrv.core.inventory import Inventory
from metasrv.core.placement import pause_of
from metasrv.core.replicated.audit import AuditEvent, regions_said
from metasrv.core.replicated.records import NodeRecord, NodeStatus, RegionRecord
from metasrv.core.replicated.state import ClusterState

# Before all others, since what a replica knows by itself is from before.
NO_LEADER = "No replica of metasrv leads, so datanodes get no leases and take no writes. Before that it was so:"
BACK = frozenset({"clear", "register"})  # the events that end the silence of a datanode
_ABOUT_SILENCE = BACK | {"not_failed_over", "suspect"}


def of_node(state: ClusterState, node: NodeRecord, inventory: Inventory | None) -> str:
    """`inventory` is what the leader sees, where known."""
    name, regions = node.node_id, regions_said(state.node_region_count(node.node_id))
    left = sum(state.owned(lane) for lane in state.lost if lane.node_id == name)
    if node.status > NodeStatus.SUSPECT:
        how = "was lost" if node.status is NodeStatus.LOST else "has ended"
        rest = f"and nobody has {regions_said(left)} of it yet" if left else "and others have its regions"
        return f"{name} {how}, {rest}."
    view = inventory[name] if inventory is not None else None
    if node.status is NodeStatus.SUSPECT or (view is not None and view.silent):
        return f"{_why_silent(state, name) or f'{name} is silent: no writes to its {regions} until others have them'}."
    if _is_overdue(state, name, inventory):
        held = f"an earlier lease of {state.config.lease_held_ms:,} ms"
        return f"{name} is silent, and is not failed over while {held} may still run."
    if view is not None and not view.well:
        return f"{name} is there and cannot work: {view.why_unwell}."
    if view is not None and view.trouble:
        return f"{name} works only in part: {view.trouble}."
    if left:
        return f"{name} is there, and nobody has {regions_said(left)} that it had before."
    if failed := [r for r in state.failures if state.regions[r].lane.node_id == name and _has_failed(state, r)]:
        some, first = regions_said(len(failed)), region_text(min(failed))
        return f"{name} takes no writes for {some}: `metactl explain {first}` says why."
    if name in state.drains:
        if state.node_region_count(name):
            return f"{name} is being drained, and still has {regions}."
        return f"{name} is drained: it has no regions, and gets none."
    return f"{name} is well, and has {regions}."


def _has_failed(state: ClusterState, region_id: int) -> bool:
    """Whether its owner could not open it, or serves reads only. After an acceptance it is being opened anew."""
    is_opening = state.phase_of(state.regions[region_id]) is Phase.OPENING
    failure = state.failures.get(region_id)
    return state.is_undecided(region_id) or (is_opening and failure is not None and not failure.accepted)


def _is_overdue(state: ClusterState, node_id: str, inventory: Inventory | None) -> bool:
    """It was not heard for a lease that was just shortened. The leader still judges it by the longer one."""
    config = state.config
    return bool(config.lease_held_ms and inventory and inventory.silent_ms(node_id) >= config.lease_ms)


def is_about(state: ClusterState, node_id: str, event: AuditEvent) -> bool:
    """What says why regions have nowhere to go names no datanode: it is about all whose regions wait now."""
    if event.node_ids or event.kind != "not_failed_over":
        return node_id in event.node_ids
    suspect = node_id in state.nodes and state.nodes[node_id].status is NodeStatus.SUSPECT
    waits = any(state.owned(lane) for lane in state.lanes_of.get(node_id, ()) if suspect or state.is_over(lane))
    return waits and " waiting: " in event.sentence


def _why_silent(state: ClusterState, node_id: str) -> str:
    """Why it is not failed over, where that was decided since it was last heard."""
    if pause := pause_of(state, 0, node_id):
        why = f"{pause.who or 'somebody'} paused {pause.scope} ({pause.reason or 'no reason given'})"
        return f"{node_id} is silent and is not failed over: {why}"
    about = (e for e in reversed(state.audit) if e.kind in _ABOUT_SILENCE and is_about(state, node_id, e))
    last = next(about, None)
    return last.sentence if last is not None and last.kind == "not_failed_over" else ""


def of_region(
    state: ClusterState, region_id: int, region: RegionRecord, inventory: Inventory | None, arrives: bool
) -> str:
    """Whether it takes reads and writes. Under a pause its owner is never suspected: only the leader sees it silent."""
    name, owner = f"Region {region_text(region_id)}", region.lane.node_id
    node = state.nodes.get(owner)
    if state.reads_only(region_id):
        return f"{name} takes no writes, since some of its rows are damaged or gone: an operator has to decide."
    match state.phase_of(region):
        case Phase.LOST:
            return f"{name} takes no reads and no writes: {owner} is gone, and no other datanode has it yet."
        case Phase.OPENING if state.is_undecided(region_id) and state.failures[region_id].kind == "damaged":
            cure = f"put that back and restart {owner}, or restore a backup"
            return f"{name} stays closed, since a part of it is damaged or gone: {cure}."
        case Phase.OPENING if state.is_undecided(region_id):
            return f"{name} stays closed, since a part of it is damaged or gone: an operator has to decide."
        case Phase.OPENING if _has_failed(state, region_id):
            return f"{name} takes no reads and no writes: {owner} could not open it, and tries again."
        case Phase.OPENING if arrives:
            return f"{name} was just handed over to {owner} in a planned move."
        case Phase.OPENING:
            return f"{name} takes no writes yet: {owner} opens it."
        case Phase.STOPPING:
            return f"{name} is handed over from {owner}, and takes writes again in a moment."
        case Phase.DROPPING if (failure := state.failures.get(region_id)) and failure.kind == "lane_not_over":
            return f"{name} is not dropped yet: {failure.message}. If that lasts, restart the datanode of that lane."
        case Phase.DROPPING:
            return f"{name} is dropped with its table."
    if node is not None and (node.status is NodeStatus.SUSPECT or (inventory and inventory[owner].silent)):
        return f"{name} takes no writes: {owner}, which has it, is silent."
    if inventory and (view := inventory.get(owner)):
        if _is_overdue(state, owner, inventory):
            return f"{name} may take no writes: {owner}, which has it, is silent."
        if not view.well:
            return f"{name} may take no writes: {owner}, which has it, cannot work: {view.why_unwell}."
        if region.lane.index in view.hung_lanes:
            return f"{name} takes no writes: the appends to its lane on {owner} hang."
    return f"{name} takes reads and writes, on {owner}."
