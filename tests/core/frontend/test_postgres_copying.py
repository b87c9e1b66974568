"""Rows that leave as the text of a COPY come back from it, wherever the connection cuts that text."""

import decimal
import struct
from collections.abc import Callable
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from groundwork.core.table import Column, ColumnRole, Schema
from metasrv_frontend.core.postgres import binary_copying, copying
from metasrv_frontend.core.postgres.copying import Pieces, copied_names, copied_rows, read_rows
from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.inserts import found_to_batch
from metasrv_frontend.core.sql.statements import CopyForm, InsertQuery

TEXT, CSV = CopyForm(), CopyForm(True, ",", "")
NAMES = ["a", "b"]
VALUES = st.none() | st.text(st.sampled_from("ab\\.nNtx07\n\r\t\b,;|\"' é"), max_size=8)


def sent(messages: bytes | memoryview) -> bytes:
    """The text in some CopyData messages, each of which is one row."""
    rest, found = bytes(messages), []
    while rest:
        (size,) = struct.unpack_from(">i", rest, 1)
        assert rest[:1] == b"d" and rest[size : size + 1] == b"\n"
        found.append(rest[5 : 1 + size])
        rest = rest[1 + size :]
    return b"".join(found)


@given(
    st.lists(st.tuples(VALUES, VALUES), min_size=1, max_size=12),
    st.sampled_from([TEXT, CSV, CopyForm(True, ";", "none"), CopyForm(False, "|", "")._replace(null="none")]),
    st.integers(1, 40),
    st.booleans(),
)
@example([("a" * 40, None), ("b\n" + "c" * 40, None)], CSV, 10, False)  # a piece is full within the quotes
def test_any_text_comes_back(
    rows: list[tuple[str | None, str | None]], form: CopyForm, step: int, header: bool
) -> None:
    """Whatever is in the values, and however many bytes a message has."""
    form = form._replace(header=header)
    batch = pa.record_batch([pa.array([row[n] for row in rows], pa.string()) for n in (0, 1)], names=NAMES)
    text = (sent(copied_names(NAMES, form)) if header else b"") + sent(copied_rows(batch, form))
    pieces, found = Pieces(form.csv), []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(copying, "PIECE_BYTES", 60)
        parts = [pieces.add(text[at : at + step]) for at in range(0, len(text), step)]
    for part in [*parts, pieces.rest()]:
        if part:
            found += read_rows(part, form, NAMES).to_pylist()
            form = form._replace(header=False)
    assert [(row["a"], row["b"]) for row in found] == rows


def test_what_postgres_writes() -> None:
    """The forms of its documentation: letters, octal and hexadecimal bytes, and a line that ends all."""
    text = b"a\\tb\\\\\t\\N\n\\303\\251\\x41\t\\N x\n\\.\nnot\tread\n"
    pieces = Pieces(False)
    assert pieces.add(text) == b""
    rows = read_rows(pieces.rest(), TEXT, NAMES).to_pylist()
    assert rows == [{"a": "a\tb\\", "b": None}, {"a": "éA", "b": "N x"}]
    assert read_rows(b'1,""\n,"x ""y"""\n', CSV, NAMES).to_pylist() == [{"a": "1", "b": ""}, {"a": None, "b": 'x "y"'}]
    pieces = Pieces(True)
    assert pieces.add(b'1,"\n\\.\n"\n\\.\n2,3\n') == b""
    assert pieces.rest() == b'1,"\n\\.\n"\n'
    exact = pa.record_batch({"t": pa.array([1_700_000_000_123_456_789], pa.timestamp("ns")), "b": [True]})
    assert sent(copied_rows(exact, TEXT)) == b"2023-11-14 22:13:20.123456789\tt\n"


@pytest.mark.parametrize(
    ("text", "form", "why"),
    [
        (b"1\t2\t3\n", TEXT, "Expected 2 columns, got 3"),
        (b"1\t2\\\n", TEXT, "ends with a backslash"),
        (b"1\t\\xff\n", TEXT, "no UTF-8"),
        (b"1,\xff\n", CSV, "UTF8"),
    ],
)
def test_refused(text: bytes, form: CopyForm, why: str) -> None:
    """Nothing is guessed."""
    with pytest.raises(BadValue, match=why):
        read_rows(text, form, NAMES)


def test_a_row_without_an_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Memory has a bound, whatever comes."""
    monkeypatch.setattr(copying, "PIECE_BYTES", 60)
    for csv, text in ((False, b"x" * 60), (True, b'"' + b"\n" * 60)):
        with pytest.raises(BadValue, match="a row has more than 60 bytes"):
            Pieces(csv).add(text)


INSERT = InsertQuery(TableName("", "t"), (), "")
COLUMNS = [
    Column(name, kind, ColumnRole.FIELD)
    for name, kind in {
        "a": "string", "b": "int16", "c": "uint64", "d": "float32", "e": "bool", "f": "binary", "g": "date",
        "h": "timestamp_us", "i": "decimal(9,2)",
    }.items()
]  # fmt: skip
ROWS = pa.record_batch(
    {
        "a": ["x\n\0é", None, ""],
        "b": pa.array([-1, None, 300], pa.int16()),
        "c": pa.array([(1 << 64) - 1, None, 0], pa.uint64()),
        "d": pa.array([1.5, None, float("-inf")], pa.float32()),
        "e": [True, None, False],
        "f": [b"\xff\0", None, b""],
        "g": pa.array([19_000, None, -1], pa.date32()),
        "h": pa.array([1_700_000_000_123_456, None, -1], pa.timestamp("us")),
        "i": pa.array([decimal.Decimal("-12.30"), None, decimal.Decimal(0)], pa.decimal128(9, 2)),
    }
)


def binary(batch: pa.RecordBatch) -> bytes:
    """What a client gets of it, as one text."""
    messages = bytes(binary_copying.with_head(binary_copying.copied_rows(batch)) + binary_copying.END)
    found, at = [], 0
    while at < len(messages):
        (size,) = struct.unpack_from(">i", messages, at + 1)
        found.append(messages[at + 5 : at + 1 + size])
        at += 1 + size
    return b"".join(found)


@pytest.mark.parametrize("step", [1, 7, 1000])
def test_binary_rows_come_back(step: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of every kind of type, wherever the connection cuts them."""
    monkeypatch.setattr(copying, "PIECE_BYTES", 120)
    text, pieces, found = binary(ROWS), binary_copying.BinaryPieces(len(COLUMNS)), []
    schema = Schema(1, (*COLUMNS, Column("ts", "timestamp_ms", ColumnRole.TIME)))
    parts = [pieces.add(text[at : at + step]) for at in range(0, len(text), step)]
    for part in filter(None, [*parts, pieces.rest()]):
        rows = binary_copying.read_rows(part, COLUMNS)
        found.append(found_to_batch(INSERT, rows.append_column("ts", pa.repeat(0, len(rows))), schema, "UTC", 0))
    assert pa.Table.from_batches(found).drop_columns("ts").to_pylist() == ROWS.to_pylist()


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda text: b"a,b\n" + text, "this is no binary COPY"),
        (lambda text: text[:12] + b"\1" + text[13:], "flags"),
        (lambda text: text[:-5], "the rows end within one"),
        (lambda text: text[:5], "the rows end within one, or within their head"),
        (lambda text: text + b"\0", "behind the mark of their end"),
        (lambda text: text[:19] + b"\0\3" + text[21:], "3 values for 9 columns"),
        (lambda text: text[:21] + b"\xff\0\0\0" + text[25:], "a value has -16777216 bytes"),
        (lambda text: text[:21] + b"\0\0\1\0" + bytes(200), "a row has more than 200 bytes"),
    ],
)
def test_broken_binary_rows(change: Callable[[bytes], bytes], why: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each by what is wrong with it."""
    monkeypatch.setattr(copying, "PIECE_BYTES", 200)
    pieces = binary_copying.BinaryPieces(len(COLUMNS))
    with pytest.raises(BadValue, match=why):
        pieces.add(change(binary(ROWS.slice(0, 1))))
        pieces.rest()


@pytest.mark.parametrize(
    ("kind", "value", "why"),
    [
        ("int64", b"\0\0\0\1", "type number 20, of 8 bytes"),
        ("string", b"\xff", "UTF8"),
        ("timestamp_us", b"\x7f" + b"\xff" * 7, "infinite"),
        ("date", b"\x80\0\0\0", "infinite"),
        ("decimal(9,2)", b"\0\0\0\0\xc0\0\0\0", "not a finite number"),
        ("decimal(9,2)", b"\0", "type number 1700"),
    ],
)
def test_binary_values_of_another_type(kind: str, value: bytes, why: str) -> None:
    """The column is named, and what it takes."""
    row = b"\0\1" + struct.pack(">i", len(value)) + value
    with pytest.raises(BadValue, match=f"column 'v' .*{why}"):
        binary_copying.read_rows(row, [Column("v", kind, ColumnRole.FIELD)])


def test_a_time_that_the_column_cannot_hold() -> None:
    """It is refused, and not stored as another one; only what is finer than the column is cut off."""

    def stored(time: "pa.Array[Any]", kind: str) -> Any:
        schema = Schema(1, (Column("t", kind, ColumnRole.TIME),))
        return found_to_batch(INSERT, pa.table({"t": time}), schema, "UTC", 0)[0].cast(pa.int64()).to_pylist()

    assert stored(ROWS["h"][:1], "timestamp_ms") == [1_700_000_000_123]
    with pytest.raises(BadValue, match="out of bounds timestamp"):
        stored(pa.array([32_503_680_000_000_000], pa.timestamp("us")), "timestamp_ns")  # the year 3000


@pytest.mark.parametrize("form", [TEXT, CSV])
def test_a_value_keeps_its_byte_order_mark_at_the_start_of_a_piece(form: CopyForm) -> None:
    """It lost it, so one row of each megabyte went to another series. Only that of the whole text is dropped."""
    pieces, row = Pieces(form.csv), f"\ufeffa{form.delimiter}{'b' * 1000}\n".encode()
    found = [pieces.add(row * (copying.PIECE_BYTES // 1000)), pieces.add(row), pieces.rest()]
    first, *others = (value for piece in found if piece for value in read_rows(piece, form, NAMES)["a"].to_pylist())
    assert (first, set(others)) == ("a", {"\ufeffa"})
