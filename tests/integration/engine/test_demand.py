"""Flushes that somebody orders again and again, as continuous backups do."""

import msgspec

from datanode_agent.engine.upkeep import DEMANDED_MAX
from groundwork.core.manifest import manifest_folder, sst_folder
from tests.integration.engine.cluster import QUIET, Node, R
from tests.sim.objects import Bucket

CONFIG = msgspec.structs.replace(QUIET, delete_grace_ms=0)


async def test_small_files_do_not_pile_up(bucket: Bucket) -> None:
    """They are merged, and old manifests go, although no flush is ever due by itself; every row is there."""
    node = await Node(bucket, "dn-1", 1, CONFIG).start()
    await node.open(10)
    for number in range(60):
        await node.put(10, [(f"h{number}", number, 1.0)])
        await node.engine.flush([R])
        await node.until(lambda: not node.engine._upkeep._merging)
        assert node.info().sst_files <= 2 * DEMANDED_MAX
    left = [len([key for key in bucket.objects if key.startswith(f(R))]) for f in (sst_folder, manifest_folder)]
    assert left[0] <= 2 * DEMANDED_MAX and left[1] <= 3 * CONFIG.manifests_kept
    assert len(await node.rows(10)) == 60
    await node.kill()
