"""Files that a compaction replaced, or that the next owner deleted: a scan that is under way finds what it needs."""

import asyncio

import msgspec
import pyarrow as pa

from datanode_agent.engine.cleaning import clean
from datanode_agent.engine.config import EngineConfig
from groundwork.core.errors import StoreUnavailable
from groundwork.core.orders import OrderKind
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, Node, R, order
from tests.sim.objects import Bucket

GRACE_MS = 1_000.0
MERGING = msgspec.structs.replace(QUIET, files_max=1, delete_grace_ms=GRACE_MS)


async def test_a_file_that_the_next_owner_deleted_is_no_damage(bucket: Bucket) -> None:
    """The reader is sent to the next owner; it was told that acknowledged rows are damaged, and gave up."""
    asked, go_on = asyncio.Event(), asyncio.Event()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "get" and key.endswith(".parquet") and when == "before":
            asked.set()
            await go_on.wait()

    a = await Node(bucket, "a", 1, QUIET, gate).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.engine.flush([])
    scan = asyncio.create_task(a.scan(10))
    await asked.wait()
    a.tell(order(OrderKind.CLOSE, 11))
    for key in [key for key in bucket.objects if key.endswith(".parquet")]:
        del bucket.objects[key]
    go_on.set()
    refused = await scan
    assert isinstance(refused, pb.RegionOutcome) and refused.outcome == pb.STOPPED, refused
    await a.kill()


async def test_files_stay_for_a_reader_that_is_slow_to_fetch_the_first_piece(bucket: Bucket) -> None:
    """They were held from the second piece on only: after a merge and its grace the reader was told of damaged rows."""
    config = msgspec.structs.replace(QUIET, files_max=2, delete_grace_ms=1_000, tick_ms=100, settle_ms=100)
    a = await Node(bucket, "a", 1, config).start()
    await a.open(10)
    for n in range(2):
        await a.put(10, [("h", n, 1.0)])
        await a.engine.flush([])
    scan = a.engine.scan(pb.ScanRequest(region_id=R, epoch=10), 600_000)
    pieces = [(await anext(scan)).ipc]
    read = [key for key in bucket.objects if key.endswith(".parquet")]
    a.engine._context.memory.limit_bytes = 1_000  # so that each write is flushed, and looked after
    for n in range(2, 12):
        await a.put(10, [("h", n, 1.0)])
        await asyncio.sleep(1)
    assert a.info().sst_files <= 3  # they were merged long ago
    assert set(read) <= set(bucket.objects)
    async for reply in scan:
        assert not reply.HasField("refused"), reply.refused
        pieces.append(reply.ipc)
    assert pa.ipc.open_stream(b"".join(pieces)).read_all().num_rows == 2
    for n in range(12, 20):
        await a.put(10, [("h", n, 1.0)])
        await asyncio.sleep(1)
    assert not set(read) & set(bucket.objects)  # and go when it has read them
    await a.kill()


def _files(bucket: Bucket) -> set[str]:
    return {key for key in bucket.objects if key.endswith(".parquet")}


async def _two_files(a: Node) -> None:
    for n in (1, 2):
        await a.put(10, [("h", n, float(n))])
        await a.engine.flush([])


async def test_a_merged_file_goes_after_the_grace_period(bucket: Bucket) -> None:
    """A scan on a former owner, whose manifest is older, has so long to end."""
    a = await Node(bucket, "a", 1, MERGING).start()
    await a.open(10)
    flusher, region = a.engine._orders.flusher, a.engine._regions[R]
    await _two_files(a)
    old = _files(bucket)
    assert await flusher.compact(region)
    await clean(region)
    assert len(old) == 2 and old < _files(bucket)
    await asyncio.sleep(2 * GRACE_MS / 1_000)
    await clean(region)
    assert len(_files(bucket)) == 1
    assert await a.rows(10) == [("h", 1, 1.0), ("h", 2, 2.0)]
    await a.kill()


async def test_a_merged_file_stays_for_as_long_as_a_scan_here_reads_it(bucket: Bucket) -> None:
    """However long after the grace period that is."""
    asked, go_on = asyncio.Event(), asyncio.Event()

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "get" and key.endswith(".parquet") and when == "before" and not asked.is_set():
            asked.set()
            await go_on.wait()

    a = await Node(bucket, "a", 1, MERGING, gate).start()
    await a.open(10)
    flusher, region = a.engine._orders.flusher, a.engine._regions[R]
    await _two_files(a)
    old = _files(bucket)
    scan = asyncio.create_task(a.rows(10))
    await asked.wait()
    assert await flusher.compact(region)
    await asyncio.sleep(2 * GRACE_MS / 1_000)
    await clean(region)
    go_on.set()
    assert await scan == [("h", 1, 1.0), ("h", 2, 2.0)]
    await clean(region)
    assert not old & _files(bucket)
    await a.kill()


GRACE_S = EngineConfig().delete_grace_ms / 1_000
BUSY = EngineConfig(flush_bytes=1)  # all else as it is by default


async def _write_and_stop(a: Node, ttl_ms: int = 0) -> None:
    """Four flushes of the same times, which are merged, and then no more writes."""
    await a.open(10, ttl_ms=ttl_ms)
    for n in range(4):
        await a.put(10, [("h", a.clock.wall_ms() * 1_000_000, float(n)), ("h", 100, 1.0)])
        await asyncio.sleep(2)


async def test_files_go_after_their_grace_though_nobody_writes(bucket: Bucket) -> None:
    """They stayed until the next flush, ten minutes later; as did, after a restart, what nobody names any more."""
    a = await Node(bucket, "a", 1, BUSY).start()
    await _write_and_stop(a)
    assert len(_files(bucket)) > a.info().sst_files
    await asyncio.sleep(GRACE_S + 2)
    assert len(_files(bucket)) == a.info().sst_files
    lane = a.lane
    await a.kill()
    bucket.objects[next(iter(_files(bucket))).rpartition("/")[0] + "/0000000000000009-left-0.parquet"] = b"left"
    b = await Node(bucket, "a", 2, BUSY).start()
    await b.open(20, over=[lane])
    assert len(_files(bucket)) > b.info().sst_files
    await asyncio.sleep(GRACE_S + 2)
    assert len(_files(bucket)) == b.info().sst_files
    await b.kill()


async def test_files_go_after_their_grace_though_their_region_has_left(bucket: Bucket) -> None:
    """Nobody else opens it here: a region that moved once a minute kept them for ever."""
    a = await Node(bucket, "a", 1, BUSY).start()
    await _write_and_stop(a)
    before, named = len(_files(bucket)), a.info().sst_files
    a.tell(order(OrderKind.CLOSE, 11))
    await asyncio.sleep(GRACE_S - 10)
    assert len(_files(bucket)) == before > named
    await asyncio.sleep(12)
    assert len(_files(bucket)) == named
    await a.kill()


async def test_expired_files_go_after_their_grace_though_nobody_writes(bucket: Bucket) -> None:
    """As merged ones do."""
    a = await Node(bucket, "a", 1, BUSY).start()
    await _write_and_stop(a, ttl_ms=20_000)
    assert _files(bucket)
    await asyncio.sleep(20 + GRACE_S + 2)
    assert not a.info().sst_files and not _files(bucket)
    await a.kill()


async def test_clean_up_does_not_press_a_store_that_refuses_it(bucket: Bucket) -> None:
    """It was due at each look at what is due, five times a second for each region."""
    asked = []

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "delete" and when == "before":
            asked.append(key)
            raise StoreUnavailable("down")

    a = await Node(bucket, "a", 1, BUSY, gate).start()
    await _write_and_stop(a)
    await asyncio.sleep(GRACE_S + 20)
    assert 5 < len(asked) <= 12
    await a.kill()
