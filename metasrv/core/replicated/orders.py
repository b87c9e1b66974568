"""A node's orders: a pure function of the replicated state, at most one per region on a node."""

from collections.abc import Iterable

from groundwork.core.ids import Lane, generation_of, table_of
from groundwork.core.orders import Order, OrderKind, TrimOrder
from groundwork.core.routes import Phase
from metasrv.core.replicated.records import MigrationRecord, NodeStatus, RegionRecord
from metasrv.core.replicated.routes import route_of
from metasrv.core.replicated.state import ClusterState


def orders_of(state: ClusterState, node_id: str) -> list[Order]:
    """Every order of the node's current incarnation, by region id. Regions not named are to be closed."""
    regions = {r for lane in state.open_lanes(node_id) for r in state.staying.get(lane, ())}
    regions.update(r for r, m in state.migrations.items() if m.target.node_id == node_id)
    orders = (order_for(state, node_id, r) for r in sorted(regions))
    return [o for o in orders if o.kind is not OrderKind.CLOSE]


def needs_table(state: ClusterState, node_id: str, table_id: int) -> bool:
    """Whether a region of the table has a stay in an open lane of the node, or is moving to it."""
    table = state.tables.get(table_id)
    return table is not None and (
        any(not state.staying.get(lane, set()).isdisjoint(table.region_ids) for lane in state.open_lanes(node_id))
        or any(m.target.node_id == node_id and table_of(r) == table_id for r, m in state.migrations.items())
    )


def table_holders(state: ClusterState, table_id: int) -> set[str]:
    """The nodes that may need the table. All for which needs_table() is true are among them."""
    table = state.tables.get(table_id)
    regions = (state.regions.get(region_id) for region_id in (table.region_ids if table else ()))
    staying = {stay.lane.node_id for region in regions if region is not None for stay in region.stays}
    return staying | {m.target.node_id for r, m in state.migrations.items() if table_of(r) == table_id}


def orders_for(state: ClusterState, node_id: str, region_ids: Iterable[int]) -> list[Order]:
    """The delta for some regions: CLOSE where the node has no business with the region (any more)."""
    return [order_for(state, node_id, r) for r in sorted(set(region_ids))]


def order_for(state: ClusterState, node_id: str, region_id: int) -> Order:
    """The one order of a node for a region."""
    region = state.regions.get(region_id)
    node = state.nodes.get(node_id)
    if region is not None and node is not None:
        migration = state.migrations.get(region_id)
        if (region.lane.node_id, region.lane.incarnation) == (node_id, node.incarnation) and not state.is_over(
            region.lane
        ):
            return _owner_order(state, region_id, region, migration)
        if migration and migration.target.node_id == node_id and not state.is_over(migration.target):
            return Order(
                region_id, table_of(region_id), OrderKind.PREPARE, region.epoch, migration.attempt,
                migration.target.index, from_lane=region.lane, revision=state.revision,
            )  # fmt: skip
    route = route_of(state, region_id)
    return Order(
        region_id, table_of(region_id), OrderKind.CLOSE, region.epoch if region else 0, revision=state.revision,
        moved_to=route if route is not None and route.phase is not Phase.LOST else None,
    )  # fmt: skip


def _owner_order(state: ClusterState, region_id: int, region: RegionRecord, migration: MigrationRecord | None) -> Order:
    kind, attempt = OrderKind.OPEN, 0
    if region.phase is Phase.DROPPING:
        kind = OrderKind.DROP
    elif region.phase is Phase.STOPPING and migration:
        kind, attempt = OrderKind.STOP, migration.attempt
    elif region.stay_epoch < region.epoch:
        kind = OrderKind.RESUME  # in the stay it has: an OPEN would claim, and meet its own open stay
    over = tuple(sorted({s.lane for s in region.stays if state.is_over(s.lane)}))
    # The last site's store may lack the end of a lane of an older generation: there the seal says where a stay ends.
    ends = region.ends and tuple(end for end in region.ends if generation_of(end.stay_epoch) >= state.generation)
    flushed_epoch, flushed_below = _flushed(state, region) if region.phase is Phase.OPENING else (0, 0)
    return Order(
        region_id, table_of(region_id), kind, region.epoch, attempt, region.lane.index, ends, over,
        region.lane, state.revision, had_loss=region_id in state.losses, accepted=state.losses.get(region_id, ()),
        flushed_epoch=flushed_epoch, flushed_below=flushed_below,
    )  # fmt: skip


def _flushed(state: ClusterState, region: RegionRecord) -> tuple[int, int]:
    """What its manifest must have reached. Who began again from the last site has been told that it may lack some."""
    for stay in reversed(region.stays):
        if stay.covered and generation_of(stay.epoch) >= state.generation:
            return stay.epoch, stay.covered
    return 0, 0


def trimmer_of(state: ClusterState, lane: Lane) -> str | None:
    """Who carries out the trims of a lane: its writer; where it is over the same node, or the first that is up."""
    if not state.is_over(lane):
        return lane.node_id
    node = state.nodes.get(lane.node_id)
    if node and node.status is NodeStatus.UP:
        return node.node_id
    return min((n.node_id for n in state.nodes.values() if n.status is NodeStatus.UP), default=None)


def trim_orders_of(state: ClusterState, node_id: str) -> list[TrimOrder]:
    """Every trim order of a node, by lane. Of all lanes, only the first node that is up may have any but its own."""
    is_first = all(n.status is not NodeStatus.UP or n.node_id >= node_id for n in state.nodes.values())
    lowest = state.lowest_trimmed_incarnation()
    return [
        TrimOrder(lane, record.trim, state.is_finished(lane))
        for lane in sorted(state.lanes if is_first else state.lanes_of.get(node_id, ()))
        if ((record := state.lanes[lane]).trim or state.is_finished(lane))
        and trimmer_of(state, lane) == node_id
        and lane.incarnation >= lowest
        and not (record.over and _awaits_an_opening(state, lane))
    ]


def _awaits_an_opening(state: ClusterState, lane: Lane) -> bool:
    """Whether a region that needs this lane is lost, has failed, or is still being opened.

    The writer may have flushed into another store, and then the lane has the only copy of those rows in this one.
    The trim does not wait for the next flush: in a full store, that flush may need the room that the trim frees.
    """
    regions, failures = state.regions, state.failures
    return lane in state.lost or any(
        region_id in failures or state.phase_of(regions[region_id]) in (Phase.OPENING, Phase.LOST)
        for region_id in state.staying.get(lane, ())
    )
