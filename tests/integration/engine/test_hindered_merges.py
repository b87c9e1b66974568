"""Room comes back, also where the work that makes it meets a full store, an outage, a drop or a deadline."""

import asyncio
from itertools import count

import msgspec
import pytest

from datanode_agent.engine.flushing import FILE_MS_MAX
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import region_id, table_of
from groundwork.core.manifest import is_sst
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Covered
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import V2, Node, R, order
from tests.integration.engine.test_reclaiming import CONFIG, ROWS, rows
from tests.integration.engine.test_wrong_clocks import files, flushed
from tests.sim.objects import Bucket

TICKING = msgspec.structs.replace(CONFIG, tick_ms=2_000, flush_age_ms=5_000)
FULL_FILES, LONG_S = 6, 900


async def _with_waste(bucket: Bucket) -> Node:
    """Two of three rows are deleted, and the deletions are about to be flushed."""
    a = await Node(bucket, "a", 1, TICKING).start()
    await a.open(10)
    for n in range(FULL_FILES):
        await flushed(a, rows("h", n * ROWS))
    await a.put(10, [("h", ts, None) for ts in range(FULL_FILES * ROWS) if ts % 3], deletes=True)
    return a


def _is_tidy(node: Node, bucket: Bucket) -> bool:
    """Whether most deleted rows are gone, and the store has no file that the manifest does not name."""
    named = {file.key for file in files(node)}
    return sum(file.rows for file in files(node)) < FULL_FILES * ROWS / 2 and {*filter(is_sst, bucket.objects)} == named


async def test_a_manifest_that_waits_for_room_holds_up_no_clean_up(bucket: Bucket) -> None:
    """A step had filled the quota. The files that it replaced were never deleted, and no row was written again."""
    a = await _with_waste(bucket)

    def used() -> int:
        return sum(len(body) for key, body in bucket.objects.items() if is_sst(key))

    async def gate(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "before") and "/manifest/" in key and used() >= quota:
            refused.append(key)
            raise StoreUnavailable("its quota is used up")

    quota, refused, a.store.gate = used() + 40_000, list[str](), gate
    await asyncio.sleep(LONG_S)
    assert refused and _is_tidy(a, bucket)
    await a.kill()


@pytest.mark.parametrize("at", ["get", "create"])
async def test_a_merge_goes_on_after_an_outage_of_the_store(bucket: Bucket, at: str) -> None:
    """It waited for a flush, which never came. What had been put by then stayed."""
    a = await _with_waste(bucket)
    now, ends = asyncio.get_running_loop().time, list[float]()

    async def gate(operation: str, key: str, moment: str) -> None:
        if not ends and (operation, moment) == (at, "after") and is_sst(key) and a.engine._regions[R].merging.locked():
            ends.append(now() + 1.5 * FILE_MS_MAX / 1000)
        if ends and now() < ends[0]:
            raise StoreUnavailable("it is away")

    a.store.gate = gate
    await asyncio.sleep(LONG_S)
    assert ends and _is_tidy(a, bucket)
    await a.kill()


async def test_a_merge_leaves_no_files_of_a_region_that_was_dropped_meanwhile(bucket: Bucket) -> None:
    """They came after its last clean-up, and stayed for ever."""
    a = await _with_waste(bucket)
    region, putting = a.engine._regions[R], asyncio.Event()

    async def gate(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "before") and is_sst(key) and region.merging.locked():
            putting.set()
            await asyncio.sleep(3 * TICKING.delete_grace_ms / 1000)

    a.store.gate = gate
    await putting.wait()
    a.tell(order(OrderKind.DROP, 11))
    await asyncio.sleep(LONG_S)
    assert not any(map(is_sst, bucket.objects))
    await a.kill()


async def test_a_merge_waits_where_it_would_take_the_last_room_of_a_directory(bucket: Bucket) -> None:
    """The rows of all tables were refused, or hung, until the files that it replaced were deleted."""
    a = await _with_waste(bucket)
    a.engine.note_room(1_000)
    await asyncio.sleep(LONG_S)
    assert not _is_tidy(a, bucket)
    a.engine.note_room(1 << 30)
    await asyncio.sleep(LONG_S)
    assert _is_tidy(a, bucket)
    await a.kill()


async def test_who_asks_again_and_again_gets_a_merge_that_outlasts_his_deadline(bucket: Bucket) -> None:
    """`ADMIN compact_table` said to ask again, and each attempt began the same step anew."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for first in (0, ROWS - 1):
        await flushed(a, rows("h", first))
    a.store.faults.latency_ms = (1_000.0, 1_000.0)
    for attempt in range(20):
        asked = asyncio.create_task(a.engine.flush([R], merge=True))
        if (await asyncio.wait([asked], timeout=1.5))[0]:
            assert attempt and asked.result()[0].outcome == pb.DONE
            break
        asked.cancel()
    assert sum(file.rows for file in files(a)) == 2 * ROWS - 1
    await a.kill()


async def test_files_expire_while_more_flushes_wait_for_room_than_may_be_queued(bucket: Bucket) -> None:
    """Those came first each time, so a lower time to live never made room for them."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(TICKING, flushes_queued_max=2)).start()
    others = [region_id(table_of(R), partition) for partition in range(1, 60)]
    a.tell(*(order(OrderKind.OPEN, 10, region) for region in (R, *others)), regions=60)
    await a.until(lambda: a.engine.serving() == 60)
    await flushed(a, rows("h", 0))
    [old] = files(a)

    async def gate(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "before") and is_sst(key) and old.key in bucket.objects:
            raise StoreUnavailable("it is full")

    a.store.gate = gate
    for region in others:
        await a.put(10, [("h", 1 << 62, 1.0)], region)
    await asyncio.sleep(60)
    a.engine.learn([msgspec.structs.replace(a.engine._regions[R].table, ttl_ms=1, schema=V2)])
    for _ in range(15):
        a.engine.note_time(a.clock.wall_ms())
        await asyncio.sleep(60)
    assert old.key not in bucket.objects
    assert not any(a.engine._regions[region].unflushed_bytes for region in others)
    await a.kill()


async def test_the_next_owner_says_how_far_its_predecessor_had_flushed(bucket: Bucket) -> None:
    """That one may have stopped when metasrv had already. Its lane was then never trimmed."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    await flushed(a, rows("h", 0))
    [stay] = a.last(Covered).stays
    await a.kill()
    b = await Node(bucket, "b", 2, CONFIG).start()
    await b.open(20, over=[a.lane])
    assert msgspec.structs.replace(stay, end=stay.covered) in b.last(Covered).stays
    await b.kill()


@pytest.mark.parametrize("deletes", [True, False])
async def test_a_flush_whose_answers_are_lost_leaves_no_file(bucket: Bucket, deletes: bool) -> None:
    """Each attempt left one, for as long as the region stayed on its datanode."""
    a = await Node(bucket, "a", 1, TICKING).start()
    await a.open(10)
    await a.put(10, [("h", 1, 1.0)])

    async def gate(operation: str, key: str, _moment: str) -> None:
        landed = operation == "create" and key in bucket.objects
        if is_sst(key) and (landed or (operation == "delete" and not deletes)):
            raise StoreUnavailable("no answer")

    a.store.gate = gate
    for _ in range(3):
        assert (await a.engine.flush([R]))[0].outcome != pb.DONE
    a.store.gate = None
    await a.engine.flush([R])
    await asyncio.sleep(LONG_S)
    assert {*filter(is_sst, bucket.objects)} == {file.key for file in files(a)}
    await a.kill()


async def test_a_flush_says_why_its_file_was_not_taken(bucket: Bucket) -> None:
    """Whoever asked was told that a file could not be deleted, which had never been there."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    await a.put(10, [("h", 1, 1.0)])

    async def gate(operation: str, key: str, _moment: str) -> None:
        if is_sst(key):
            raise StoreUnavailable("it is full" if operation == "create" else "it deletes nothing")

    a.store.gate = gate
    assert "it is full" in str((await a.engine.flush([R]))[0])
    await a.kill()


async def test_an_expiry_beside_a_full_queue_lets_merged_files_go_first(bucket: Bucket) -> None:
    """Its manifest would wait for the room of those files, and nobody else would delete them."""
    config = msgspec.structs.replace(TICKING, flushes_queued_max=1, delete_grace_ms=45_000)
    a, other = await Node(bucket, "a", 1, config).start(), region_id(table_of(R), 1)
    a.tell(*(order(OrderKind.OPEN, 10, region) for region in (R, other)), regions=2)
    await a.until(lambda: a.engine.serving() == 2)
    await flushed(a, rows("h", 0))
    [old] = files(a)
    await a.put(10, [("h", 1, 1.0)])
    await a.engine.flush([R], merge=True)

    async def gate(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("create", "before") and key.startswith("regions/") and old.key in bucket.objects:
            raise StoreUnavailable("it is full")

    a.store.gate = gate
    await a.put(10, [("h", 1 << 62, 1.0)], other)
    await asyncio.sleep(20)
    a.engine.learn([msgspec.structs.replace(a.engine._regions[R].table, ttl_ms=1, schema=V2)])
    await asyncio.sleep(600)
    assert not a.engine._regions[other].unflushed_bytes
    await a.kill()


async def test_a_merge_that_fails_in_an_unforeseen_way_is_counted_and_told(bucket: Bucket) -> None:
    """Only the log said so: no alert came, while the files of the region became more and more."""
    a = await _with_waste(bucket)

    async def gate(operation: str, key: str, moment: str) -> None:
        if operation == "get" and is_sst(key):
            raise MemoryError

    a.store.gate = gate
    await asyncio.sleep(30)
    assert not _is_tidy(a, bucket)
    assert a.engine._context.metrics.failures.labels("upkeep")._value.get() >= 1
    assert a.engine.heartbeat().hindrance == f"merge {R} failed: MemoryError()"
    await a.kill()


async def test_a_file_that_is_not_given_holds_up_no_merge_of_another_region(bucket: Bucket) -> None:
    """As one that may not be read. After each flush its merge took the only slot for a minute."""
    a, other = await Node(bucket, "a", 1, TICKING).start(), region_id(table_of(R), 1)
    a.tell(*(order(OrderKind.OPEN, 10, region) for region in (R, other)), regions=2)
    await a.until(lambda: a.engine.serving() == 2)
    await flushed(a, [("h", 0, 1.0)])
    [bad] = files(a)

    async def gate(operation: str, key: str, _moment: str) -> None:
        if (operation, key) == ("get", bad.key):
            refused.append(key)
            raise StoreUnavailable("Permission denied")

    refused, a.store.gate = list[str](), gate
    for at in range(1, 40):
        for region in (R, other):
            await a.put(10, [("h", at, 1.0)], region)
        await asyncio.sleep(2 * TICKING.flush_age_ms / 1000)
        assert a.info(other).sst_files <= TICKING.files_max + 1
    assert refused
    a.store.gate = None
    await asyncio.sleep(LONG_S)
    assert a.info(R).sst_files <= TICKING.files_max
    await a.kill()


async def test_a_merge_outlasts_reads_that_time_out_now_and_then(bucket: Bucket) -> None:
    """Its tries are counted, and not its seconds: one time-out would use those up."""
    a, reads = await Node(bucket, "a", 1, CONFIG).start(), count()
    await a.open(10)
    for first in (0, ROWS - 1):
        await flushed(a, rows("h", first))

    async def gate(operation: str, key: str, moment: str) -> None:
        if (operation, moment) == ("get", "before") and is_sst(key) and next(reads) % 4 < 3:
            await asyncio.sleep(2)
            raise StoreUnavailable("no answer in time")

    a.store.gate = gate
    assert await a.engine._upkeep._flusher.compact(a.engine._regions[R], 0)
    assert next(reads) > 4
    await a.kill()
