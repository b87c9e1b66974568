"""Times long ago or far ahead, of which the casts of Arrow make other times without a word."""

from typing import Any, Literal

import pyarrow as pa
import pyarrow.compute

from groundwork.core.table import TIME_MAX, TIME_MIN, TIME_UNITS_NS

pc: Any = pyarrow.compute  # whose types do not know all that it takes
_WHOLE_MINUTES_SINCE_NS = 3 * 365 * 86_400 * 10**9  # Liberia was the last to have an offset with seconds, until 1972
_WITH_TEXT_S = (-62_167_132_800, 253_402_300_799)  # the years 0 to 9999


def cut_to(times: Any, unit: Literal["s", "ms", "us", "ns"]) -> Any:
    """Without what is finer than this unit of Arrow. A cast cuts towards 1970, which makes an earlier time later."""
    step = TIME_UNITS_NS[f"timestamp_{unit}"] // TIME_UNITS_NS[f"timestamp_{times.type.unit}"]
    if step <= 1:
        return times
    numbers = times.cast(pa.int64())
    cut = pc.divide(numbers, step)
    is_later = pc.greater(pc.multiply(cut, step), numbers)
    return pc.subtract(cut, is_later.cast(pa.int64())).cast(pa.timestamp(unit, times.type.tz))


def fit_for_text(times: Any) -> Any:
    """The same times, or their texts where Arrow would write wrong ones.

    It leaves out the seconds of an offset, such as +00:53:28 in Berlin until 1893. Those times are written in UTC.
    """
    unit = times.type.unit
    earliest = pc.min(times).value if times.type.tz else None
    if earliest is None or earliest * TIME_UNITS_NS[f"timestamp_{unit}"] >= _WHOLE_MINUTES_SINCE_NS:
        return times
    in_utc = times.cast(pa.timestamp(unit, "UTC"))
    is_odd = pc.not_equal(pc.second(pc.local_timestamp(times)), pc.second(in_utc))
    return pc.if_else(is_odd, in_utc.cast(pa.string()), times.cast(pa.string())) if pc.any(is_odd).as_py() else times


def are_beyond(times: Any, least_s: int, greatest_s: int) -> Any:
    """Which times are outside of these seconds; None where none is."""
    per_second = 10**9 // TIME_UNITS_NS[f"timestamp_{times.type.unit}"]
    least, greatest = max(least_s * per_second, TIME_MIN), min((greatest_s + 1) * per_second - 1, TIME_MAX)
    numbers = times.cast(pa.int64())
    if all(one is None or least <= one <= greatest for one in pc.min_max(numbers).as_py().values()):
        return None
    return pc.or_(pc.less(numbers, least), pc.greater(numbers, greatest))


def check_years(times: Any) -> None:
    """Raise ValueError for a time whose year has no four digits. As a day or as text it would be another."""
    if are_beyond(times, *_WITH_TEXT_S) is not None:
        raise ValueError("a time outside the years 0 to 9999; was it given in its column's unit?")


def far_as_numbers(times: Any, texts: Any) -> Any:
    """The texts of these times. One whose year has no four digits is a whole number in its unit, as COPY reads it."""
    far = are_beyond(times, *_WITH_TEXT_S)
    if far is None:
        return texts
    return pc.if_else(far, times.cast(pa.int64()).cast(pa.string()), texts.cast(pa.string()))
