"""What a SELECT of InfluxQL found, as the series that clients of InfluxDB 1 read."""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, groupby, pairwise
from operator import itemgetter
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa

from groundwork.core.errors import BadInput
from groundwork.core.table import TIME_MIN
from metasrv_frontend.core.budget import TooMuchData
from metasrv_frontend.core.early_times import far_as_numbers
from metasrv_frontend.core.influx_words import UNITS_NS
from metasrv_frontend.core.influx_zones import between
from metasrv_frontend.core.influxql import Select

EPOCHS_NS = {"": 0, "n": 1, **UNITS_NS}  # of the parameter `epoch`; without it times are text
ALL = slice(None)
ROWS_AT_ONCE = 1_024
FILLED_MAX = 2_000_000  # times and values of the filled rows of one answer: a long range of short steps has millions
TOO_EARLY = "steps cannot come so near to 1677-09-21, the earliest time: name a later beginning in WHERE"


@dataclass
class Room:
    """What one answer may still take, in all its statements together."""

    rows: int
    filled: int = FILLED_MAX

    def take_rows(self, rows: int) -> None:
        """Raises BadInput where they do not fit."""
        if rows > self.rows:
            raise BadInput("q", "the answer has more rows than query_rows_max allows: ask for fewer in one request")
        self.rows -= rows

    def take_filled(self, values: int) -> None:
        """Raises BadInput where they do not fit."""
        if values > self.filled:
            raise BadInput(
                "q", f"filled, the answer has over {FILLED_MAX:,} times and values: take longer steps, or fill(none)"
            )
        self.filled -= values


def series_of(
    select: Select, found: pa.Table, frame: pa.Table | None, epoch_ns: int, room: Room
) -> Iterator[dict[str, Any]]:
    """The series, each with its tags where they are grouped by them. Rows come sorted by tags, then time.

    `frame` is what `frame_sql` found, where there is that. Raises BadInput where there is no room for them,
    and for a step that is too early.
    """
    if select.step_ns and found.column(len(select.tags)).null_count:
        raise BadInput("q", TOO_EARLY)
    wanted = select.rows
    if frame is None:
        found, wanted = _limited(found, len(select.tags), wanted), ALL
    # Too many rows are refused before they become values of Python, of which a million take a gigabyte.
    if _is_all(wanted) and found.num_rows > room.rows:
        room.take_rows(found.num_rows)
    elif not _is_all(wanted) and found.num_rows > room.filled:
        room.take_filled(found.num_rows)
    framing = [] if frame is None else [column[0].as_py() for column in frame.columns]
    framing = [0 if value and not math.isfinite(value) else value for value in framing]  # so InfluxDB divides by 0
    tags = len(select.tags)
    zone = None if epoch_ns else select.zone
    for key, group in groupby(_rows(found, tags), key=itemgetter(slice(tags))):
        rows: list[list[Any]] = [list(row[tags:]) for row in group]
        if framing and not select.step_ns:
            rows = _filled(rows, range(rows[0][0], rows[0][0] + 1), select.fill, framing[2:])
        elif framing:
            ends = (rows[0][0], rows[-1][0], *(bound for bound in framing[:2] if bound is not None))
            first = min(ends) - (min(ends) - rows[0][0]) % select.step_ns
            runs = between(select.runs, min(ends), max(ends)) or [range(first, max(ends) + 1, select.step_ns)]
            if runs[0].start <= TIME_MIN:
                raise BadInput("q", TOO_EARLY)
            room.take_filled(sum((run[-1] - run.start) // run.step + 1 for run in runs) * len(rows[0]))
            every = runs[0] if len(runs) == 1 else [*chain(*runs)]
            rows = _filled(rows, every[::-1] if select.down else every, select.fill, framing[2:])
        one: dict[str, Any] = {"name": select.table.name, "columns": ["time", *select.columns]}
        if tags:
            one["tags"] = {name: value or "" for name, value in zip(select.tags, key, strict=True)}
        one["values"] = [
            [zone.shown(time) if zone else shown(time, epoch_ns), *values] for time, *values in rows[wanted]
        ]
        room.take_rows(len(one["values"]))
        if one["values"]:
            yield one


def as_json(series: Iterable[dict[str, Any]], bytes_max: int) -> msgspec.Raw | None:
    """Their list; None where there are none. Each is let go of at once: a million would take gigabytes in Python.

    Each has rows. Raises TooMuchData. It looks after each row, since `fill` may repeat one long text a million times.
    """
    text, encoder = bytearray(), msgspec.json.Encoder(decimal_format="number")  # as of `unsigned * 8`
    for one in series:
        text += b"," if text else b"["
        rows = one.pop("values")
        encoder.encode_into(one, text, -1)
        text[-1:] = b',"values":['
        for row in rows:
            encoder.encode_into(row, text, -1)
            text += b","
            if len(text) > bytes_max:
                raise TooMuchData(
                    f"the answer has more than {bytes_max} bytes (query_bytes_max): add a LIMIT, or narrow its time"
                )
        text[-1:] = b"]}"
    if not text:
        return None
    text += b"]"
    return msgspec.Raw(text)


def _rows(found: pa.Table, tags: int) -> Iterator[tuple[Any, ...]]:
    """As values of Python, which are made when their turn comes. The time behind the tags is a number."""
    for start in range(0, found.num_rows, ROWS_AT_ONCE):
        columns = found.slice(start, ROWS_AT_ONCE).columns
        columns[tags] = columns[tags].cast(pa.int64())
        # Python has no times of nanoseconds, and JSON none at all.
        plain = [far_as_numbers(c, c.cast(pa.string())) if pa.types.is_timestamp(c.type) else c for c in columns]
        yield from zip(*(column.to_pylist() for column in plain), strict=True)


def _is_all(wanted: slice) -> bool:
    return not wanted.start and wanted.stop is None


def _limited(found: pa.Table, tags: int, wanted: slice) -> pa.Table:
    """Of each series, the rows that LIMIT and OFFSET leave."""
    if _is_all(wanted):
        return found
    begins, numbers = np.zeros(found.num_rows, np.bool_), np.arange(found.num_rows)
    for column in found.columns[:tags]:
        coded: Any = column.combine_chunks().dictionary_encode("encode")
        begins[1:] |= np.diff(coded.indices.to_numpy()) != 0
    places = numbers - np.maximum.accumulate(np.where(begins, numbers, 0))
    start, stop, _ = wanted.indices(found.num_rows)
    # A tag that is no text comes as a string view, and Arrow cannot filter those.
    plain = [one.with_type(pa.large_string()) if one.type == pa.string_view() else one for one in found.schema]
    return found.cast(pa.schema(plain)).filter(pa.array((start <= places) & (places < stop)))


def _filled(rows: list[list[Any]], times: Sequence[int], fill: str, empty: list[Any]) -> list[list[Any]]:
    """With a row for each of these times. `empty` is what each column has without rows, by null or a number."""
    there = {row[0]: row for row in rows}
    filled = [there.get(time) or [time, *(None for _ in empty)] for time in times]
    for column, nothing in enumerate(empty, 1):  # each by itself: a step may have a value in one, and none in another
        known = [(place, row[column]) for place, row in enumerate(filled) if row[column] is not None]
        for (start, before), (end, after) in pairwise([(-1, None), *known, (len(filled), None)]):
            for place in range(start + 1, end):
                filled[place][column] = _fill(before, after, (place - start) / (end - start), fill, nothing)
    return filled


def _fill(before: Any, after: Any, part: float, fill: str, nothing: Any) -> Any:
    match fill:
        case "previous":
            return before
        case "linear":
            numbers = {type(before), type(after)} <= {int, float}  # not bool
            return before + (after - before) * part if numbers else None
        case _:
            return nothing


def shown(time_ns: int, epoch_ns: int) -> int | str:
    """A time as the client wants it. As in InfluxDB, a number is cut towards 1970."""
    if epoch_ns:
        return time_ns // epoch_ns if time_ns >= 0 else -(-time_ns // epoch_ns)
    return f"{np.datetime64(time_ns, 'ns')}".rstrip("0").rstrip(".") + "Z"
