"""Small flushes mostly wait for the store. So more of them run at once, where somebody waits for them."""

import asyncio
import random

import pytest
from msgspec.structs import replace

from datanode_agent.core.replay_pace import REQUESTS_KEPT, ReplayPace
from datanode_agent.engine.config import EngineConfig
from datanode_agent.engine.slots import SMALL_FLUSHES_MAX
from groundwork.core.orders import OrderKind
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, Node, order
from tests.integration.engine.test_bounds import REGIONS, Crowd
from tests.sim.objects import Bucket

SLOTS = QUIET.flushes_parallel_max


async def _opened(
    bucket: Bucket, gate: Crowd, regions: list[int], config: EngineConfig = QUIET, distance_ms: float = 40
) -> Node:
    node = Node(bucket, "a", 1, config, gate=gate)
    node.store.faults.latency_ms = (distance_ms / 2, distance_ms / 2)
    await node.start()
    node.tell(*(order(OrderKind.OPEN, 10, region) for region in regions), regions=len(regions))
    await node.until(lambda: all(node.state(region) == "serving" for region in regions))
    return node


async def _most_at_once(node: Node, gate: Crowd, regions: list[int], host: str = "h") -> int:
    """Write a row to each, and flush them: how many of their files were put at the same time."""
    await asyncio.gather(*(node.put(10, [(host, 1, 1.0)], region) for region in regions))
    gate.most.clear()
    assert {one.outcome for one in await node.engine.flush(regions)} == {pb.DONE}
    return gate.most["create sst"]


@pytest.mark.parametrize(("distance_ms", "more"), [(1, 0), (9, 4), (40, SMALL_FLUSHES_MAX)])
async def test_the_farther_the_store_the_more_are_put_at_once(bucket: Bucket, distance_ms: int, more: int) -> None:
    """With far sites, 1,000 regions took as long as a datanode has for its stop. No place gets lost."""
    gate, regions = Crowd(), REGIONS[:20]
    node = await _opened(bucket, gate, regions, distance_ms=distance_ms)
    for _ in range(2):
        assert await _most_at_once(node, gate, regions) == SLOTS + more
    await node.kill()


@pytest.mark.parametrize(("kilobytes", "more"), [(200, 2), (600, 0)])
async def test_larger_ones_keep_their_slots(bucket: Bucket, kilobytes: int, more: int) -> None:
    """They would fill the memory, or a thin line."""
    gate, regions, chance = Crowd(), REGIONS[:6], random.Random(1)
    node = await _opened(bucket, gate, regions)
    for region in regions:
        await node.put(10, [(chance.randbytes(1_000).hex(), 1, 1.0) for _ in range(kilobytes)], region)
    assert await _most_at_once(node, gate, regions) == SLOTS + more
    await node.kill()


async def test_flushes_that_nobody_waits_for_keep_their_slots(bucket: Bucket) -> None:
    """They leave the processor to the writes."""
    gate, regions = Crowd(), REGIONS[:6]
    node = await _opened(bucket, gate, regions, replace(QUIET, tick_ms=1_000, flush_age_ms=1))
    await asyncio.gather(*(node.put(10, [("h", 1, 1.0)], region) for region in regions))
    await node.until(lambda: all(node.info(region).sst_files for region in regions))
    assert gate.most["create sst"] == SLOTS
    await node.kill()


async def test_flushes_do_not_outrun_the_merges(bucket: Bucket) -> None:
    """A follower asks for flushes all the time, and files are merged one region at a time."""
    gate, regions = Crowd(), REGIONS[:4]
    node = await _opened(bucket, gate, regions, replace(QUIET, files_max=1))
    found = [await _most_at_once(node, gate, regions) for _ in range(4)]
    assert found == [len(regions)] * 3 + [SLOTS]
    await node.kill()


def test_a_busy_processor_does_not_make_the_store_look_far() -> None:
    """Else more flushes would make it busier still. A store that stays slow is far in the end."""
    pace = ReplayPace()
    pace.asked(1)
    for _ in range(REQUESTS_KEPT):
        assert pace.distance_ms == 1
        pace.asked(50)
    assert pace.distance_ms == 50
