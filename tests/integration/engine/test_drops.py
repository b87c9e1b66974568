"""What a drop deletes, who does it, and what it never touches."""

import asyncio

import msgspec
import pytest

from datanode_agent.engine.dropped import LOOK_GRACES, ORPHAN_GRACES
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import region_id
from groundwork.core.manifest import (
    DROPS_FOLDER,
    decode_manifest,
    drop_marker_key,
    manifest_key,
    region_folder,
    sst_folder,
)
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Closed, Covered, RegionFailed
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, TABLE, Node, R, order, simulate
from tests.sim.objects import Bucket, Gate

GRACE = msgspec.structs.replace(QUIET, delete_grace_ms=2_000)
OTHER = region_id(TABLE, 1)


def of(bucket: Bucket, region: int) -> set[str]:
    """What exists of a region."""
    return {key for key in bucket.objects if key.startswith(region_folder(region))}


async def dropped(bucket: Bucket, gate: Gate | None = None) -> Node:
    """A node that has just dropped R, and serves another region of the table."""
    a = await Node(bucket, "a", 1, GRACE, gate).start()
    await a.open(10)
    await a.open(10, OTHER)
    for n in range(5):
        for region in (R, OTHER):
            await a.put(10, [("h1", n, 1.0)], region)
        await a.engine.flush([])
    a.tell(order(OrderKind.DROP, 11))
    await a.until(lambda: isinstance(a.reports[-1], Closed))
    return a


def only_the_tombstone(bucket: Bucket) -> bool:
    """The tombstone, and the version before it."""
    left = sorted(of(bucket, R))
    if left != [manifest_key(R, 6), manifest_key(R, 7)] or drop_marker_key(R) in bucket.objects:
        return False
    return decode_manifest(bucket.objects[left[-1]], R, 7).tombstone


async def test_a_drop_deletes_the_regions_files_after_a_grace(bucket: Bucket) -> None:
    """The node that dropped it deletes its SSTs and old manifests, never the tombstone, never another's."""
    a = await dropped(bucket)
    before, other = of(bucket, R), of(bucket, OTHER)
    await asyncio.sleep(1)
    assert of(bucket, R) == before and drop_marker_key(R) in bucket.objects, "scans elsewhere have their grace"
    await a.until(lambda: only_the_tombstone(bucket))
    assert of(bucket, OTHER) == other and len(await a.rows(10, OTHER)) == 5
    b = await Node(bucket, "b", 2, GRACE).start()
    b.tell(order(OrderKind.OPEN, 12, over=[a.lane]))
    await b.until(lambda: b.state() == "failed")
    assert b.last(RegionFailed).kind == "dropped"
    await a.kill()
    await b.kill()


async def test_another_node_finishes_a_drop(bucket: Bucket) -> None:
    """The node dies within the grace: whoever finds the marker finishes; a store that fails meanwhile ends nothing."""
    a = await dropped(bucket)
    await a.kill()
    b = await Node(bucket, "b", 2, GRACE).start()
    look_s = ORPHAN_GRACES * GRACE.delete_grace_ms / 1_000
    await asyncio.sleep(look_s - 1)
    assert drop_marker_key(R) in bucket.objects, "the node that dropped it may be at it still"
    b.faults.unavailable = 1.0
    await asyncio.sleep(2)
    b.faults.heal()
    await asyncio.sleep(look_s)
    await b.until(lambda: only_the_tombstone(bucket))
    await b.kill()


async def test_a_restart_within_the_grace_does_not_put_a_drop_off(bucket: Bucket) -> None:
    """The first look came after an hour. A standalone that never ran for so long kept the files for ever."""
    a = await dropped(bucket)
    await a.kill()
    a = await Node(bucket, "a", 2, GRACE).start()
    await asyncio.sleep(3 * GRACE.delete_grace_ms / 1_000)
    assert only_the_tombstone(bucket)
    await a.kill()


async def test_the_markers_of_others_are_read_only_after_a_start(bucket: Bucket) -> None:
    """After a large DROP DATABASE each datanode asked S3 for all of them, with a connection for each."""
    asked: list[float] = []

    async def gate(operation: str, key: str, when: str) -> None:
        if operation.startswith("get") and when == "before" and key.startswith(DROPS_FOLDER):
            asked.append(asyncio.get_running_loop().time())

    b = await Node(bucket, "b", 1, GRACE, gate).start()
    await asyncio.sleep(2 * GRACE.delete_grace_ms / 1_000)
    for number in range(200):
        await b.store.create(drop_marker_key(region_id(99, number)), b"a")
    await asyncio.sleep(LOOK_GRACES * GRACE.delete_grace_ms / 1_000)
    assert not asked, "only a restart makes it forget its own"
    await b.kill()


async def test_a_marker_without_a_tombstone_deletes_nothing(bucket: Bucket) -> None:
    """Whatever the marker says: only a region whose newest manifest is a tombstone is cleaned up."""
    a = await Node(bucket, "a", 1, GRACE).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.engine.flush([])
    bucket.objects[drop_marker_key(R)] = b"a mistake"
    before = of(bucket, R)
    await asyncio.sleep(2 * LOOK_GRACES * GRACE.delete_grace_ms / 1_000)
    assert of(bucket, R) == before and await a.rows(10) == [("h1", 1, 1.0)]
    await a.kill()


async def test_a_region_with_a_damaged_manifest_can_be_dropped(bucket: Bucket) -> None:
    """Else its name stays taken, its alert fires and its lanes grow, all for ever. A zombie is sealed all the same."""
    a = await Node(bucket, "a", 1, GRACE).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.engine.flush([])
    bucket.objects[manifest_key(R, 2)] = b"damaged"
    b = await Node(bucket, "b", 2, GRACE).start()
    b.tell(order(OrderKind.DROP, 11, over=[a.lane]))
    await b.until(lambda: any(isinstance(report, Closed | RegionFailed) for report in b.reports))
    assert decode_manifest(bucket.objects[manifest_key(R, 3)], R, 3).tombstone
    assert (await a.write(10, [("h1", 2, 2.0)])).outcome != pb.DONE
    assert [stay.lane for one in b.reports if isinstance(one, Covered) for stay in one.stays if stay.done] == [a.lane]
    await asyncio.sleep(3 * GRACE.delete_grace_ms / 1000)
    assert of(bucket, R) == {manifest_key(R, 2), manifest_key(R, 3)}
    await a.kill()
    await b.kill()


async def test_a_drop_that_failed_is_tried_again(bucket: Bucket) -> None:
    """Its newest manifest was unreadable for a while: metasrv gives no other order, so the node tries by itself."""
    a = await Node(bucket, "a", 1, GRACE).start()
    await a.open(10)
    readable = bucket.objects[manifest_key(R, 1)]
    bucket.objects[manifest_key(R, 1)] = b'{"format": 99}'
    a.tell(order(OrderKind.DROP, 11))
    await a.until(lambda: a.state() == "failed")
    bucket.objects[manifest_key(R, 1)] = readable
    await asyncio.sleep(2 * QUIET.tell_again_ms / 1000)
    assert isinstance(a.reports[-1], Closed) and a.state() == "closed"
    await a.kill()


def test_a_datanode_looks_for_drops_now_and_then() -> None:
    """Also where nobody needs a grace period: each look is a request to the object store."""

    async def main(bucket: Bucket) -> None:
        looks = 0

        async def gate(operation: str, key: str, when: str) -> None:
            nonlocal looks
            looks += (operation, key, when) == ("list", DROPS_FOLDER, "before")

        a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, delete_grace_ms=0), gate).start()
        await asyncio.sleep(10 * LOOK_GRACES + 2)  # a grace counts as a second at least
        assert looks == 1 + 10
        await a.kill()

    simulate(main)


async def test_a_strange_file_among_the_drop_markers_ends_no_clean_up(bucket: Bucket) -> None:
    """A person left a file in `drops/`: it is passed over, and what is dropped goes all the same."""
    bucket.objects[f"{DROPS_FOLDER}notes.txt"] = b"do not touch"
    a = await dropped(bucket)
    await a.until(lambda: only_the_tombstone(bucket))
    await a.kill()


@pytest.mark.parametrize("has_rows", [True, False])
async def test_on_a_full_disk_no_region_keeps_dropped_rows_in_the_lane(bucket: Bucket, has_rows: bool) -> None:
    """One with a row did so for ten minutes, and an idle one for 1,000 appends. It is flushed once, and only then."""
    config = msgspec.structs.replace(GRACE, tick_ms=200, canary_ms=500, idle_lag_max=1_000)
    a = await Node(bucket, "a", 1, config).start()
    await a.open(10)
    await a.open(10, OTHER)
    if has_rows:
        await a.put(10, [("h1", 1, 1.0)], OTHER)
    await a.put(10, [("h1", 1, 1.0)])
    before = of(bucket, OTHER)
    a.tell(order(OrderKind.DROP, 11))
    await asyncio.sleep(10)
    assert of(bucket, OTHER) == before
    a.engine.note_room(0)
    await asyncio.sleep(2)
    flushed = of(bucket, OTHER)
    assert flushed != before
    assert a.last_covered(OTHER) >= a.last_covered(R)
    await asyncio.sleep(300)
    assert of(bucket, OTHER) == flushed
    await a.kill()


async def test_who_finds_the_tombstone_says_where_the_lane_ends(bucket: Bucket) -> None:
    """Its writer died before it had said so, and the lane kept the dropped rows for ever."""
    a = await dropped(bucket)
    await a.kill()
    b = await Node(bucket, "b", 2, GRACE).start()
    b.tell(order(OrderKind.DROP, 12, over=[a.lane]))
    await b.until(lambda: any(isinstance(report, Closed) for report in b.reports))
    assert [(stay.lane, stay.covered) for stay in b.last(Covered).stays] == [(a.lane, await b.logs.seal(a.lane))]
    await b.kill()


async def test_a_drop_that_comes_during_a_look_is_not_put_off(bucket: Bucket) -> None:
    """The listing was older than its marker, so its files stayed for more than an hour."""
    listed = asyncio.Event()

    async def gate(operation: str, key: str, when: str) -> None:
        if (operation, key, when) == ("list", DROPS_FOLDER, "after"):
            listed.set()
            await asyncio.sleep(0.5)

    a = await Node(bucket, "a", 1, GRACE, gate).start()
    await a.open(10)
    await listed.wait()
    a.tell(order(OrderKind.DROP, 11))
    await a.until(lambda: drop_marker_key(R) in bucket.objects)
    await asyncio.sleep(3 * GRACE.delete_grace_ms / 1_000)
    assert drop_marker_key(R) not in bucket.objects
    await a.kill()


async def test_a_drop_ends_a_lane_whose_flush_was_never_reported(bucket: Bucket) -> None:
    """No manifest named that lane any more, so it kept the dropped rows for ever."""
    a = await Node(bucket, "a", 1, GRACE).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.kill()
    b = await Node(bucket, "b", 2, GRACE).start()
    await b.open(11, over=[a.lane])
    await b.engine.flush([])
    await b.kill()
    c = await Node(bucket, "c", 3, GRACE).start()
    c.tell(order(OrderKind.DROP, 12, over=[a.lane, b.lane]))
    await c.until(lambda: any(isinstance(report, Closed) for report in c.reports))
    assert (a.lane, await c.logs.seal(a.lane)) in [(stay.lane, stay.covered) for stay in c.last(Covered).stays]
    await c.kill()


async def test_one_wrong_listing_leaves_no_file_of_a_dropped_region(bucket: Bucket) -> None:
    """The page of a proxy is read as an empty listing. The marker went, and nobody looked for those files again."""
    wrong = list[str]()

    async def gate(operation: str, key: str, when: str) -> None:
        if (operation, when) == ("list", "before"):
            is_of_files = key in (region_folder(R), sst_folder(R)) and drop_marker_key(R) in bucket.objects
            bucket.lists_nothing = is_of_files and not wrong
            wrong.extend([key] if bucket.lists_nothing else [])

    a = await dropped(bucket, gate)
    await a.until(lambda: drop_marker_key(R) not in bucket.objects)
    assert wrong and only_the_tombstone(bucket)
    await a.kill()


@pytest.mark.parametrize(("failures", "graces"), [(1, 4), (1_000, ORPHAN_GRACES + 3)])
async def test_a_failed_read_of_its_marker_is_repeated(bucket: Bucket, failures: int, graces: int) -> None:
    """After a restart and one failed read, the node waited as long as for a drop of another node."""
    failed = list[str]()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation.startswith("get") and key.startswith(DROPS_FOLDER) and len(failed) < failures:
            failed.append(key)
            raise StoreUnavailable("the store is away")

    a = await dropped(bucket)
    await a.kill()
    a = await Node(bucket, "a", 2, GRACE, gate).start()
    await asyncio.sleep(graces * GRACE.delete_grace_ms / 1_000)
    assert failed and only_the_tombstone(bucket)
    await a.kill()
