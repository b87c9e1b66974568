"""What a real replica knows reaches `metactl doctor` and the dashboard."""

import time
from pathlib import Path

from groundwork.client.replica_calls import ReplicaCalls
from metasrv.core.findings import Finding, findings
from tests.integration.metasrv.world import CLUSTER, configs, replica
from tests.integration.raft.cluster import until
from tests.sim.admin import AdminClient
from tests.sim.solo import SoloConsensus


async def _found(address: str, later_s: float = 0) -> list[Finding]:
    calls = ReplicaCalls([address], CLUSTER)
    try:
        return findings(await AdminClient(calls).status(), "", {}, time.time() + later_s)
    finally:
        await calls.close()


async def test_etcd_is_named_where_it_keeps_all_from_leading(tmp_path: Path) -> None:
    """No replica is away, so it would not help to start one."""
    config, why = configs(tmp_path, 1)[0], "etcd at e1:2379: database space exceeded"
    async with replica(config) as service:
        await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
        assert isinstance(service.consensus, SoloConsensus)
        service.consensus.set_leader(False, why_none=why)
        first, *_ = await _found(config.listen)
    assert f"metasrv-1 says: {why}" in first.what
    assert "start the replicas" not in first.cure
