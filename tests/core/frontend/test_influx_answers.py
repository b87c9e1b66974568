"""SELECTs of InfluxQL, through the engine: the numbers and names are those that InfluxDB 1 gives."""

from typing import Any

import pyarrow as pa

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.influx_results import series_of
from metasrv_frontend.core.influxql import Selection, statements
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


def ask(q: str) -> dict[str, list[Any]]:
    """The columns of the one series, with times in seconds."""
    select = Selection(statements(q)[0].rest).select(TABLE)
    engine = QueryEngine(1 << 26)
    found = engine.run(Query(select.sql, (TABLE,), Session()), {1: [[ROWS]]})
    frame = engine.run(Query(select.frame_sql, (), Session()), {}) if select.frame_sql else None
    (series,) = series_of(select, found, frame, 10**9)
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


def test_regions_work_out_the_steps_of_a_panel() -> None:
    """So a row for each step travels, and not each row."""
    select = Selection(statements("SELECT mean(used) FROM m WHERE time > now() - 1h GROUP BY time(1m)")[0].rest)
    _, split, _ = QueryEngine(1 << 26).plan(Query(select.select(TABLE).sql, (TABLE,), Session()))
    assert [bool(part.merge) for part in split.parts] == [True], split.why
