"""The route cache keeps the newest answer about each region, whoever answers and however late."""

import itertools

from groundwork.core.ids import region_id
from groundwork.core.route_cache import GONE_MAX, RouteCache
from groundwork.core.routes import Phase
from groundwork.protos.metasrv.v1 import routes_pb2, types_pb2


def _table(table_id: int, name: str = "cpu", version: int = 1) -> types_pb2.Table:
    columns = [
        types_pb2.Column(name="host", type="string", role=types_pb2.TAG, since_version=1),
        types_pb2.Column(name="ts", type="timestamp_ns", role=types_pb2.TIME, since_version=1),
    ]
    return types_pb2.Table(table_id=table_id, name=name, schema_version=version, columns=columns, partitions=1)


def _route(
    table_id: int, epoch: int, node: str = "dn-1", phase: types_pb2.Phase.ValueType = types_pb2.SERVING
) -> types_pb2.Route:
    return types_pb2.Route(region_id=region_id(table_id, 0), node_id=node, epoch=epoch, phase=phase, address="a:1")


BOTH = [types_pb2.Database(name=name) for name in ("factory", "public")]


def _event(revision: int, *routes: types_pb2.Route, **more: object) -> routes_pb2.RoutesEvent:
    return routes_pb2.RoutesEvent(revision=revision, routes=routes, **more)  # type: ignore[arg-type]


def _held(cache: RouteCache, table_id: int = 1) -> str:
    route = cache.route(region_id(table_id, 0))
    assert route is not None
    return f"{route.node_id} {route.epoch} {route.phase.name}"


def test_newer_epochs_win_whatever_their_order() -> None:
    """An answer under an older epoch never replaces a newer one, also at a higher revision of its own replica."""
    cache = RouteCache()
    cache.apply_event(_event(5, _route(1, 10), snapshot=True, tables=[_table(1)]))
    assert cache.apply_event(_event(6, _route(1, 12, "dn-2"))) == {region_id(1, 0)}
    assert cache.apply_event(_event(7, _route(1, 10))) == set()
    assert _held(cache) == "dn-2 12 SERVING"


def test_phases_of_one_epoch_follow_the_revision() -> None:
    """Under one epoch the later revision tells the phase; the same answer twice is no news."""
    cache = RouteCache()
    cache.merge(9, [_table(1)], [_route(1, 10, phase=types_pb2.SERVING)])
    assert cache.merge(8, [], [_route(1, 10, phase=types_pb2.OPENING)]) == set()
    assert _held(cache) == "dn-1 10 SERVING"
    assert cache.merge(9, [], [_route(1, 10, phase=types_pb2.SERVING)]) == set()
    assert cache.merge(10, [], [_route(1, 10, phase=types_pb2.STOPPING)]) == {region_id(1, 0)}


def test_a_lagging_snapshot_drops_nothing_newer() -> None:
    """A table that one made oneself stays when a replica that has not heard of it sends a snapshot."""
    cache = RouteCache()
    cache.apply_event(_event(3, snapshot=True))
    cache.merge(8, [_table(1)], [_route(1, 10)])
    cache.apply_event(_event(5, snapshot=True))
    assert cache.table("cpu") is not None
    cache.apply_event(_event(9, snapshot=True))
    assert cache.table("cpu") is None
    assert cache.route(region_id(1, 0)) is None


def test_a_dropped_table_does_not_come_back_late() -> None:
    """Ids are never used again: a late answer about a dropped table is ignored; its name may be a new table's."""
    cache = RouteCache()
    cache.apply_event(_event(3, _route(1, 10), snapshot=True, tables=[_table(1)]))
    cache.apply_event(_event(4, dropped_table_ids=[1]))
    cache.merge(3, [_table(1)], [_route(1, 10)])
    assert cache.table("cpu") is None
    assert cache.route(region_id(1, 0)) is None
    cache.apply_event(_event(6, _route(2, 20), tables=[_table(2)]))
    table = cache.table("cpu")
    assert table is not None
    assert table.table_id == 2


def test_dropped_tables_are_remembered_for_a_while_only() -> None:
    """A frontend that runs for months does not remember every table that ever was."""
    cache = RouteCache()
    cache.apply_event(_event(3, snapshot=True))
    cache.apply_event(_event(4, dropped_table_ids=range(1, 2 * GONE_MAX)))
    assert len(cache._gone) == GONE_MAX


def test_schemas_only_widen() -> None:
    """An answer with an older schema version does not narrow a table."""
    cache = RouteCache()
    cache.merge(3, [_table(1, version=2)])
    cache.merge(4, [_table(1, version=1)])
    table = cache.table("cpu")
    assert table is not None
    assert table.schema.version == 2
    assert cache.tables() == [table]


def test_a_lost_region_is_not_owned() -> None:
    """T22: while LOST the route names the node that was lost; nobody is to be asked there."""
    cache = RouteCache()
    cache.merge(3, [_table(1)], [_route(1, 10, phase=types_pb2.LOST)])
    route = cache.route(region_id(1, 0))
    assert route is not None
    assert route.phase is Phase.LOST
    assert not route.owned


def test_a_start_from_backup_is_followed() -> None:
    """Once every replica is behind what is held, a snapshot of any revision replaces the tables."""
    cache = RouteCache()
    cache.apply_event(_event(100, _route(1, 10), snapshot=True, tables=[_table(1)]))
    cache.reset_revision()
    cache.apply_event(_event(40, _route(2, 2 << 40), snapshot=True, tables=[_table(2, "mem")]))
    assert cache.table("cpu") is None
    assert cache.table("mem") is not None
    assert cache.revision == 40


def test_the_past_is_known_by_generation_and_then_by_revision() -> None:
    """A replica of the release before names no generation."""
    cache = RouteCache()
    cache.apply_event(_event(100, snapshot=True, generation=2))
    told = [(1, 200), (2, 99), (0, 99), (0, 100), (2, 100), (3, 40)]
    assert [cache.is_ahead_of(_event(at, generation=of)) for of, at in told] == [True] * 3 + [False] * 3


def test_a_table_that_an_older_snapshot_lacked_comes_back() -> None:
    """T22: the replica was only behind, and tells of the table once it has caught up."""
    cache = RouteCache()
    cache.apply_event(_event(100, _route(1, 10), snapshot=True, tables=[_table(1)]))
    cache.reset_revision()
    cache.apply_event(_event(40, snapshot=True))
    cache.apply_event(_event(101, _route(1, 10), tables=[_table(1)]))
    assert cache.table("cpu") is not None
    assert _held(cache) == "dn-1 10 SERVING"


def test_a_revision_is_reached_with_its_last_slice() -> None:
    """A snapshot that comes in slices counts once it is whole: a stream that breaks before begins it again."""
    cache = RouteCache()
    cache.apply_event(_event(7, _route(1, 10), snapshot=True, tables=[_table(1), _table(2, "mem")], more=True))
    assert cache.revision == 0
    cache.apply_event(_event(7, _route(2, 11)))
    assert cache.revision == 7
    assert _held(cache) == "dn-1 10 SERVING"
    assert _held(cache, 2) == "dn-1 11 SERVING"


def test_tables_of_one_name_in_two_databases() -> None:
    """Names may have dots in them, so the database is never a part of the name."""
    cache = RouteCache()
    tables = [_table(1), _table(2), _table(3, "factory.cpu")]
    tables[1].database = "factory"
    cache.apply_event(_event(5, snapshot=True, tables=tables, databases=BOTH))
    found = cache.table("cpu"), cache.table("cpu", "factory"), cache.table("factory.cpu")
    assert [table and table.table_id for table in found] == [1, 2, 3]
    assert [table.table_id for table in cache.tables("factory")] == [2]
    cache.apply_event(_event(6, dropped_table_ids=[2]))
    assert (cache.table("cpu", "factory"), list(cache.databases())) == (None, ["factory", "public"])


def test_a_lagging_replica_takes_back_no_database() -> None:
    """Which databases there are is known as of a revision: an older answer changes nothing."""
    cache = RouteCache()
    cache.put_databases(9, BOTH)
    cache.apply_event(_event(8, snapshot=True, databases=BOTH[1:]))
    assert list(cache.databases()) == ["factory", "public"]
    cache.apply_event(_event(10, databases=BOTH[1:]))
    assert list(cache.databases()) == ["public"]


def _names(cache: RouteCache) -> dict[str, int]:
    return {table.name: table.table_id for table in cache.tables()}


def test_renamed_tables_exchange_their_names() -> None:
    """Whatever the order of the answers, a name is that of the table which had it last, and none has two."""
    steps = [
        (1, _table(1, "cpu")), (2, _table(2, "gpu")), (3, _table(1, "tmp", 2)), (4, _table(2, "cpu", 2)),
        (5, _table(1, "gpu", 3)), (6, _table(3, "tmp")),
    ]  # fmt: skip
    for order in itertools.permutations(steps):
        cache = RouteCache()
        for revision, table in order:
            cache.merge(revision, [table])
        assert _names(cache) == {"cpu": 2, "gpu": 1, "tmp": 3}, order
    cache.apply_event(_event(7, dropped_table_ids=[1]))
    assert _names(cache) == {"cpu": 2, "tmp": 3}


def test_a_table_that_only_seems_to_be_of_a_dropped_database_comes_back() -> None:
    """After a start from backup, revisions are lower than those that are held."""
    cache, table = RouteCache(), _table(1)
    table.database = "factory"
    cache.put_databases(900, BOTH[1:])
    cache.merge(7, [table])
    cache.drop_left_over("factory", for_good=False)
    assert not cache.tables()
    cache.reset_revision()
    cache.apply_event(_event(8, snapshot=True, tables=[table], databases=BOTH))
    assert _names(cache) == {"cpu": 1}
