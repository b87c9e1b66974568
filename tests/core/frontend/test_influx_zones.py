"""The tz() of InfluxQL, through the engine: steps follow the clocks of a zone."""

from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import Any
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.influx_results import FILLED_MAX, Room, series_of
from metasrv_frontend.core.influx_zones import _history
from metasrv_frontend.core.influxql import Selection, statements
from metasrv_frontend.core.session import Session
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.wire import Query

COLUMNS = (Column("ts", "timestamp_s", ColumnRole.TIME), Column("v", "int64", ColumnRole.FIELD))
TABLE = Table(1, "m", Schema(1, COLUMNS), (), 1)
BERLIN, SAO_PAULO, LORD_HOWE = "Europe/Berlin", "America/Sao_Paulo", "Australia/Lord_Howe"
NOW_NS = 1_800_000_000 * 10**9


def around(day: str, every_s: int = 900) -> range:
    """Nine days to each side, in seconds."""
    middle_s = int(datetime.fromisoformat(f"{day}T00:00:00Z").timestamp())
    return range(middle_s - 9 * 86_400, middle_s + 9 * 86_400, every_s)


def ask(q: str, times_s: range, epoch_ns: int = 0) -> list[list[Any]]:
    """The rows of the answer, where each of these times has the value 1."""
    rows = pa.record_batch({"ts": pa.array(times_s, pa.timestamp("s")), "v": [1] * len(times_s)})
    select, engine = Selection(statements(q)[0].rest).select(TABLE, NOW_NS), QueryEngine(1 << 26)
    found = engine.run(Query(select.sql, (TABLE,), Session(), present_ns=NOW_NS), {1: [[rows]]})
    frame = engine.run(Query(select.frame_sql, (), Session(), present_ns=NOW_NS), {}) if select.frame_sql else None
    (series,) = series_of(select, found, frame, epoch_ns, Room(1_000_000))
    return series["values"]


@pytest.mark.parametrize(
    ("zone", "step", "since", "hours"),
    [
        (BERLIN, "1d", "2018-03-25", {"00:00:00+01:00": 23, "00:00:00+02:00": 24}),
        (BERLIN, "1d", "2018-10-28", {"00:00:00+02:00": 25, "00:00:00+01:00": 24}),
        (BERLIN, "1h", "2018-10-28T00:00:00Z", {"02:00:00+02:00": 1, "02:00:00+01:00": 1}),
        (BERLIN, "2h", "2018-10-28T00:00:00Z", {"02:00:00+02:00": 3, "04:00:00+01:00": 2}),
        (SAO_PAULO, "1d", "2018-11-03", {"00:00:00-03:00": 24, "01:00:00-02:00": 23}),
        (LORD_HOWE, "1h", "2018-04-01 01:00:00", {"01:00:00+11:00": 1.5, "02:00:00+10:30": 1}),
        (LORD_HOWE, "1h", "2018-10-07 01:00:00", {"01:00:00+10:30": 1, "02:30:00+11:00": 0.5}),
        ("Europe/London", "1d", "2018-03-25", {"00:00:00Z": 23, "00:00:00+01:00": 24}),
    ],
)
def test_two_steps_at_a_change(zone: str, step: str, since: str, hours: dict[str, float]) -> None:
    """Their times and lengths are those that InfluxDB gives."""
    q = f"SELECT sum(v) / 4 FROM m WHERE time >= '{since}' GROUP BY time({step}) fill(none) LIMIT 2 tz('{zone}')"
    assert [(time[11:], value) for time, value in ask(q, around(since[:10]))] == [*hours.items()]


@pytest.mark.parametrize(
    ("zone", "day"),
    [
        (BERLIN, "2018-03-25"), (BERLIN, "2018-10-28"), (SAO_PAULO, "2018-02-18"), (SAO_PAULO, "2018-11-04"),
        (LORD_HOWE, "2018-04-01"), ("Asia/Kolkata", "2018-04-01"), ("America/New_York", "1969-10-26"),
    ],
)  # fmt: skip
@pytest.mark.parametrize(("step_h", "offset_h"), [(6, 1), (24, 0), (24, 6), (168, 96)])
def test_steps_are_those_of_the_clock_on_the_wall(zone: str, day: str, step_h: int, offset_h: int) -> None:
    """Also with an offset, where InfluxDB joins two of them. Those that are filled in have the same times."""
    times_s, origin = around(day), datetime.fromisoformat("1970-01-01") + timedelta(hours=offset_h)

    def number(time_s: int) -> int:
        return (datetime.fromtimestamp(time_s, ZoneInfo(zone)).replace(tzinfo=None) - origin) // timedelta(hours=step_h)

    steps = [[*group] for _, group in groupby(times_s, key=number)][1:]  # the first is cut
    since, until = (datetime.fromtimestamp(time_s, UTC).isoformat() for time_s in (steps[0][0], times_s.stop))
    where = f"time >= '{since}' AND time < '{until}'"
    q = f"SELECT count(v) FROM m WHERE {where} GROUP BY time({step_h}h, {offset_h}h) {{}} tz('{zone}')"
    assert ask(q.format(""), times_s, 10**9) == [[step[0], len(step)] for step in steps]
    filled = ask(q.format("fill(previous) ORDER BY time DESC"), times_s[-1:], 10**9)
    assert filled == [[step[0], 1] for step in steps[::-1]]


def test_a_whole_step_that_the_clocks_skip_is_left_out() -> None:
    """None begins at three o'clock, when they jump."""
    q = f"SELECT count(v) FROM m WHERE time >= '2018-03-25 01:30:00' GROUP BY time(1h, 30m) LIMIT 2 tz('{BERLIN}')"
    assert ask(q, around("2018-03-25")) == [["2018-03-25T01:30:00+01:00", 4], ["2018-03-25T03:30:00+02:00", 4]]


def test_a_change_reads_24_hours_before_the_beginning() -> None:
    """As in InfluxDB, also where that is more than the day before."""
    q = f"SELECT difference(sum(v)) FROM m WHERE time >= '2018-03-26' GROUP BY time(1d) LIMIT 2 tz('{BERLIN}')"
    assert ask(q, around("2018-03-25", 3_600)) == [["2018-03-25T00:00:00+01:00", 22], ["2018-03-26T00:00:00+02:00", 1]]


@pytest.mark.parametrize("where", ["", "WHERE time > now() - 3300d"])
def test_steps_without_a_bound_or_with_one_from_now(where: str) -> None:
    q = f"SELECT count(v) FROM m {where} GROUP BY time(1d) tz('{BERLIN}')"
    assert ["2018-10-28T00:00:00+02:00", 25] in ask(q, around("2018-10-28", 3_600))


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        ("'2018-10-27'", "2018-10-27T00:00:00+02:00"),
        ("'2018-10-28' + 1d", "2018-10-28T23:00:00+01:00"),
        ("'2018-10-28 02:30:00'", "2018-10-28T02:30:00+01:00"),
        ("'2018-03-25 02:30:00'", "2018-03-25T03:30:00+02:00"),
        ("'2018-10-27T12:00:00Z'", "2018-10-27T14:00:00+02:00"),
        ("'2018-10-27T12:00:00-03:00'", "2018-10-27T17:00:00+02:00"),
        ("'1890-01-01T00:00:00Z'", "1890-01-01T00:00:00Z"),  # Berlin was 53 minutes and 28 seconds ahead
    ],
)
def test_a_time_is_read_and_shown_in_the_zone(written: str, shown: str) -> None:
    assert ask(f"SELECT v FROM m WHERE time = {written} TZ('{BERLIN}')", around(written[1:11])) == [[shown, 1]]


@pytest.mark.parametrize(
    ("rest", "said"),
    [
        ("tz('Europe/Bonn')", "'Europe/Bonn' is none: write one like"),
        ('tz("Europe/Berlin")', "in single quotes"),
        ("tz('Europe/Berlin') LIMIT 1", "at the very end"),
        ("WHERE time > 'noon' tz('UTC')", "'noon' is no time"),
        ("GROUP BY time(99999w) tz('UTC')", "at most 292 years"),
        ("GROUP BY time(1ns) tz('Europe/Berlin')", f"over {FILLED_MAX:,}"),
    ],
)
def test_what_is_refused(rest: str, said: str) -> None:
    with pytest.raises(BadInput, match=said):
        ask(f"SELECT sum(v) FROM m {rest}", around("2018-10-28"))


@pytest.mark.parametrize("zone", [BERLIN, LORD_HOWE])
@pytest.mark.parametrize("rest", ["time < '2041-01-01T00:00:00Z' GROUP BY time(1d)", "time = '2040-07-01 12:00:00'"])
def test_what_needs_the_summer_time_of_2038_or_later_is_refused(rest: str, zone: str) -> None:
    """The last offset was taken for all later times, so for half of each year the days began at a wrong hour."""
    with pytest.raises(BadInput, match="only up to 2037"):
        ask(f"SELECT sum(v) FROM m WHERE {rest} tz('{zone}')", around("2040-07-01"))


def test_what_does_not_need_it_is_answered() -> None:
    """That is the last day of 2037, a zone without summer time, and a row, which is shown in UTC."""
    days = "SELECT sum(v) FROM m WHERE time >= '{0}' AND time <= '{0} 23:59:59' GROUP BY time(1d) tz('{1}')"
    assert ask(days.format("2037-12-31", BERLIN), around("2037-12-31")) == [["2037-12-31T00:00:00+01:00", 96]]
    assert ask(days.format("2040-07-01", "Asia/Tokyo"), around("2040-07-01")) == [["2040-07-01T00:00:00+09:00", 96]]
    row = f"SELECT v FROM m WHERE time = '2040-07-01T12:00:00+02:00' tz('{BERLIN}')"
    assert ask(row, around("2040-07-01")) == [["2040-07-01T10:00:00Z", 1]]


def test_the_changes_of_a_zone_are_not_sought_before_its_table_is_found() -> None:
    """That takes milliseconds. A statement without a table waits for nothing, so thousands held up other clients."""
    before = _history.cache_info()
    assert Selection(statements(f"SELECT v FROM absent tz('{BERLIN}')")[0].rest).measurement == ["absent"]
    assert _history.cache_info() == before
