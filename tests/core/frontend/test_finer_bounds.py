"""A time that is compared with one of a coarser unit."""

import pyarrow as pa
import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.finer_bounds import with_exact_bounds
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.wire import Query
from tests.core.frontend.test_query_engine import ask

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


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="DataFusion 55 cuts the finer time to the other's unit")
def test_a_bound_finer_than_its_column() -> None:
    """The engine's own fault, told in docs/frontend.md: half a second is later than none."""
    rows = "(VALUES (to_timestamp_seconds(0))) AS t (ts)"
    assert ask(f"SELECT ts FROM {rows} WHERE ts < '1970-01-01 00:00:00.5'").num_rows == 1


@pytest.mark.parametrize("zone", ["UTC", "Europe/Oslo"])
def test_it_is_written_so_that_the_engine_gets_it_right(zone: str) -> None:
    """Of the rows a second before 1970, at its beginning and a second later, each condition finds the right ones."""
    right = {
        f"ts < {HALF}": [-1, 0], f"{HALF} <= ts": [1], f"ts > {BEFORE}": [0, 1], f"ts <= {BEFORE}": [-1],
        f"ts = {HALF}": [], f"ts <> {BEFORE}": [-1, 0, 1], "ts >= to_timestamp_millis(500)": [1],
        f"ts /* so */ NOT BETWEEN {HALF} AND now()": [-1, 0], f"ts IN ({HALF}, '1970-01-01T00:00:01Z')": [1],
        "fine >= to_timestamp_millis(500)": [0], f"word = {HALF}": [-1],
        f"ts BETWEEN to_timestamp_nanos({-(1 << 63)}) AND to_timestamp_nanos({(1 << 63) - 1})": [-1, 0, 1],
    }  # fmt: skip
    columns = ", ".join(f"{condition} AS c{n}" for n, condition in enumerate(right))
    query = Query(with_exact_bounds(f"SELECT {columns} FROM t", [TABLE]), (TABLE,), Session(zone=zone))
    found = QueryEngine(1 << 26).run(query, {1: [[ROWS]]})
    for (condition, seconds), column in zip(right.items(), found.columns, strict=True):
        assert [n - 1 for n, holds in enumerate(column.to_pylist()) if holds] == seconds, condition


def test_it_still_bounds_what_is_read() -> None:
    """The engine works out what was added before regions and files are chosen."""
    sql = with_exact_bounds(f"SELECT ts FROM t WHERE ts >= {HALF} AND ts < now()", [TABLE])
    needs, split, _ = QueryEngine(1 << 26).plan(Query(sql, (TABLE,), Session()))
    assert (needs[1].from_ns, needs[1].to_ns < 1 << 62, bool(split.parts)) == (10**9, True, True)


def test_it_does_not_grow_without_end() -> None:
    """What is compared is written several times for each bound."""
    with pytest.raises(Unsupported, match="give them in its unit"):
        with_exact_bounds(f"SELECT {'c' * 20_000} IN ({', '.join([HALF] * 100)}) FROM t", [TABLE])


def test_the_present_is_finer_than_seconds_alone() -> None:
    """Beside milliseconds the query stays as it is."""
    sql = "SELECT ts FROM t WHERE ts < now() - INTERVAL '1 hour'"
    finer = Table(1, "t", Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),)), (), 1)
    assert with_exact_bounds(sql, [finer]) == sql != with_exact_bounds(sql, [TABLE])
