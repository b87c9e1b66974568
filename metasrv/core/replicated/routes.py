"""Where regions are: what the Routes service answers. A table being dropped has no routes."""

from collections.abc import Iterable, Iterator, Mapping

from groundwork.core.ids import table_of
from groundwork.core.routes import Phase, Route
from metasrv.core.replicated.records import RegionRecord, TableRecord
from metasrv.core.replicated.state import ClusterState


def route_of(state: ClusterState, region_id: int) -> Route | None:
    """The route of one region, None for one that is not or is being dropped."""
    region = state.regions.get(region_id)
    return None if region is None or region.phase is Phase.DROPPING else _route(state, region_id, region)


def _route(state: ClusterState, region_id: int, region: RegionRecord) -> Route:
    node = state.nodes.get(region.lane.node_id)
    lane = region.lane
    return Route(
        region_id, lane.node_id, lane.incarnation, node.address if node else "", region.epoch,
        state.phase_of(region), node.locality if node else "",
    )  # fmt: skip


def routes_of(state: ClusterState, region_ids: Iterable[int]) -> list[Route]:
    """The routes of those regions that have one, in the order asked for."""
    return [route for r in region_ids if (route := route_of(state, r))]


def table_routes(state: ClusterState, table_id: int) -> list[Route]:
    """All routes of a table, in partition order."""
    table = state.tables.get(table_id)
    return routes_of(state, table.region_ids) if table and not table.dropping else []


def route_of_key(state: ClusterState, table_id: int, tags: Mapping[str, str]) -> Route | None:
    """The route of the one region that holds a key."""
    table = state.tables.get(table_id)
    return route_of(state, table.region_of(tags)) if table and not table.dropping else None


def live_tables(state: ClusterState) -> list[TableRecord]:
    """Every table that is not being dropped, by id."""
    return [t for _, t in sorted(state.tables.items()) if not t.dropping]


def told_of(
    state: ClusterState, table_ids: Iterable[int], region_ids: Iterable[int] = ()
) -> Iterator[TableRecord | Route | int | None]:
    """What there is to say of some tables and of single regions, as the state is when each is asked for.

    Each table comes before its routes; of one that is gone, or is being dropped, there is only its id.
    `region_ids` are sorted, and may repeat. Each skipped region yields None, so that the caller can pause there.
    """
    told, last = set[int](), None
    for table_id in table_ids:
        told.add(table_id)
        table = state.tables.get(table_id)
        if table is None or table.dropping:
            yield table_id
            continue
        yield table
        for region_id in table.region_ids:
            yield route_of(state, region_id)
    for region_id in region_ids:
        yield None if region_id == last or table_of(region_id) in told else route_of(state, region_id)
        last = region_id
