"""A statement that names a table twice sees each region at one moment."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.frontend.harness import Cluster, cluster

LATEST = "(SELECT h, max(ts) AS ts FROM t GROUP BY h) AS latest"
SAME = "latest.h = t.h AND latest.ts = t.ts"


async def row_comes_between_two_scans(one: Cluster, late: int) -> None:
    await one.world.sql("CREATE TABLE t (h STRING PRIMARY KEY, ts TIMESTAMP(9) TIME INDEX, v DOUBLE)")
    await one.world.write("t,h=a v=1 1\nt,h=a v=2 2")
    wire, begun = one.nodes["dn-1"].wire, asyncio.Event()

    async def before() -> None:
        if len(wire.scans) == late:
            await begun.wait()
            assert (await one.world.write("t,h=a v=3 3")).is_success

    async def after() -> None:
        begun.set()

    wire.before_scan, wire.after_piece = before, after


@pytest.mark.parametrize("late", [1, 2])
async def test_a_join_with_the_latest_time_finds_its_row(tmp_path: Path, late: int) -> None:
    async with cluster(tmp_path) as one:
        await row_comes_between_two_scans(one, late)
        assert await one.world.rows(f"SELECT v FROM t JOIN {LATEST} ON {SAME}") in ([[2]], [[3]])


@pytest.mark.parametrize("late", [1, 2])
async def test_a_delete_of_all_but_the_latest_row_spares_the_latest(tmp_path: Path, late: int) -> None:
    async with cluster(tmp_path) as one:
        await row_comes_between_two_scans(one, late)
        await one.world.sql(f"DELETE FROM t WHERE NOT EXISTS (SELECT 1 FROM {LATEST} WHERE {SAME})")
        assert await one.world.rows("SELECT v FROM t ORDER BY v") in ([[2], [3]], [[3]])
