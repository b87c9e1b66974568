"""The store refuses the files of very many regions of one datanode."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.errors import StoreRefused
from groundwork.core.ids import region_id
from groundwork.core.manifest import sst_folder
from tests.integration.engine.cluster import QUIET, TABLE, Node, R
from tests.sim.objects import Bucket


class Refusing:
    """A gate that refuses the files of all regions but one."""

    def __init__(self) -> None:
        self.on, self.tried = True, set[str]()

    async def __call__(self, operation: str, key: str, when: str) -> None:
        """And remembers them."""
        if self.on and operation == "create" and "/sst/" in key and not key.startswith(sst_folder(R)):
            self.tried.add(key)
            raise StoreRefused(f"create {key}: access denied")


async def _stuck(node: Node, count: int) -> list[int]:
    regions = [region_id(TABLE, 1 + n) for n in range(count)]
    for region in (*regions, R):
        await node.open(10, region)
    for region in regions:
        await node.put(10, [("h", 1, 1.0)], region)
    return regions


@pytest.mark.slow
async def test_p1_the_others_wait_about_a_minute(bucket: Bucket) -> None:
    """They waited a minute for each two of them. P1: no row of those is lost."""
    gate = Refusing()
    node = await Node(bucket, "a", 1, replace(QUIET, tick_ms=2_000, flush_age_ms=1), gate).start()
    regions = await _stuck(node, QUIET.flushes_queued_max)
    await asyncio.sleep(3)
    await node.put(10, [("h", 1, 1.0)])
    await asyncio.sleep(70)
    assert node.info().sst_files == 1
    gate.on = False
    await node.engine.flush(regions)
    assert [await node.rows(10, region) for region in regions] == [[("h", 1, 1.0)]] * len(regions)
    assert not node.memtable_bytes and not node.engine._orders.flusher._aside_bytes
    await node.kill()


async def test_files_that_wait_without_a_slot_have_a_limit(bucket: Bucket) -> None:
    """In an outage of the store, all regions would else have their files in memory at once."""
    gate = Refusing()
    config = replace(QUIET, tick_ms=2_000, flush_age_ms=1, memory_budget_bytes=32 << 10)
    node = await Node(bucket, "a", 1, config, gate).start()
    await _stuck(node, 12)
    await asyncio.sleep(30)
    assert config.flushes_parallel_max < len(gate.tried) < 12
    await node.kill()
