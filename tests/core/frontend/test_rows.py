"""From lines to the batches of regions: every row once, in pieces that a datanode takes."""

import numpy as np
import pyarrow as pa
import pytest

from groundwork.core.arrow import arrow_schema, check_batch
from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core import rows as rows_module
from metasrv_frontend.core.fitting import columns_for, time_column
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.rows import padded, partitions_of_batch, pieces_of_rows

BODY = b"""m,host=a,dc=x v=1,n=2i 1
m,host=b v=2 2
m,host=a,dc=x s="t" 3
m,host=c,dc=y v=4,n=5i,s="u" 4
"""


def table(columns: tuple[Column, ...], regions: int = 1, partition_columns: tuple[str, ...] = ()) -> Table:
    """A table of these columns."""
    return Table(7, "m", Schema(1, columns), partition_columns, regions)


def test_columns_of_a_first_write() -> None:
    """Tags, time, fields, each with its type."""
    columns = columns_for(parse_lines(BODY)["m"], time_column("greptime_timestamp"))
    assert [(c.name, c.type, c.role) for c in columns] == [
        ("host", "string", ColumnRole.TAG),
        ("dc", "string", ColumnRole.TAG),
        ("greptime_timestamp", "timestamp_ns", ColumnRole.TIME),
        ("v", "float64", ColumnRole.FIELD),
        ("n", "int64", ColumnRole.FIELD),
        ("s", "string", ColumnRole.FIELD),
    ]


@pytest.mark.parametrize("regions", [1, 3])
def test_every_row_once_and_where_its_key_says(regions: int) -> None:
    """Each region's batch decodes under the table's schema; absent tags and fields are null."""
    lines = parse_lines(BODY)["m"]
    info = table(columns_for(lines, time_column("ts")), regions, ("host",))
    found = {}
    for region_id, pieces in pieces_of_rows(info, lines).items():
        for piece in pieces:
            batch = check_batch(piece.batch, arrow_schema(info.schema), piece.rows)
            times = batch.column("ts").cast(pa.int64()).to_pylist()
            assert times == sorted(times)
            rows = batch.drop_columns(["ts"]).to_pylist()
            for time, row in zip(times, rows, strict=True):
                assert info.region_of(row) == region_id == piece.region_id
                found[time] = tuple(row.values())
    assert found == {
        1: ("a", "x", 1.0, 2, None),
        2: ("b", None, 2.0, None, None),
        3: ("a", "x", None, None, "t"),
        4: ("c", "y", 4.0, 5, "u"),
    }


def test_partitions_by_row_and_by_series_agree() -> None:
    """INSERT and line protocol lead a key to one region."""
    lines = parse_lines(BODY)["m"]
    info = table(columns_for(lines, time_column("ts")), 5)
    whole = rows_module.record_batch(info, lines)
    by_row = partitions_of_batch(info, whole)
    for i, series in enumerate(lines.row_series):
        tags = {tag: values[series] for tag, values in lines.tags.items()}
        assert info.region_ids[by_row[i]] == info.region_of(tags)


@pytest.mark.parametrize("last", ["m,a=1,b=2 v=1 1", "m,b=2 v=1 1"], ids=["one shape", "mixed"])
def test_many_keys_go_where_each_would_go_alone(last: str) -> None:
    """Where a key is never changes, however its rows came."""
    body = "\n".join([*(f"m,a={'é' * (n % 9)}{n},b={'x' * n}y v=1 1" for n in range(300)), last])
    lines = parse_lines(body.encode())["m"]
    info = table(columns_for(lines, time_column("ts")), 7)
    found = pieces_of_rows(info, lines)
    assert len(found) == 7
    for region_id, [piece] in found.items():
        rows = check_batch(piece.batch, arrow_schema(info.schema), piece.rows).select(["a", "b"]).to_pylist()
        assert {info.region_of(row) for row in rows} == {region_id}


def test_big_batches_are_cut_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """No piece is much over the limit, and the pieces are the rows in order."""
    monkeypatch.setattr(rows_module, "PIECE_BYTES_MAX", 1_000)
    lines = parse_lines(b"\n".join(b"m,t=a v=%d %d" % (i, i) for i in range(500)))["m"]
    info = table(columns_for(lines, time_column("ts")))
    [pieces] = pieces_of_rows(info, lines).values()
    assert len(pieces) > 5
    values = [
        v
        for piece in pieces
        for v in check_batch(piece.batch, arrow_schema(info.schema), piece.rows).column("v").to_pylist()
    ]
    assert values == [float(i) for i in range(500)]


def test_padding_shares_memory() -> None:
    """Columns that were not read are nulls, and cost nothing for each batch."""
    schema = pa.schema([("a", pa.int64()), ("b", pa.float64()), ("c", pa.string())])
    batch = pa.RecordBatch.from_arrays([pa.array(np.arange(1_000))], names=["a"])
    before = pa.total_allocated_bytes()
    kept = [padded(batch, schema) for _ in range(50)]
    assert pa.total_allocated_bytes() - before < 100_000
    assert kept[0].num_rows == 1_000
    assert kept[0].column("b").null_count == 1_000
    assert padded(batch.slice(0, 0), schema).num_rows == 0


def test_no_piece_is_over_the_limit_where_some_rows_are_far_bigger(monkeypatch: pytest.MonkeyPatch) -> None:
    """A piece above what a datanode takes is refused for good, however often the body is sent again."""
    monkeypatch.setattr(rows_module, "PIECE_BYTES_MAX", 4_000)
    small = [b'm v=%d,s="" %d' % (i, i) for i in range(600)]
    big = [b'm v=%d,s="%s" %d' % (i, b"x" * 600, i) for i in range(600, 640)]
    lines = parse_lines(b"\n".join(small + big))["m"]
    info = Table(7, "m", Schema(1, columns_for(lines, time_column("ts"))), (), 1)
    [pieces] = pieces_of_rows(info, lines).values()
    assert max(len(piece.batch) for piece in pieces) <= 4_000
    read = [check_batch(piece.batch, arrow_schema(info.schema), piece.rows) for piece in pieces]
    assert [v for batch in read for v in batch.column("v").to_pylist()] == [float(i) for i in range(640)]


def test_a_row_that_no_entry_can_hold_is_the_clients_mistake(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is said before any row leaves, and not that the same body can be sent again."""
    monkeypatch.setattr(rows_module, "PIECE_BYTES_MAX", 1_000)
    monkeypatch.setattr(rows_module, "ENTRY_BYTES_MAX", 2_000)
    lines = parse_lines(b'm v=1 1\nm s="%s" 2' % (b"x" * 3_000))["m"]
    info = Table(7, "m", Schema(1, columns_for(lines, time_column("ts"))), (), 1)
    with pytest.raises(BadInput, match="nothing of this request was applied"):
        pieces_of_rows(info, lines)


@pytest.mark.slow
def test_nothing_of_a_big_body_is_kept_when_it_is_written() -> None:
    """The nulls of fields that its lines do not have were kept for the next such body: hundreds of MB, for good."""
    pa.default_memory_pool().release_unused()
    before = pa.total_allocated_bytes()
    body = b"m a=1\nm b=1\nm c=1i\nm d=1u\n" + b"m e=1\n" * 100_000
    lines = parse_lines(body)["m"]
    info = Table(
        7, "m", Schema(1, (*columns_for(lines, time_column("ts")), Column("f", "string", ColumnRole.FIELD))), (), 1
    )
    [pieces] = pieces_of_rows(info, lines).values()
    assert sum(piece.rows for piece in pieces) == 100_004
    del pieces
    assert pa.total_allocated_bytes() - before < 100_000


def test_tags_that_are_no_text_go_where_sql_puts_them() -> None:
    """A table of SQL may have numbers as tags: 1 and 01 are one key, and so in one region."""
    columns = (Column("id", "int64", ColumnRole.TAG), Column("ts", "timestamp_ms", ColumnRole.TIME))
    numbered = table(columns, regions=8)
    rows = parse_lines(b"m,id=1 v=1 5000000\nm,id=01 v=1 6000000")["m"]
    rows.fields.clear()
    [(region, [piece])] = pieces_of_rows(numbered, rows).items()
    assert region == numbered.region_of({"id": 1})
    batch = check_batch(piece.batch, arrow_schema(numbered.schema), 2)
    assert batch.column("id").to_pylist() == [1, 1]
    assert batch.column("ts").cast(pa.int64()).to_pylist() == [5, 6]
    with pytest.raises(BadInput, match="tag id"):
        pieces_of_rows(numbered, parse_lines(b"m,id=one v=1 1")["m"])
