"""Values that a client of Flight SQL sends for a statement."""

import datetime
import itertools
import struct
from typing import Any

import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from metasrv_frontend.core.flight_values import (
    HANDLE_BYTES_MAX,
    INSERT_BYTES,
    Prepared,
    handle_of,
    in_parts,
    kept,
    prepared,
    rows_of,
    with_values,
)
from metasrv_frontend.core.sql.statements import Insert
from metasrv_frontend.core.sql.text import parse, statements

INSERT = prepared("INSERT INTO t VALUES (?)")


def sent(*batches: pa.RecordBatch, **options: Any) -> list[bytes]:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, batches[0].schema, options=pa.ipc.IpcWriteOptions(**options)) as stream:
        for batch in batches:
            stream.write_batch(batch)
    return [sink.getvalue().to_pybytes()]


def repeated(texts: list[str], rows: int) -> "pa.Array[Any]":
    """The first of these texts in so many rows, as a dictionary."""
    return pa.DictionaryArray.from_arrays(pa.array([0] * rows, pa.int8()), pa.array(texts))


def test_a_time_of_flight_keeps_its_zone() -> None:
    """The engine drops the zone of a TIMESTAMP, and then takes it for a time of the session's zone."""
    values = pa.table([pa.array([0], pa.timestamp("s", zone)) for zone in ("+02:00", None)], names=["a", "b"])
    statement = kept(handle_of(with_values(prepared("SELECT ?, ?"), values)))
    assert statement.rows == [["TIMESTAMPTZ '1970-01-01 00:00:00Z'", "TIMESTAMP '1970-01-01 00:00:00'"]]


@pytest.mark.parametrize(
    ("rest", "typed"),
    [
        ("VALUES ($1, $2)", [False, False]),
        ("(a, b) VALUES (now(), /* ( */ $1), ('(', $2);", [False, False]),
        ("VALUES ($1, date_trunc('day', $2))", [False, True]),
        ("VALUES ($1 - interval '1 day', $2::date)", [True, False]),
        ("SELECT CAST($1 AS DATE), $2 WHERE true", [False, False]),
        ("VALUES ($1, $2, coalesce($1, now()))", [True, False]),
        ("SELECT $1 AS a, coalesce(b, $2) FROM u", [False, True]),
        ("SELECT a, $1 FROM u WHERE ts IN (a, $2)", [False, True]),
        ("SELECT * FROM (VALUES ($1, $2))", [True, True]),
    ],
)
def test_a_time_keeps_its_type_where_an_insert_computes_with_it(rest: str, typed: list[bool]) -> None:
    """As text it lost its zone there, and another time was stored."""
    times = pa.array([1], pa.timestamp("ns", "UTC"))
    (row,) = with_values(prepared(f"INSERT INTO t {rest}"), pa.table({"a": times, "b": times.dictionary_encode()})).rows
    assert row == [f"{'TIMESTAMPTZ ' * one}'1970-01-01 00:00:00.000000001Z'" for one in typed]


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        ("VALUES (?)", "'2024-03-05'"),
        ("VALUES (? + 1)", "DATE '2024-03-05'"),
        ("VALUES (coalesce(?, current_date))", "DATE '2024-03-05'"),
        ("SELECT ts FROM u WHERE ts > ?", "'2024-03-05'"),
    ],
)
def test_a_day_keeps_its_type_where_the_values_of_an_insert_compute_with_it(rest: str, expected: str) -> None:
    """The engine refuses to compute with text. In a query only text is sure to begin in the session's zone."""
    days = pa.table({"day": [datetime.date(2024, 3, 5)]})
    assert with_values(prepared(f"INSERT INTO t {rest}"), days).rows == [[expected]]


@pytest.mark.parametrize("end", ["", ";", " -- of today", "; -- of today", "; SELECT 1"])
def test_every_row_of_flight_is_inserted(end: str) -> None:
    """Whatever stands behind the values of the statement."""
    statement = with_values(prepared(f"INSERT INTO t VALUES (?){end}"), pa.table({"v": [7, 8, 9]}))
    inserts = [parse(s) for text in statement.texts() for s in statements(text) if s.verb == "INSERT"]
    assert [v for insert in inserts if isinstance(insert, Insert) for v in insert.values[0]] == ["7", "8", "9"]


def test_values_of_flight_that_would_be_lost() -> None:
    """Those for which the statement has no place, and bytes, which would become the text that Python has for them."""
    with pytest.raises(BadInput, match="2 values"):
        with_values(INSERT, pa.table({"a": [1], "b": [2]}))
    with pytest.raises(BadInput, match="bytes cannot be sent"):
        with_values(INSERT, pa.table({"a": pa.array([b"ab"], pa.binary(2))}))
    with pytest.raises(BadInput, match="out of range"):
        with_values(INSERT, pa.table({"a": pa.array([2**31 - 1], pa.date32())}))


def test_rows_become_text_part_by_part() -> None:
    """Each is in one part, in its order. Of rows that would be 50 GB as text, only the first are looked at."""
    texts = [f"{n:01000}" for n in range(1_200)]
    parts = list(in_parts(INSERT, pa.table({"v": pa.chunked_array([texts[:7], texts[7:]])})))
    assert len(parts) == 3
    assert [row for part in parts for row in part.rows] == [[f"'{text}'"] for text in texts]
    rows = pa.table({"v": repeated(["x" * (INSERT_BYTES - 100)], 100_000)})
    assert [len(part.rows) for part in itertools.islice(in_parts(INSERT, rows), 2)] == [1, 1]
    with pytest.raises(BadInput, match="too many for a query"):
        with_values(INSERT, rows)
    with pytest.raises(BadInput, match="values of one row are longer"):
        with_values(prepared("SELECT ?, ?, ?"), pa.table(dict.fromkeys("abc", rows["v"])))
    with pytest.raises(BadInput, match=f"at most {HANDLE_BYTES_MAX}"):
        kept(handle_of(Prepared("", [[]] * HANDLE_BYTES_MAX)))


@pytest.mark.parametrize("kind", [pa.binary(0), pa.string_view()])
def test_a_dictionary_whose_bytes_do_not_tell_its_size_cannot_grow(kind: pa.DataType) -> None:
    """Arrow would join its parts before anybody has seen that they stand for gigabytes. It may be replaced."""
    values = pa.array([b"", None], kind)
    growing = [pa.record_batch({"v": pa.DictionaryArray.from_arrays(pa.array([0]), values[:n])}) for n in (1, 2)]
    assert rows_of(sent(*growing), 5_000).num_rows == 2
    with pytest.raises(BadInput, match="cannot grow"):
        rows_of(sent(*growing, emit_dictionary_deltas=True), 5_000)


def test_few_bytes_that_stand_for_very_many_are_refused() -> None:
    """Nulls, a dictionary that grows with each batch, lists, and whatever is compressed."""
    growing = [pa.record_batch({"v": repeated(["x" * 1_000, *"abcdefghij"[:n]], 1)}) for n in range(10)]
    assert rows_of(sent(*growing[:4], emit_dictionary_deltas=True), 5_000).num_rows == 4
    for messages in (sent(*growing, emit_dictionary_deltas=True), sent(pa.record_batch({"v": pa.nulls(5_001)}))):
        assert len(messages[0]) < 6_000
        with pytest.raises(BadInput, match="request_bytes_max"):
            rows_of(messages, 5_000)
    lists = pa.array([[None] * 10])
    for column in (lists, pa.DictionaryArray.from_arrays(pa.array([0]), lists)):
        with pytest.raises(BadInput, match="cannot be sent"):
            rows_of(sent(pa.record_batch({"v": column})), 5_000)
    plain = pa.record_batch({"v": [1]})
    for batch, version in itertools.product((plain, growing[0]), (pa.MetadataVersion.V4, pa.MetadataVersion.V5)):
        assert rows_of(sent(batch, metadata_version=version), 5_000).to_batches() == [batch]
        schema, first, *_ = pa.ipc.MessageReader.open_stream(*sent(batch, metadata_version=version, compression="zstd"))
        with pytest.raises(BadInput, match="compressed"):
            rows_of([schema.serialize().to_pybytes(), first.serialize().to_pybytes()], 5_000)


def test_views_count_by_the_text_that_they_stand_for() -> None:
    """Arrow checks one long text anew for each of them: 600 KB took a worker for seven seconds."""
    _, view, text = pa.array(["x" * 1_000], pa.string_view()).buffers()
    assert view is not None
    views = pa.Array.from_buffers(pa.string_view(), 10, [None, pa.py_buffer(view.to_pybytes()[:16] * 10), text])
    assert rows_of(sent(pa.record_batch({"v": views})), 10_000).num_rows == 10
    with pytest.raises(BadInput, match="request_bytes_max"):
        rows_of(sent(pa.record_batch({"v": views})), 9_999)


@pytest.mark.parametrize("end", ["); -- of today", ") -- one; two", ", ';')", ") /* ; */ ;;"])
def test_rows_of_flight_are_one_insert_whatever_a_comment_says(end: str) -> None:
    """Else rows without a time replace one another, and nobody refuses that."""
    (text,) = with_values(prepared(f"INSERT INTO t VALUES (?{end}"), pa.table({"v": [7, 8, 9]})).texts()
    (insert,) = map(parse, statements(text))
    assert isinstance(insert, Insert) and list(insert.values[0]) == ["7", "8", "9"]


def test_a_time_that_has_no_text_is_refused() -> None:
    """A column of text got Arrow's complaint as its value."""
    with pytest.raises(BadInput, match="out of range"):
        with_values(INSERT, pa.table({"a": pa.array([2**62], pa.timestamp("s"))}))


def test_values_that_python_cannot_hold_are_refused() -> None:
    """Neither of them fails with a ValueError, so each ended as an internal error."""
    one = pa.py_buffer((1).to_bytes(16, "little"))
    tiny = pa.Array.from_buffers(pa.decimal128(5, 20_000), 1, [None, one])  # type: ignore[list-item]
    for values in tiny, pa.array([[5]], pa.list_(pa.timestamp("s", "Mars/Base"))):
        with pytest.raises(BadInput, match="out of range"):
            with_values(INSERT, pa.table({"a": values}))


def test_bytes_that_columns_share_count_for_each_of_them() -> None:
    """Each column gets a copy later, so a small request could take a thousand times its size."""
    size = 8_000
    (whole,) = sent(pa.record_batch({"a": range(1_000), "b": range(1_000)}))
    own, shared = struct.pack("<4q", size, 0, size, size), struct.pack("<4q", 0, 0, 0, size)
    assert whole.count(own) == 1
    assert rows_of([whole.replace(own, shared)], 2 * size).num_rows == 1_000
    with pytest.raises(BadInput, match="request_bytes_max"):
        rows_of([whole.replace(own, shared)], 2 * size - 1)
