"""Many clients bring new tables at once, as Prometheus servers do with their first samples."""

import asyncio
from pathlib import Path

import pytest

from metasrv_frontend.ingest import ALL_CHANGES_AT_ONCE
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster

TABLES_A_REQUEST = 16


@pytest.mark.slow
async def test_metasrv_is_not_asked_for_all_of_them_at_once(tmp_path: Path) -> None:
    """Thousands of calls kept the leader from its heartbeats. Now the others wait, each until its own deadline."""
    async with cluster(tmp_path) as c:
        w = c.world
        held = w.replica.consensus.together = asyncio.Barrier(20 * ALL_CHANGES_AT_ONCE)
        bodies = [
            "\n".join(f"t{request}_{table} v=1 1" for table in range(TABLES_A_REQUEST))
            for request in range(ALL_CHANGES_AT_ONCE // TABLES_A_REQUEST + 1)
        ]
        writes = asyncio.gather(*map(w.write, bodies))
        await until(lambda: held.n_waiting >= ALL_CHANGES_AT_ONCE, w.replica.clock, "metasrv is asked for many tables")
        late = await w.write("late v=1 1", headers={"x-deadline-ms": "500"})
        w.replica.consensus.together = None
        letting_go = [asyncio.create_task(held.wait()) for _ in range(held.parties)]
        assert {answer.status_code for answer in await writes} == {204}
        await held.abort()
        await asyncio.gather(*letting_go, return_exceptions=True)
        assert late.status_code == 503
        assert "make or widen many other tables until the deadline" in late.text
        assert w.replica.machine.state.table_named("late") is None
