"""Where regions are: what the Routes service answers. A table being dropped has no routes."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice

from groundwork.core.ids import table_of
from groundwork.core.routes import Phase, Route
from metasrv.core.replicated.records import RegionRecord, TableRecord
from metasrv.core.replicated.state import ClusterState

RUN = 64  # regions. It is a power of two, so the runs of a table begin where an id is a multiple of it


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
) -> Iterator[TableRecord | int | Sequence[int]]:
    """What there is to say of some tables and of single regions, as the state is when each is asked for.

    Each table comes before its regions; of one that is gone, or is being dropped, there is only its id. Regions come in
    runs of at most RUN. `region_ids` are sorted, and may repeat. Their runs may be empty, so that the caller can pause.
    """
    told, last = set[int](), None
    for table_id in table_ids:
        told.add(table_id)
        table = state.tables.get(table_id)
        if table is None or table.dropping:
            yield table_id
            continue
        yield table
        regions = table.region_ids
        yield from (regions[start : start + RUN] for start in range(0, len(regions), RUN))
    left = iter(region_ids)
    while run := list(islice(left, RUN)):
        yield [r for r in dict.fromkeys(run) if r != last and table_of(r) not in told]
        last = run[-1]
