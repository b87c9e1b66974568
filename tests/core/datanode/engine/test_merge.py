"""Merging in both modes against a dictionary, through memtables, Parquet files and compactions of them."""

from collections.abc import Iterator
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from datanode_agent.engine.memtable import Live, Part, stack
from datanode_agent.engine.merge import EPOCH, SEQUENCE, merged, without_deletions
from datanode_agent.engine.new_files import Target
from groundwork.core.arrow import arrow_schema
from groundwork.core.table import TIME_MIN, Column, ColumnRole, MergeMode, Schema
from tests.effort import examples
from tests.ssts import read_sst

COLUMNS = (
    Column("a", "string", ColumnRole.TAG),
    Column("ts", "timestamp_ns", ColumnRole.TIME),
    Column("b", "string", ColumnRole.TAG),
    Column("v", "int64", ColumnRole.FIELD),
    Column("w", "string", ColumnRole.FIELD),
)
NAMES = [c.name for c in COLUMNS]
Key = tuple[str | None, int, str | None]
Fields = tuple[int | None, str | None]

names = st.sampled_from([None, "", "x", "zz"])
stamps = st.sampled_from([-(1 << 62), 0, 1, 1 << 62])
fields = st.tuples(st.none() | st.integers(0, 9), st.none() | st.sampled_from("pq"))
writes = st.tuples(
    st.integers(0, 1),  # by how much the epoch grows
    st.sampled_from([False, False, False, True]),  # whether it deletes
    st.lists(st.tuples(names, stamps, names, fields), min_size=1, max_size=5),
)
Write = tuple[int, bool, list[tuple[str | None, int, str | None, Fields]]]


def expected(history: list[Write], mode: MergeMode) -> dict[Key, Fields]:
    """What a reader must see after these writes, the plain way."""
    rows: dict[Key, Fields] = {}
    for _, deletes, written in history:
        for a, ts, b, (v, w) in written:
            older = rows.pop((a, ts, b), (None, None))
            if not deletes:
                keep = mode == "last_non_null"
                rows[a, ts, b] = (older[0] if keep and v is None else v, older[1] if keep and w is None else w)
    return rows


def parts_of(history: list[Write], schema: Schema) -> Iterator[Part]:
    """The same writes as a memtable has them."""
    told, epoch, sequence = arrow_schema(schema), 1, 1
    for step, deletes, rows in history:
        epoch, sequence = epoch + step, 1 if step else sequence  # a new owner may count from the beginning
        columns: list[list[Any]] = [[row[n] for row in rows] for n in range(3)]
        columns += [[None if deletes else row[3][n] for row in rows] for n in range(2)]
        arrays = [pa.array(values, type=field.type) for values, field in zip(columns, told, strict=True)]
        yield Live(pa.RecordBatch.from_arrays(arrays, schema=told), epoch, sequence, 1, deletes)
        sequence += len(rows)


def seen(table: pa.Table) -> dict[Key, Fields]:
    """What a reader sees of merged rows; each key and time is there once, and they are sorted."""
    table = without_deletions(table)
    columns = [table["ts"].cast(pa.int64()) if name == "ts" else table[name] for name in NAMES]
    rows = [((a, ts, b), (v, w)) for a, ts, b, v, w in zip(*(c.to_pylist() for c in columns), strict=True)]
    assert len(dict(rows)) == len(rows)
    places = [(a is not None, a, b is not None, b, ts) for (a, ts, b), _ in rows]
    assert places == sorted(places, key=lambda p: (p[0], p[1] or "", p[2], p[3] or "", p[4]))
    return dict(rows)


@pytest.mark.more
@pytest.mark.parametrize("mode", ["last_row", "last_non_null"])
@given(history=st.lists(writes, min_size=1, max_size=12), data=st.data())
@settings(max_examples=examples(80), derandomize=True, database=None)
def test_a_reader_sees_what_was_written_last(mode: MergeMode, history: list[Write], data: st.DataObject) -> None:
    """Rows, fields and deletions: in memory, and in files that are written and merged at any time."""
    schema = Schema(1, COLUMNS, mode)
    parts = list(parts_of(history, schema))
    assert seen(merged(stack(parts, schema), schema)) == expected(history, mode)
    ends = sorted({*data.draw(st.sets(st.integers(1, len(parts)), max_size=5)), len(parts)})
    memory = [parts[start:end] for start, end in zip([0, *ends], ends, strict=False)]
    files: list[pa.Table | None] = []
    for number, flushed in enumerate(memory):
        files.append(through_a_file(stack(flushed, schema), schema, oldest=number == 0))
        while len(files) > 1 and data.draw(st.booleans()):
            start = data.draw(st.integers(0, len(files) - 2))
            end = data.draw(st.integers(start + 2, len(files)))
            rows = [file for file in files[start:end] if file is not None]
            files[start:end] = [through_a_file(pa.concat_tables(rows), schema, start == 0) if rows else None]
    left = [file for file in files if file is not None]
    found = seen(merged(pa.concat_tables(left), schema)) if left else {}
    assert found == expected(history, mode)


def test_a_row_that_came_behind_a_deletion_hides_what_was_deleted() -> None:
    """Also once the deletion and the row have become one, and an older file still has the fields of before."""
    schema = Schema(1, COLUMNS, "last_non_null")
    writes: list[tuple[bool, Fields]] = [(False, (1, "p")), (True, (None, None)), (False, (2, None))]
    history: list[Write] = [(0, deletes, [("x", 0, "x", row)]) for deletes, row in writes]
    oldest, *later = parts_of(history, schema)
    files = [through_a_file(stack([oldest], schema), schema, True), through_a_file(stack(later, schema), schema, False)]
    assert seen(merged(pa.concat_tables(filter(None, files)), schema)) == {("x", 0, "x"): (2, None)}


def through_a_file(rows: pa.Table, schema: Schema, oldest: bool) -> pa.Table | None:
    """As a flush or a compaction writes them, read back; None where nothing is left."""
    tables = []
    for body, stats in Target(schema, 1, "name", 3, 0, oldest, TIME_MIN).write(rows):
        table = read_sst(body, schema, NAMES)
        orders = list(zip(table[EPOCH].to_pylist(), table[SEQUENCE].to_pylist(), strict=True))
        assert (stats.rows, stats.min_order, stats.max_order) == (table.num_rows, min(orders), max(orders))
        assert stats.deletions == table.num_rows - without_deletions(table).num_rows
        tables.append(table)
    return pa.concat_tables(tables) if tables else None
