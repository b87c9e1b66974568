"""A time that is compared with one of a coarser unit."""

import pyarrow as pa
import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.session import Session
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.wire import Query

COLUMNS = (
    Column("word", "string", ColumnRole.TAG),
    Column("ts", "timestamp_s", ColumnRole.TIME),
    Column("fine", "timestamp_ns", ColumnRole.FIELD),
)
TABLE = Table(1, "t", Schema(1, COLUMNS), (), 1)
HALF, BEFORE = "'1970-01-01T00:00:00.5Z'", "'1969-12-31T23:59:59.5Z'"
ROWS = pa.record_batch({
    "word": [HALF.strip("'"), "1970-01-01T00:00:00.50Z", "a"],
    "ts": pa.array([-1, 0, 1], pa.timestamp("s")),
    "fine": pa.array([499_999_999, 500_000_000, None], pa.timestamp("ns")),
})  # fmt: skip


@pytest.mark.parametrize("zone", ["UTC", "Europe/Oslo"])
def test_it_is_not_cut_to_the_unit_of_the_column(zone: str) -> None:
    """Of the rows a second before 1970, at its beginning and a second later, each condition finds the right ones."""
    right = {
        f"ts < {HALF}": [-1, 0], f"{HALF} <= ts": [1], f"ts > {BEFORE}": [0, 1], f"ts <= {BEFORE}": [-1],
        f"ts = {HALF}": [], f"ts <> {BEFORE}": [-1, 0, 1], "ts >= to_timestamp_millis(500)": [1],
        f"ts /* so */ NOT BETWEEN {HALF} AND now()": [-1, 0], f"ts IN ({HALF}, '1970-01-01T00:00:01Z')": [1],
        "fine >= to_timestamp_millis(500)": [0], f"word = {HALF}": [-1],
        f"ts BETWEEN to_timestamp_nanos({-(1 << 63)}) AND to_timestamp_nanos({(1 << 63) - 1})": [-1, 0, 1],
        f"ts < coalesce({HALF}::timestamptz, now())": [-1, 0],
    }  # fmt: skip
    columns = ", ".join(f"{condition} AS c{n}" for n, condition in enumerate(right))
    query = Query(f"SELECT {columns} FROM t", (TABLE,), Session(zone=zone))
    found = QueryEngine(1 << 26).run(query, {1: [[ROWS]]})
    for (condition, seconds), column in zip(right.items(), found.columns, strict=True):
        assert [n - 1 for n, holds in enumerate(column.to_pylist()) if holds] == seconds, condition


def test_it_still_bounds_what_is_read() -> None:
    """The engine brings it to the unit of the column before regions and files are chosen."""
    sql = f"SELECT ts FROM t WHERE ts >= {HALF} AND ts < now()"
    needs, split, _ = QueryEngine(1 << 26).plan(Query(sql, (TABLE,), Session()))
    assert (needs[1].from_ns, needs[1].to_ns < 1 << 62, bool(split.parts)) == (10**9, True, True)
