"""Upkeep that is overtaken by orders: what it began for an owner it must not finish for a region that has left."""

import asyncio

import msgspec

from datanode_agent.engine.cleaning import clean
from groundwork.core.manifest import sst_folder
from groundwork.core.orders import OrderKind
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, V2, Node, R, order
from tests.sim.objects import Bucket, Gate


async def test_clean_up_ends_when_the_region_is_taken_away(bucket: Bucket) -> None:
    """Found by the simulator (seed 137): the region was handed over while its clean-up waited for the store."""
    held, asked = asyncio.Event(), asyncio.Event()
    held.set()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "list" and not held.is_set():
            asked.set()
            await held.wait()

    node = await Node(bucket, "dn-1", 1, QUIET, gate).start()
    await node.open(10)
    await node.put(10, [("h1", 1, 1.0)])
    while node.info().manifest_version % QUIET.manifests_kept:
        await node.put(10, [("h1", 1, 1.0)])
        await node.engine.flush([R])
    held.clear()
    region = node.engine._regions[R]
    cleaning = asyncio.create_task(clean(region))
    await asked.wait()
    node.tell(order(OrderKind.CLOSE, 12))
    assert node.state() == "closed"
    held.set()
    await cleaning
    await node.kill()


async def test_a_flush_that_ends_late_leaves_the_region_on_its_new_claim(bucket: Bucket) -> None:
    """Its last look at the store was before the region failed and was claimed anew: it must not stand on it again."""
    held, looked = asyncio.Event(), asyncio.Event()
    held.set()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "list" and when == "after" and not held.is_set() and not looked.is_set():
            looked.set()
            await held.wait()

    node = await Node(bucket, "dn-1", 1, QUIET, gate).start()
    await node.open(10)
    await node.put(10, [("h1", 1, 1.0)])
    held.clear()
    flushing = asyncio.create_task(node.engine.flush([R]))
    await looked.wait()
    node.engine._orders.fail(node.engine._regions[R], "internal", "a defect in one of its tasks")
    await node.open(12)
    await node.put(12, [("h1", 2, 2.0)])
    held.set()
    await flushing
    await node.put(12, [("h1", 3, 3.0)])
    [flushed] = await node.engine.flush([R])
    assert flushed.outcome == pb.DONE, flushed
    assert await node.rows(12) == [("h1", 1, 1.0), ("h1", 2, 2.0), ("h1", 3, 3.0)]
    await node.kill()


MERGES_SOON = msgspec.structs.replace(QUIET, files_max=2)


async def _with_files(bucket: Bucket, gate: Gate | None = None) -> Node:
    """A datanode whose region has files enough to be merged."""
    node = await Node(bucket, "dn-1", 1, MERGES_SOON, gate).start()
    await node.open(10)
    for at in (1, 2, 3, 4):
        await node.put(10, [("h1", at, float(at))])
        await node.engine.flush([R])
    return node


async def test_a_merge_that_waits_for_its_turn_ends_when_the_region_is_taken_away(bucket: Bucket) -> None:
    """Found by the simulator (seed 1677439035958): it was chosen before it waited, and done after."""
    node = await _with_files(bucket)
    region, flusher = node.engine._regions[R], node.engine._orders.flusher
    turns = 0
    while not flusher._slots.locked():
        await flusher._slots.acquire()
        turns += 1
    merging = asyncio.create_task(flusher.compact(region))
    await asyncio.sleep(0)
    node.tell(order(OrderKind.CLOSE, 12))
    assert node.state() == "closed"
    for _ in range(turns):
        flusher._slots.release()
    assert not await merging
    await node.kill()


async def test_p1_a_merge_that_began_in_an_older_stay_is_not_committed(bucket: Bucket) -> None:
    """P1: clean-up deletes unnamed files of older epochs once per stay; a manifest must not name one of them later."""
    held, made = asyncio.Event(), asyncio.Event()
    held.set()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "create" and "/sst/" in key and when == "after" and not held.is_set():
            made.set()
            await held.wait()

    node = await _with_files(bucket, gate)
    region, flusher = node.engine._regions[R], node.engine._orders.flusher
    held.clear()
    merging = asyncio.create_task(flusher.compact(region))
    await made.wait()
    node.engine._orders.fail(region, "internal", "a defect in one of its tasks")
    await node.open(12)
    before = node.info().manifest_version
    held.set()
    assert not await merging
    assert node.info().manifest_version == before
    assert await node.rows(12) == [("h1", at, float(at)) for at in (1, 2, 3, 4)]
    await node.kill()


async def test_the_file_of_a_merge_whose_rows_expired_meanwhile_is_deleted(bucket: Bucket) -> None:
    """No manifest names it, and it is of the owner's own epoch: it stayed for as long as the region did not move."""
    merges = False

    async def gate(operation: str, key: str, when: str) -> None:
        if merges and operation == "create" and "/sst/" in key and when == "after":
            node.tell(schema=V2, ttl_ms=1)
            await asyncio.sleep(1)
            await flusher.expire(region)

    node = await _with_files(bucket, gate)
    region, flusher = node.engine._regions[R], node.engine._orders.flusher
    merges = True
    assert not await flusher.compact(region)
    await asyncio.sleep(QUIET.delete_grace_ms / 1000 + 1)
    await clean(region)
    assert not await node.store.list(sst_folder(R))
    await node.kill()


async def test_what_a_flush_has_not_committed_yet_still_counts_for_a_replay(bucket: Bucket) -> None:
    """P3: the flush may fail, and a loss in the middle of it replays everything that it was about to cover."""
    held, asked = asyncio.Event(), asyncio.Event()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "create" and key.startswith("regions/") and flushing:
            asked.set()
            await held.wait()

    flushing: list[asyncio.Task[object]] = []
    node = await Node(bucket, "dn-1", 1, QUIET, gate).start()
    await node.open(10)
    for n in range(20):
        await node.put(10, [("h1", n, 1.0)])
    await node.engine._upkeep.consider()
    before_ms = node.engine._upkeep.replay_ms
    flushing.append(asyncio.create_task(node.engine.flush([R])))
    await asked.wait()
    await node.engine._upkeep.consider()
    assert node.engine._upkeep.replay_ms == before_ms > 0
    held.set()
    await flushing[0]
    await node.engine._upkeep.consider()
    assert node.engine._upkeep.replay_ms < before_ms
    await node.kill()
