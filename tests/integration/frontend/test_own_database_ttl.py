"""A frontend knows at once what its own ALTER DATABASE has done to the tables."""

import asyncio
import time
from pathlib import Path

import pytest

from tests.integration.frontend.harness import cluster, deafen

pytestmark = pytest.mark.slow
LATE_S = 1.0  # far less than a lease


@pytest.mark.parametrize("what", ["TABLE d.t", "DATABASE d"])
async def test_p1_old_rows_are_kept_behind_a_raised_time_to_live(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, what: str
) -> None:
    """The news of metasrv come late, to the frontend and to the datanode."""
    async with cluster(tmp_path) as c:
        w, engine, now_ms = c.world, c.nodes["dn-1"].agent._engine, int(time.time() * 1000)
        made = "CREATE DATABASE d WITH (ttl = '1d'); CREATE TABLE d.t (h STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX)"
        assert (await w.sql(f"{made}; INSERT INTO d.t VALUES ('a', {now_ms})")).is_success
        await deafen(w)
        learn, loop = engine.learn, asyncio.get_running_loop()
        monkeypatch.setattr(engine, "learn", lambda tables: loop.call_later(LATE_S, learn, tables))
        loop.call_later(LATE_S, lambda: loop.create_task(w.frontend.routes.start()))
        for text in (
            f"ALTER {what} SET 'ttl' = '30d'",
            f"INSERT INTO d.t VALUES ('a', {now_ms - 2 * 86_400_000})",
            "ADMIN flush_table('d.t')",
        ):
            assert (await w.sql(text)).is_success
        assert await w.rows("SELECT count(*) FROM d.t") == [[2]]
