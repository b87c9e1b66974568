"""What COPY reads of a file is what the file has, or it is refused."""

import io
import subprocess
import sys
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from groundwork.core.table import Column, ColumnRole, ColumnType, Schema
from metasrv_frontend.core.copying import read_rows
from metasrv_frontend.core.results import arrow_stream, as_file
from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.inserts import found_to_batch
from metasrv_frontend.core.sql.statements import InsertQuery
from tests.flips import flips


def _stored(body: bytes, form: str, kind: ColumnType) -> "pa.Array[Any]":
    """The values of v, in a table that has only that and its time."""
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME), Column("v", kind, ColumnRole.FIELD)))
    found = read_rows(body, form, schema, 1 << 20)
    insert = InsertQuery(TableName("public", "t"), tuple(found.column_names), "")
    return found_to_batch(insert, found, schema, "UTC", 0).column("v")


def _table(values: "pa.Array[Any]") -> pa.Table:
    return pa.table({"ts": range(len(values)), "v": values})


def _parquet(values: "pa.Array[Any]", **options: Any) -> bytes:
    pq.write_table(_table(values), sink := io.BytesIO(), **options)
    return sink.getvalue()


def test_times_of_spark_do_not_wrap_around() -> None:
    """The last day of 9999 stands for an open end. Nanoseconds are kept where the column has them."""
    spark = {"use_deprecated_int96_timestamps": True, "store_schema": False}
    never = pa.array([datetime.fromisoformat("9999-12-31")])
    assert _stored(_parquet(never, **spark), "parquet", "timestamp_us").view(pa.int64()) == never.view(pa.int64())
    with pytest.raises(BadValue, match="out of bounds"):
        _stored(_parquet(never, **spark), "parquet", "timestamp_ns")
    fine = pa.array([1_001], pa.timestamp("ns"))
    assert _stored(_parquet(fine, **spark), "parquet", "timestamp_ns").view(pa.int64()).to_pylist() == [1_001]


@pytest.mark.parametrize(
    ("kind", "values"),
    [("string", ["\r\n" * 600_000, "x" + "\r\n" * 600_000]), ("binary", [b"\xff", b"\\x41", b"", None])],
    ids=["long lines", "bytes"],
)
def test_csv_gives_back_what_was_put_into_it(kind: ColumnType, values: list[Any]) -> None:
    """Also across the blocks in which Arrow would read it."""
    body = as_file(arrow_stream(_table(pa.array(values))), "csv")
    assert _stored(body, "csv", kind).to_pylist() == values


def test_a_decimal_becomes_the_float_that_is_written_as_it_is() -> None:
    """Else `v = 19.99` does not find it."""
    assert _stored(_parquet(pa.array([Decimal("19.99")])), "parquet", "float64").to_pylist() == [19.99]


@pytest.mark.parametrize(("kind", "text"), [("json", "{x"), ("int8", "0xFF"), ("float32", "1e99")])
def test_the_text_of_a_dictionary_is_checked_like_any_other(kind: ColumnType, text: str) -> None:
    """So pandas writes its categories."""
    with pytest.raises(BadValue, match="column 'v'"):
        _stored(_parquet(pa.array([text]).dictionary_encode()), "parquet", kind)


@pytest.mark.parametrize("body", [b"ts,v\n,1\n5,2\n,3\n", b"v\n1\n2\n"])
def test_rows_without_a_time_do_not_replace_one_another_in_silence(body: bytes) -> None:
    """All were said to be written, and one was there."""
    with pytest.raises(BadValue, match="rows have no ts"):
        _stored(body, "csv", "int64")
    assert _stored(b"ts,v\n,1\n5,2\n", "csv", "int64").to_pylist() == [1, 2], "one such row replaces none"


def test_a_flipped_bit_in_the_values_of_our_own_parquet_is_refused() -> None:
    """COPY TO gives each page a checksum, and COPY FROM checks it."""
    body = as_file(arrow_stream(_table(pa.array(["Oslo"]))), "parquet")
    for bad in flips(body, body.index(b"Oslo"), body.index(b"Oslo") + 4):
        with pytest.raises(BadValue, match="checksum"):
            _stored(bad, "parquet", "string")


@pytest.mark.parametrize("form", ["csv", pytest.param("parquet", marks=pytest.mark.slow)])
def test_a_damaged_file_gives_valid_rows_or_is_refused(form: str) -> None:
    """A file without checksums may give other values. It gives no broken array, and no error of a library."""
    body = b"ts,v\n1,a\n" if form == "csv" else _parquet(pa.array(["a", "b", "c"]).dictionary_encode())
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
    for bad in flips(body):
        with suppress(BadValue):
            found = read_rows(bad, form, schema, 1 << 20, ["v"])
            found.validate(full=True)
            assert form == "csv" or found.num_rows == 3


@pytest.mark.parametrize("values", [pa.nulls(600_000), pa.array(["x" * 1_000] * 5_000).dictionary_encode()])
def test_a_small_file_does_not_unpack_without_end(values: "pa.Array[Any]") -> None:
    """A few hundred bytes can stand for more rows than the frontend has memory for."""
    pq.write_table(pa.table({"v": values}), sink := io.BytesIO())
    with pytest.raises(BadValue, match="query_bytes_max"):
        _stored(sink.getvalue(), "parquet", "string")


_PEAK = """
import sys, pyarrow
from metasrv_frontend.core.copying import BadValue, read_rows
from groundwork.core.table import Column, ColumnRole, Schema
schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
try:
    print(read_rows(sys.stdin.buffer.read(), "parquet", schema, 1 << 20, sys.argv[1:]).column_names)
except BadValue as error:
    print(error)
print(pyarrow.default_memory_pool().max_memory())
"""


def _huge(shape: str) -> bytes:
    """A small file whose column v has 40 MB."""
    if shape == "one text":
        return _parquet(pa.array(["x" * 40_000_000]), compression="zstd")
    if shape == "list":
        return _parquet(pa.ListArray.from_arrays([0, 5_000_000], pa.repeat(0, 5_000_000)))
    if shape == "prefixes":
        texts = pa.array([None, ""] + ["x" * 100_000] * 400)
        return _parquet(texts, use_dictionary=False, column_encoding={"v": "DELTA_BYTE_ARRAY"})
    if shape == "fixed":
        return _parquet(pa.array([b"x" * 100_000] * 400, pa.binary(100_000)))
    values = pa.DictionaryArray.from_arrays(pa.array([None, 0] + [1] * 400), pa.array(["", "x" * 100_000]))
    return _parquet(values, store_schema=shape == "categories")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shape", "column", "told"),
    [
        *((shape, "v", "query_bytes_max") for shape in ("one text", "repeated", "categories", "fixed", "prefixes")),
        ("list", "v", "name only other columns"),
        ("list", "ts", "['ts']"),
    ],
)
def test_huge_values_are_not_unpacked(shape: str, column: str, told: str) -> None:
    """The limit is 4 MiB. Only a new process can tell the most memory that Arrow has held for one file."""
    ran = subprocess.run([sys.executable, "-c", _PEAK, column], input=_huge(shape), capture_output=True, check=True)
    outcome, peak = ran.stdout.decode().splitlines()
    assert int(peak) < 24 << 20
    assert told in outcome


def test_categories_are_read_in_large_batches() -> None:
    """Arrow copies and checks all categories for each batch, which made small batches very slow."""
    body = _parquet(pa.array(map(str, range(50_000))).dictionary_encode())
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
    assert read_rows(body, "parquet", schema, 1 << 20)["v"].num_chunks == 1


@pytest.mark.parametrize("encoding", [None, "PLAIN", "DELTA_BYTE_ARRAY", "DELTA_LENGTH_BYTE_ARRAY"])
def test_one_long_text_among_short_ones_is_read(encoding: str | None) -> None:
    """The limit counts what the rows have, in each encoding and in each group of rows."""
    values = [None, "x" * 100_000, *map(str, range(5_000))]
    options = {"use_dictionary": False, "column_encoding": {"v": encoding}} if encoding else {}
    body = _parquet(pa.array(values), row_group_size=2_000, **options)
    assert _stored(body, "parquet", "string").to_pylist() == values


def test_many_short_texts_with_prefixes_count_by_their_size(monkeypatch: pytest.MonkeyPatch) -> None:
    """They are measured a few at a time. Where that would take too long, the refusal says so."""
    values = pa.array([f"{n * 7919 % 10007:05}{'x' * 35}" for n in range(8_000)])
    body = _parquet(values, use_dictionary=False, column_encoding={"v": "DELTA_BYTE_ARRAY"})
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
    assert read_rows(body, "parquet", schema, 200_000).num_rows == len(values)
    monkeypatch.setattr("metasrv_frontend.core.copying._MEASURED_BATCHES_MAX", 100)
    with pytest.raises(BadValue, match="smaller groups"):
        read_rows(body, "parquet", schema, 200_000)


@pytest.mark.slow
def test_a_damaged_footer_does_not_end_the_process_that_measures_texts() -> None:
    """Arrow ends it when it is asked about a damaged column that it has not read. The low limit has them measured."""
    values = pa.table({"v": ["x" * 1_000, *"ab" * 100]})
    options: Any = {"use_dictionary": False, "store_schema": False, "write_statistics": False, "compression": "zstd"}
    pq.write_table(values, sink := io.BytesIO(), column_encoding="DELTA_BYTE_ARRAY", **options)
    for bad in flips(sink.getvalue()):
        with suppress(BadValue):
            read_rows(bad, "parquet", Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),)), 4_000)


def test_a_whole_number_is_not_stored_as_a_day() -> None:
    """Arrow would take 20240101 for so many days behind 1970. DuckDB writes a plain NULL as such a number, too."""

    def file_of(*days: int | None) -> bytes:
        rows = pa.table({"ts": [*range(len(days))], "v": pa.array(days, pa.int32())})
        return as_file(arrow_stream(rows), "parquet")

    with pytest.raises(BadValue, match="a whole number is no day"):
        _stored(file_of(None, 20_240_101), "parquet", "date")
    assert _stored(file_of(None), "parquet", "date").to_pylist() == [None]


@pytest.mark.parametrize("first", [b"", b"\xef\xbb\xbf\r\n", b'a",",\n"'])
def test_a_line_of_commas_is_refused_before_it_is_read(first: bytes) -> None:
    """Half a million of them took 1.8 GB. Those between quotes do not count."""
    with pytest.raises(BadValue, match="more than 10,000 columns"):
        _stored(first + b"," * 20_000 + b"\n", "csv", "string")
    schema = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),))
    assert read_rows(b'ts,"' + b"," * 20_000 + b'"\n1,2\n', "csv", schema, 1 << 20).num_columns == 2
