"""Regions that are read from the object store alone have what their owners have."""

import asyncio
import sys
import threading
import tracemalloc
from collections.abc import Sequence
from contextlib import closing
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from datanode_agent.engine import offline
from datanode_agent.engine.memtable import Replayed
from datanode_agent.engine.offline import as_flushed, read_offline, sum_up
from datanode_agent.engine.snapshots import in_files
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane, region_id
from groundwork.core.manifest import Manifest
from groundwork.objects.manifests import newest_manifest
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.runtime.workers import ThreadWorkers
from metactl.backups import LanesHere, StoreLogs
from tests.integration.engine.cluster import TABLE, V2, Node, R, Row, simulate
from tests.sim.objects import Bucket, Faults, SimObjectStore
from tests.sim.workers import InlineWorkers

S = region_id(TABLE, 1)


async def _read(node: Node, bucket: Bucket, *regions: int) -> dict[int, tuple[Manifest, str]]:
    """Each as a backup has it, with its new files in the bucket; and what it lacks."""
    manifests = [found for region in regions if (found := await newest_manifest(node.store, region)) is not None]
    found = dict[int, tuple[Manifest, str]]()
    async for region in read_offline(node.logs, manifests):
        manifest, bodies, lacks = as_flushed(region)
        found[manifest.region] = manifest, lacks
        bucket.objects.update(bodies)
    assert len(found) == len(regions)
    return found


async def _sum(node: Node, manifest: Manifest) -> tuple[int, int]:
    summed = await sum_up(in_files(manifest), node.store.get_part, InlineWorkers())
    return summed.rows, summed.checksum


async def _owned(node: Node, epoch: int, region: int) -> tuple[int, int]:
    """What an owner says of the same rows, once it has all of them in files."""
    await node.engine.flush([region])
    async for reply in node.engine.scan(pb.ScanRequest(region_id=region, epoch=epoch, sum=True), 5_000):
        if reply.HasField("sum"):
            return reply.sum.rows, reply.sum.checksum
    raise AssertionError("no sum")


def _rows(first: int, count: int) -> Sequence[Row]:
    return [(f"h{n % 3}", n, float(n)) for n in range(first, first + count)]


async def test_what_a_lost_owner_acknowledged(bucket: Bucket) -> None:
    """Two owners, files, an altered table, rows that were deleted: the last owner has the same, and notices nothing."""
    a = await Node(bucket, "a", 1).start()
    for region in (R, S):
        await a.open(5, region)
        await a.put(5, _rows(0, 20), region)
    await a.engine.flush([R])
    await a.put(5, _rows(10, 20), R)
    b = await Node(bucket, "b", 2).start()
    await a.kill()
    for region in (R, S):
        await b.open(7, region, over=[a.lane])
    await b.open(7, S, over=[a.lane], schema=V2)
    await b.put(7, [("h0", 99, 1.5, "new", "r1")], S, schema=V2)
    await b.put(7, [("h1", 13, None, None, None)], R, schema=V2, deletes=True)
    objects = set(bucket.objects)
    found = await _read(a, bucket, R, S)
    assert not [key for key in bucket.objects.keys() - objects if "/sst/" not in key], "it writes nothing by itself"
    for region in (R, S):
        manifest, lacks = found[region]
        assert not lacks
        assert await _sum(b, manifest) == await _owned(b, 7, region)
    await b.kill()


async def test_an_owner_says_the_same_of_one_moment(bucket: Bucket) -> None:
    """Files, and rows that only the log has; what is written after that moment does not count."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    await a.put(5, _rows(0, 20))
    await a.engine.flush([R])
    await a.put(5, _rows(10, 20))
    [said] = [
        reply.sum
        async for reply in a.engine.scan(pb.ScanRequest(region_id=R, epoch=5, sum=True, unflushed=True), 5_000)
        if reply.HasField("sum")
    ]
    await a.put(5, _rows(100, 5))
    manifest = await newest_manifest(a.store, R)
    assert manifest is not None and manifest.version == said.manifest_version
    [found] = [found async for found in read_offline(a.logs, [manifest], {R: said.until})]
    summed = await sum_up(in_files(manifest, [Replayed(found.rows)]), a.store.get_part, InlineWorkers())
    assert (summed.rows, summed.checksum) == (said.rows, said.checksum)
    assert summed.rows == 30 and not found.lacks
    await a.kill()


async def test_there_is_never_a_hole(bucket: Bucket) -> None:
    """An entry that cannot be decoded, and then a part of the log that is damaged: what was written before is there."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    await a.put(5, _rows(0, 3))
    assert a.engine._context.lanes[0].end
    await a.engine._context.lanes[0].append(Entry(EntryKind.DATA, R, 5, 4, 1, 1, b"x" * 64))
    await a.put(5, _rows(3, 3))
    manifest, lacks = (await _read(a, bucket, R))[R]
    assert "cannot be read" in lacks and (await _sum(a, manifest))[0] == 3
    second = sorted(key for key in bucket.objects if key.startswith(f"lanes/{a.lane}/") and "/0000" in key)[2]
    bucket.objects[second] = bucket.objects[second][:-9] + b"\xff" * 9
    manifest, lacks = (await _read(a, bucket, R))[R]
    assert "is damaged" in lacks and (await _sum(a, manifest))[0] == 3
    await a.kill()


async def test_an_old_manifest_says_so(bucket: Bucket) -> None:
    """Its log was trimmed since: what it lacks is in a newer one. The other regions of the lane are whole."""
    a = await Node(bucket, "a", 1).start()
    for region in (R, S):
        await a.open(5, region)
    await a.put(5, _rows(0, 3))
    old = await newest_manifest(a.store, R)
    assert old is not None
    await a.engine.flush([R, S])
    await a.put(5, _rows(0, 4), S)
    await a.logs.trim(a.lane, a.last_covered(R))
    new = await newest_manifest(a.store, S)
    assert new is not None
    found = {region.manifest.region: region async for region in read_offline(a.logs, [old, new])}
    assert found[R].lacks and not found[R].rows
    assert not found[S].lacks and sum(row.rows for row in found[S].rows) == 4
    await a.kill()


async def test_an_old_manifest_costs_no_pass_for_each_other_region(bucket: Bucket) -> None:
    """Each of them was read by itself."""
    gets = list[str]()

    async def gate(operation: str, key: str, when: str) -> None:
        if (operation, when) == ("get", "before") and key.startswith("lanes/"):
            gets.append(key)

    a, others = await Node(bucket, "a", 1, gate=gate).start(), [region_id(TABLE, n) for n in range(1, 11)]
    for region in (R, *others):
        await a.open(5, region)
    await a.put(5, _rows(0, 3))
    manifests = [await newest_manifest(a.store, R)]
    await a.engine.flush([])
    for region in others:
        await a.put(5, _rows(0, 4), region)
        manifests.append(await newest_manifest(a.store, region))
    await a.logs.trim(a.lane, a.last_covered(R))
    gets.clear()
    found = [region async for region in read_offline(a.logs, [*filter(None, manifests)])]
    assert [(one.manifest.region, len(one.rows)) for one in found] == [(R, 0), *((region, 1) for region in others)]
    assert 0 < max(map(gets.count, gets)) < len(others) / 2
    await a.kill()


async def test_a_lane_that_is_gone_costs_little_for_each_region(bucket: Bucket) -> None:
    """As where the log is in Kafka. Each pass found nothing, and kept a record of every region that begins later."""
    a, regions = await Node(bucket, "a", 1).start(), 200
    await a.open(5, R)
    manifest = await newest_manifest(a.store, R)
    assert manifest is not None
    stays = [replace(manifest.stays[0], lane=Lane("b", 1, 0), covered=1_000 + n) for n in range(regions)]
    manifests = [replace(manifest, region=region_id(TABLE, n), stays=(stay,)) for n, stay in enumerate(stays)]
    tracemalloc.start()
    try:
        found = [one async for one in read_offline(LanesHere(a.store, a.clock, InlineWorkers()), manifests)]
        _, most_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert ["is not in the object store" in one.lacks for one in found] == [True] * regions
    assert most_bytes < 8_000 * regions
    await a.kill()


async def test_memory_is_bounded(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where not all regions fit, they are read one after the other."""
    monkeypatch.setattr(offline, "HELD_BYTES_MAX", 5_000)
    a = await Node(bucket, "a", 1).start()
    for region in (R, S):
        await a.open(5, region)
        for n in range(5):
            await a.put(5, _rows(n * 100, 100), region)
    await a.put(5, _rows(0, 100), R)
    found = await _read(a, bucket, R, S)
    assert list(found) == [R, S], "in their order, though the first one holds more"
    for manifest, lacks in found.values():
        assert not lacks and (await _sum(a, manifest))[0] == 500
    await a.kill()


async def test_a_log_that_is_kept_elsewhere_is_not_an_empty_one(bucket: Bucket) -> None:
    """P1: a backup says that it lacks what is in Kafka."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    await a.put(5, _rows(0, 3))
    manifest = await newest_manifest(a.store, R)
    assert manifest is not None
    logs = StoreLogs(LanesHere(a.store, a.clock, InlineWorkers()), InlineWorkers())
    [found] = [found async for found in logs.flushed([manifest])]
    assert found.bodies and not found.lacks
    await a.kill()
    del bucket.objects[f"lanes/{a.lane}/{0:020d}"]
    [found] = [found async for found in logs.flushed([manifest])]
    assert "the first object of lane" in found.lacks
    for key in [key for key in bucket.objects if key.startswith("lanes/")]:
        del bucket.objects[key]
    [found] = [found async for found in logs.flushed([manifest])]
    assert not found.bodies and "in Kafka" in found.lacks


async def test_p2_no_checksum_leaves_after_the_lease_has_ended(bucket: Bucket) -> None:
    """P2: the lease may end while the rows are summed."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    await a.put(5, _rows(0, 3))
    replies = a.engine.scan(pb.ScanRequest(region_id=R, epoch=5, sum=True, unflushed=True), 5_000)
    assert (await anext(replies)).ipc
    a.lease.on = False
    assert [reply.refused.outcome async for reply in replies] == [pb.NO_LEASE]
    await a.kill()


def test_the_code_that_replays_is_not_loaded_on_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """When a datanode died, the follower of a busy host copied no log for about ten seconds."""
    threads, workers = list[threading.Thread](), ThreadWorkers("backup", 1)

    def find_spec(name: str, *_: object) -> None:
        if name == offline.__name__:
            threads.append(threading.current_thread())
            raise InterruptedError

    async def opened(bucket: Bucket) -> tuple[Node, Manifest | None]:
        node = await Node(bucket, "a", 1).start()
        await node.open(5)
        manifest = await newest_manifest(node.store, R)
        await node.kill()
        return node, manifest

    async def flushed(node: Node, manifest: Manifest | None) -> None:
        assert manifest is not None
        await anext(StoreLogs(node.logs, workers).flushed([manifest]))

    monkeypatch.delitem(sys.modules, offline.__name__)
    monkeypatch.setattr(sys, "meta_path", [SimpleNamespace(find_spec=find_spec), *sys.meta_path])
    with closing(workers), pytest.raises(InterruptedError):
        asyncio.run(flushed(*simulate(opened)))
    assert threads != [threading.current_thread()]


async def test_p1_a_deleted_object_is_not_the_end_of_the_log(bucket: Bucket) -> None:
    """P1: a backup had one of five rows, and said that it lacked nothing."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    for n in range(5):
        await a.put(5, _rows(n, 1))
    manifest = await newest_manifest(a.store, R)
    assert manifest is not None
    await a.kill()
    del bucket.objects[f"lanes/{a.lane}/{2:020d}"]
    logs = StoreLogs(LanesHere(a.store, a.clock, InlineWorkers()), InlineWorkers())
    [found] = [found async for found in logs.flushed([manifest])]
    assert "position 2" in found.lacks and sum(sst.rows for sst in found.manifest.ssts) == 1


@pytest.mark.parametrize("failing", range(1, 5))
async def test_a_listing_that_fails_once_does_not_end_a_backup(bucket: Bucket, failing: int) -> None:
    """Whichever it is: the log is read during an outage, when stores fail most."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    for _ in range(2):
        await a.put(5, _rows(0, 1))
    await a.kill()
    failing += bucket.lists

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "list" and bucket.lists == failing:
            raise StoreUnavailable("slow down")

    lanes = LanesHere(SimObjectStore(bucket, Faults(), 1, gate), a.clock, InlineWorkers())
    assert [chunk.position async for chunk in lanes.read(a.lane, 1, None)] == [1, 2]


async def test_a_backup_does_not_chase_an_owner_that_writes_on(bucket: Bucket) -> None:
    """It would never end where the owner is the faster one."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    await a.put(5, _rows(0, 1))
    end = a.info(R).lane_end
    async for chunk in LanesHere(a.store, a.clock, InlineWorkers()).read(a.lane, 1, None):
        assert chunk.position < end
        await a.put(5, _rows(0, 1))
    await a.kill()


@pytest.mark.parametrize(("start", "wanted"), [(1, [1, 2]), (2, [2]), (3, []), (9, [])])
async def test_p1_a_store_that_lists_nothing_shortens_no_backup(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, start: int, wanted: list[int]
) -> None:
    """P1: to the client of S3, an error page with the status 200 is an empty listing. That was the end of the log."""
    a = await Node(bucket, "a", 1).start()
    await a.open(5)
    for _ in range(2):
        await a.put(5, _rows(0, 1))
    await a.kill()
    store, mended_ms = SimObjectStore(bucket), a.clock.now_ms() + 3_000
    listing = store.list

    async def empty_for_a_while(prefix: str, start_after: str = "") -> list[str]:
        return [] if a.clock.now_ms() < mended_ms else await listing(prefix, start_after)

    monkeypatch.setattr(store, "list", empty_for_a_while)
    lanes = LanesHere(store, a.clock, InlineWorkers())
    assert [chunk.position async for chunk in lanes.read(a.lane, start, None)] == wanted
