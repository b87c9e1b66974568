"""The route client against replicas that die, lag or stall."""

import contextlib
from itertools import pairwise
from pathlib import Path

import grpc
import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.errors import Refused, Unknown
from groundwork.core.table import Column, ColumnRole
from groundwork.protos.metasrv.v1 import catalog_pb2, catalog_pb2_grpc, routes_pb2, routes_pb2_grpc
from metasrv.api.routes import NEVER_MS
from metasrv.core.commands import databases
from metasrv.service import Service
from tests.integration.metasrv.world import (
    CLUSTER,
    CPU,
    client,
    configs,
    datanode,
    embedded,
    eventually,
    leader_of,
    replica,
    solo,
)
from tests.ports import free_ports
from tests.sim.solo import SoloConsensus


@pytest.mark.slow
async def test_the_watch_goes_to_another_replica(tmp_path: Path) -> None:
    """P5's half: with the watched leader gone, the cache still answers, and news come from another replica."""
    settings = configs(tmp_path, 3)
    async with contextlib.AsyncExitStack() as stack:
        stacks: dict[str, contextlib.AsyncExitStack] = {}
        services: list[Service] = []
        for config in settings:
            own = stacks[config.node_id] = await stack.enter_async_context(contextlib.AsyncExitStack())
            services.append(await own.enter_async_context(replica(config, embedded(config))))
        leader = await leader_of(services)
        others = [s for s in services if s is not leader]
        # The leader comes first, so it is the one that is watched.
        addresses = [leader.config.listen, *(s.config.listen for s in others)]
        routes = await stack.enter_async_context(client(addresses))
        await routes.ready()
        node = await stack.enter_async_context(datanode(others[0].config.listen, "dn-1"))
        await routes.create_table("cpu", CPU)
        await stacks[leader.config.node_id].aclose()
        assert routes.table("cpu") is not None
        table = await routes.create_table("mem", CPU, deadline_ms=20_000)
        assert routes.route(table.region_ids[0]) is not None
        async with client([s.config.listen for s in others]) as second:
            await second.ready()
            await second.drop_table("cpu", deadline_ms=20_000)

        async def dropped() -> bool:
            return routes.table("cpu") is None

        await eventually(dropped)
        assert node.sender.incarnation


async def test_news_does_not_say_that_nothing_is_missing(tmp_path: Path) -> None:
    """A backup that had heard one slice of what it had missed noted that all of the log was copied."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        seen: list[tuple[float, bool]] = []
        apply_event = routes.cache.apply_event

        def watched(event: routes_pb2.RoutesEvent) -> set[int]:
            seen.append((routes.complete_ms, bool(event.routes)))
            return apply_event(event)

        routes.cache.apply_event = watched  # type: ignore[method-assign]
        await routes.create_table("cpu", CPU)
        created_ms = routes.calls.clock.now_ms()

        async def is_complete() -> bool:
            return routes.complete_ms > created_ms and any(has_routes for _, has_routes in seen[:-1])

        await eventually(is_complete)
        assert all(after == before for (before, has_routes), (after, _) in pairwise(seen) if has_routes)


async def test_a_table_belongs_to_a_database(tmp_path: Path) -> None:
    """Two databases have a table of one name; one goes with its table, and every client hears of it."""
    async with (
        solo(tmp_path) as (service, routes),
        datanode(service.config.listen, "dn-1"),
        client([service.config.listen]) as other,
    ):
        with pytest.raises(Refused, match="no database 'factory'"):
            await routes.create_table("cpu", CPU, database="factory")
        await routes.create_database("factory")
        with pytest.raises(Refused, match="already"):
            await routes.create_database("factory")
        await routes.create_database("factory", if_not_exists=True)
        assert list(routes.databases()) == ["factory", "public"]
        made = [await routes.create_table("cpu", CPU, database=name) for name in ("factory", "public")]
        assert [routes.table("cpu", name) for name in ("factory", "public")] == made
        more = [Column("rack", "string", ColumnRole.TAG)]
        assert (await routes.widen_table("cpu", more, database="factory")).schema.column("rack") is not None
        assert (await other.refresh("cpu", database="factory")) == routes.table("cpu", "factory")

        async def heard() -> bool:
            return other.databases() == routes.databases()

        await eventually(heard)
        await routes.drop_database("factory")
        await eventually(heard)
        assert routes.table("cpu") == made[1]

        async def gone() -> bool:
            return routes.table("cpu", "factory") is None

        await eventually(gone)
        with pytest.raises(Refused, match="no database"):
            await routes.drop_database("factory")
        with pytest.raises(Refused, match="it stays"):
            await routes.drop_database("public")


async def test_a_large_database_is_dropped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One call takes all its steps, once their level is active. A call that gets no answer says what may be left."""
    monkeypatch.setattr(databases, "PARTITIONS_MAX", 2)
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_database("lab")
        for name in "abcdefg":
            await routes.create_table(name, CPU, database="lab")
        service.machine.state.feature_level = 1
        with pytest.raises(Refused, match=r"nothing was dropped.*metactl activate"):
            await routes.drop_database("lab")
        assert not any(table.dropping for table in service.machine.state.tables.values())
        service.machine.state.feature_level = 2
        await routes.drop_database("lab")
        assert (list(routes.databases()), routes.tables("lab")) == (["public"], [])
        assert all(table.dropping for table in service.machine.state.tables.values())
    async with client([service.config.listen]) as late:
        with pytest.raises(Unknown, match="some tables may be gone: drop it again"):
            await late.drop_database("lab", deadline_ms=1)


async def test_tables_can_be_changed(tmp_path: Path) -> None:
    """Each change is a call of the route client; what would lose a value, or merge two keys into one, is refused."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_database("factory")
        where = {"database": "factory"}
        await routes.create_table("cpu", [*CPU, Column("cores", "int32", ColumnRole.FIELD)], **where)
        assert (await routes.rename_column("cpu", "usage", "busy", **where)).schema.column("usage") is None
        assert (await routes.change_type("cpu", "cores", "int64", **where)).schema.column("busy") is not None
        assert (await routes.drop_columns("cpu", ["busy"], **where)).schema.column("busy") is None
        table = await routes.set_options("cpu", ttl_ms=3_600_000, **where)
        assert [(c.name, c.type) for c in table.schema.columns][2:] == [("cores", "int64")]
        assert table.ttl_ms == 3_600_000
        assert routes.table("cpu", "factory") == table
        with pytest.raises(Refused, match="by which rows are told apart"):
            await routes.drop_columns("cpu", ["host"], **where)
        with pytest.raises(Refused, match="does not have all its values"):
            await routes.change_type("cpu", "cores", "int8", **where)
        with pytest.raises(Refused, match="no table 'cpu' in public"):
            await routes.set_options("cpu", ttl_ms=0)


async def test_a_rename_that_is_asked_for_twice(tmp_path: Path) -> None:
    """A request that was repeated gets the answer of the first, also when another table has the old name by then."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        table = await routes.create_table("cpu", CPU)
        change = catalog_pb2.AlterTableRequest.RenameTable(to="old")
        request = catalog_pb2.AlterTableRequest(
            sender=routes.calls.sender, name="cpu", request_id="one", rename_table=change
        )
        for _ in range(2):
            reply = await routes.calls.call(lambda c: catalog_pb2_grpc.CatalogStub(c).AlterTable, request, 20_000)
            assert (reply.table.table_id, reply.table.name) == (table.table_id, "old")
            await routes.create_table("cpu", CPU, if_not_exists=True)
        with pytest.raises(Refused, match="'old' already"):
            await routes.rename_table("cpu", "old")


async def test_nobody_there_is_unknown_at_the_deadline() -> None:
    """Lookups never fail; what needs metasrv raises Unknown at its deadline, and says whom it asked."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    routes = RouteClient([address], CLUSTER)
    await routes.start()
    assert routes.table("cpu") is None
    assert routes.route(1) is None
    for call in (
        routes.ready(deadline_ms=50),
        routes.refresh("cpu", deadline_ms=50),
        routes.create_table("cpu", CPU, deadline_ms=50),
        routes.wait_newer(1, 0, deadline_ms=50),
    ):
        with pytest.raises(Unknown, match="50 ms"):
            await call
    await routes.stop()


@pytest.mark.slow
async def test_a_watch_resumes_from_its_revision(tmp_path: Path) -> None:
    """A watcher that comes back is sent the changes since, not the world; one that is ahead is sent away (T22)."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        await routes.create_table("cpu", CPU)
        at = service.machine.state.revision
        await routes.create_table("mem", CPU)
        stub = routes_pb2_grpc.RoutesStub(routes.calls.channel(service.config.listen))
        resumed = stub.Watch(routes_pb2.WatchRequest(sender=routes.calls.sender, from_revision=at))
        event = await resumed.read()
        assert isinstance(event, routes_pb2.RoutesEvent)
        assert not event.snapshot
        assert [t.name for t in event.tables] == ["mem"]
        resumed.cancel()
        fresh = stub.Watch(routes_pb2.WatchRequest(sender=routes.calls.sender))
        event = await fresh.read()
        assert isinstance(event, routes_pb2.RoutesEvent)
        assert event.snapshot
        assert [t.name for t in event.tables] == ["cpu", "mem"]
        fresh.cancel()
        ahead = stub.Watch(routes_pb2.WatchRequest(sender=routes.calls.sender, from_revision=at + 1_000))
        with pytest.raises(grpc.aio.AioRpcError, match="behind"):
            await ahead.read()


async def test_a_replica_says_how_long_ago_it_heard_the_leader(tmp_path: Path) -> None:
    """It answers from its state however long it is cut off: only so does a watcher learn that no news can come."""
    async with solo(tmp_path) as (service, routes):
        stub = routes_pb2_grpc.RoutesStub(routes.calls.channel(service.config.listen))

        async def told() -> int:
            stream = stub.Watch(routes_pb2.WatchRequest(sender=routes.calls.sender))
            event = await stream.read()
            stream.cancel()
            assert isinstance(event, routes_pb2.RoutesEvent)
            return event.led_ago_ms

        assert await told() == 0
        assert isinstance(service.consensus, SoloConsensus)
        service.consensus.set_leader(False)
        assert await told() == NEVER_MS
