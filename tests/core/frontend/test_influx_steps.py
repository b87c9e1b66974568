"""The steps of InfluxQL at the ends of the times that nanoseconds count: they are right, or refused."""

from collections import Counter
from typing import Any

import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import TIME_MAX, TIME_MIN
from metasrv_frontend.core.influx_words import UNITS_NS, span_ns
from tests.core.frontend.test_influx_answers import TABLE, one_series

DAY_NS = UNITS_NS["d"]
YEAR_NS = 365 * DAY_NS


def ask(q: str, times_ns: list[int]) -> list[list[Any]]:
    """The rows of the answer, with times in seconds, where each of these times has the value 1."""
    ones = [1] * len(times_ns)
    times = pa.array(times_ns, pa.timestamp("ns"))
    rows = pa.record_batch({"ts": times, "used": ones, "used_percent": pa.array(ones, pa.float64())})
    return one_series(q, TABLE, rows)["values"]


@pytest.mark.parametrize(("zone", "ahead"), [("", "0h"), ("tz('+02:00')", "2h")])
@pytest.mark.parametrize(
    ("step", "offset"), [("1d", "1000w"), ("1h", "99999w"), ("10000w", "0s"), ("15000w", "3h"), ("15000w", "14000w")]
)
def test_long_steps_and_offsets(step: str, offset: str, zone: str, ahead: str) -> None:
    """Sums of them wrapped around, and rows were shown under other times."""
    step_ns, phase_ns = span_ns(step), span_ns(offset) - span_ns(ahead)
    times_ns = [TIME_MIN + step_ns, -1, 0, 50 * YEAR_NS, 150 * YEAR_NS, TIME_MAX - 1]
    q = f"SELECT count(used) FROM m WHERE time < {TIME_MAX} GROUP BY time({step}, {offset}) fill(none) {zone}"
    counts = Counter((time_ns - (time_ns - phase_ns) % step_ns) // 10**9 for time_ns in times_ns)
    assert ask(q, times_ns) == [[*one] for one in counts.items()]


@pytest.mark.parametrize("zone", ["", "tz('Europe/Berlin')"])
@pytest.mark.parametrize(
    ("q", "first_ns"),
    [
        ("SELECT sum(used) FROM m WHERE time < 1s GROUP BY time(1d) fill(none)", TIME_MIN + 5),
        ("SELECT sum(used) FROM m WHERE time < 1s GROUP BY time(10000w) fill(none) LIMIT 1", -280 * YEAR_NS),
        ("SELECT derivative(sum(used)) FROM m WHERE time < 1s GROUP BY time(1d)", TIME_MIN + 5),
        ("SELECT sum(used) FROM m WHERE time >= '1678-01-01' AND time < 1s GROUP BY time(1000w)", -2 * DAY_NS),
    ],
)
def test_a_step_that_would_begin_before_the_earliest_time_is_refused(q: str, first_ns: int, zone: str) -> None:
    """Its rows were shown in a later century. So it is where only `fill` makes that step."""
    with pytest.raises(BadInput, match="name a later beginning"):
        ask(f"{q} {zone}", [first_ns, -DAY_NS, 0])


def test_a_step_that_nanoseconds_cannot_count_is_refused() -> None:
    """The engine took its length for a float, and made several steps of one."""
    with pytest.raises(BadInput, match="at most 292 years"):
        ask("SELECT sum(used) FROM m GROUP BY time(99999w)", [0])
