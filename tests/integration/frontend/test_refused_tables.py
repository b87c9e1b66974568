"""metasrv refuses to make or widen one table of a body. Clients drop what gets 400, so all others must be written."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.client.routes import RouteClient
from groundwork.core.reports import Closed
from groundwork.core.table import Column, ColumnRole
from metasrv.core import commands
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.agent.replica import replica, until
from tests.integration.frontend.harness import SHORT, World, cluster, world


@asynccontextmanager
async def _behind_its_back(w: World) -> AsyncIterator[RouteClient]:
    """Another client of metasrv. The frontend hears nothing of what that one changes."""
    watch, other = w.frontend.routes._task, RouteClient([w.replica.address], CLUSTER_ID)
    assert watch is not None
    watch.cancel()
    await asyncio.wait([watch])
    try:
        yield other
    finally:
        await other.stop()


async def test_a_table_that_was_changed_meanwhile_costs_only_the_lines_that_do_not_fit_it(tmp_path: Path) -> None:
    """Two agents bring the same new field with two types, or a table gets another name. The whole body was dropped."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("good v=0 0\nrace v=0 0\nold v=0 0")).status_code == 204
        async with _behind_its_back(w) as other:
            await other.widen_table("race", [Column("f", "int64", ColumnRole.FIELD)])
            await other.rename_table("old", "aside")
            answer = await w.write('good v=1 1\nrace f="text" 1\nrace g=2 2\nold w=3 3')
            assert answer.status_code == 400
            assert "not written: 1 (line 2: table 'race': field type conflict" in answer.json()["message"]
            assert await w.rows("SELECT max(v) FROM good") == [[1]]
            assert await w.rows("SELECT max(g) FROM race") == [[2]]
            assert await w.rows("SELECT w FROM old") == [[3]]


async def test_a_table_that_cannot_be_made_or_get_a_tag_costs_only_the_lines_that_need_that(tmp_path: Path) -> None:
    """One measurement with the name of a view cost an agent all its metrics, each time."""
    async with cluster(tmp_path) as c:
        w = c.world
        time = Column("ts", "timestamp_ns", ColumnRole.TIME)
        await w.frontend.routes.create_table("plain", [time, Column("v", "float64", ColumnRole.FIELD)], partitions=2)
        assert (await w.sql("CREATE VIEW seen AS SELECT * FROM plain")).status_code == 200
        answer = await w.write("good v=1 1\nseen v=2 2\nplain,host=a v=3 3\nplain w=4 4")
        assert answer.status_code == 400
        assert "not written: 2 (line 2: table 'seen': 'seen' is a view" in answer.json()["message"]
        assert "a tag would move its rows" in answer.text
        assert await w.rows("SELECT v FROM good") == [[1]]
        assert await w.rows("SELECT w FROM plain") == [[4]]


async def test_a_new_table_is_sent_again_while_no_datanode_takes_regions() -> None:
    """In an outage a body with one new measurement got 400, and its client dropped it."""
    async with world() as w:
        incarnation = w.replica.machine.state.nodes["dn-1"].incarnation
        await w.replica.proposer.commit(commands.Release(node_id="dn-1", incarnation=incarnation))
        answer = await w.write("new v=1 1")
        assert (answer.status_code, answer.headers["Retry-After"]) == (503, "1")
        assert "no datanode is up" in answer.text


@pytest.mark.slow
async def test_who_waits_for_the_name_of_a_dropped_table_is_told_where_to_look() -> None:
    """Its datanode is away, and does not confirm the drop."""
    async with world() as w:
        await w.frontend.routes.create_table("junk", [Column("ts", "timestamp_ns", ColumnRole.TIME)])
        assert (await w.sql("DROP TABLE junk")).status_code == 200
        answer = await w.write("junk v=1 1", headers=SHORT)
        assert answer.status_code == 503
        assert "`metactl doctor` says which datanode is away" in answer.text


async def test_a_new_table_in_a_full_cluster_costs_only_its_lines(tmp_path: Path) -> None:
    """That lasts until an operator acts. A client that sent the body again and again would send nothing else."""
    async with cluster(tmp_path) as c:
        w, state = c.world, c.world.replica.machine.state
        assert (await w.write("good v=0 0")).status_code == 204
        state.nodes["dn-1"] = replace(state.nodes["dn-1"], capacity_regions=1)
        answer = await w.write("good v=1 1\nnew v=1 1")
        assert answer.status_code == 400
        assert "room for 0 more regions" in answer.text
        assert await w.rows("SELECT max(v) FROM good") == [[1]]


async def test_a_cluster_that_was_given_up_has_all_rows_sent_again() -> None:
    """Its successor will take them. Those that needed a column or a database got 400, and the frontend was ready."""
    async with world() as w:
        await w.frontend.routes.create_table("cpu", [Column("ts", "timestamp_ns", ColumnRole.TIME)])
        await w.replica.proposer.commit(commands.Close(closed=True))
        assert (await w.write("cpu v=1 1")).status_code == 503
        assert (await w.write("cpu v=1 1", params={"db": "new"})).status_code == 503
        await until(lambda: w.frontend.routes.closed, w.replica.clock, "the frontend hears of it")
        assert (await w.http.get("/ready")).status_code == 503


async def test_a_database_that_it_has_dropped_itself_takes_no_more_rows() -> None:
    """Its tables stayed in the cache until the watch told of them. A datanode that was as late acknowledged rows."""
    async with world() as w:
        routes = w.frontend.routes
        await routes.create_database("lab")
        await routes.create_table("cpu", [Column("ts", "timestamp_ns", ColumnRole.TIME)], database="lab")
        async with _behind_its_back(w):
            await routes.drop_database("lab")
            assert routes.table("cpu", "lab") is None


@asynccontextmanager
async def client(addresses: list[str]) -> AsyncIterator[RouteClient]:
    """One that has its routes, from the first replica."""
    routes = RouteClient(addresses, CLUSTER_ID)
    await routes.start()
    try:
        await routes.ready()
        yield routes
    finally:
        await routes.stop()


async def test_t22_a_replica_that_is_behind_brings_no_dropped_table_back() -> None:
    """T22: the watch never tells that drop again, so each write of that name got 503 until the frontend restarted."""
    async with replica() as leader, replica() as behind:
        incarnation = await leader.register("dn-1")
        async with client([leader.address]) as other:
            await other.create_table("cpu", [Column("ts", "timestamp_ns", ColumnRole.TIME)])
            behind.machine.restore(list(leader.machine.snapshot()))
            await other.drop_table("cpu")
        [(region_id, region)] = leader.machine.state.regions.items()
        await leader.proposer.commit(commands.Reports(items=(Closed("dn-1", incarnation, region_id, region.epoch),)))
        async with client([leader.address, behind.address]) as routes:
            for newest in (routes.cache.newest, 0):  # 0: the watch tells of the drop while the question is on its way
                routes.cache.newest = newest
                routes.calls.prefer(behind.address)
                assert await routes.refresh("cpu") is None
                assert routes.table("cpu") is None


@pytest.mark.slow
async def test_no_client_is_invited_to_repeat_a_change_that_may_be_done() -> None:
    """Its repeat has another id: it drops what writers have made since, or takes a table without rows for filled."""
    async with world() as w:
        await w.replica.stop()
        answer = await w.http.post("/v1/sql", data={"sql": "DROP TABLE IF EXISTS cpu"}, headers=SHORT)
        assert (answer.status_code, "done is not known" in answer.text) == (503, True), answer.text
        assert "Retry-After" not in answer.headers


@pytest.mark.slow
@pytest.mark.parametrize("large", [False, True])
async def test_no_client_is_invited_to_repeat_the_drop_of_a_database(
    large: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only of a large one it is told that some tables may be gone: any other is whole, or gone."""
    monkeypatch.setattr("groundwork.client.catalog.PARTITIONS_MAX", 1 if large else 2)
    async with world() as w:
        await w.frontend.routes.create_database("lab")
        for name in "ab":
            await w.frontend.routes.create_table(name, [Column("ts", "timestamp_ns", ColumnRole.TIME)], database="lab")
        await w.replica.stop()
        answer = await w.http.post("/v1/sql", data={"sql": "DROP DATABASE lab"}, headers=SHORT)
        assert (answer.status_code, "done is not known" in answer.text) == (503, True), answer.text
        assert ("Retry-After" in answer.headers, "some tables may be gone" in answer.text) == (False, large)
