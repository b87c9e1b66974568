"""A statement was planned with columns that have changed when it runs."""

import asyncio
from pathlib import Path

from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster, deafen, frontend_of


async def test_a_float_that_was_widened_is_not_rounded(tmp_path: Path) -> None:
    """P1: a DELETE that waited for its datanode took 2.00000001 for 2, and deleted it."""
    async with cluster(tmp_path) as (w, nodes):
        wire, goes_on = nodes["dn-1"].wire, asyncio.Event()
        made = "CREATE TABLE t (ts TIMESTAMP TIME INDEX, v FLOAT); INSERT INTO t VALUES (1, 2)"
        assert (await w.sql(made)).is_success

        async def wait() -> None:
            await goes_on.wait()

        wire.before_scan = wait
        deleting = asyncio.create_task(w.sql("DELETE FROM t WHERE v = 2.0"))
        await until(lambda: bool(wire.scans), w.replica.clock, "it waits for its datanode")
        assert (await w.sql("ALTER TABLE t MODIFY COLUMN v DOUBLE; INSERT INTO t VALUES (2, 2.00000001)")).is_success
        goes_on.set()
        assert (await deleting).is_success
        assert await w.rows("SELECT v FROM t") == [[2.00000001]]


async def test_a_delete_takes_no_other_column_for_the_time(tmp_path: Path) -> None:
    """P1: another column got the name of the time. The row that had its value as time was deleted."""
    made = """CREATE TABLE t (ts TIMESTAMP TIME INDEX, seen TIMESTAMP, v INT);
        INSERT INTO t VALUES (1, 2, 1), (2, 9, 2);
        CREATE TABLE doomed (ts TIMESTAMP TIME INDEX, v INT); INSERT INTO doomed VALUES (1, 1)"""
    async with cluster(tmp_path) as (w, _):
        assert (await w.sql(made)).is_success
        async with frontend_of(w.replica) as behind:
            routes = behind.frontend.routes
            await deafen(behind)
            assert (await w.sql("CREATE TABLE news (ts TIMESTAMP TIME INDEX)")).is_success
            deleting = asyncio.create_task(behind.sql("DELETE FROM t WHERE v IN (SELECT v FROM doomed)"))
            newest = w.frontend.routes.leader_revision
            await until(lambda: routes.leader_revision >= newest, w.replica.clock, "it has its table")
            renames = "ALTER TABLE t RENAME COLUMN ts TO old; ALTER TABLE t RENAME COLUMN seen TO ts"
            assert (await w.sql(renames)).is_success
            await routes.start()
            assert "nothing was deleted" in (await deleting).text
        assert await w.rows("SELECT v FROM t ORDER BY v") == [[1], [2]]
