"""The gauges behind the alerts about a datanode whose object store takes no files."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from datanode_agent.metrics import Metrics
from datanode_agent.stores import MEASURE_MS, watch_store
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.reserve import RESERVE_BYTES
from tests.integration.engine.cluster import QUIET, Node
from tests.integration.engine.test_flush_slots import STUCK, Stuck
from tests.sim.clock import SimClock
from tests.sim.objects import Bucket
from tests.sim.workers import InlineWorkers

DISK_BYTES = 1 << 40


async def test_a_flush_grows_old_while_it_fails(bucket: Bucket) -> None:
    """FlushesFail comes after two minutes, and ends when the store takes the file."""
    gate = Stuck()
    node = await Node(bucket, "dn-1", 1, replace(QUIET, tick_ms=1_000, flush_age_ms=1_000), gate).start()

    def age_s() -> float:
        node.engine.refresh_gauges()
        [gauge] = node.engine._context.metrics.flush_age.collect()
        return gauge.samples[0].value

    await node.open(10, STUCK)
    gate.operation = "create"
    await node.put(10, [("h1", 1, 1.0)], STUCK)
    await asyncio.sleep(130)
    assert 120 < age_s() <= 130
    gate.operation = ""
    await asyncio.sleep(10)
    assert age_s() == 0
    await node.kill()


async def test_the_room_follows_the_disk(bucket: Bucket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """DirectoryNearlyFull also comes where another program fills it, and nothing was refused yet."""
    node, metrics = await Node(bucket, "dn-1", 1, QUIET).start(), Metrics()
    store = DirectoryStore(tmp_path, InlineWorkers(), keeps_reserve=True)
    watching = asyncio.create_task(watch_store(store, node.engine, metrics, SimClock()))
    for free, room in ((RESERVE_BYTES + 5_000, 5_000), (0, 0), (RESERVE_BYTES + 7_000, 7_000)):
        monkeypatch.setattr(shutil, "disk_usage", lambda _, free=free: (DISK_BYTES, DISK_BYTES - free, free))
        await asyncio.sleep(2 * MEASURE_MS / 1000)
        assert metrics.registry.get_sample_value("datanode_directory_room_bytes", {"directory": str(tmp_path)}) == room
    watching.cancel()
    await node.kill()
