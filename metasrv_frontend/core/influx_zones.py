"""The `tz()` of InfluxQL: steps that follow the clocks of a zone, and times as these clocks show them.

A step begins when the clocks first reach its time of day, or jump over it. Where they jump by whole steps, those are
left out. Where they are set back by a whole step or more, the steps that they repeat are steps of their own. The engine
gets plain numbers and no zone, so datanodes can compute the steps.
"""

import functools
from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from groundwork.core.errors import BadInput
from groundwork.core.table import TIME_MAX, TIME_MIN
from metasrv_frontend.core.session import UTC, zone_of

SECOND_NS = 10**9
LOOK_S = 2 * 86_400  # no zone has changed its clocks twice within this
ZONES_KEPT = 64
# The files of zones list changes up to 2037. For later years they have a rule, which Arrow does not read.
YEAR_2037_NS, YEAR_2038_NS = 2_114_380_800 * SECOND_NS, 2_145_916_800 * SECOND_NS


class Zone:
    """Its offsets from UTC, with summer time up to 2037. Raises BadInput for an unknown name.

    To find them takes milliseconds, so it is made only for a query that runs.
    """

    def __init__(self, name: str) -> None:
        self._changes_ns, self._offsets_ns = _history(zone_of(name))

    def offset_ns(self, time_ns: int) -> int:
        """How far its clocks are ahead of UTC at that time."""
        return self._offsets_ns[bisect_right(self._changes_ns, time_ns)]

    def _is_known(self, time_ns: int) -> bool:
        """Clocks that still change in 2037 are taken to go on so."""
        return time_ns < YEAR_2038_NS or not self._changes_ns or self._changes_ns[-1] < YEAR_2037_NS

    def _check_known(self, time_ns: int) -> None:
        if not self._is_known(time_ns):
            raise BadInput(
                "q", "tz() knows summer time only up to 2037: name earlier times, or an offset, as in tz('+01:00')"
            )

    def read(self, text: str) -> int:
        """A time in nanoseconds; of this zone where it names none. Raises BadInput."""
        names_one = any(sign in text[len("2000-01-01") :] for sign in "Z+-")
        try:
            time = pa.scalar(text).cast(pa.timestamp("ns", "UTC") if names_one else pa.timestamp("ns"))
        except pa.ArrowInvalid as error:
            raise BadInput("q", f"{text!r} is no time from 1678 to 2261: write one like 2024-03-31 12:00:00") from error
        time_ns: int = time.cast(pa.int64()).as_py()
        if names_one:
            return time_ns
        self._check_known(time_ns)
        # Of a time that the clocks skip or repeat, this makes the same moment as InfluxDB.
        return time_ns - self.offset_ns(time_ns - self.offset_ns(time_ns))

    def shown(self, time_ns: int) -> str:
        """With its offset. It is in UTC where that is not known, or has seconds, which RFC 3339 does not allow."""
        minutes, odd_ns = divmod(self.offset_ns(time_ns), 60 * SECOND_NS)
        minutes = 0 if odd_ns or not self._is_known(time_ns) else minutes
        seconds, rest_ns = divmod(time_ns, SECOND_NS)
        local = f"{np.datetime64(seconds + 60 * minutes, 's')}.{rest_ns:09}".rstrip("0").rstrip(".")
        return local + (
            f"{'-' if minutes < 0 else '+'}{abs(minutes) // 60:02}:{abs(minutes) % 60:02}" if minutes else "Z"
        )

    def steps(self, step_ns: int, offset_ns: int, since_ns: int, until_ns: int) -> list[range]:
        """The beginnings of the steps that cover this time, in runs of one length. Each ends where the next begins.

        Raises BadInput where the clocks are not known for so long.
        """
        self._check_known(until_ns)
        since_ns = min(max(since_ns, TIME_MIN), TIME_MAX)
        until_ns = min(max(until_ns, since_ns), TIME_MAX)
        # A step that a change makes longer reaches beyond the bounds by less than these margins.
        margin_ns = 2 * step_ns + LOOK_S * SECOND_NS
        start_ns, end_ns = since_ns - margin_ns, until_ns + margin_ns
        within = self._changes_ns[bisect_right(self._changes_ns, start_ns) : bisect_right(self._changes_ns, end_ns)]
        parts: list[range] = []
        for start, end in pairwise([start_ns, *within, end_ns]):
            ahead_ns = self.offset_ns(start)
            jump_ns = ahead_ns - self.offset_ns(start - 1)
            if -step_ns < jump_ns < 0:
                start -= jump_ns  # the clocks have shown this before
            past_ns = (start + ahead_ns - offset_ns) % step_ns
            if 0 < past_ns <= jump_ns and jump_ns % step_ns:
                parts.append(range(start, start + 1))  # they have jumped over the beginning of a step
            parts.append(range(start + -past_ns % step_ns, end, step_ns))
        return between(_joined([part for part in parts if part]), since_ns, until_ns)


def _joined(parts: list[range]) -> list[range]:
    """The same beginnings, as few runs. The last step of each part lasts until the next part."""
    runs: list[range] = []
    for part, following in pairwise(parts):
        last = part[-1]
        for run in (range(part.start, last, part.step), range(last, following.start, following.start - last)):
            if run and runs and runs[-1].step == run.step:
                runs[-1] = range(runs[-1].start, run.stop, run.step)
            elif run:
                runs.append(run)
    return [*runs, parts[-1]]


def between(runs: Sequence[range], first_ns: int, last_ns: int) -> list[range]:
    """Of these runs, the steps from that of the first time to that of the last."""
    low, high = (bisect_right(runs, time_ns, key=lambda run: run.start) for time_ns in (first_ns, last_ns))
    found = (
        range(max(run.start, first_ns - (first_ns - run.start) % run.step), min(run.stop, last_ns + 1), run.step)
        for run in runs[max(0, low - 1) : high]
    )
    return [run for run in found if run]


@functools.lru_cache(maxsize=ZONES_KEPT)
def _history(zone: str) -> tuple[list[int], list[int]]:
    """When the clocks change, and the offset before the first change and after each. Arrow lists no changes."""
    if zone == UTC:  # also where the host knows no zones
        return [], [0]

    def offsets_s(times_s: Any) -> Any:
        times: Any = pa.array(times_s, pa.timestamp("s", zone))
        return pc.local_timestamp(times).cast(pa.int64()).to_numpy() - times_s

    looks_s = np.arange(TIME_MIN // SECOND_NS, TIME_MAX // SECOND_NS, LOOK_S)
    seen_s = offsets_s(looks_s)
    changed = np.flatnonzero(np.diff(seen_s))
    before_s, after_s = looks_s[changed], looks_s[changed + 1]
    for _ in range(LOOK_S.bit_length()):
        middle_s = (before_s + after_s) // 2
        is_before = offsets_s(middle_s) == seen_s[changed]
        before_s, after_s = np.where(is_before, middle_s, before_s), np.where(is_before, after_s, middle_s)
    return (after_s * SECOND_NS).tolist(), (seen_s[[0, *(changed + 1)]] * SECOND_NS).tolist()


def step_sql(runs: Sequence[range], time: str, unit_ns: int) -> str:
    """The beginning of the step of a row, in nanoseconds. `time` is that of the row, as a number of this unit.

    It is null for a row within one step of the earliest time, where the engine's numbers would wrap around.
    """

    def of_its_run(values: list[int]) -> str:
        # The latest comes first, since most rows are recent.
        cases = [f"WHEN {time} >= {-(-run.start // unit_ns)} THEN {one}" for run, one in zip(runs, values, strict=True)]
        return f"CASE {' '.join(cases[:0:-1])} ELSE {values[0]} END" if len(runs) > 1 else f"({values[0]})"

    time_ns = time + (f" * {unit_ns}" if unit_ns > 1 else "")
    phase_ns, length_ns = of_its_run([run.start % run.step for run in runs]), of_its_run([run.step for run in runs])
    past_ns = f"({time_ns} - {phase_ns}) % {length_ns}"
    if runs[0].start >= 0:
        return f"{time_ns} - {past_ns}"
    # A remainder has the sign of what is divided. That is negative only up to the end of the step in which 1970 begins.
    # Later nothing is added, since the sum could wrap around.
    end_ns = next(run.start % run.step for run in reversed(runs) if run.start < 0)
    past_ns = f"({past_ns} + {length_ns} * CAST({time_ns} < {end_ns} AS BIGINT)) % {length_ns}"
    return f"CASE WHEN {time_ns} >= {TIME_MIN + max(run.step for run in runs)} THEN {time_ns} - {past_ns} END"
