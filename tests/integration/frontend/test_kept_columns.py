"""A client of PostgreSQL reads all rows of a prepared statement by the columns that it was told once."""

from pathlib import Path

import asyncpg
import pytest

from tests.integration.frontend.harness import cluster
from tests.ports import free_ports

pytestmark = pytest.mark.slow
SWAP = "ALTER TABLE t RENAME TO aside; ALTER TABLE u RENAME TO t; ALTER TABLE aside RENAME TO u"


@pytest.mark.parametrize(("change", "back"), [("ALTER TABLE t DROP COLUMN y", "ALTER TABLE t ADD y INT"), (SWAP, SWAP)])
async def test_columns_that_are_back_after_the_query_do_not_count(tmp_path: Path, change: str, back: str) -> None:
    """The connection broke where the rows had fewer columns. With as many, it got the values of x for those of y."""
    port = free_ports(1)[0]
    async with cluster(tmp_path, postgres_listen=f"127.0.0.1:{port}") as c:
        w, wire = c.world, c.nodes["dn-1"].wire
        for name, fields in (("t", "x INT, y INT"), ("u", "y INT, x INT")):
            made = f"CREATE TABLE {name} (ts TIMESTAMP TIME INDEX, {fields})"
            assert (await w.sql(f"{made}; INSERT INTO {name} (ts, x, y) VALUES (1, 1, 2)")).is_success

        async def change_back() -> None:
            wire.before_scan = None
            assert (await w.sql(back)).is_success

        client = await asyncpg.connect(host="127.0.0.1", port=port, database="public")
        try:
            await client.fetch("SELECT * FROM t")
            assert (await w.sql(change)).is_success
            wire.before_scan = change_back
            [row] = await client.fetch("SELECT * FROM t")
            assert row["x"] == 1
        finally:
            await client.close()
