"""What questions and merges read and hold, counted in bytes: a part of the files, and no more than is stated."""

import asyncio
import ctypes
import gc
import tracemalloc
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace

from datanode_agent.engine.merge import STEP_BYTES
from datanode_agent.engine.reading import PARSED, Footer, Footers
from datanode_agent.engine.scanning import LONG_SCAN_BYTES
from datanode_agent.engine.sst import GROUP_BYTES
from datanode_agent.engine.turns import TURN_MS
from groundwork.core.large_writes import decode_request, encode_large
from groundwork.objects.checksums import Checksums
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, V2, Node, R, region_write
from tests.integration.engine.test_fragments import asked
from tests.integration.engine.test_scans import ROWS, WIDE, put
from tests.sim.objects import Bucket

pytestmark = pytest.mark.slow
HOUR_NS = 3_600 * 10**9
MIB = 1 << 20


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT host, last_value(b ORDER BY ts) FROM cpu GROUP BY host",
        "SELECT DISTINCT ON (host) b FROM cpu ORDER BY host, ts DESC",
    ],
    ids=["last_value", "DISTINCT ON"],
)
async def test_the_last_value_of_each_series_leaves_old_fields_unread(bucket: Bucket, sql: str) -> None:
    """A file for each of three hours: beside the newest, only the tags of the others are read."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=WIDE)
    for hour in range(3):
        await put(a, hour * HOUR_NS + np.arange(2 * ROWS), hour)
    assert a.info().sst_files == 3
    columns, fragment = asked(sql)
    bucket.got_bytes = 0
    rows = await a.rows(10, columns=columns)  # the field is noise, and so most of these bytes
    whole, bucket.got_bytes = bucket.got_bytes, 0
    found = await a.rows(10, columns=columns, fragment=fragment)
    last = {host: value for host, _, value in sorted(rows)}
    assert {host: value for host, value, *_ in sorted(found, key=lambda row: row[-1])} == last
    assert bucket.got_bytes < 0.5 * whole, f"{bucket.got_bytes:,} of {whole:,} bytes"
    assert bucket.got_bytes < 0.2 * a.info().sst_bytes
    await a.kill()


async def test_free_memory_goes_back_behind_a_long_scan(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """It stayed here until the next flush. Behind a short scan that would cost more than it frees."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=WIDE)
    await put(a, np.arange(4 * ROWS), 1)
    assert a.info().sst_bytes > LONG_SCAN_BYTES
    trims: list[int] = []
    monkeypatch.setattr(ctypes, "CDLL", lambda _: SimpleNamespace(malloc_trim=trims.append))
    await a.rows(10, columns=["host"])
    await asyncio.sleep(0.1)
    assert not trims
    await a.rows(10)
    await asyncio.sleep(0.1)
    assert len(trims) == 1
    await a.kill()


def test_the_cache_of_footers_keeps_its_bound() -> None:
    """Those that nobody asked for the longest go first; one that is too large for it is not kept."""
    sink = pa.BufferOutputStream()
    pq.write_table(pa.table({f"column_{n}": [n] for n in range(20)}), sink)
    footer = Footer(pq.read_metadata(pa.BufferReader(sink.getvalue())), Checksums(bytes(40)))
    size = PARSED * footer.metadata.serialized_size + 40
    footers = Footers(3 * size)
    for key in "abc":
        footers.keep(key, footer)
    footers.keep("c", footer)  # two scans read it at once: it counts once
    assert footers.find("a") is footer
    footers.keep("d", footer)
    assert [key for key in "abcd" if footers.find(key)] == ["a", "c", "d"]
    small = Footers(size - 1)
    small.keep("a", footer)
    assert small.find("a") is None


async def test_a_scan_that_nobody_reads_any_more_ends_at_once(bucket: Bucket) -> None:
    """Its room is free within a second, and so are its files: whoever waits for them goes on."""
    a = await Node(bucket, "a", 1, replace(QUIET, scan_budget_bytes=40 * MIB)).start()
    await a.open(10, schema=WIDE)
    await put(a, np.arange(6 * ROWS), 1)
    begun = asyncio.Event()

    async def never_done() -> None:
        async for _ in a.engine.scan(pb.ScanRequest(region_id=R, epoch=10), 60_000):
            begun.set()
            await asyncio.Event().wait()

    reading = asyncio.create_task(never_done())
    await begun.wait()
    waiting = asyncio.create_task(a.scan(10, columns=["ts"]))
    await asyncio.sleep(1)
    assert a.engine._regions[R].readers and not waiting.done()
    reading.cancel()
    await asyncio.wait([reading])
    async with asyncio.timeout(1):
        found = await waiting
    assert isinstance(found, pa.Table) and found.num_rows == 6 * ROWS
    assert not a.engine._regions[R].readers
    await a.kill()


async def test_a_scan_that_waits_for_its_next_turn_holds_no_rows(bucket: Bucket) -> None:
    """Each kept the last rows that it had read, outside of the budget."""
    a = await Node(bucket, "a", 1, replace(QUIET, scan_budget_bytes=40 * MIB)).start()
    await a.open(10, schema=WIDE)
    for hour in range(3):
        await put(a, hour * HOUR_NS + np.arange(ROWS), hour)
    request = pb.ScanRequest(region_id=R, epoch=10)
    first, second = a.engine.scan(request, 60_000), a.engine.scan(request, 60_000)
    gc.collect()
    before_bytes = pa.total_allocated_bytes()
    await anext(first)
    # The first scan has its turn, and ends it behind one file, since it is slow and the second one waits.
    admitted = asyncio.ensure_future(anext(second))

    async def slowly() -> None:
        async for _ in first:
            await asyncio.sleep(TURN_MS / 1000)

    reading = asyncio.create_task(slowly())
    await admitted
    assert not reading.done()
    assert pa.total_allocated_bytes() - before_bytes < 64 << 10
    async for _ in second:
        pass
    await reading
    await a.kill()


async def test_a_merge_holds_no_more_than_is_stated(bucket: Bucket) -> None:
    """Two row groups of each old file and 40 MB for a step (docs/regions.md), beside the files: of 150 MB of rows."""
    a = await Node(bucket, "a", 1, replace(QUIET, flush_bytes=1 << 30, replay_objective_ms=1e9)).start()
    await a.open(10, schema=V2)
    text = "x" * (10 << 10)
    for file in range(3):
        for part in range(4):
            await a.put(10, [("h", 3 * (1_200 * part + n) + file, 1.0, text, None) for n in range(1_200)], schema=V2)
        await a.engine.flush([])
    usual = pa.default_memory_pool()
    counted = pa.proxy_memory_pool(usual)
    pa.set_memory_pool(counted)
    try:
        assert await a.engine._orders.flusher.compact(a.engine._regions[R], files_max=1)
    finally:
        pa.set_memory_pool(usual)
    assert a.info().sst_files == 1
    assert counted.max_memory() < 3 * 2 * GROUP_BYTES + 40 * MIB, f"{counted.max_memory():,} bytes"
    await a.kill()


async def test_a_question_holds_the_rows_of_one_step(bucket: Bucket) -> None:
    """Those of the step before are gone when the next ones are decoded."""
    a = await Node(bucket, "a", 1, replace(QUIET, flush_bytes=1 << 30, replay_objective_ms=1e9)).start()
    await a.open(10, schema=WIDE)
    for part in range(4):
        await put(a, part * 4 * ROWS + np.arange(4 * ROWS), part)
    assert await a.engine._orders.flusher.compact(a.engine._regions[R], files_max=1)
    columns, fragment = asked("SELECT host, sum(a), sum(b), sum(c) FROM cpu GROUP BY host")
    usual = pa.default_memory_pool()
    counted = pa.proxy_memory_pool(usual)
    pa.set_memory_pool(counted)
    try:
        assert len(await a.rows(10, columns=columns, fragment=fragment)) >= 10
    finally:
        pa.set_memory_pool(usual)
    assert counted.max_memory() < STEP_BYTES, f"{counted.max_memory():,} bytes"
    await a.kill()


async def test_a_large_batch_is_copied_into_the_lane_and_nowhere_else(bucket: Bucket) -> None:
    """The memtable looks into the message that brought it; the next owner finds it in the lane."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    rows = [("h", n, float(n)) for n in range(100_000)]
    write = region_write(10, rows)
    batch = write.batch
    write.ClearField("batch")
    raw = encode_large(pb.WriteRequest(writes=[write]), batch)
    tracemalloc.start()
    try:
        [outcome] = await a.engine.write(decode_request(raw).writes, 5_000)
        _, most = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert outcome.outcome == pb.DONE
    assert len(batch) < most < 1.5 * len(batch)
    lane = a.lane
    await a.kill()
    b = await Node(bucket, "b", 2).start()
    await b.open(20, over=[lane])
    assert await b.rows(20) == sorted(rows, key=repr)
    await b.kill()
