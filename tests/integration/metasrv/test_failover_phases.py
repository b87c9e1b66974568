"""The phases of failovers, as Grafana shows them: only failovers count, and each of them once."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.agent.cluster import Cluster, Process, cluster

pytestmark = pytest.mark.slow
ROWS = [("a", 1_000, 1.5)]
COUNT = "metasrv_failover_phase_seconds_count"


async def _timed(metasrv: Process) -> list[str]:
    return [line.removeprefix(COUNT) for line in (await metasrv.get("/metrics"))[1].splitlines() if COUNT in line]


async def _datanode(found: Cluster, node_id: str) -> Process:
    process = found.start_datanode(found.configure(node_id))
    await process.ready()
    return process


async def test_neither_a_new_table_nor_a_restart_counts(tmp_path: Path) -> None:
    """A replica that applied its log again took each old failover for one of less than a millisecond."""
    async with cluster(tmp_path, lease_ms=3_000) as found:
        first = await _datanode(found, "dn-1")
        table = await found.create_table("cpu")
        await found.write_until_done(table, ROWS)
        assert await _timed(found.metasrv) == []
        await _datanode(found, "dn-2")
        first.kill()
        await found.write_until_done(table, ROWS)
        async with asyncio.timeout(30):
            while '{phase="recover"} 1.0' not in await _timed(found.metasrv):  # noqa: ASYNC110 (another process)
                await asyncio.sleep(0.05)
        found.metasrv.kill()
        await found.metasrv.ended()
        again = found.start_metasrv()
        await again.ready()
        assert await _timed(again) == []
