"""One replica has a mistake in its file, and would go on as if it were the cluster."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import ForeignCluster
from groundwork.objects import generations
from metasrv.core import commands as c
from metasrv.main import Replica
from tests.integration.metasrv.world import configs, eventually, replica
from tests.sim.objects import Bucket, SimObjectStore


@pytest.mark.slow
async def test_p1_two_logs_do_not_begin_in_one_store(tmp_path: Path) -> None:
    """P1: each names only itself as a peer. Both would give out the same ids, over the same objects."""
    first, second = (replace(one, peers={one.node_id: one.listen}) for one in configs(tmp_path, 3)[:2])

    async def has_begun() -> bool:
        return (tmp_path / "objects" / generations.key_of(1)).exists()

    one = Replica(first)
    running = asyncio.create_task(one.run())
    try:
        await eventually(has_begun)
        with pytest.raises(ForeignCluster, match="begun among metasrv-1, and this replica would begin a second one"):
            async with asyncio.timeout(20):
                await Replica(second).run()
    finally:
        one.stop()
        await running


async def test_p1_metadata_are_not_exported_into_another_store(tmp_path: Path) -> None:
    """P1: the export was said to be done, and nobody found it. Who believed that deleted the only metadata."""
    store = SimObjectStore(Bucket())

    async def has_begun() -> bool:
        return bool(service.machine.state.cluster_id)

    async with replica(configs(tmp_path, 3)[0], store=store) as service:
        await eventually(has_begun)
        await store.delete([generations.key_of(1)])  # so it is for a replica that names an empty one
        await service.consensus.propose(c.encode(c.Close(closed=True)))
        with pytest.raises(ForeignCluster, match="it holds no"):
            async with asyncio.timeout(10):
                await service.failed()
    assert not await store.list("metadata/")
