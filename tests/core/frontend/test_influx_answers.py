"""SELECTs of InfluxQL, through the engine: the numbers and names are those that InfluxDB 1 gives."""

import re
from typing import Any

import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.influx_results import Room, series_of, shown
from metasrv_frontend.core.influxql import Selection, statements
from metasrv_frontend.core.samples import STALE, VALUE
from metasrv_frontend.core.session import Session
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.wire import Query

COLUMNS = (
    Column("ts", "timestamp_ns", ColumnRole.TIME),
    Column("used", "int64", ColumnRole.FIELD),
    Column("used_percent", "float64", ColumnRole.FIELD),
)
TABLE = Table(1, "m", Schema(1, COLUMNS), (), 1)
ROWS = pa.record_batch({
    "ts": pa.array([second * 10**9 for second in (-1, 1, 2, 6)], pa.timestamp("ns")),
    "used": [1, 2, None, 8],
    "used_percent": [1.0, 2.0, 10.0, 100.0],
})  # fmt: skip
TAGGED_COLUMNS = (Column("host", "string", ColumnRole.TAG), Column("up", "bool", ColumnRole.FIELD))
TAGGED = Table(1, "m", Schema(1, (*COLUMNS[:2], *TAGGED_COLUMNS)), (), 1)
TAGGED_ROWS = pa.record_batch({
    "ts": pa.array([second * 10**9 for second in (1, 1, 1, 5, 5, 5, 9 * 10**9)], pa.timestamp("ns")),
    "used": [1, 4, 2, 8, 32, 16, 64],
    "host": ["a", "b", "é", "a", "b", "x\ny", "<"],
    "up": [True] * 7,
})  # fmt: skip


def one_series(q: str, table: Table, rows: pa.RecordBatch) -> dict[str, Any]:
    """With times in seconds."""
    select = Selection(statements(q)[0].rest).select(table)
    engine = QueryEngine(1 << 26)
    found = engine.run(Query(select.sql, (table,), Session()), {1: [[rows]]})
    frame = engine.run(Query(select.frame_sql, (), Session()), {}) if select.frame_sql else None
    (series,) = series_of(select, found, frame, 10**9, Room(1_000_000))
    return series


def ask(q: str, table: Table = TABLE, rows: pa.RecordBatch = ROWS) -> dict[str, list[Any]]:
    """The columns of the one series."""
    series = one_series(q, table, rows)
    return dict(zip(series["columns"], map(list, zip(*series["values"], strict=True)), strict=True))


def test_arithmetic() -> None:
    """Whole numbers are divided with a fraction, and a spread is one value to what stands around it."""
    assert ask("SELECT used / 4 AS v FROM m")["v"] == [0.25, 0.5, 2.0]
    found = ask("SELECT 100 * min(used) / max(used) AS part, spread(used) * 2 AS twice FROM m")
    assert (found["part"], found["twice"]) == ([12.5], [14])


def test_a_name_gets_a_number_only_where_it_is_taken() -> None:
    """Not where another one begins with it."""
    assert [*ask("SELECT used_percent, used, used FROM m")] == ["time", "used_percent", "used", "used_1"]
    twice = ask("SELECT moving_average(used, 2), moving_average(used, 3) FROM m")
    assert [*twice] == ["time", "moving_average", "moving_average_1"]


def test_a_given_name_stays_with_its_column() -> None:
    """An earlier column took it, so a client read the wrong values under that name."""
    found = ask("SELECT max(used), max(used_percent) AS max FROM m")
    assert (found["max"], found["max_1"]) == ([100.0], [8])


def test_an_epoch_is_cut_towards_1970() -> None:
    """Earlier times were one unit less than those of InfluxDB."""
    assert [shown(time_ns, 1_000) for time_ns in (-1_500, -1_000, -1, 1_500)] == [-1, -1, 0, 1]


def test_only_time_itself_is_left_out_of_the_columns() -> None:
    """A column that is called so, or nearly so, was left out, too."""
    assert [*ask('SELECT time, TIME, time AS t, used AS "Time", used AS "time" FROM m')] == ["time", "Time", "time_1"]


def test_a_number_fills_also_without_steps() -> None:
    """A count of 0 was null."""
    found = ask("SELECT count(used), 1 + sum(used) AS v, sum(used_percent) FROM m WHERE time = 2s fill(0)")
    assert (found["count"], found["v"], found["sum"]) == ([0], [1], [10.0])
    assert ask("SELECT sum(used) % count(used) AS v FROM m fill(0)")["v"] == [2]


def test_a_field_with_the_name_of_a_function_leaves_no_gap() -> None:
    """The step at 2 has `max` and no `used`."""
    table = Table(1, "m", Schema(1, (*COLUMNS[:2], Column("max", "float64", ColumnRole.FIELD))), (), 1)
    rows = ROWS.rename_columns(["ts", "used", "max"])
    assert ask("SELECT difference(max(used)) FROM m GROUP BY time(2s)", table, rows)["difference"] == [1, 6]


def test_a_percentile_is_one_of_the_values() -> None:
    """That of the nearest rank, and no estimate between two."""
    found = ask(
        "SELECT percentile(used_percent, 75) AS a, percentile(used, 50) AS b, percentile(used, 100) AS c FROM m"
    )
    assert (found["a"], found["b"], found["c"]) == ([10.0], [2], [8])


def test_each_column_is_filled_by_itself() -> None:
    """Also in a step where another column has a value."""
    steps = "SELECT sum(used) AS v, sum(used_percent) FROM m WHERE time > 0 AND time < 8s GROUP BY time(2s) fill({})"
    for fill, values in [("-1", [2, -1, -1, 8]), ("previous", [2, 2, 2, 8]), ("linear", [2, 4, 6, 8])]:
        assert ask(steps.format(fill))["v"] == values, fill


def test_steps_are_filled_up_to_the_bounds() -> None:
    """With a count of 0. What has no end lasts until now."""
    found = ask("SELECT count(used), sum(used) FROM m WHERE time >= 3s AND time < 10s GROUP BY time(2s)")
    assert found == {"time": [2, 4, 6, 8], "count": [0, 0, 1, 0], "sum": [None, None, 8, None]}
    found = ask("SELECT sum(used) FROM m WHERE time > 5s AND time <= 8s GROUP BY time(2s) ORDER BY time DESC")
    assert found["time"] == [8, 6, 4]
    assert ask("SELECT sum(used) FROM m WHERE time > 0 GROUP BY time(1000w)")["sum"][:3] == [10, None, None]


def test_functions_are_filled_before_arithmetic() -> None:
    """The step at 2 has no `used`, and that at 4 has no row."""
    steps = "SELECT {} AS v FROM m WHERE time > 0 AND time < 8s GROUP BY time(2s) fill(0)"
    assert ask(steps.format("100 - sum(used)"))["v"] == [98, 100, 100, 92]
    assert ask(steps.format("sum(used) + sum(used_percent)"))["v"] == [4, 10, 0, 108]
    assert ask(steps.format("sum(used) / sum(used_percent)"))["v"] == [1, 0, 0, 0.08]


def test_a_step_begins_before_its_rows() -> None:
    """Also before 1970."""
    found = ask("SELECT sum(used) FROM m GROUP BY time(4s)")
    assert found == {"time": [-4, 0, 4], "sum": [1, 2, 8]}


@pytest.mark.parametrize("offset", ["-1s", "-5s", "+3s", "3s"])
def test_an_offset_may_have_a_sign(offset: str) -> None:
    """A step begins so much earlier, also one that is filled in."""
    found = ask(f"SELECT sum(used) FROM m WHERE time < 8s GROUP BY time(4s, {offset})")
    assert found == {"time": [-1, 3, 7], "sum": [3, 8, None]}


def test_regions_work_out_the_steps_of_a_panel() -> None:
    """So a row for each step travels, and not each row."""
    select = Selection(statements("SELECT mean(used) FROM m WHERE time > now() - 1h GROUP BY time(1m)")[0].rest)
    _, split, _ = QueryEngine(1 << 26).plan(Query(select.select(TABLE).sql, (TABLE,), Session()))
    assert [bool(part.merge) for part in split.parts] == [True], split.why


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("host = 'a' OR host = 'b' AND time > 2s", 40),
        ("time > 2s AND host = 'a' OR host = 'b'", 40),
        ("""("host"::tag = 'a' OR "host"::tag = 'b') AND time >= 2000ms and time <= 6000ms""", 40),
        ("(time < 2s OR host = 'a') AND (time > 0) OR used::float = 2 AND host != 'a'", 3),
        (r"host = 'x\ny'", 16), ("_name = 'm' AND host = 'a'", 9),
        (r"host =~ /^[\w.]$/", 45), (r"host !~ /\b/", 66), (r"host =~ /\<|\S\s/", 80),
    ],
)  # fmt: skip
def test_conditions(condition: str, expected: int) -> None:
    """A bound of time holds on both sides of an OR. The letters of a pattern are those of ASCII."""
    assert ask(f"SELECT sum(used) FROM m WHERE {condition}", TAGGED, TAGGED_ROWS)["sum"] == [expected]


def test_of_points_at_one_time_the_greatest_is_first_and_last() -> None:
    """What stands beside it is of that point. A column has the name of its function in lower case."""
    for function, value in ("first", 4), ("last", 32):
        found = ask(f"SELECT {function.upper()}(used), host FROM m WHERE time < 9s", TAGGED, TAGGED_ROWS)
        assert (found[function], found["host"]) == ([value], ["b"])


def test_a_tag_that_no_row_has_is_empty() -> None:
    """A dashboard names its series by it."""
    assert one_series("SELECT sum(used) FROM m GROUP BY rack", TABLE, ROWS)["tags"] == {"rack": ""}


def test_steps_end_now() -> None:
    """One point of a wrong clock would make more steps than an answer may have."""
    found = ask("SELECT sum(used) FROM m WHERE time > 0 GROUP BY time(10s) fill(none)", TAGGED, TAGGED_ROWS)
    assert found["sum"] == [63]


def test_the_end_of_a_series_of_prometheus_is_no_point() -> None:
    """Its NaN made a mean null, and `max` forget the values before it. Regions still work out the steps."""
    table = Table(1, "m", Schema(1, (COLUMNS[0], Column(VALUE, "float64", ColumnRole.FIELD))), (), 1)
    rows = pa.record_batch({"ts": pa.array([1, 2, 3, 4], pa.timestamp("ns")), VALUE: [9.0, STALE, 5.0, STALE]})
    q = f"SELECT max({VALUE}), mean({VALUE}), count({VALUE}) FROM m GROUP BY time(1m)"
    assert ask(q, table, rows) == {"time": [0], "max": [9], "mean": [7], "count": [2]}
    assert ask(f"SELECT last({VALUE}) FROM m", table, rows)["last"] == [5]
    renamed = Table(1, "m", Schema(1, (COLUMNS[0], Column("v", "float64", ColumnRole.FIELD, stored=VALUE))), (), 1)
    assert ask("SELECT mean(v) FROM m", renamed, rows.rename_columns(["ts", "v"]))["mean"] == [7]
    sql = Selection(statements(q)[0].rest).select(table).sql
    _, split, _ = QueryEngine(1 << 26).plan(Query(sql, (table,), Session()))
    assert [bool(part.merge) for part in split.parts] == [True], split.why


def test_a_measurement_may_be_a_variable_of_grafana() -> None:
    """Its builder writes that as a pattern."""
    for name, parts in ((r"/^disk\.io\/s$/", ["disk.io/s"]), ('"autogen"./^cpu$/', ["autogen", "cpu"])):
        assert Selection(statements(f"SELECT v FROM {name} WHERE v / 2 > 4 / 2")[0].rest).measurement == parts


def test_nothing_lies_between_two_truths() -> None:
    """They are no numbers to fill(linear)."""
    found = ask("SELECT last(up) FROM m WHERE time < 6s GROUP BY time(2s) fill(linear)", TAGGED, TAGGED_ROWS)
    assert found["last"] == [True, None, True]


@pytest.mark.parametrize(
    ("q", "said"),
    [
        ("SELECT used FROM m GROUP BY time(2s)", "needs a function"),
        ("SELECT derivative(mean(used)) FROM m", "add GROUP BY time"),
        ("SELECT used_percent::integer FROM m", "::integer"),
        ("SELECT used AS a + 1 FROM m", "a comma or FROM"),
        ("SELECT used FROM other, m", "several measurements"),
        *((f"SELECT used FROM /{one}/", "spell out one name") for one in ("m", "^(m|n)$", "^m.$", r"^\w$", r"^m\$")),
        ("SELECT * * 2 FROM m", "not known here"),
        ("SELECT percentile(used) FROM m", ", is expected"),
        ("SELECT used FROM m WHERE time != 1s", "time cannot be compared"),
        ("SELECT used FROM m WHERE used = 1) OR (used = 2", "AND or OR"),
        pytest.param("SELECT used FROM m WHERE " + "(" * 5_000, "too deep", id="many brackets"),
    ],
)
def test_what_would_be_answered_wrongly_is_refused(q: str, said: str) -> None:
    """With what to do about it."""
    with pytest.raises(BadInput, match=said):
        ask(q)


@pytest.mark.parametrize(
    ("q", "said"),
    [
        ("SELECT derivative(*) FROM m", "derivative() of several fields is not known here: name each"),
        ("SELECT mean(*) FROM m", "mean() of several fields is not known here: name each"),
        ("SELECT max(/us/) FROM m", "max() of several fields"),
        ("SELECT count(*) AS n FROM m", "may stand as the one column, without AS"),
        ("SELECT /us/ FROM m", "name each field"),
        ("SELECT /^us.*$/ FROM m", "name each field"),
        ("SELECT used, /^us/ FROM m", "name each field"),
        ("SELECT max(/^us/) FROM m", "max() of several fields"),
        ("SELECT DISTINCT used FROM m", "DISTINCT is not known here"),
        ('SELECT count(DISTINCT "used") FROM m', "DISTINCT is not known here"),
        ("SELECT count(distinct(used)) FROM m", "distinct() within count() is not known here: ask in SQL"),
        ("SELECT cumulative_sum(integral(used)) FROM m GROUP BY time(1h)", "integral() within cumulative_sum()"),
        ("SELECT mean(host) FROM m", "mean() takes numbers, and 'host' is a tag: name a field"),
        ("SELECT difference(up) FROM m", "difference() takes numbers, and 'up' is a bool"),
        ("SELECT sum(v) FROM (SELECT max(used) AS v FROM m)", "a subquery is not known"),
    ],
)
def test_a_column_that_is_not_translated_is_told_what_to_write(q: str, said: str) -> None:
    """The first found nothing, without an error. The others got the words of a parser, or of the engine."""
    with pytest.raises(BadInput, match=re.escape(said)):
        ask(q, TAGGED, TAGGED_ROWS)
