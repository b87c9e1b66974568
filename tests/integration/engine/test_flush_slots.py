"""Few flushes and merges run at once: none of them keeps its place while its files cannot be written or read."""

import asyncio
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import StoreRefused, StoreUnavailable
from groundwork.core.ids import region_id
from groundwork.core.manifest import manifest_folder, sst_folder
from groundwork.core.orders import OrderKind
from groundwork.core.wire import heartbeat_from_wire, heartbeat_to_wire
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, TABLE, V1, V2, Node, order, region_write
from tests.sim.objects import Bucket

STUCK, OTHER = region_id(TABLE, 0), region_id(TABLE, 1)
ONE_SLOT = replace(QUIET, flushes_parallel_max=1, files_max=1)


class Stuck:
    """A gate by which the files of one region cannot be put, or got: they are too large for a slow link."""

    def __init__(self, folder: Callable[[int], str] = sst_folder) -> None:
        self.operation, self._folder = "", folder(STUCK)

    async def __call__(self, operation: str, key: str, when: str) -> None:
        """Refuse them."""
        if operation == self.operation and key.startswith(self._folder):
            if operation == "delete":
                raise StoreRefused(f"delete {key}: access denied")
            raise StoreUnavailable(f"{operation} {key}: it took too long; its outcome is not known")


async def _flush(node: Node, *regions: int) -> list[int]:
    async with asyncio.timeout(600):
        return [outcome.outcome for outcome in await node.engine.flush(regions)]


async def _started(bucket: Bucket, gate: Stuck, slots: int = 1) -> Node:
    node = await Node(bucket, "dn-1", 1, replace(ONE_SLOT, flushes_parallel_max=slots), gate).start()
    for region in (STUCK, OTHER):
        await node.open(10, region)
        await node.put(10, [("h1", 1, 1.0)], region)
    return node


async def test_p1_a_flush_that_the_store_does_not_take_gives_way_to_others(bucket: Bucket) -> None:
    """P1: other regions are flushed meanwhile, and no row of its own is lost."""
    gate = Stuck()
    node = await _started(bucket, gate)
    gate.operation = "create"
    assert await _flush(node, STUCK, OTHER) == [pb.UNKNOWN_OUTCOME, pb.DONE]
    gate.operation = ""
    assert await node.rows(10, STUCK) == [("h1", 1, 1.0)]
    assert await _flush(node, STUCK) == [pb.DONE]
    assert await node.rows(10, STUCK) == [("h1", 1, 1.0)]
    await node.kill()


async def test_one_region_takes_only_one_slot(bucket: Bucket) -> None:
    """A backup asks for a flush while another one is stuck. It held the second slot just to wait for the first."""
    gate = Stuck()
    node = await _started(bucket, gate, slots=2)
    gate.operation = "create"
    first = asyncio.create_task(_flush(node, STUCK))
    await asyncio.sleep(1)  # until it has begun, a second request would only share it
    stuck = asyncio.gather(first, _flush(node, STUCK))
    await asyncio.sleep(1)
    async with asyncio.timeout(1):
        assert await _flush(node, OTHER) == [pb.DONE]
    gate.operation = ""
    assert await stuck == [[pb.DONE]] * 2
    await node.kill()


@pytest.mark.parametrize("folder", [sst_folder, manifest_folder])
async def test_a_region_that_cannot_be_flushed_leaves_memory_to_others(
    bucket: Bucket, folder: Callable[[int], str]
) -> None:
    """It filled the budget, and then the datanode took no write of any table."""
    gate = Stuck(folder)
    config = replace(QUIET, memory_budget_bytes=256 << 10, flush_bytes=8 << 10, tick_ms=200)
    node = await Node(bucket, "dn-1", 1, config, gate).start()
    for region in (STUCK, OTHER):
        await node.open(10, region)
    writes = [region_write(10, [("h1", at, 1.0) for at in range(100)], region) for region in (STUCK, OTHER)]
    gate.operation = "create"
    for _ in range(100):  # that outlasts the first attempt
        stuck, other = await node.engine.write(writes, 5_000)
        assert other.outcome == pb.DONE
        await asyncio.sleep(1)
    assert stuck.outcome == pb.OVERLOADED
    assert "has not finished a flush for 9" in stuck.message
    assert folder(STUCK) in node.engine.heartbeat().hindrance
    gate.operation = ""
    await node.until(lambda: node.info(STUCK).memtable_bytes == 0)
    for _ in range(2):  # it may hold more than two thirds again
        await node.put(10, [("h1", at, 1.0) for at in range(4_500)], STUCK)
    await node.put(10, [("h1", 1, 1.0)], STUCK)
    await node.kill()


@pytest.mark.parametrize(
    ("folder", "count", "after_s"), [(sst_folder, 2, 70), (sst_folder, 3, 140), (manifest_folder, 2, 10)]
)
async def test_regions_that_cannot_be_flushed_leave_the_slots_to_others(
    bucket: Bucket, folder: Callable[[int], str], count: int, after_s: int
) -> None:
    """They took both slots again and again for their files, and kept them for ever for their manifests.

    A third one waits for its next attempt. It was chosen to free memory, which it cannot.
    """
    stuck, refused = [region_id(TABLE, 2 + n) for n in range(count)], list[str]()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "create" and key.startswith(tuple(refused)):
            raise StoreRefused(f"create {key}: access denied")

    config = replace(QUIET, tick_ms=500, flush_bytes=32 << 10, memory_budget_bytes=count * (60 << 10))
    node = await Node(bucket, "dn-1", 1, config, gate).start()
    rows = [("h1", at, 1.0) for at in range(2_000)]
    for region in stuck:
        await node.open(10, region)
        refused.append(folder(region))
        await node.put(10, rows, region)
    await node.open(10, OTHER)
    await asyncio.sleep(after_s)
    await node.put(10, rows[:1_000], OTHER)  # memory is short now, and the others are larger
    await node.until(lambda: node.info(OTHER).sst_files == 1, 2_000)
    refused.clear()
    assert await _flush(node, *stuck) == [pb.DONE] * count
    assert [len(await node.rows(10, region)) for region in stuck] == [len(rows)] * count
    await node.kill()


async def test_after_an_outage_a_stuck_region_holds_up_no_other(bucket: Bucket) -> None:
    """All flushes had failed, so all regions shared one slot. The stuck one kept that for a minute."""
    gate = Stuck(lambda _: "regions/")
    node = await _started(bucket, gate, slots=2)
    gate.operation = "create"
    assert await _flush(node, STUCK, OTHER) == [pb.UNKNOWN_OUTCOME] * 2
    node.store.gate = gate = Stuck()
    gate.operation = "create"
    flushing = asyncio.create_task(_flush(node, STUCK, OTHER))
    await node.until(lambda: node.info(OTHER).sst_files == 1, 2_000)
    assert await flushing == [pb.UNKNOWN_OUTCOME, pb.DONE]
    await node.kill()


@pytest.mark.parametrize("work", ["merge", "new column"])
async def test_no_slot_is_kept_for_the_manifest_of_other_work(bucket: Bucket, work: str) -> None:
    """Neither by that work, nor by a flush that waits for it."""
    gate = Stuck(manifest_folder)
    node = await _started(bucket, gate)
    await _write_two_files(node)
    flusher, region = node.engine._orders.flusher, node.engine._regions[STUCK]
    node.tell(schema=V2)
    gate.operation = "create"
    first = asyncio.create_task(flusher.compact(region)) if work == "merge" else flusher.widening(region)
    await node.until(region.committing.locked)
    waiting = asyncio.gather(first, _flush(node, STUCK))
    await node.until(region.flushing.locked)
    async with asyncio.timeout(15):
        assert await _flush(node, OTHER) == [pb.DONE]
    gate.operation = ""
    assert (await waiting)[1] == [pb.DONE]
    assert len(await node.rows(10, STUCK)) == 3
    await node.kill()


async def test_flushes_that_were_given_up_do_not_pile_up(bucket: Bucket) -> None:
    """All who ask during a flush share the next one. That has the rows which came meanwhile."""
    gate = Stuck(manifest_folder)
    node = await _started(bucket, gate)
    gate.operation = "create"
    for _ in range(10):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await _flush(node, STUCK)
    assert len(node.engine._orders.flusher._running) == 2
    await node.put(10, [("h1", 2, 1.0)], STUCK)
    gate.operation = ""
    assert await _flush(node, STUCK) == [pb.DONE]
    assert node.info(STUCK).memtable_bytes == 0
    await node.kill()


async def test_files_that_may_not_be_deleted_keep_no_others(bucket: Bucket) -> None:
    """Each round of cleaning up dropped regions ended at the same one."""
    gate = Stuck()
    node = await _started(bucket, gate)
    await _flush(node, STUCK, OTHER)
    gate.operation = "delete"
    node.tell(*(order(OrderKind.DROP, 11, region) for region in (STUCK, OTHER)))
    await asyncio.sleep(3 * QUIET.delete_grace_ms / 1000 + 3)
    assert [len(await node.store.list(sst_folder(region))) for region in (STUCK, OTHER)] == [1, 0]
    await node.kill()


async def _write_two_files(node: Node) -> None:
    """And a row that is in memory only."""
    for at in (2, 3):
        assert await _flush(node, STUCK) == [pb.DONE]
        await node.put(10, [("h1", at, 1.0)], STUCK)


@pytest.mark.parametrize("operation", ["create", "get"])
async def test_a_merge_that_the_store_does_not_take_gives_way_to_others(bucket: Bucket, operation: str) -> None:
    """It is made again later: until then the region has the files that it had."""
    gate = Stuck()
    node = await _started(bucket, gate)
    await _write_two_files(node)
    flusher, region = node.engine._orders.flusher, node.engine._regions[STUCK]
    gate.operation = operation
    merging = asyncio.create_task(flusher.compact(region))
    await asyncio.sleep(0.001)
    assert await _flush(node, OTHER) == [pb.DONE]
    with pytest.raises(StoreUnavailable):
        await merging
    gate.operation = ""
    assert await flusher.compact(region)
    assert await node.rows(10, STUCK) == [("h1", at, 1.0) for at in (1, 2, 3)]
    await node.kill()


async def test_a_merge_that_the_disk_has_no_room_for_is_made_later(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The new file is there until the store has it. Flushes need no disk."""
    node = await _started(bucket, Stuck())
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "gone"))
    await _write_two_files(node)
    flusher, region = node.engine._orders.flusher, node.engine._regions[STUCK]
    with pytest.raises(StoreUnavailable, match="TMPDIR"):
        await flusher.compact(region)
    monkeypatch.undo()
    assert await flusher.compact(region)
    assert await node.rows(10, STUCK) == [("h1", at, 1.0) for at in (1, 2, 3)]
    await node.kill()


async def test_p3_regions_are_flushed_while_their_files_are_merged(bucket: Bucket) -> None:
    """P3: else all that comes during a long merge stays in memory, and has to be replayed after a crash."""
    held, reading = asyncio.Event(), set[str]()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "get" and key.endswith(".parquet"):
            reading.add(key)
            await held.wait()

    node = await Node(bucket, "dn-1", 1, replace(QUIET, files_max=1, flush_bytes=1, tick_ms=10), gate).start()
    for region in (STUCK, OTHER):
        await node.open(10, region)
    for at in range(6):
        for region in (STUCK, OTHER):
            await node.put(10, [("h1", at, 1.0)], region)
        await node.until(lambda: not any(info.memtable_bytes for info in node.engine.regions()), 1_000)
    assert reading, "a merge is under way"
    held.set()
    await node.until(lambda: all(info.sst_files < 6 for info in node.engine.regions()))
    assert await node.rows(10, STUCK) == [("h1", at, 1.0) for at in range(6)]
    await node.kill()


async def test_a_flush_that_fails_is_reported_while_it_is_tried(bucket: Bucket) -> None:
    """Only the log of the datanode said so. While no flush is due, nobody knows whether it would still fail."""
    gate = Stuck()
    node = await Node(bucket, "dn-1", 1, replace(QUIET, tick_ms=1_000, flush_age_ms=70_000), gate).start()
    await node.open(10, STUCK)
    await node.put(10, [("h1", 1, 1.0)], STUCK)
    gate.operation = "create"
    assert await _flush(node, STUCK) == [pb.UNKNOWN_OUTCOME]
    await asyncio.sleep(5)
    assert node.engine.heartbeat().flush_age_ms == 0
    await asyncio.sleep(75)
    assert heartbeat_from_wire(heartbeat_to_wire("c1", 1, node.engine.heartbeat())).flush_age_ms > 120_000
    assert _failed_work(node) == {"upkeep"}
    gate.operation = "get"
    await asyncio.sleep(10)
    assert node.engine.heartbeat().flush_age_ms == node.info(STUCK).memtable_bytes == 0
    assert isinstance(await node.scan(10, STUCK), pb.RegionOutcome)
    assert _failed_work(node) == {"upkeep", "scan"}
    await node.kill()


async def test_a_full_store_gets_room_although_a_flush_is_always_due(bucket: Bucket) -> None:
    """The flush came first each time, so the merged files that had filled the store were never deleted."""

    async def gate(operation: str, key: str, when: str) -> None:
        is_full = sum(name.endswith(".parquet") for name in bucket.objects) >= 3
        if (operation, when) == ("create", "before") and key.endswith(".parquet") and is_full:
            raise StoreUnavailable("no room")

    config = replace(QUIET, tick_ms=1_000, flush_age_ms=5_000, delete_grace_ms=60_000)
    node = await Node(bucket, "dn-1", 1, config, gate).start()
    await node.open(10, STUCK)
    for at in (1, 2):
        await node.put(10, [("h1", at, 1.0)], STUCK)
        await node.engine.flush([STUCK], merge=at == 2)
    await node.put(10, [("h1", 3, 1.0)], STUCK)
    await asyncio.sleep(30)
    assert node.info(STUCK).memtable_bytes > 0
    await asyncio.sleep(60)
    assert node.info(STUCK).memtable_bytes == 0
    await node.kill()


async def test_files_expire_in_a_full_store_although_a_flush_is_always_due(bucket: Bucket) -> None:
    """An operator lowers the time to live to make room. The newest rows are not past it, and wait for that room."""

    async def gate(operation: str, key: str, when: str) -> None:
        is_full = any(name.endswith(".parquet") for name in bucket.objects)
        if (operation, when) == ("create", "before") and key.endswith(".parquet") and is_full:
            raise StoreUnavailable("no room")

    config = replace(QUIET, tick_ms=1_000, flush_age_ms=5_000, delete_grace_ms=60_000)
    node = await Node(bucket, "dn-1", 1, config, gate).start()
    await node.open(10, STUCK)
    await node.put(10, [("h1", 1, 1.0)], STUCK)
    await node.engine.flush([STUCK])
    await node.put(10, [("h1", 1 << 62, 1.0)], STUCK)
    await asyncio.sleep(10)
    node.tell(schema=replace(V1, version=V1.version + 1), ttl_ms=1)
    await asyncio.sleep(30)
    assert node.info(STUCK).memtable_bytes > 0
    await asyncio.sleep(120)
    assert node.info(STUCK).memtable_bytes == 0
    await node.kill()


async def test_no_expiry_holds_up_the_deletes_that_make_room_for_it(bucket: Bucket) -> None:
    """A full directory takes no manifest either, and the merged files are still in their grace when a flush fails."""
    is_small = False

    async def gate(operation: str, key: str, when: str) -> None:
        is_full = is_small and sum(name.endswith(".parquet") for name in bucket.objects) >= 3
        if (operation, when) == ("create", "before") and key.startswith("regions/") and is_full:
            raise StoreUnavailable("no room")

    config = replace(QUIET, tick_ms=1_000, flush_age_ms=5_000, delete_grace_ms=150_000)
    node = await Node(bucket, "dn-1", 1, config, gate).start()
    await node.open(10, STUCK)
    for at in (1, 2):
        await node.put(10, [("h1", at, 1.0)], STUCK)
        await node.engine.flush([STUCK], merge=at == 2)
    await node.put(10, [("h1", 1 << 62, 1.0)], STUCK)
    is_small = True
    await asyncio.sleep(10)
    node.tell(schema=replace(V1, version=V1.version + 1), ttl_ms=1)
    await asyncio.sleep(300)
    assert node.info(STUCK).memtable_bytes == 0
    await node.kill()


def _failed_work(node: Node) -> set[str]:
    [counter] = node.engine._context.metrics.failures.collect()
    return {one.labels["work"] for one in counter.samples if one.value and one.name.endswith("_total")}


async def test_a_flush_that_fails_leaves_none_of_its_files(bucket: Bucket) -> None:
    """Rows of two days make two files, and only one fits. Each attempt left another copy of it on a full disk."""

    async def refuses_one(operation: str, key: str, when: str) -> None:
        if operation == "create" and key.endswith("-1.parquet"):
            raise StoreUnavailable(f"create {key}: the disk is full")

    node = await Node(bucket, "dn-1", 1, ONE_SLOT, refuses_one).start()
    await node.open(10, STUCK)
    await node.put(10, [("h1", day * 86_400 * 10**9 + n, 1.0) for day in (0, 400) for n in range(5_000)], STUCK)
    assert await _flush(node, STUCK) == [pb.UNKNOWN_OUTCOME]
    assert await node.store.list(sst_folder(STUCK)) == []
    await node.kill()


@pytest.mark.parametrize("folder", [sst_folder, manifest_folder])
async def test_regions_that_cannot_be_flushed_leave_the_queue_to_others(
    bucket: Bucket, folder: Callable[[int], str]
) -> None:
    """A table with as many regions as may be queued kept all other tables of its datanode from being flushed."""
    stuck, refused = [region_id(TABLE, 2 + n) for n in range(6)], list[str]()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "create" and key.startswith(tuple(refused)):
            raise StoreRefused(f"create {key}: access denied")

    node = await Node(bucket, "a", 1, replace(QUIET, tick_ms=2_000, flush_age_ms=1, flushes_queued_max=4), gate).start()
    for region in (*stuck, OTHER):
        await node.open(10, region)
    refused += map(folder, stuck)
    for region in stuck:
        await node.put(10, [("h1", 1, 1.0)], region)
    await asyncio.sleep(10)
    await node.put(10, [("h1", 1, 1.0)], OTHER)
    await asyncio.sleep(600)
    assert node.info(OTHER).sst_files == 1
    await node.kill()
