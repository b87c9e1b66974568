"""A table is changed while others ask it."""

import asyncio
import socket
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest

from groundwork.client.routes import STALL_MS, RouteClient
from groundwork.core.consensus import Applied
from groundwork.core.table import Column, ColumnRole
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster, deafen, world
from tests.integration.metasrv.world import CPU
from tests.sim.objects import Bucket, SimObjectStore

DEADLINE_MS = 500


async def test_a_wider_type_while_queries_run(tmp_path: Path) -> None:
    """Every query is answered, with all rows, whichever type its column had when it was planned."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = """CREATE TABLE t (id INT PRIMARY KEY, ts TIMESTAMP TIME INDEX, v TINYINT) PARTITION BY HASH (id)
                PARTITIONS 2; INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3); ADMIN flush_table('t')"""
        assert (await w.sql(made)).status_code == 200
        over = asyncio.Event()

        async def ask() -> int:
            asked = 0
            while not over.is_set():
                assert await w.rows("SELECT sum(v), max(v), count(*) FROM t WHERE v < 100") == [[6, 3, 3]]
                asked += 1
            return asked

        asking = [asyncio.create_task(ask()) for _ in range(2)]
        for wider, most in (("SMALLINT", 2**15), ("INT", 2**31), ("BIGINT", 2**63)):
            changed = f"ALTER TABLE t MODIFY COLUMN v {wider}; INSERT INTO t VALUES (4, 4, {most - 1})"
            answer = await w.sql(changed)
            assert answer.status_code == 200, answer.text
        over.set()
        assert all(await asyncio.gather(*asking))
        assert await w.rows("SELECT id, v FROM t ORDER BY id") == [[1, 1], [2, 2], [3, 3], [4, 2**63 - 1]]


@pytest.mark.long
async def test_a_frontend_that_is_behind_deletes_in_the_table_that_has_the_name(tmp_path: Path) -> None:
    """It emptied the table that had been put aside under another name."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("cpu v=1 1")).status_code == 204
        await deafen(w)
        other = RouteClient([w.replica.address], CLUSTER_ID)
        async with AsyncExitStack() as stack:
            stack.push_async_callback(other.stop)
            aside = await other.rename_table("cpu", "aside")
            assert (await w.sql("TRUNCATE cpu")).json().get("code") == 4001
            await other.create_table("cpu", aside.schema.columns)
        assert (await w.sql("TRUNCATE cpu")).json()["output"] == [{"affectedrows": 0}]
        assert await w.rows("SELECT v FROM aside") == [[1]]


@pytest.mark.long
async def test_a_frontend_that_wakes_hears_the_news_before_it_writes(tmp_path: Path) -> None:
    """Its first values were acknowledged, and stored in a column that had been dropped and added again meanwhile."""
    async with cluster(tmp_path) as c, AsyncExitStack() as stack:
        w, routes = c.world, c.world.frontend.routes
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        await other.start()
        assert (await w.write("cpu u=1,v=1 1")).status_code == 204
        column = routes.tables()[0].schema.column("v")
        assert column is not None
        insert = "INSERT INTO cpu (greptime_timestamp, v) VALUES (1, 3)"
        for value, write in ((2, lambda: w.write("cpu v=2 1")), (3, lambda: w.sql(insert))):
            await deafen(w)
            await other.create_table(f"t{value}", routes.tables()[0].schema.columns)
            made = w.replica.machine.state.revision
            await until(lambda n=made: other.revision >= n, routes.calls.clock, "others were told the first news")
            await other.drop_columns("cpu", ["v"])
            await other.widen_table("cpu", [column])
            routes._current_ms -= 2 * STALL_MS  # so long it has slept
            writing = asyncio.create_task(write())
            await until(lambda task=writing: task.done() or bool(routes._catch_up_ms), routes.calls.clock, "it waits")
            await routes.start()
            assert (await writing).is_success
            assert await w.rows("SELECT v FROM cpu") == [[value]]


async def test_a_write_to_a_table_that_is_dropped_meanwhile_is_answered_at_once() -> None:
    """It waited for a new owner until its deadline, which is 50 s here."""
    async with world() as w:
        writing = asyncio.create_task(w.write("cpu v=1 1"))
        await until(lambda: bool(w.frontend._waits._waits), w.frontend.routes.calls.clock, "it waits for an owner")
        assert (await w.sql("DROP TABLE cpu")).status_code == 200
        async with asyncio.timeout(10):
            assert "its table was dropped" in (await writing).text


@pytest.mark.long
async def test_the_name_of_a_dropped_table_can_be_taken_at_once(tmp_path: Path) -> None:
    """By a table that is renamed, or by a view: they wait until its regions are gone, as CREATE TABLE does."""
    async with cluster(tmp_path) as c:
        assert (await c.world.write("cpu v=1 1\nnew v=2 1")).status_code == 204
        for taking in ("ALTER TABLE new RENAME TO cpu", "CREATE VIEW cpu AS SELECT 2 AS v"):
            assert await c.world.rows(f"DROP TABLE cpu; {taking}; SELECT v FROM cpu") == [[2]]


async def test_a_create_as_whose_deadline_ends_leaves_no_empty_table() -> None:
    """P1: metasrv made it after the frontend had given up. With IF NOT EXISTS, the repeat was a success."""
    async with world() as w:
        consensus, state, clock = w.replica.consensus, w.replica.machine.state, w.replica.clock
        propose, slow_ms = consensus.propose, [DEADLINE_MS]

        async def after_the_deadline(command: bytes, deadline_ms: float) -> Applied:
            applied = await propose(command, deadline_ms)
            await clock.sleep(slow_ms.pop() if slow_ms else 0)
            return applied

        assert (await w.sql("SELECT 1")).is_success, "its engine has started"
        consensus.propose = after_the_deadline  # type: ignore[method-assign]
        sql = "CREATE TABLE IF NOT EXISTS c AS SELECT now() AS ts, 1 AS v"
        answer = await w.http.post("/v1/sql", data={"sql": sql}, headers={"x-deadline-ms": str(DEADLINE_MS)})
        assert not answer.is_success and state.table_named("c") is None


async def test_a_failed_create_as_drops_no_other_table() -> None:
    """P1: while it waited for an owner, somebody gave its name to a table of his own."""
    async with world() as w:
        routes = w.frontend.routes
        making = asyncio.create_task(w.sql("CREATE TABLE c AS SELECT now() AS ts, 1 AS v"))
        await until(lambda: bool(w.frontend._waits._waits), routes.calls.clock, "it waits for an owner")
        aside = await routes.rename_table("c", "aside")
        await routes.create_table("c", aside.schema.columns)
        await routes.drop_table("aside")
        assert not (await making).is_success
        assert w.replica.machine.state.table_named("c") is not None


@pytest.mark.slow
@pytest.mark.parametrize("swapped", ["doomed", "t"])
async def test_a_delete_finds_its_keys_by_the_names_of_now(tmp_path: Path, swapped: str) -> None:
    """P1: not in a table that had the name of its subquery, and not in one that takes the name of its own."""
    async with cluster(tmp_path) as c, AsyncExitStack() as stack:
        w, routes = c.world, c.world.frontend.routes
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        assert (await w.write("t v=1 1\nt v=2 2\ndoomed v=1 1\nnew v=2 1\nnew v=1 2")).is_success
        await deafen(w)
        await other.rename_table("new", "next")
        deleting = asyncio.create_task(w.sql("DELETE FROM t WHERE v = (SELECT max(v) FROM doomed)"))
        await until(lambda: routes.leader_revision >= other.leader_revision, routes.calls.clock, "it has its table")
        await other.rename_table(swapped, "aside")
        await other.rename_table("next", swapped)
        await routes.start()
        answer = await deleting
        if swapped == "doomed":
            assert await w.rows("SELECT v FROM t") == [[1]]
        else:
            assert "nothing was deleted" in answer.text
            assert await w.rows("SELECT v FROM aside ORDER BY v") == [[1], [2]]


@pytest.mark.slow
async def test_a_file_is_copied_into_the_table_that_it_was_read_for(tmp_path: Path) -> None:
    """Another table takes the name while the object store is slow to give the file."""
    async with cluster(tmp_path) as c:
        w, store = c.world, SimObjectStore(Bucket())
        w.frontend._queries._copies._store = store
        assert (await w.write("t v=1 1\nnew v=2 2\nsource v=3 3")).is_success
        assert (await w.sql("COPY source TO 'rows.parquet'")).is_success
        store.faults.hang = True
        copying = asyncio.create_task(w.sql("COPY t FROM 'rows.parquet'"))
        await until(lambda: bool(store.bucket.gets), w.frontend.routes.calls.clock, "it waits for the file")
        assert (await w.sql("ALTER TABLE t RENAME TO aside; ALTER TABLE new RENAME TO t")).is_success
        store.faults.heal()
        assert (await copying).is_success
        assert await w.rows("SELECT v FROM aside ORDER BY v") == [[1], [3]]


async def test_a_frontend_that_is_behind_drops_a_column_that_it_has_not_heard_of() -> None:
    """Whether it exists is for the leader of metasrv to say."""
    async with world() as w, AsyncExitStack() as stack:
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        await w.frontend.routes.create_table("cpu", CPU)
        await deafen(w)
        await other.widen_table("cpu", [Column("late", "float64", ColumnRole.FIELD)])
        assert (await w.sql("ALTER TABLE cpu DROP COLUMN IF EXISTS late")).is_success
        now = await other.refresh("cpu")
        assert now is not None and now.schema.column("late") is None


async def test_a_column_that_is_there_is_not_added_again() -> None:
    """The statement succeeded, and its default was lost. With IF NOT EXISTS the other columns are added."""
    async with world() as w:
        await w.frontend.routes.create_table("cpu", CPU)
        refused = await w.sql("ALTER TABLE cpu ADD COLUMN idle DOUBLE, ADD COLUMN usage DOUBLE DEFAULT 1")
        assert (refused.status_code, refused.json()["code"]) == (400, 4003)
        assert (await w.sql("ALTER TABLE cpu ADD COLUMN IF NOT EXISTS usage TEXT, ADD COLUMN idle DOUBLE")).is_success
        added = w.frontend.routes.tables()[0].schema.columns[2:]
        assert [(column.name, column.type) for column in added] == [("usage", "float64"), ("idle", "float64")]


@pytest.mark.slow
async def test_many_requests_that_each_bring_a_field(tmp_path: Path) -> None:
    """Seven of them got through, and the others were told to come again."""
    async with cluster(tmp_path) as c:
        w = c.world
        answers = await asyncio.gather(*(w.write(f"m,host=h{n} all=1,f{n}=1 1") for n in range(30)))
        assert [answer.status_code for answer in answers] == [204] * 30
        assert await w.rows("SELECT count(*), sum(f29) FROM m") == [[30, 1]]


async def test_a_tag_that_begins_with_a_dot(tmp_path: Path) -> None:
    """Arrow takes such a name for a path."""
    async with cluster(tmp_path) as c:
        w = c.world
        for n in (1, 2):
            assert (await w.write(f"m,.x=a y={n} {n}")).status_code == 204
            await w.rows("ADMIN flush_table('m')")
        latest = 'SELECT ".x", last_value(y ORDER BY greptime_timestamp) FROM m GROUP BY 1'
        assert await w.rows(latest) == [["a", 2]]
        assert await w.rows('SELECT ".x", sum(y) FROM m GROUP BY 1') == [["a", 3]]
        assert (await w.sql("CREATE TABLE c AS SELECT * FROM m")).status_code == 200


async def test_p1_a_frontend_that_is_behind_drops_no_schema_with_tables(tmp_path: Path) -> None:
    """P1: it took the database for empty, and metasrv dropped all that was in it."""
    async with cluster(tmp_path) as c, AsyncExitStack() as stack:
        w = c.world
        assert (await w.sql("CREATE SCHEMA lab")).status_code == 200
        await deafen(w)
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        await other.create_table("cpu", CPU, database="lab")
        answer = await w.http.post("/v1/sql", data={"sql": "DROP SCHEMA lab"}, headers={"x-deadline-ms": "500"})
        assert not answer.is_success
        assert w.replica.machine.state.table_named("cpu", "lab") is not None


async def test_p1_no_drop_begins_for_a_client_that_has_left(tmp_path: Path) -> None:
    """P1: the request and the end of its connection lay unread while the frontend stood still."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.sql("CREATE DATABASE lab")).is_success
        assert (await w.write("cpu v=1 1", params={"db": "lab"})).status_code == 204
        (bucket,) = (await w.http.get("/api/v2/buckets?name=lab")).json()["buckets"]
        asked = (f"DELETE /api/v2/buckets/{bucket['id']}", "POST /query?q=DROP+DATABASE+lab")
        for line in (*asked, "POST /v1/sql?sql=DROP+TABLE+lab.cpu"):
            with socket.create_connection((w.http.base_url.host, w.http.base_url.port)) as client:  # it blocks the loop
                client.sendall(f"{line} HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n".encode())
        gone = {"face": "sql", "status": "499"}
        count = partial(w.frontend.metrics.registry.get_sample_value, "frontend_requests_total", gone)
        await until(lambda: bool(count()) and not w.frontend._under_way, w.frontend.routes.calls.clock, "all are over")
        assert await w.rows("SELECT v FROM lab.cpu") == [[1]]


@pytest.mark.slow
async def test_rows_of_a_query_go_where_they_were_meant_to_when_it_began(tmp_path: Path) -> None:
    """P1: they overwrote another column, or another table, that had taken the place while the query ran."""
    async with cluster(tmp_path) as c:
        w, wire = c.world, c.nodes["dn-1"].wire
        assert (await w.write("t x=10,y=20 1\nnew x=1,y=2 1")).is_success

        async def meanwhile(sql: str) -> None:
            wire.after_piece = None
            assert (await w.sql(sql)).is_success

        wire.after_piece = partial(meanwhile, "ALTER TABLE t RENAME TO aside; ALTER TABLE new RENAME TO t")
        assert (await w.sql("INSERT INTO t (greptime_timestamp, x) SELECT greptime_timestamp, 11 FROM t")).is_success
        assert await w.rows("SELECT x FROM t UNION ALL SELECT x FROM aside ORDER BY x") == [[1], [11]]
        wire.after_piece = partial(meanwhile, "ALTER TABLE t DROP COLUMN x; ALTER TABLE t ADD COLUMN x DOUBLE")
        assert "dropped or renamed meanwhile" in (await w.sql("INSERT INTO t SELECT * FROM t")).text
        assert await w.rows("SELECT x, y FROM t") == [[None, 2]]


@pytest.mark.parametrize("change", ["DROP TABLE cpu", "ALTER TABLE cpu RENAME TO gone"])
async def test_a_frontend_that_is_behind_knows_that_it_has_freed_a_name(change: str) -> None:
    """Its next write went to the table that had been put aside under another name before."""
    async with world() as w, AsyncExitStack() as stack:
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        await w.frontend.routes.create_table("cpu", CPU)
        await deafen(w)
        await other.rename_table("cpu", "aside")
        await other.create_table("cpu", CPU)
        assert (await w.sql(change)).is_success
        assert w.frontend.routes.table("cpu") is None


async def test_a_frontend_that_is_behind_makes_a_table_by_what_the_leader_knows() -> None:
    """LIKE copied an old time to live, and IF NOT EXISTS ... AS took a dropped table for one that is there."""
    async with world() as w, AsyncExitStack() as stack:
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        for name in ("cpu", "report"):
            await w.frontend.routes.create_table(name, CPU)
        await deafen(w)
        await other.set_options("cpu", ttl_ms=10**9)
        await other.rename_table("report", "aside")
        assert (await w.sql("CREATE TABLE alike LIKE cpu")).is_success
        assert [table.ttl_ms for table in w.frontend.routes.tables() if table.name == "alike"] == [10**9]
        assert (await w.sql("CREATE TABLE IF NOT EXISTS report AS SELECT now() AS ts WHERE false")).is_success
        assert w.replica.machine.state.table_named("report") is not None


async def test_p1_two_names_of_one_body_may_come_to_one_table(tmp_path: Path) -> None:
    """P1: it was renamed between the two looks. The answer was 204, and the rows under one name were left out."""
    async with cluster(tmp_path) as c, AsyncExitStack() as stack:
        w = c.world
        assert (await w.write("old v=1 1")).status_code == 204
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        await deafen(w)
        await other.rename_table("old", "new")
        assert (await w.write("old v=2 2\nnew v=3 3")).status_code == 204
        assert await w.rows("SELECT v FROM new ORDER BY v") == [[1], [2], [3]]
