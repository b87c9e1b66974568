"""What a memtable keeps of many small writes."""

import pyarrow as pa
import pytest

from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES
from datanode_agent.engine.memtable import COLUMN_BYTES, FEW_COLUMNS, PACK_COLUMNS, PACK_PARTS, Live, Memtable, stack
from groundwork.core.arrow import arrow_schema
from groundwork.core.table import Column, ColumnRole, Schema

V1 = Schema(1, (Column("host", "string", ColumnRole.TAG), Column("ts", "timestamp_ns", ColumnRole.TIME)))
V2 = Schema(2, (*V1.columns, Column("note", "string", ColumnRole.FIELD, 2)))
WRITES = 20 * PACK_PARTS


def _write(n: int) -> Live:
    """One row, in one schema for the first half of them and in another for the rest."""
    schema = V1 if n < WRITES // 2 + 10 else V2
    told, values = arrow_schema(schema), ("h", n, "x")
    columns = [pa.array([values[i]], type=field.type) for i, field in enumerate(told)]
    return Live(pa.RecordBatch.from_arrays(columns, schema=told), 7 + n // 100, n, schema.version)


def test_p4_a_region_lets_go_of_few_things() -> None:
    """P4: thousands of small writes are some tables, let go of at once in a hand-over; every row and its order stay."""
    memtable, writes = Memtable(), [_write(n) for n in range(WRITES)]
    for write in writes:
        memtable.add(write, write.batch.nbytes + ENTRY_OVERHEAD_BYTES, 0.0)
    assert len(memtable.parts) < WRITES // 100
    assert stack(memtable.parts, V2).equals(stack(writes, V2))


def test_large_writes_stay_as_they_came() -> None:
    """To copy them would hold the event loop longer than to let go of them."""
    memtable, writes = Memtable(), [_write(n) for n in range(PACK_PARTS)]
    for write in writes:
        memtable.add(write, 1 << 20, 0.0)
    assert memtable.parts == writes


@pytest.mark.parametrize("size_bytes", [16_000, 100_000], ids=["packed", "loose"])
def test_the_columns_of_wide_writes_are_counted(size_bytes: int) -> None:
    """Writes of a few rows and 300 columns took seven times what the memory budget knew of."""
    memtable, batch = Memtable(), pa.record_batch({f"f{n}": [1.0] for n in range(300)})
    for n in range(PACK_PARTS):
        memtable.add(Live(batch, 1, n, 1), size_bytes, 0.0)
    assert memtable.size_bytes >= PACK_PARTS * size_bytes + len(memtable.parts) * (300 - FEW_COLUMNS) * COLUMN_BYTES
    if size_bytes == 16_000:
        assert sum(isinstance(part, Live) for part in memtable.parts) * 300 < PACK_COLUMNS
        assert memtable.size_bytes < 2 * PACK_PARTS * size_bytes
