"""GreptimeDB's RANGE ... ALIGN, as its documentation shows it, run as the ordinary SQL that it becomes."""

import pyarrow as pa
import pytest
from datafusion import SessionContext

from groundwork.core.table import Column, ColumnRole, Schema
from metasrv_frontend.core.sql.aligned import Aligned
from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.text import statements

SCHEMA = Schema(
    1,
    (
        Column("ts", "timestamp_ms", ColumnRole.TIME),
        Column("host", "string", ColumnRole.TAG),
        Column("val", "int64", ColumnRole.FIELD),
    ),
)
ROWS = pa.table(
    {
        "ts": pa.array([0, 15_000, 0, 15_000], pa.timestamp("ms")),
        "host": ["a", "a", "b", "b"],
        "val": [0, 6, 6, 12],
    }
)
SPARSE = "SELECT ts, host, min(val) RANGE '5s'{} AS v FROM host ALIGN '5s'{} ORDER BY host, ts"


def found(sql: str, zone: str = "UTC") -> list[tuple[object, ...]]:
    """The rows, with times as seconds."""
    session = SessionContext()
    session.register_record_batches("host", [ROWS[::-1].to_batches()])
    (statement,) = statements(sql)
    table = session.sql(Aligned(statement).sql(SCHEMA, zone)).to_arrow_table()
    seconds = table.column("ts").cast(pa.int64()).to_numpy() // 1000 if "ts" in table.column_names else []
    columns = [seconds.tolist() if name == "ts" else table[name].to_pylist() for name in table.column_names]
    return list(zip(*columns, strict=True))


@pytest.mark.parametrize(
    ("fill", "a", "b"),
    [
        ("", {0: 0, 15: 6}, {0: 6, 15: 12}),
        (" FILL NULL", {0: 0, 5: None, 10: None, 15: 6}, {0: 6, 5: None, 10: None, 15: 12}),
        (" FILL PREV", {0: 0, 5: 0, 10: 0, 15: 6}, {0: 6, 5: 6, 10: 6, 15: 12}),
        (" FILL LINEAR", {0: 0, 5: 2, 10: 4, 15: 6}, {0: 6, 5: 8, 10: 10, 15: 12}),
        (" FILL 6", {0: 0, 5: 6, 10: 6, 15: 6}, {0: 6, 5: 6, 10: 6, 15: 12}),
        (" FILL -1", {0: 0, 5: -1, 10: -1, 15: 6}, {0: 6, 5: -1, 10: -1, 15: 12}),
    ],
)
def test_steps_without_rows(fill: str, a: dict[int, int | None], b: dict[int, int | None]) -> None:
    """Behind an aggregate, or behind ALIGN for all."""
    rows = [(at, host, value) for host, values in (("a", a), ("b", b)) for at, value in values.items()]
    assert found(SPARSE.format(fill, "")) == found(SPARSE.format("", fill)) == rows


@pytest.mark.parametrize(
    ("sql", "rows"),
    [
        # A span of two steps: each row counts in both.
        ("SELECT ts, max(val) RANGE '10s' FROM host ALIGN '5s' BY () ORDER BY ts",
         [(-5, 6), (0, 6), (10, 12), (15, 12)]),
        ("SELECT ts, host, max(val) RANGE '5s', sum(val) RANGE (INTERVAL '20 seconds') FROM host "
         "WHERE host = 'a' ALIGN '5s' BY (host) ORDER BY ts DESC LIMIT 3",
         [(15, "a", 6, 6), (10, "a", None, 6), (5, "a", None, 6)]),
        ("SELECT ts, round(2.0 * min(val) RANGE '1m') x, (max(val) - min(val)) RANGE '1m' "
         "FROM public.host ALIGN '1 minute' BY ()",
         [(0, 0.0, 12)]),
        ("SELECT host, first_value(val) RANGE '1d', last_value(val) RANGE '1d' FROM host ALIGN '1d' ORDER BY host",
         [("a", 0, 6), ("b", 6, 12)]),
        ("SELECT (first_value(val) - last_value(val)) RANGE '1d' FROM host WHERE host = 'a' ALIGN '1d'", [(-6,)]),
        ("SELECT bit_or(val) RANGE ('5s'::INTERVAL), max(val) RANGE (INTERVAL '0 months 1 days') FROM host "
         "ALIGN '1d' BY ()", [(6, 12)]),
        ("SELECT ts, count(*) RANGE '10s' FROM host ALIGN '1d' TO '1970-01-01T00:00:10' BY ()", [(10, 2)]),
        ("SELECT ts, count(*) RANGE '1d' FROM host ALIGN '1d' TO '1970-01-01T00:00:00+08:00' BY ()", [(-28_800, 4)]),
    ],
)  # fmt: skip
def test_spans_and_steps(sql: str, rows: list[tuple[object, ...]]) -> None:
    """Where steps begin, which rows count, and what may stand around an aggregate."""
    assert found(sql) == rows


def test_days_of_a_zone() -> None:
    """Without TO a day begins at midnight of the session's zone."""
    assert found("SELECT ts, count(*) RANGE '1d' FROM host ALIGN '1d' BY ()", "Asia/Shanghai") == [(-28_800, 4)]
    for zone, begins in ("Europe/London", 0), ("Asia/Singapore", -28_800), ("Australia/Sydney", -36_000):
        assert found("SELECT ts, count(*) RANGE '1d' FROM host ALIGN '1d' BY ()", zone) == [(begins, 4)], zone


@pytest.mark.parametrize(
    ("sql", "why"),
    [
        ("SELECT ts, min(val) RANGE '5s' FROM host h ALIGN '5s'", "one table"),
        ("WITH a AS (SELECT 1) SELECT ts, min(val) RANGE '5s' FROM host ALIGN '5s'", "a query by itself"),
        ("SELECT ts, min(val) FROM host ALIGN '5s'", "an aggregate with a RANGE"),
        ("SELECT ts, min(val) RANGE 5 FROM host ALIGN '5s'", "a length of time"),
        ("SELECT ts, min(val) RANGE '5 moons' FROM host ALIGN '5s'", "no length of time"),
        ("SELECT ts, min(val) RANGE '1d' FROM host ALIGN '1s'", "at most 1,000 steps"),
        ("SELECT ts, min(val) RANGE '5s' FILL FROM host ALIGN '5s'", "FILL takes"),
        ("SELECT ts, min(val) RANGE '5s' FROM host ALIGN '5s' TO", "a time in quotes"),
        ("SELECT ts, min(val) RANGE '5s' FROM host ALIGN '5s' TO NOW", "a time in quotes"),
        ("SELECT ts, min(val) RANGE '5s' FROM host ALIGN '5s' BY (length(host))", "takes columns"),
        ("SELECT ts, min(val) RANGE '5s' FROM host ALIGN '5s' TO 'noon'", "noon"),
        ("SELECT ts, min(val) RANGE '5s' FROM host ALIGN '5s' NOW", "'NOW' is not expected"),
        ("SELECT round(avg(val)) RANGE '5s', max(val) RANGE '9s' FROM host ALIGN '5s'", "needs the longest RANGE"),
        ("SELECT min(val) RANGE (INTERVAL '1 hour' / 4) FROM host ALIGN '1h'", "a length of time"),
        ("SELECT min(val) RANGE '1d' FROM host ALIGN '1M1d'", "no one length"),
        ("SELECT ts, (min(val)) RANGE '5s', max(val) RANGE '9s' FROM host ALIGN '5s'", "needs the longest RANGE"),
    ],
)
def test_refused(sql: str, why: str) -> None:
    """By name."""
    with pytest.raises(SqlSyntax, match=why):
        found(sql)
