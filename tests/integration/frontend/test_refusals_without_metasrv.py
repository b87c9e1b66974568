"""A query that fails asks metasrv whether its tables have changed. It does not wait long for that."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.frontend.harness import DEADLINE_MS, cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("asked", "code"), [("median(length(s))", 6000), ("n / 0", 3001)])
async def test_a_query_is_refused_soon_while_metasrv_is_away(tmp_path: Path, asked: str, code: int) -> None:
    """It kept its place among the queries until its deadline."""
    async with cluster(tmp_path, query_bytes_max=8 << 20, query_disk_bytes_max=0) as c:
        w = c.world
        await w.sql("CREATE TABLE t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, n INT, s STRING)")
        for n in range(12):
            assert (await w.sql(f"INSERT INTO t VALUES ('a', {n}, {n}, '{'x' * 900_000}')")).is_success
        await w.replica.stop()
        async with asyncio.timeout(DEADLINE_MS / 4 / 1000):
            assert (await w.sql(f"SELECT {asked} FROM t")).json()["code"] == code
