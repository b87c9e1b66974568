"""Decimal numbers are stored and compared with all their digits."""

from decimal import Decimal

import pyarrow as pa
import pytest

from groundwork.core.table import Column, ColumnRole, Schema
from metasrv_frontend.core.fitting import fitting
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.inserts import found_to_batch
from metasrv_frontend.core.sql.statements import InsertQuery
from metasrv_frontend.core.sql.values import column_array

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
