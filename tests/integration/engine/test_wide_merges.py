"""Merges of files that are older than most columns of their table: the new footer stays in bounds."""

import random

import msgspec
import pyarrow as pa
import pytest

from groundwork.core.manifest import columns_of
from groundwork.core.table import Column, ColumnRole, Schema
from tests.integration.engine.cluster import QUIET, V1, V2, Node, R
from tests.integration.engine.test_wrong_clocks import files
from tests.sim.objects import Bucket

MORE = [Column(f"f{n}", "float64", ColumnRole.FIELD, since_version=2, number=10 + n) for n in range(200)]
WIDE = Schema(2, (*V1.columns, *MORE))
CONFIG = msgspec.structs.replace(QUIET, file_bytes_max=1 << 20)
ROWS = 10_000


async def _flush(node: Node) -> None:
    await node.engine._orders.flusher.flush(node.engine._regions[R], "demand")


async def _merge(node: Node) -> None:
    while await node.engine._orders.flusher.compact(node.engine._regions[R], 0):
        pass


async def test_one_wide_row_does_not_make_all_old_rows_wide(bucket: Bucket) -> None:
    """The merge behind one line with hundreds of new fields took kilobytes of memory for each old row."""
    node = await Node(bucket, "a", 1, CONFIG).start()
    await node.open(10)
    await node.put(10, [("h", ts, 1.0) for ts in range(5 * ROWS)])
    await _flush(node)
    node.tell(schema=WIDE)
    await node.put(10, [("h", ROWS, 2.0)])
    await _flush(node)
    await _merge(node)
    assert sum(sst.rows for sst in files(node)) >= 5 * ROWS
    assert sum(sst.bytes for sst in files(node)) < 200_000
    found = await node.scan(10, columns=["value"])
    assert isinstance(found, pa.Table) and sorted(found["value"].to_pylist())[-2:] == [1.0, 2.0]
    assert found.num_rows == 5 * ROWS
    await node.kill()


async def test_a_merge_writes_no_column_that_none_of_its_files_has(bucket: Bucket) -> None:
    """A large old file is written anew by itself where it is cut, or has expired rows."""
    node = await Node(bucket, "a", 1, QUIET).start()
    await node.open(10)
    for host in ("h1", "h2"):
        await node.put(10, [(host, ts, 1.0) for ts in range(ROWS)])
        await _flush(node)
    before = sum(sst.bytes for sst in files(node))
    node.tell(schema=WIDE)
    await _merge(node)
    (made,) = files(node)
    assert made.rows == 2 * ROWS and made.bytes < 2 * before
    await node.kill()


async def test_p1_a_merge_keeps_a_column_that_only_one_of_its_files_has(bucket: Bucket) -> None:
    """P1: also where a tag that none of them has is left out."""
    node = await Node(bucket, "a", 1, QUIET).start()
    await node.open(10)
    await node.put(10, [("h", 1, 1.0), ("h", 3, 3.0)])
    await _flush(node)
    node.tell(schema=V2)
    await node.put(10, [("h", 2, 2.0, "new", "r1")], schema=V2)
    await _flush(node)
    node.tell(schema=Schema(3, (*V2.columns, Column("zone", "string", ColumnRole.TAG, 3))))
    await _merge(node)
    assert len(files(node)) == 1
    old = (None, None, None)
    assert await node.rows(10) == [("h", 1, 1.0, *old), ("h", 2, 2.0, "new", "r1", None), ("h", 3, 3.0, *old)]
    await node.kill()


async def _put_wide(node: Node, times: range, used: int) -> None:
    """Rows of the wide table, which have values in so many of its new columns."""
    await node.put(10, [("h", ts, 1.0, *[2.0] * used, *[None] * (len(MORE) - used)) for ts in times], schema=WIDE)
    await _flush(node)


@pytest.mark.parametrize(("level", "count"), [(1, 4), (2, 1)])
async def test_empty_columns_do_not_make_files_count_as_full(bucket: Bucket, level: int, count: int) -> None:
    """A table with 1,000 columns, of which few were used, got a file for each 27,000 rows."""
    node = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, file_bytes_max=1 << 17)).start()
    node.engine.admit([0], level)
    await node.open(10, schema=WIDE)
    for start in range(0, 1_600, 400):
        await _put_wide(node, range(start, start + 400), 2)
    await _merge(node)
    assert [columns_of(sst.key, len(WIDE.columns)) for sst in files(node)] == [5 if level > 1 else 203] * count
    assert await node.rows(10, columns=["f1", "f2"]) == [(2.0, None)] * 1_600
    assert await node.rows(10, columns=["f2"]) == [(None,)] * 1_600
    await node.kill()


async def test_a_merge_is_given_up_where_its_files_have_too_many_columns_together(bucket: Bucket) -> None:
    """Each is small by its own columns. The others are merged all the same, and it is not tried again and again."""
    node = await Node(bucket, "a", 1, CONFIG).start()
    await node.open(10)
    await node.put(10, [("h", ts, 1.0) for ts in range(ROWS)])
    await _flush(node)
    node.tell(schema=WIDE)
    await _put_wide(node, range(ROWS, ROWS + 1), len(MORE))
    await _put_wide(node, range(ROWS + 1, ROWS + 2), 1)
    await _merge(node)
    assert sorted((sst.rows, columns_of(sst.key, 1_000)) for sst in files(node)) == [(2, 203), (ROWS, 3)]
    await node.kill()


@pytest.mark.slow
@pytest.mark.parametrize(("wide_rows", "files_max"), [(5_000, None), (3_000, 0)])
async def test_merges_end_where_narrow_files_overlap_a_wide_one(
    bucket: Bucket, wide_rows: int, files_max: int | None
) -> None:
    """A narrow file was cut for the merge. Its parts counted as small, were joined, and were cut again, for ever."""
    node = await Node(bucket, "a", 1, CONFIG).start()
    await node.open(10, schema=WIDE)
    await _put_wide(node, range(0, 3 * ROWS, 3 * ROWS // wide_rows), len(MORE))
    chance = random.Random(1)
    for host, first in (("h1", 0), ("h2", 100)):  # two of one size would be merged at once
        await node.put(10, [(host, ts, chance.random()) for ts in range(first, 3 * ROWS)])
        await _flush(node)
    steps = 0
    while await node.engine._orders.flusher.compact(node.engine._regions[R], files_max):
        steps += 1
        assert steps < 50
    assert sum(sst.rows for sst in files(node)) == 6 * ROWS - 100 + wide_rows
    await node.kill()
