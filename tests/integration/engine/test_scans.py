"""What a scan reads and holds: no more than its answer needs, and not the whole region."""

import asyncio
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa
import pytest

from datanode_agent.engine.sst import GROUP_BYTES
from datanode_agent.engine.turns import QUESTIONS_MAX, Room
from groundwork.core.arrow import arrow_schema
from groundwork.core.table import Column, ColumnRole, Schema
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, Node, R
from tests.sim.clock import SimClock
from tests.sim.objects import Bucket

WIDE = Schema(
    1,
    (
        Column("host", "string", ColumnRole.TAG),
        Column("ts", "timestamp_ns", ColumnRole.TIME),
        *(Column(name, "float64", ColumnRole.FIELD) for name in "abc"),
    ),
)
ROWS = 60_000  # of a file: more than one row group of it


async def put(node: Node, stamps: "np.ndarray[tuple[int], np.dtype[np.int64]]", value: float) -> None:
    """Rows of ten hosts at these times, whose first field is `value`, in a file of their own."""
    noise = np.random.default_rng(int(value)).random(len(stamps))
    columns = [[f"host-{stamp % 10}" for stamp in stamps], pa.array(stamps), np.full(len(stamps), value), noise, noise]
    arrays = [pa.array(column).cast(field.type) for column, field in zip(columns, arrow_schema(WIDE), strict=True)]
    body = pa.RecordBatch.from_arrays(arrays, schema=arrow_schema(WIDE)).serialize().to_pybytes()
    write = pb.RegionWrite(region_id=R, epoch=10, schema_version=1, rows=len(stamps), batch=body)
    [outcome] = await node.engine.write([write], 5_000)
    assert outcome.outcome == pb.DONE, outcome
    await node.engine.flush([])


async def test_p1_files_of_several_row_groups_are_merged_row_by_row(bucket: Bucket) -> None:
    """P1: the last write of each key and time is told, once, whichever file and row group it is in."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=WIDE)
    for value, step in ((1, 1), (2, 2), (3, 3)):
        await put(a, np.arange(0, ROWS * step, step), value)
    await a.put(10, [("host-6", 6, 4.0, 0.0, 0.0)], schema=WIDE)
    found = await a.scan(10, columns=["ts", "a"])
    assert isinstance(found, pa.Table)
    stamps, values = found["ts"].cast(pa.int64()).to_numpy(), found["a"].to_numpy()
    best = np.where(np.arange(3 * ROWS) < ROWS, 1, 0)
    best[: 2 * ROWS : 2], best[::3], best[6] = 2, 3, 4
    order = np.argsort(stamps)
    assert np.array_equal(stamps[order], np.flatnonzero(best)) and np.array_equal(values[order], best[best > 0])
    await a.kill()


async def test_columns_and_row_groups_that_the_answer_does_not_need_are_not_read(bucket: Bucket) -> None:
    """One field, or some rows, of a large file cost a part of its bytes."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=WIDE)
    await put(a, np.arange(6 * ROWS), 1)
    assert GROUP_BYTES * 3 < ROWS * 6 * 57

    async def read(**options: object) -> float:
        bucket.got_bytes = 0
        found = await a.scan(10, **options)
        expected = 6 * ROWS // 10 if "tags" in options else 6 * ROWS
        assert isinstance(found, pa.Table) and found.num_rows == options.get("limit", expected)
        return bucket.got_bytes / a.info().sst_bytes

    assert await read() < 1.1
    assert await read(columns=["ts", "a"]) < 0.2
    assert await read(limit=10) < 0.6
    assert await read(tags=[pb.TagValues(column="host", values=["host-3", "none"])]) < 0.5
    await a.kill()


async def test_a_scan_holds_some_row_groups_and_not_the_region(bucket: Bucket) -> None:
    """What Arrow holds whenever a piece leaves, of a region of 20 MB."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10, schema=WIDE)
    await put(a, np.arange(6 * ROWS), 1)
    before = pa.total_allocated_bytes()
    held = [
        pa.total_allocated_bytes() - before async for _ in a.engine.scan(pb.ScanRequest(region_id=R, epoch=10), 5_000)
    ]
    assert len(held) > 5 and max(held) < 2 * GROUP_BYTES
    await a.kill()


@pytest.mark.slow
async def test_scans_wait_for_room_and_one_that_can_have_none_is_refused_by_name(bucket: Bucket) -> None:
    """All together stay within scan_budget_bytes: the next begins when one has ended."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, scan_budget_bytes=40 << 20)).start()
    await a.open(10, schema=WIDE)
    await put(a, np.arange(6 * ROWS), 1)
    for patient in (True, False):
        first = a.engine.scan(pb.ScanRequest(region_id=R, epoch=10), 60_000)
        await anext(first)
        second = asyncio.create_task(a.scan(10, columns=["ts"]))
        await asyncio.sleep(1 if patient else 6)
        assert second.done() is not patient
        async for _ in first:
            pass
        found = await second
        assert isinstance(found, pa.Table) if patient else found.outcome == pb.OVERLOADED
    for n in range(2, 4):
        await put(a, np.arange(6 * ROWS), n)
    refused = await a.scan(10)
    assert isinstance(refused, pb.RegionOutcome) and refused.outcome == pb.BAD_REQUEST
    assert "scan_budget_bytes" in refused.message
    await a.kill()


async def test_a_scan_that_is_larger_than_the_budget_runs_alone(bucket: Bucket) -> None:
    """The budget of a small host has no room for the scans of ordinary questions. They wait, and are not refused."""
    config = msgspec.structs.replace(QUIET, scan_budget_bytes=10 << 20, lone_scan_bytes_max=40 << 20)
    a = await Node(bucket, "a", 1, config).start()
    await a.open(10, schema=WIDE)
    await put(a, np.arange(2 * ROWS), 1)
    first = a.engine.scan(pb.ScanRequest(region_id=R, epoch=10), 60_000)
    assert not (await anext(first)).HasField("refused")
    second = asyncio.create_task(a.scan(10))
    await asyncio.sleep(1)
    assert not second.done()
    async for _ in first:
        pass
    found = await second
    assert isinstance(found, pa.Table) and found.num_rows == 2 * ROWS
    await put(a, np.arange(2 * ROWS), 2)
    refused = await a.scan(10)
    assert isinstance(refused, pb.RegionOutcome) and refused.outcome == pb.BAD_REQUEST
    assert "lone_scan_bytes_max" in refused.message
    await a.kill()


async def _full(bucket: Bucket) -> Node:
    """Files of three different times, and a row in memory; there is room for one scan of them."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, scan_budget_bytes=40 << 20)).start()
    await a.open(10, schema=WIDE)
    for n in range(3):
        await put(a, np.arange(ROWS) + 10 * n * ROWS, n)
    await a.put(10, [("late", 5 * ROWS, 4.0, 0.0, 0.0)], schema=WIDE)
    return a


async def _slowly(node: Node, **options: Any) -> pa.Table:
    """By a caller who takes a piece each 600 ms."""
    pieces = []
    async for reply in node.engine.scan(pb.ScanRequest(region_id=R, epoch=10, **options), 60_000):
        pieces.append(reply.ipc)
        await asyncio.sleep(0.6)
    return pa.ipc.open_stream(b"".join(pieces)).read_all()


async def test_a_long_scan_lets_others_in(bucket: Bucket) -> None:
    """After a second, before the next file: they waited for its end, and then were refused. It loses no row by it."""
    a = await _full(bucket)
    heavy = asyncio.create_task(_slowly(a, question=1))
    await asyncio.sleep(0.1)
    other = await a.scan(10, question=2, columns=["ts"])
    assert not heavy.done()
    assert isinstance(other, pa.Table) and other.num_rows == 3 * ROWS + 1
    found = await heavy
    assert found.num_rows == 3 * ROWS + 1 and len(np.unique(found["ts"].cast(pa.int64()))) == found.num_rows
    await a.kill()


async def test_many_scans_of_one_question_are_not_before_the_first_of_another(bucket: Bucket) -> None:
    """A question over many regions would else stop all others for as long as it takes."""
    a = await _full(bucket)
    ended: list[int] = []

    async def scan(question: int) -> None:
        await _slowly(a, question=question, limit=ROWS)
        ended.append(question)

    many = [asyncio.create_task(scan(1)) for _ in range(5)]
    await asyncio.sleep(0.1)
    await scan(2)
    assert len(ended) < 4
    many[-1].cancel()
    await asyncio.gather(*many, return_exceptions=True)
    assert a.engine._scanner._room.held == 0
    await a.kill()


async def test_questions_that_are_over_are_forgotten() -> None:
    """Each one stayed, and each scan copied them all: after some days of a dashboard, writes waited for seconds."""
    room = Room(SimClock(), 10)
    for question in range(1, 3 * QUESTIONS_MAX):
        assert await room.enter(10, question, 1)
        room.leave(10)
    assert len(room._rounds) <= QUESTIONS_MAX
