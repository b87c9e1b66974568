"""A datanode looks at its regions in slices to find what is due. Its other work goes on between them."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from datanode_agent.engine.config import EngineConfig
from datanode_agent.engine.loads import SLICE_REGIONS
from datanode_agent.engine.region import Region
from groundwork.core.orders import OrderKind
from tests.integration.engine.cluster import QUIET, Node, R, order
from tests.sim.clock import SimLoop
from tests.sim.objects import Bucket

EAGER = replace(QUIET, flush_age_ms=1_000)
AGED_S = 2


async def _with_regions(bucket: Bucket, count: int, config: EngineConfig = EAGER) -> Node:
    """The first and the last of them have a row that is old enough for a flush."""
    node = await Node(bucket, "dn-1", 1, config).start()
    node.tell(*(order(OrderKind.OPEN, 1, R + number) for number in range(count)), regions=count)
    await node.until(lambda: node.engine.serving() == count)
    for region in (R, R + count - 1):
        await node.put(1, [("h", 1, 1.0)], region)
    await asyncio.sleep(AGED_S)
    return node


async def test_p4_a_write_does_not_wait_for_a_look_at_all_regions(bucket: Bucket) -> None:
    """With 8,000 regions, every write and every hand-over had to wait a tenth of a second now and then."""
    count = 3 * SLICE_REGIONS
    node = await _with_regions(bucket, count)
    looking = asyncio.create_task(node.engine._upkeep.consider())
    await node.put(1, [("h", 2, 1.0)], R + 1)
    assert not looking.done()
    assert await looking == 0, "its pauses count as work, and would put off the next look"
    await node.until(lambda: node.info(R).sst_files == node.info(R + count - 1).sst_files == 1)
    await node.kill()


async def test_p3_a_stall_during_a_look_does_not_put_off_the_next_ones(bucket: Bucket) -> None:
    """P3: it counted as work, and earned a rest of twenty times as long or more. Nothing was flushed for hours."""
    node = await _with_regions(bucket, 1, EngineConfig(flush_age_ms=60_000))
    loop, regions, stalled = asyncio.get_running_loop(), node.engine._upkeep._regions, asyncio.Event()
    assert isinstance(loop, SimLoop)

    class Stalls(dict[int, Region]):
        def values(self) -> Any:
            node.engine._upkeep._regions = regions
            loop.work(600)  # as SIGSTOP would
            stalled.set()
            return ()

    node.engine._upkeep._regions = Stalls()
    await stalled.wait()
    assert node.info(R).sst_files == 0
    await asyncio.sleep(30)
    assert node.info(R).sst_files == 1
    await node.kill()


@pytest.fixture
def long_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ten seconds pass between the looks at two regions."""
    monkeypatch.setattr("datanode_agent.engine.loads.SLICE_REGIONS", 1)
    monkeypatch.setattr("datanode_agent.engine.loads.PAUSE_MS", 10_000)


@pytest.mark.usefixtures("long_pauses")
async def test_a_region_may_leave_during_a_look(bucket: Bucket) -> None:
    """It was due when it was looked at, and is not flushed. The one that stays is."""
    node = await _with_regions(bucket, 2)
    looking = asyncio.create_task(node.engine._upkeep.consider())
    await asyncio.sleep(1)
    node.tell(order(OrderKind.CLOSE, 2), regions=2)
    await looking
    await node.until(lambda: node.info(R + 1).sst_files == 1)
    assert len([key for key in await node.store.list("regions/") if key.endswith(".parquet")]) == 1
    assert not node.engine._context.hindrance(node.clock.now_ms())
    await node.kill()


@pytest.mark.usefixtures("long_pauses")
async def test_a_flush_that_ends_during_a_look_is_not_repeated(bucket: Bucket) -> None:
    """The look saw the rows of that flush. Another one would make a needless file of the row that came since."""
    node = await _with_regions(bucket, 2)
    looking = asyncio.create_task(node.engine._upkeep.consider())
    await asyncio.sleep(9.9)
    await node.engine.flush([R])
    await node.put(1, [("h", 2, 1.0)])
    assert not looking.done()
    await looking
    await asyncio.sleep(1)
    assert node.info(R).memtable_bytes and not node.info(R + 1).memtable_bytes
    await node.kill()
