"""Merging step by step is merging at once: no row leaves before all that could replace it have been looked at."""

import math
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from datanode_agent.engine.memtable import Live, stack
from datanode_agent.engine.merge import Source, merged, take_final
from groundwork.core.arrow import arrow_schema
from groundwork.core.table import Column, ColumnRole, Schema
from tests.effort import examples

TAGS: dict[str, list[Any]] = {
    "string": ["", "x", "y", "é", "𝄞"],
    "json": ["1", "[]"],
    "binary": [b"", b"\xff", b"a"],
    "bool": [False, True],
    "int8": [-128, 0, 127],
    "uint64": [0, 1, 2**64 - 1],
    "float32": [0.0, -0.0, 1.5, -1.5, math.inf, math.nan],
    "float64": [0.0, -0.0, 1e300, -1e300, -math.inf, math.nan],
    "decimal(5,2)": [Decimal("-1.50"), Decimal("0.00"), Decimal("999.99")],
    "date": [-1, 0, 20_000],
    "timestamp_s": [-1, 0, 1 << 40],
    "timestamp_ns": [-1, 0, 1 << 62],
}
row = st.tuples(st.integers(0, 5), st.integers(-3, 3), st.sampled_from([None, "", "x"]))


@pytest.mark.more
@pytest.mark.parametrize("kind", TAGS)
@given(st.lists(st.lists(row, min_size=1, max_size=20), min_size=1, max_size=5), st.data())
@settings(max_examples=examples(20), derandomize=True, database=None)
@pytest.mark.slow
def test_steps_of_any_size_give_what_one_merge_gives(
    kind: str, files: list[list[tuple[int, int, str | None]]], data: st.DataObject
) -> None:
    """Sorted files that come in pieces, some of them rewritten by others: the same rows in the same order.

    Whatever the type of a tag, and also where it is absent.
    """
    values = [None, *TAGS[kind]]
    schema = Schema(
        1,
        (
            Column("a", kind, ColumnRole.TAG),
            Column("ts", "timestamp_ms", ColumnRole.TIME),
            Column("b", "string", ColumnRole.TAG),
            Column("v", "int64", ColumnRole.FIELD),
        ),
    )
    told = arrow_schema(schema)
    sources: list[tuple[Source, list[pa.Table]]] = []
    parts = []
    for number, rows in enumerate(files):
        cells = [(values[r[0] % len(values)], *r[1:], number) for r in rows]
        columns = [pa.array(cell, type=field.type) for cell, field in zip(zip(*cells, strict=True), told, strict=True)]
        epoch = data.draw(st.integers(1, 2))
        parts.append(Live(pa.RecordBatch.from_arrays(columns, schema=told), epoch, 100 * number, 1))
        table = merged(stack(parts[-1:], schema), schema)
        cuts = sorted(data.draw(st.sets(st.integers(1, len(rows)), max_size=3)) | {0})
        pieces = [table.slice(a, b - a) for a, b in zip(cuts, [*cuts[1:], table.num_rows], strict=True)]
        sources.append((Source(table.slice(0, 0)), [p for p in pieces if p.num_rows]))
    steps = []
    while True:
        for source, pieces in sources:
            if source.rows.num_rows == 0:
                source.ended = not pieces
                source.rows = pieces.pop(0) if pieces else source.rows
        if not any(source.rows.num_rows for source, _ in sources):
            break
        steps.append(take_final([source for source, _ in sources], schema, data.draw(st.integers(1, 2_000))))
        assert steps[-1].num_rows
    assert pa.concat_tables(steps).equals(merged(stack(parts, schema), schema))


def test_a_large_memtable_does_not_make_the_steps_small() -> None:
    """Each step took a crumb of the file beside it, so their number grew with the square of the rows."""
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
    batch = pa.record_batch([pa.array(range(20_000), pa.timestamp("ms"))], schema=arrow_schema(schema))
    file, memory = (stack([Live(batch, 1, first, 1)], schema) for first in (0, 20_000))
    pieces = [file.slice(at, 500) for at in range(0, file.num_rows, 500)]
    sources, steps = [Source(memory, ended=True), Source(file.slice(0, 0))], 0
    while any(source.rows.num_rows for source in sources):
        if sources[1].rows.num_rows <= 125 and pieces:  # as a file is read
            sources[1].rows = pa.concat_tables([sources[1].rows, pieces.pop(0)])
            sources[1].ended = not pieces
        take_final(sources, schema, 2 * file.slice(0, 500).nbytes)
        steps += 1
    assert steps <= 100
