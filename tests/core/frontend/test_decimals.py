"""Decimal numbers are stored and compared with all their digits."""

import json
from decimal import Decimal

import pyarrow as pa
import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.fitting import fitting
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.results import records
from metasrv_frontend.core.session import Session, TableName
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.inserts import found_to_batch
from metasrv_frontend.core.sql.statements import InsertQuery
from metasrv_frontend.core.sql.values import column_array, plain_of
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from metasrv_frontend.query_engine.wire import Query

TIME = Column("ts", "timestamp_ns", ColumnRole.TIME)


def test_a_number_that_is_too_long_is_not_stored_as_another() -> None:
    """Arrow lets it wrap around at 128 bits: as a value, as what a query found, and as the tag of a line."""
    column, long = Column("d", "decimal(38,10)", ColumnRole.TAG), "70896851709592634048498586309"
    for text in (long, str(2**128 + 1)):
        with pytest.raises(BadValue, match="too many digits"):
            column_array([text], column, "UTC", 0)
    insert = InsertQuery(TableName("", "t"), ("d",), "")
    with pytest.raises(BadValue, match="too many digits"):
        found_to_batch(insert, pa.table({"d": [Decimal(long)]}), Schema(1, (column, TIME)), "UTC", 0)
    refusals = Refusals()
    rows = parse_lines(f"t,d={long} v=1 1\nt,d=1.5 v=1 2".encode(), "ns", 0, refusals)["t"]
    assert list(fitting(rows, (column, TIME), refusals).times_ns) == [2]
    fit = ["9" * 28 + "." + "9" * 10, "-1E-10", "0E-38"]
    assert column_array([*fit, "NULL"], column, "UTC", 0).to_pylist() == [*map(Decimal, fit), None]


@pytest.mark.parametrize(
    "text", ["1e-99999999", "0E-99999999", "1e+-99999999", "1e0xF0000000", pytest.param(f"0.{'0' * 10**7}1", id="long")]
)
def test_a_tiny_number_is_refused_and_does_not_end_the_process(text: str) -> None:
    """One such value or tag was a segmentation fault in Arrow."""
    column, refusals = Column("d", "decimal(10,2)", ColumnRole.TAG), Refusals()
    with pytest.raises(BadValue, match="too many digits"):
        column_array(["1e-2", "NULL", f"'{text}'"], column, "UTC", 0)
    rows = parse_lines(f"t,d={text} v=1 1\nt,d=150.0e-2 v=1 2".encode(), "ns", 0, refusals)["t"]
    assert list(fitting(rows, (column, TIME), refusals).times_ns) == [2]


def test_no_more_places_are_dropped_than_arrow_can() -> None:
    """It has powers of ten for 38 of them."""
    column = Column("d", "decimal(10,2)", ColumnRole.FIELD)
    assert column_array(["'0e-40'"], column, "UTC", 0).to_pylist() == [0]
    with pytest.raises(BadValue, match="too many digits behind its point"):
        column_array(["'0e-41'"], column, "UTC", 0)


def test_a_decimal_is_compared_with_the_number_that_is_written() -> None:
    """The engine reads 8.2 as a float, and makes 8.199999999999999 of that. Beside a float it stays one."""
    table = Table(1, "t", Schema(1, (TIME, Column("d", "decimal(18,2)", ColumnRole.FIELD))), (), 1)
    values = [Decimal("-8.20"), Decimal("8.20"), Decimal("1234567890123456.01")]
    rows = pa.record_batch(
        [pa.array(range(3), pa.timestamp("ns")), pa.array(values, pa.decimal128(18, 2))], ["ts", "d"]
    )
    right = {
        "d = 8.2": [1], "d > 8.2": [2], "(-8.2) >= t.d": [0], "d <> 82e-1": [0, 2], "d < 8.201": [0, 1],
        "d IN (1, 1234567890123456.01)": [2], "d NOT BETWEEN -8.2 AND 8.2": [2], "abs(d) = 8.2": [0, 1],
        "CAST(d AS DOUBLE) / 3 > 0.1": [1, 2], "CAST(d AS DOUBLE) = 8.2": [1],
    }  # fmt: skip
    columns = ", ".join(f"{condition} AS c{n}" for n, condition in enumerate(right))
    query = for_the_engine(Query(f"SELECT {columns} FROM t", (table,), Session()))
    found = QueryEngine(1 << 26).run(query, {1: [[rows]]})
    for (condition, places), column in zip(right.items(), found.columns, strict=True):
        assert [n for n, holds in enumerate(column.to_pylist()) if holds] == places, condition


def test_a_hexadecimal_number_is_not_stored_as_another() -> None:
    """Arrow takes it for the bits of an integer: this one was -1."""
    column, refusals = Column("n", "int32", ColumnRole.TAG), Refusals()
    with pytest.raises(BadValue, match="decimal digits"):
        column_array(["'+0xFFFFFFFF'"], column, "UTC", 0)
    rows = parse_lines(b"t,n=0xFFFFFFFF v=1 1\nt,n=-1 v=1 2", "ns", 0, refusals)["t"]
    assert list(fitting(rows, (column, TIME), refusals).times_ns) == [2]


def test_a_float_is_stored_as_the_decimal_that_it_is_shown_as() -> None:
    """As by `INSERT ... SELECT 1234567890.12`. Digits that the column does not have are rounded."""
    given = [1234567890.12, -1.5e20, 1e-10, 0.12345678906, 1e-50, None]
    stored = ["1234567890.12", "-1.5e20", "1e-10", "0.1234567891", "0"]
    schema = Schema(1, (Column("d", "decimal(38,10)", ColumnRole.TAG), TIME))
    found = pa.table({"d": given, "ts": range(len(given))})
    batch = found_to_batch(InsertQuery(TableName("", "t"), ("d", "ts"), ""), found, schema, "UTC", 0)
    assert batch["d"].to_pylist() == [*map(Decimal, stored), None]


def test_small_numbers_are_written_without_an_exponent() -> None:
    """The zero of a plain DECIMAL was 0E-10: in answers as JSON, and in a column of text that it was put into."""
    texts = ["0.0000000000", "-0.0000000100", None, "1.5000000000", "0.0000000000"]
    found = pa.table({"d": pa.array(texts).cast(pa.decimal128(38, 10))})
    assert json.loads(records(found))["records"]["rows"] == [[text] for text in texts]
    assert [plain_of(one) for one in found["d"]] == ["NULL" if text is None else f"'{text}'" for text in texts]
    insert = InsertQuery(TableName("", "t"), ("d", "ts"), "")
    schema = Schema(1, (Column("d", "string", ColumnRole.FIELD), TIME))
    timed = found.append_column("ts", pa.array(range(5), pa.timestamp("ns")))
    assert found_to_batch(insert, timed, schema, "UTC", 0)["d"].to_pylist() == texts
