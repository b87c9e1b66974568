"""Batches without schemas: encode, decode, widen, splice."""

import pyarrow as pa
import pytest

from groundwork.core.arrow import (
    COLUMNS_KEPT_MAX,
    arrow_schema,
    check_batch,
    decode_spliced,
    encode_batch,
    layout_of,
)
from groundwork.core.errors import BadInput, Damaged
from groundwork.core.table import Column, ColumnRole, Schema

SCHEMA = Schema(
    2,
    (
        Column("host", "string", ColumnRole.TAG),
        Column("ts", "timestamp_ns", ColumnRole.TIME),
        Column("load", "float64", ColumnRole.FIELD),
        Column("up", "bool", ColumnRole.FIELD, 2),
        Column("count", "int64", ColumnRole.FIELD, 2),
    ),
)
OLD = arrow_schema(SCHEMA.at(1))
NEW = arrow_schema(SCHEMA)


def _batch(n: int, first: int = 0) -> pa.RecordBatch:
    rows = range(first, first + n)
    columns = [[f"h{i % 3}" for i in rows], list(rows), [i / 2 if i % 5 else None for i in rows]]
    return pa.record_batch([pa.array(c, f.type) for c, f in zip(columns, OLD, strict=True)], schema=OLD)


@pytest.mark.parametrize("rows", [0, 1, 10, 1000])
def test_a_batch_comes_back_without_its_schema(rows: int) -> None:
    """The message holds the rows only; the schema comes from elsewhere."""
    assert decode_spliced([encode_batch(_batch(rows))], OLD).equals(pa.table(_batch(rows)))


def test_many_batches_in_one_read_are_the_same_as_one_by_one() -> None:
    """Splicing is a matter of speed only: the same rows, in the same order, batch by batch."""
    batches = [_batch(n, n * 10) for n in (3, 1, 0, 20)]
    table = decode_spliced([memoryview(encode_batch(b)) for b in batches], OLD)
    assert table.equals(pa.Table.from_batches(batches, schema=OLD))
    assert decode_spliced([], OLD).num_rows == 0


@pytest.mark.parametrize("cut", [0, 7, 100, -8])
def test_damage_is_typed(cut: int) -> None:
    """A cut message raises BadInput where a client sends it, and Damaged where it is read from a lane."""
    raw = encode_batch(_batch(10))[:cut]
    with pytest.raises(BadInput):
        check_batch(raw, OLD, 10)
    if cut > 0:
        with pytest.raises(Damaged):
            decode_spliced([raw], OLD)


def test_a_clients_batch_is_looked_at_before_it_reaches_a_lane() -> None:
    """Wrong rows, a wrong schema and text that is not UTF-8 are refused with BadInput."""
    raw = encode_batch(_batch(3))
    assert check_batch(raw, OLD, 3).equals(_batch(3))
    with pytest.raises(BadInput, match="rows"):
        check_batch(raw, OLD, 4)
    with pytest.raises(BadInput):
        check_batch(raw, NEW, 3)
    with pytest.raises(BadInput, match="follow"):
        check_batch(raw + raw, OLD, 3)
    with pytest.raises(Damaged, match="2 messages hold 3"):
        decode_spliced([raw + raw, raw], OLD)
    with pytest.raises(BadInput):
        check_batch(raw.replace(b"h0h1h2", b"h0\xff\xfeh2"), OLD, 3)
    with pytest.raises(BadInput, match="newer library"):
        check_batch(raw[4:], OLD, 3)  # without the marker at its start


def test_a_compressed_batch_is_refused() -> None:
    """4 KB in the log were 95 MB in the memory of each owner."""
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, _batch(3).schema, options=pa.ipc.IpcWriteOptions(compression="zstd")) as stream:
        stream.write_batch(_batch(3))
    _, message = pa.ipc.MessageReader.open_stream(sink.getvalue())
    with pytest.raises(BadInput, match="compressed"):
        check_batch(message.serialize().to_pybytes(), _batch(3).schema, 3)


def test_old_versions_of_a_wide_table_are_not_all_kept() -> None:
    """4,096 of them were, also of dropped tables: gigabytes in each frontend and datanode."""
    columns = (*SCHEMA.columns, *(Column(f"f{n}", "float64", ColumnRole.FIELD) for n in range(995)))
    most = COLUMNS_KEPT_MAX // len(columns)
    for version in range(2, 2 * most):
        assert len(layout_of(Schema(version, columns)).schema) == len(columns)
    assert max(arrow_schema.cache_info().currsize, layout_of.cache_info().currsize) <= most
