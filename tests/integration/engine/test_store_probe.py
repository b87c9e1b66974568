"""Proof of work costs requests to the store: it is rare while nobody uses a datanode, and prompt when it matters."""

import asyncio
from collections import Counter

import pytest
from msgspec.structs import replace

from datanode_agent.engine.config import EngineConfig
from groundwork.core.ids import region_ids
from groundwork.core.orders import Orders, TrimOrder
from groundwork.lanes.places import LaneLimits
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core.leases import DOUBTED_SOONER
from metasrv.core.replicated.records import Config
from tests.integration.engine.cluster import QUIET, TABLE, Node, R
from tests.sim.objects import Bucket

PROVING = EngineConfig(tick_ms=QUIET.tick_ms, settle_ms=QUIET.settle_ms)
HOUR_S = 3_600


async def test_an_engine_that_starts_late_has_no_old_probe(bucket: Bucket) -> None:
    """While nobody leads no datanode can register. Its wait counted as a store that is away: it was failed over."""
    node = Node(bucket, "dn-1", 1)
    await asyncio.sleep(30)
    await node.start()
    assert node.engine.heartbeat().store_probe_age_ms < 1_000
    await node.kill()


@pytest.mark.slow
async def test_an_idle_datanode_makes_few_requests(bucket: Bucket) -> None:
    """A bucket in the cloud is paid by the request: each idle region committed every ten minutes how far it had come.

    In the first hour its regions are flushed, and its log is trimmed. Then they cost nothing.
    """
    asked = Counter[str]()

    async def gate(operation: str, key: str, when: str) -> None:
        if when == "before" and operation != "delete":  # those are free
            asked[key.partition("/")[0]] += 1

    node = await Node(bucket, "dn-1", 1, replace(PROVING, tick_ms=60_000), gate).start(lanes=2)
    regions = region_ids(TABLE, 20)
    for region in regions:
        await node.open(1, region)
        await node.put(1, [("h1", 1, 1.0)], region)
    trimmed = 0
    for hour in range(4):
        asked.clear()
        for _ in range(HOUR_S // 5):
            await asyncio.sleep(5)
            beat = node.engine.heartbeat()
            node.engine.read_ahead(())  # as the answer to the beat says
            needed = min(node.last_covered(region) for region in regions)  # as metasrv works it out
            trims = (TrimOrder(node.lane, needed),) if needed > trimmed else ()
            trimmed = needed
            node.engine.apply(Orders(node.revision, trims=trims))
            assert max(beat.store_probe_age_ms, *(lane.append_age_ms for lane in beat.lanes)) < 1_100
        assert trimmed > len(regions)
        assert hour == 0 or (asked["regions"] == 0 and asked.total() < 100), f"hour {hour}: {asked}"
    await node.kill()


@pytest.mark.parametrize("gives_up", [False, True])
async def test_what_hangs_is_told_from_the_first_request_on(bucket: Bucket, gives_up: bool) -> None:
    """T5, T6: after a long rest, too, and also where whoever asked gives up. What works again is told at once."""
    node = await Node(bucket, "dn-1", 1, PROVING).start()
    await node.open(1)
    await asyncio.sleep(60)
    node.faults.hang = True
    writing = asyncio.create_task(node.write(1, [("a", 1, 1.0)]))
    await asyncio.sleep(0.3)
    if gives_up:
        writing.cancel()
    for second in range(1, 10):
        await asyncio.sleep(1)
        beat = node.engine.heartbeat()
        assert 1_000 * (second - 1) < beat.lanes[0].append_age_ms < 1_000 * (second + 1)
        assert 1_000 * (second - 2) < beat.store_probe_age_ms < 1_000 * (second + 2)
    node.faults.heal()
    await asyncio.sleep(3)
    beat = node.engine.heartbeat()
    assert max(beat.store_probe_age_ms, beat.lanes[0].append_age_ms) < 1_100
    await node.kill()


async def test_an_idle_datanode_finds_out_that_its_store_hangs(bucket: Bucket) -> None:
    """T5, T6: one request proves lane and store while all is well. Where it is not answered, both are unwell."""
    node = await Node(bucket, "dn-1", 1, PROVING).start(lanes=2)
    await asyncio.sleep(600)
    node.faults.hang = True
    await asyncio.sleep(PROVING.idle_ms / 1_000 + 10)
    beat = node.engine.heartbeat()
    assert min(beat.store_probe_age_ms, *(lane.append_age_ms for lane in beat.lanes)) > 6_000
    node.faults.heal()
    await asyncio.sleep(3)
    beat = node.engine.heartbeat()
    assert max(beat.store_probe_age_ms, *(lane.append_age_ms for lane in beat.lanes)) < 1_100
    await node.kill()


async def test_a_store_that_answers_is_not_doubted(bucket: Bucket) -> None:
    """A single datanode in use made metasrv ask all others for proofs, for as long as it was used, and longer."""
    node = await Node(bucket, "dn-1", 1, PROVING).start(lanes=2)
    await node.open(1)
    node.faults.latency_ms = (20.0, 60.0)  # each way
    waits_ms = list[int]()
    for tenth in range(600):
        if tenth % 50 == 0:
            await node.put(1, [("a", tenth, 1.0)])
        if tenth == 300:
            node.engine.prove()
        await asyncio.sleep(0.1)
        waits_ms.append(node.engine.heartbeat().waits_ms)
    assert max(waits_ms) < Config().unwell_ms / DOUBTED_SOONER
    await node.kill()


async def test_a_long_scan_needs_the_store_until_its_end(bucket: Bucket) -> None:
    """T6: nobody else asked for anything, so a store that hung below it was found out after a minute and a half."""
    node = await Node(bucket, "dn-1", 1, PROVING).start()
    await node.open(1)
    for hour in range(5):
        await node.put(1, [("a", hour * HOUR_S * 10**9, 1.0)])
        await node.engine.flush([R])
    scan = node.engine.scan(pb.ScanRequest(region_id=R, epoch=1), 600_000)
    for _ in range(2):
        await anext(scan)
    await asyncio.sleep(60)  # whoever scans is slow
    node.faults.hang = True

    async def read_on() -> int:
        return len([reply async for reply in scan])

    reading = asyncio.create_task(read_on())
    await asyncio.sleep(10)
    assert node.engine.heartbeat().store_probe_age_ms > 5_000
    node.faults.heal()
    assert await reading > 2
    await node.kill()


async def test_long_pauses_between_requests_are_not_told_as_hangs(bucket: Bucket) -> None:
    """A healthy datanode that was set to save requests was failed over again and again. What hangs is still told."""
    node = await Node(bucket, "dn-1", 1, replace(PROVING, probe_ms=8_000), limits=LaneLimits(put_ms=4_000)).start()
    await node.open(1)

    async def write() -> None:
        while True:
            await node.write(1, [("a", 1, 1.0)])

    writing = asyncio.create_task(write())
    for _ in range(100):
        await asyncio.sleep(0.3)
        assert node.engine.heartbeat().waits_ms < 1_100
    node.faults.hang = True
    await asyncio.sleep(15)
    beat = node.engine.heartbeat()
    assert min(beat.store_probe_age_ms, beat.lanes[0].append_age_ms) > Config().unwell_ms
    writing.cancel()
    node.faults.heal()
    await node.kill()


async def test_t17_a_lane_does_not_pause_while_metasrv_asks_for_proofs(bucket: Bucket) -> None:
    """T17: where the lanes of all hang, this one would look well, and get the regions of the first that says so."""
    node = await Node(bucket, "dn-1", 1, PROVING, limits=LaneLimits(put_ms=5_000)).start()
    await node.open(1)
    await node.put(1, [("a", 1, 1.0)])
    node.faults.hang = True
    writing = asyncio.create_task(node.write(1, [("a", 2, 1.0)]))
    node.engine.prove()
    await asyncio.sleep(4)
    assert node.engine.heartbeat().lanes[0].append_age_ms >= Config().unwell_ms / 2
    writing.cancel()
    node.faults.heal()
    await node.kill()
