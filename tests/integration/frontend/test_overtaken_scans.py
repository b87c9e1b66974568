"""A query that is overtaken by changes before it has read a row."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from datanode_agent.engine.config import EngineConfig
from groundwork.runtime.clock import SystemClock
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import Datanode, cluster

pytestmark = pytest.mark.slow
TABLE = "CREATE TABLE t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, x INT, v INT)"


class SlowWorker:
    """The first work of the next scan takes until the test says so, as where it has to load the engine."""

    def __init__(self, node: Datanode, monkeypatch: pytest.MonkeyPatch) -> None:
        self.begun, self.goes_on = asyncio.Event(), asyncio.Event()
        workers = node.agent._engine._context.workers
        run = workers.run

        async def slowly(work: Callable[[], Any]) -> Any:
            if "Scanner._" in getattr(work, "__qualname__", "") and not self.begun.is_set():
                self.begun.set()
                await self.goes_on.wait()
            return await run(work)

        monkeypatch.setattr(workers, "run", slowly)


@pytest.mark.parametrize("asked", ["SELECT count(*) FROM t WHERE x IS NULL", "DELETE FROM t WHERE x IS NULL"])
async def test_replayed_rows_keep_a_column_that_is_dropped_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, asked: str
) -> None:
    """No row ever had a null there. A later scan, which lacks the column, is the first to decode them."""
    async with cluster(tmp_path, ("dn-1", "dn-2"), EngineConfig(settle_ms=60_000)) as c:
        w = c.world
        await w.sql(TABLE)
        assert (await w.sql("INSERT INTO t VALUES ('a', 1, 1, 1), ('a', 2, 2, 2)")).is_success
        [owner] = (name for name, node in c.nodes.items() if node.wire.writes)
        [heir] = c.nodes.keys() - {owner}
        slow = SlowWorker(c.nodes[heir], monkeypatch)
        await c.fail_over(owner, heir)
        await until(lambda: not c.nodes[owner].agent._engine.regions(), SystemClock(), "the owner has let go")
        asking = asyncio.create_task(w.sql(asked))
        await slow.begun.wait()
        assert (await w.sql("ALTER TABLE t DROP COLUMN x")).is_success
        assert await w.rows("SELECT count(*) FROM t") == [[2]]
        slow.goes_on.set()
        [output] = (await asking).json()["output"]
        assert await w.rows("SELECT count(*) FROM t") == [[2]], output
        assert output == {"affectedrows": 0} or output["records"]["rows"] == [[0]]


async def test_the_files_of_a_snapshot_are_held_from_its_first_moment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A merge replaces them, and they have no grace."""
    async with cluster(tmp_path, engine=EngineConfig(tick_ms=10, delete_grace_ms=0, retry_ms_max=50)) as c:
        w = c.world
        await w.sql(TABLE)
        for n in range(2):
            assert (await w.sql(f"INSERT INTO t VALUES ('a', 1, {n}, {n}); ADMIN flush_table('t')")).is_success
        slow = SlowWorker(c.nodes["dn-1"], monkeypatch)
        asking = asyncio.create_task(w.rows("SELECT v FROM t"))
        await slow.begun.wait()
        assert (await w.sql("ADMIN compact_table('t')")).is_success
        await asyncio.sleep(0.5)  # many rounds of clean-up
        slow.goes_on.set()
        assert await asking == [[1]]


async def test_a_query_that_a_wider_column_made_too_large_is_planned_again(tmp_path: Path) -> None:
    """The datanode cannot run the old plan, so it sends its rows. Those are more than a query may hold."""
    async with cluster(tmp_path, query_bytes_max=8 << 20, query_disk_bytes_max=0) as c:
        w, wire = c.world, c.nodes["dn-1"].wire
        await w.sql("CREATE TABLE t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, n INT, s STRING)")
        for n in range(12):
            assert (await w.sql(f"INSERT INTO t VALUES ('a', {n}, {n}, '{'x' * 900_000}')")).is_success

        async def widen() -> None:
            wire.before_scan = None
            widening = "ALTER TABLE t MODIFY COLUMN n BIGINT; INSERT INTO t VALUES ('b', 1, 0, '')"
            assert (await w.sql(widening)).is_success

        wire.before_scan = widen
        assert await w.rows("SELECT max(n), max(length(s)) FROM t") == [[11, 900_000]]
