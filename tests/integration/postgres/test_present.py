"""Rows that ask for the present time are not lost, whichever way they ask."""

from pathlib import Path

import psycopg
import pytest

from tests.integration.postgres.harness import connected, rows


async def test_rows_of_one_series_that_all_say_now_are_refused(tmp_path: Path) -> None:
    """P1: as those without a time are. SQLAlchemy writes this for `default=func.now()`."""
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE t (host TEXT PRIMARY KEY, ts TIMESTAMP(9) TIME INDEX, v INT)")
        for now in ("now()", "CURRENT_TIMESTAMP", "NOW( )"):
            with pytest.raises(psycopg.Error, match="replace one another"):
                await client.execute(f"INSERT INTO t VALUES ('a', {now}, 1), ('a', {now}, 2)".encode())
        await client.execute("INSERT INTO t VALUES ('a', now(), 1), ('b', now(), 2), ('a', now() - INTERVAL '1h', 3)")
        assert await rows(client, "SELECT count(*) FROM t") == [(3,)]
