"""Arithmetic that the engine lacks or gets wrong. What is expected here, PostgreSQL 15 answers."""

from datetime import date, datetime
from typing import Any

import pyarrow as pa
import pytest
from msgspec.structs import replace

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.postgres.expression_types import Relations
from metasrv_frontend.core.postgres.parameter_types import parameter_types
from metasrv_frontend.core.postgres.parameters import FLOAT8
from metasrv_frontend.core.postgres.rows import title
from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql.text import statements
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from tests.core.frontend.test_query_engine import query

SECONDS = Table(1, "t", Schema(1, (Column("ts", "timestamp_s", ColumnRole.TIME),)), (), 1)
ROW = (
    "(SELECT 3 AS n, DATE '2024-01-31' AS d, TIMESTAMP(0) '2024-01-31' AS ts, "
    "TIMESTAMP '2024-01-03 01:30:20' - TIMESTAMP '2024-01-01' AS gap) AS one"
)


def result(sql: str) -> pa.Table:
    """All columns."""
    return QueryEngine(1 << 26).run(for_the_engine(replace(query(sql), tables=(SECONDS,))), {})


def answer(sql: str) -> list[Any]:
    """The first column."""
    return result(sql).column(0).to_pylist()


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("ts + n * INTERVAL '1 minute'", "2024-01-31 00:03"),
        ("ts - INTERVAL '1 hour 30 minutes' * (n - 1)", "2024-01-30 21:00"),
        ("ts + INTERVAL '1 day' + 7 / n * '5 min'::interval", "2024-02-01 00:10"),
        ("ts + 1.0 / n * INTERVAL '1' HOUR", "2024-01-31 00:20"),
        ("ts + '1.5' * INTERVAL '0 months 1 days 0.000000 seconds'", "2024-02-01 12:00"),
        ("ts + INTERVAL '1 month' * mod(n, 2)", "2024-02-29"),
        ("TIMESTAMP '1970-01-01' + 1700000001 * INTERVAL '1 second'", "2023-11-14 22:13:21"),
        ("d + 2 * INTERVAL '1 hour'", "2024-01-31 02:00"),
        ("d + INTERVAL '1 day' + (n || 'h')::interval", "2024-02-01 03:00"),
        ("INTERVAL '1 hour' + max(d)", "2024-01-31 01:00"),
        ("make_date(2024, 1, n) - INTERVAL '1 hour'", "2024-01-02 23:00"),
        ("d + (n / 2.0 || ' days')::interval", "2024-02-01 12:00"),
        ("d + ('1.5' || ' days')::interval", "2024-02-01 12:00"),
    ],
)
def test_an_interval_is_multiplied_and_added(value: str, expected: str) -> None:
    """A day keeps the hours that are added to it."""
    assert answer(f"SELECT {value} FROM {ROW}") == [datetime.fromisoformat(expected)]


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("sign(-n)", -1),
        ("10 * MOD(n + 4, mod(9, 5))", 30),
        ("ts + NULL * INTERVAL '1 day'", None),
        ("d + INTERVAL '1 day'", date(2024, 2, 1)),  # a column of days takes it
        ("d + (n || ' days')::interval", date(2024, 2, 3)),  # and so does a series of days
        ("least(greatest(gap, INTERVAL '1 hour'), INTERVAL '1 day')", pa.MonthDayNano([0, 0, 86_400 * 10**9])),
        ("extract(hour FROM ts + extract(minute FROM gap) * INTERVAL '1 minute')", 0),
        ("gap > ((n - 2) || ' days')::interval", True),
        ("gap > 2 * INTERVAL '1 day'", True),
        ("ts >= TIMESTAMP '2024-01-31' + 0.5 * INTERVAL '1 second'", False),
        ("extract(epoch FROM least(gap, INTERVAL '1 day'))", 86_400),
        ("extract(epoch FROM greatest(INTERVAL '1 day', gap, NULL))", 178_220),
        ("extract(day FROM gap)", 2),
        ("extract(hour FROM gap)::int", 1),
        ("date_part('minutes', gap)", 30),
        ("extract(second FROM gap)", 20),
        ("extract(hour FROM n * INTERVAL '12 hours')", 36),
    ],
)
def test_the_value_is_that_of_postgresql(value: str, expected: Any) -> None:
    """Of `sign` and `mod`, and where lengths of time are compared or taken apart."""
    assert answer(f"SELECT {value} FROM {ROW}") == [expected]


@pytest.mark.parametrize("name", ["stddev", "stddev_pop"])
def test_a_moving_deviation_of_equal_values_is_near_zero(name: str) -> None:
    """It was NaN, which is above every threshold of an alert."""
    rows = "(SELECT n, CASE WHEN n % 7 = 0 THEN n * 0.7 ELSE 0.1 END AS v FROM generate_series(1, 99) AS s (n)) AS r"
    found = answer(f"SELECT {name}(v) OVER (ORDER BY n ROWS 2 PRECEDING)::float8 FROM {rows} ORDER BY n")
    assert found[5::7] == pytest.approx([0] * 14, abs=1e-5)
    assert found[6] == pytest.approx({"stddev": 2.771281, "stddev_pop": 2.262742}[name])


def test_columns_keep_the_titles_of_their_functions() -> None:
    """Clients find them by these. Two that differ only in their windows are two columns."""
    spreads = "stddev(n) OVER (), stddev(n) OVER (ORDER BY n), abs(stddev(n) OVER ()), abs(stddev(n) OVER (ORDER BY n))"
    found = result(f"SELECT {spreads}, extract(hour FROM gap) FROM {ROW}")
    assert [*map(title, found.column_names)] == ["stddev", "stddev", "abs", "abs", "date_part"]
    assert found.schema.types[-1] == pa.int32()


def test_a_hyphen_in_a_text_is_no_difference_of_times() -> None:
    """No interval can be added to a text, of which the engine gives the minute."""
    assert answer("SELECT extract(minute FROM s) FROM (SELECT '2024-01-01 10:20:00' AS s) WHERE s <> 'eu-west'") == [20]


def test_the_least_of_two_intervals_may_be_a_month() -> None:
    """Not 30 days, which would end in March."""
    sql = "SELECT TIMESTAMP '2024-01-31' + least(i, INTERVAL '1 month') FROM (SELECT INTERVAL '1 year' AS i)"
    assert answer(sql) == [datetime.fromisoformat("2024-02-29")]


def test_a_day_is_made_a_time_once() -> None:
    """With a cast around each sum the engine would plan a long one for minutes."""
    asked = for_the_engine(query("SELECT current_date" + " + INTERVAL '1 hour'" * 3))
    assert asked.sql.count("TIMESTAMP") == 1


def test_a_product_that_means_nothing_is_left_to_the_engine() -> None:
    """Its side is neither an operand nor arithmetic."""
    with pytest.raises(QueryFailed):
        answer(f"SELECT ts AT TIME ZONE 'UTC' * INTERVAL '1 day' * 2 FROM {ROW}")


def test_a_parameter_times_an_interval_is_a_number() -> None:
    """asyncpg would refuse a number for a text."""
    read = statements("SELECT * FROM t WHERE ts > now() - $1 * INTERVAL '1 minute'")
    assert parameter_types(read, 1, Relations([SECONDS], [], Session())) == [FLOAT8]
