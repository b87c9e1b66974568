"""Each manifest has its whole table, which may have megabytes. Few of those are in memory at once."""

import asyncio

from datanode_agent.engine.manifests import LARGE_MAX
from groundwork.core.ids import region_id
from groundwork.core.manifest import is_manifest
from groundwork.core.orders import OrderKind
from groundwork.core.table import TEXT_BYTES_MAX, Column, ColumnRole, Schema
from tests.integration.engine.cluster import QUIET, TABLE, V1, Node, order
from tests.sim.objects import Bucket

FIELDS = [Column(f"f{n}", "float64", ColumnRole.FIELD, comment="c" * TEXT_BYTES_MAX) for n in range(150)]
LARGE = Schema(1, (*V1.columns, *FIELDS))


async def test_few_large_manifests_are_read_or_put_at_once(bucket: Bucket) -> None:
    """One CREATE TABLE stopped all datanodes for seconds, and took gigabytes. So did each failover afterwards."""
    regions = [region_id(TABLE, n) for n in range(20)]
    now = most = 0

    async def gate(_: str, key: str, when: str) -> None:
        nonlocal now, most
        if is_manifest(key) and when == "before":
            now += 1
            most = max(most, now)
            await asyncio.sleep(0.01)
            now -= 1

    first, second = [await Node(bucket, name, token, QUIET, gate).start() for token, name in enumerate("ab", 1)]
    first.tell(*(order(OrderKind.OPEN, 10, region) for region in regions), schema=LARGE)
    await first.until(lambda: all(first.state(region) == "serving" for region in regions))
    await first.kill()
    second.tell(*(order(OrderKind.OPEN, 11, region, over=[first.lane]) for region in regions), schema=LARGE)
    await second.until(lambda: all(second.state(region) == "serving" for region in regions))
    await second.kill()
    assert most == LARGE_MAX
