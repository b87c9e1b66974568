"""What clients of PostgreSQL send is read or refused, whatever it is; what they get is what their formats say."""

import datetime
import decimal
import random
import struct
import time
from array import array
from typing import Literal

import psycopg
import pyarrow as pa
import pytest
from psycopg.adapt import Transformer

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole
from metasrv_frontend.core.postgres import messages
from metasrv_frontend.core.postgres.messages import BadMessage, Bind, Parse, Query, read_first, read_message
from metasrv_frontend.core.postgres.parameters import Use, bound, is_empty, literal, parameters
from metasrv_frontend.core.postgres.rows import NUMERIC, columns_of, data_rows, numeric
from metasrv_frontend.core.postgres.settings import Block
from metasrv_frontend.core.sql.text import statements
from metasrv_frontend.core.sql.values import column_array

BODIES = {
    b"Q": b"SELECT 1\0",
    b"P": b"name\0SELECT $1, $2\0" + struct.pack(">HII", 2, 23, 0),
    b"B": b"portal\0name\0" + struct.pack(">HHHi", 1, 1, 2, 4) + b"\0\0\0\7" + struct.pack(">iHH", -1, 1, 1),
    b"D": b"Sname\0",
    b"C": b"Pportal\0",
    b"E": b"portal\0\0\0\0\5",
    b"S": b"",
    b"H": b"",
    b"X": b"",
    b"p": b"secret\0",
}


def test_each_message() -> None:
    """Every kind is read with all its fields."""
    assert read_message(b"Q", BODIES[b"Q"]) == Query("SELECT 1")
    assert read_message(b"P", BODIES[b"P"]) == Parse("name", "SELECT $1, $2", array("I", (23, 0)))
    assert read_message(b"B", BODIES[b"B"]) == Bind("portal", "name", (1,), (b"\0\0\0\7", None), (1,))
    assert all(read_message(kind, body) for kind, body in BODIES.items() if body)


def test_a_thousand_broken_messages() -> None:
    """Changed, cut and made-up bytes: read or refused, in no time, and never with more than was sent."""
    chance = random.Random(7)
    refused = 0
    began = time.monotonic()
    for _ in range(1_000):
        kind, body = chance.choice(list(BODIES.items()))
        broken = bytearray(body + chance.randbytes(chance.choice((0, 0, 3, 2_000))))
        for _ in range(chance.randrange(1, 6)):
            if broken:
                broken[chance.randrange(len(broken))] = chance.choice((0, 1, 127, 128, 255))
        broken = broken[: chance.randrange(len(broken) + 1)]
        try:
            found = read_message(chance.choice((kind, kind, chance.randbytes(1))), bytes(broken))
        except BadMessage:
            refused += 1
        else:
            assert len(repr(found)) < 100 + 8 * len(broken)
        try:
            read_first(bytes(broken))
        except BadMessage:
            refused += 1
    assert refused > 1_000
    assert time.monotonic() - began < 20


def test_parameters_are_written_where_they_stand() -> None:
    """Not inside strings, quoted names and comments; and a value stays one value, whatever is in it."""
    sql = """SELECT $1, '$1', "$2", $$ $1 $$, E'\\'$1', -- $1\n $2 /* $1 */ + a$1"""
    assert bound(sql, ["A", "B"]) == sql.replace("SELECT $1", "SELECT A").replace("\n $2", "\n B")
    assert parameters("SELECT $3, '$9'") == 3
    assert literal(b"' OR 1=1 --", 25, False) == "''' OR 1=1 --'"
    assert literal(b"-5", 20, False) == "(-5)"
    assert literal(struct.pack(">d", 0.5), 701, True) == "0.5"
    assert literal(b"2024-01-01 02:00:00+02", 1184, False) == "TIMESTAMPTZ '2024-01-01 00:00:00+00:00'"
    with pytest.raises(BadInput):
        bound("SELECT $2", ["A"])
    for wrong in ((b"1; DROP TABLE cpu", 23, False), (b"\0\0", 23, True), (b"x", 1700, False), (b"x", 2950, True)):
        with pytest.raises(BadInput):
            literal(*wrong)


def test_quotes_and_comments_end_where_the_engine_ends_them() -> None:
    """A value that is written into one could end it, and go on as SQL."""
    for sql in (
        "SELECT $a1$ $1 $a1$, $2",
        "SELECT `$1`, `it's`, $2",
        "SELECT a LIKE'\\', ' $1', $2",
        "SELECT a$b$, $2",
    ):
        assert bound(sql, ["A", "B"]) == sql.replace("$2", "B")
    with pytest.raises(BadInput, match="comment"):
        bound("SELECT /* a /* b */ $1 */ 1", ["A"])


def test_a_negative_value_behind_a_minus_begins_no_comment() -> None:
    """In an INSERT it has no brackets. A comment would hide the rest of the line, and the quote of a later value."""
    values = [literal(b"-3", 20, False, Use.STORED), literal(b"x\n; DROP TABLE t; --", 25, False, Use.STORED)]
    (statement,) = statements(bound("INSERT INTO t SELECT 5-$1, $2", values))
    assert [word.text for word in statement.words[4:]] == ["5", "-", "-", "3", ",", "x\n; DROP TABLE t; --"]
    (statement,) = statements(bound("INSERT INTO t VALUES ($1)", values))
    assert statement.values == (["-3"],)


def test_a_time_in_an_expression_of_an_insert_has_its_type_where_the_engine_takes_it() -> None:
    """With a type, the year 9999 would overflow."""
    written = [literal(b"%d-01-01 00:00:00" % year, 1114, False, Use.COMPUTED) for year in (2024, 9999)]
    assert written == ["TIMESTAMPTZ '2024-01-01 00:00:00'", "'9999-01-01 00:00:00'"]


def test_a_date_fits_a_column_of_dates_and_one_of_times() -> None:
    """As text and as a number of days."""
    for value in (literal(b"2000-01-02", 1082, False, Use.STORED), literal(b"\0\0\0\1", 1082, True, Use.STORED)):
        for kind, meant in (("date", "2000-01-02"), ("timestamp_s", "2000-01-02 00:00:00")):
            assert str(column_array([value], Column("c", kind, ColumnRole.FIELD), "UTC", 0)[0]) == meant
    # Of JDBC's setDate: without a type at first, and with one once the statement was described.
    of_jdbc = [literal(day, oid, False, True) for day in (b"2000-01-02 +05:30", b"2000-01-02 -08") for oid in (0, 1082)]
    assert set(map(str, column_array(of_jdbc, Column("c", "date", ColumnRole.FIELD), "UTC", 0))) == {"2000-01-02"}


def test_a_time_that_is_cast_is_cast_as_a_whole() -> None:
    """So SQLAlchemy writes a day."""
    assert bound("SELECT $1::date, $1", ["TIMESTAMP 'x'"]) == "SELECT (TIMESTAMP 'x')::date, TIMESTAMP 'x'"


def test_texts_made_to_take_long() -> None:
    """What opens and never closes is looked through once."""
    began = time.monotonic()
    for part in ("/*", "'", '"', "$a$ $b$", "E'\\'", "/* */", "$", "$a"):
        text = part * (400_000 // len(part)) + "x"
        assert bound(text, []) == text
        assert not is_empty(text) or part == "/*"
    assert time.monotonic() - began < 30


VALUES = {
    "bool": pa.array([True, False, None]),
    "int": pa.array([1, -(1 << 63), None]),
    "small": pa.array([1, -5, None], pa.int16()),
    "huge": pa.array([0, (1 << 64) - 1, None], pa.uint64()),
    "float": pa.array([1.5, float("inf"), None]),
    "text": pa.array(["", "ä'\"\\\n", None]),
    "bytes": pa.array([b"", b"\0\xff", None]),
    "time": pa.array([0, 1_700_000_000_123_456_000, None], pa.timestamp("ns")),
    "zoned": pa.array([0, 1_700_000_000_123_456, None], pa.timestamp("us", "UTC")),
    "day": pa.array([0, 20_000, None], pa.date32()),
    "clock": pa.array([0, 86_399_000_001, None], pa.time64("us")),
    "exact": pa.array([decimal.Decimal("0.00"), decimal.Decimal("-12345678.90"), None]),
    "span": pa.array([0, 90_061_000_001, None], pa.duration("us")),
    "list": pa.array([[], [1, None, 3], None]),
    "texts": pa.array([["a b", 'q"'], ["NULL", "", "x,y"], None]),
    "category": pa.array(["x", "y", None]).dictionary_encode(),
}


@pytest.mark.parametrize("form", [0, 1])
def test_every_type_is_read_back(form: int) -> None:
    """PostgreSQL's client library finds the values that Arrow holds, in the text format and in the binary one."""
    batch = pa.record_batch(VALUES)
    columns = columns_of(batch.schema, [form])
    reader = Transformer()
    loaders = [reader.get_loader(column.type, psycopg.pq.Format(form)) for column in columns]
    sent = bytes(data_rows(batch, columns))
    for expected in batch.to_pylist():
        size, count = struct.unpack_from(">ih", sent, 1)
        row, sent = sent[7 : 1 + size], sent[1 + size :]
        assert count == len(columns)
        found = []
        for loader in loaders:
            (length,) = struct.unpack_from(">i", row)
            found.append(None if length < 0 else loader.load(row[4 : 4 + length]))
            row = row[4 + max(0, length) :]
        assert row == b""
        wanted = [v.to_pydatetime() if hasattr(v, "to_pydatetime") else v for v in expected.values()]
        assert [_same(v) for v in found] == [_same(v) for v in wanted]
    assert sent == b""


@pytest.mark.parametrize("form", [0, 1])
def test_times_within_lists_are_cut_like_others(form: int) -> None:
    """To the microsecond, as `array_agg` finds them in a table of line protocol. Python's times hold no more."""

    def sent(unit: Literal["us", "ns"], value: int) -> bytes:
        time = pa.timestamp(unit)
        lists, pairs = pa.array([[value]], pa.list_(time)), pa.array([{"t": value}], pa.struct({"t": time}))
        batch = pa.record_batch({"list": lists, "pair": pairs})
        return bytes(data_rows(batch, columns_of(batch.schema, [form])))

    assert sent("ns", 1_001) == sent("us", 1)


def _same(value: object) -> object:
    """A time with a zone is an instant."""
    return value.astimezone(datetime.UTC) if isinstance(value, datetime.datetime) and value.tzinfo else value


def test_a_second_begin_forgets_no_change() -> None:
    """The ROLLBACK still warns of it."""
    block = Block()
    block.step("BEGIN", "BEGIN")
    block.changed = True
    block.step("BEGIN", "BEGIN")
    done = block.step("ROLLBACK", "ROLLBACK")
    assert done is not None and "stays" in done.warning


def test_exact_numbers() -> None:
    """PostgreSQL's form of decimal numbers, there and back."""
    for text in ("0", "1", "-12345.678", "0.00001", "1E+20", "10000", "99999999999999999999999999999999999.5"):
        value = decimal.Decimal(text)
        assert decimal.Decimal(literal(numeric(value), NUMERIC, True).strip("()")) == value
        assert literal(numeric(value), NUMERIC, True).strip("()") == format(value, "f")


def test_answers_have_their_length() -> None:
    """A message says how long it is."""
    for message in (
        messages.ready("I"),
        messages.complete("SELECT 1"),
        messages.report(b"E", {"C": "42601", "M": "x"}),
    ):
        assert struct.unpack_from(">I", message, 1)[0] == len(message) - 1


def test_a_small_message_does_not_become_a_large_statement() -> None:
    """Neither by one value in many places, nor by a number that is all zeros, nor by more places than can be told."""
    with pytest.raises(BadInput, match="longer than"):
        bound("SELECT " + "$1," * 100, ["1" * 20_000])
    for weight in (32_767, -32_768):
        with pytest.raises(BadInput, match="zeros"):
            literal(struct.pack(">hhHHh", 1, weight, 0, 0, 1), NUMERIC, True)
    assert literal(struct.pack(">hhHHh", 1, 77, 0, 0, 1), NUMERIC, True) == "1" + "0" * 308
    with pytest.raises(BadInput, match="65535"):
        parameters("SELECT $65536")
