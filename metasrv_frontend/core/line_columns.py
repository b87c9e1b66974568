"""Lines of line protocol that all have one shape, read by columns instead of line by line.

Senders repeat themselves: thousands of lines with the same tags and fields in the same order. One look at all bytes
finds where their cells end; from there on each step is done for a whole column, and Arrow reads the numbers. It takes
only what the parser of lines would read to the same rows. Where there is any doubt the answer is None: the lines are
parsed one by one, which also finds the words for a bad one.
"""

import re
from array import array
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from groundwork.core.arrow import arrow_type
from metasrv_frontend.core.line_values import (
    LINE_BYTES_MAX,
    STRING_BYTES_MAX,
    TIME_NS_MAX,
    bare_value,
    checked_name,
    likely_unit_ns,
)
from metasrv_frontend.core.refusals import BadLine
from metasrv_frontend.core.table_rows import I64_MIN, FieldColumn, TableRows, Texts

ROWS_MIN = 100  # for fewer it costs more than it saves
LOOK_BYTES = 256 << 10  # so many are looked at together: they stay in the processor's cache
PLACE_MAX = (1 << 31) - 1  # of a byte in Arrow's text
_COMMA = ord(",")
_BLANK = ord(" ")  # it and what is below: the parser skips it where a line begins
Places = npt.NDArray[np.int32]


class Columns(NamedTuple):
    """Rows of one measurement; row i has the tags `[values[row_series[i]] for values in tags]`."""

    head: bytes  # measurement and tags of the first: all have the same names
    series: int
    tags: list[Texts]  # in the order of the head: the value of each series
    row_series: "array[int]"
    times_ns: "array[int]"
    fields: list[FieldColumn]

    def as_rows(self, numbers: Places) -> TableRows:
        """With the numbers of their lines. The parser must have accepted the head: only it judges those names."""
        measurement, *pairs = self.head.decode().split(",")
        table = TableRows(measurement)
        table.series = self.series
        table.tags = {pair.partition("=")[0]: values for pair, values in zip(pairs, self.tags, strict=True)}
        table.row_series = self.row_series
        table.times_ns = self.times_ns
        table.lines = array("i", numbers.tobytes())
        table.fields = {column.name: column for column in self.fields}
        return table


def has_many_lines(body: bytes) -> bool:
    """Whether they are enough to be read by columns. It looks no further than that."""
    return re.match(rb"(?:.*+\n){%d}(?s:.)" % (ROWS_MIN - 1), body) is not None


def first_line(lines: bytes) -> bytes:
    """Without a copy of the others."""
    end = lines.find(b"\n")
    return lines if end < 0 else lines[:end]


def measurement_of(line: bytes) -> bytes:
    """As it is written, in a line without escapes."""
    return line.partition(b",")[0].partition(b" ")[0]


def columns_of(lines: bytes, unit_ns: int, columns_max: int) -> Columns | None:
    """What lines of one shape hold; None where they have not one shape, or something that only the parser knows."""
    first = first_line(lines).split(b" ", 3)
    if len(first) != 3 or lines[:1] <= b"#" or lines[:1] == b",":
        return None
    if b'"' in lines or b"\\" in lines or len(lines) > PLACE_MAX:
        return None
    head, fields = first[0].split(b",", columns_max + 1), first[1].split(b",", columns_max + 1)
    if max(len(head) - 1, len(fields)) > columns_max:
        return None
    try:
        if not lines.isascii():
            lines.decode()  # values begin and end at characters of one byte: so each of them is UTF-8, too
        places = _places(lines, b"\n" + b"," * (len(head) - 1) + b" " + b"," * (len(fields) - 1) + b" ")
        heads, columns, times = _fields(lines, places[[0, *range(len(head), len(places))]], fields)
        firsts, row_series = _series(heads)
        tags = _tags(lines, places[: len(head) + 1].take(firsts, axis=1), head)
        return Columns(
            first[0], len(firsts), tags, array("i", row_series.tobytes()), _times_ns(times, unit_ns), columns
        )
    except (pa.ArrowInvalid, BadLine, UnicodeDecodeError):
        return None


def _places(lines: bytes, between: bytes) -> Places:
    """Where the lines begin, where the first comma or space of each is, the second and so on, and where they end.

    Raises ArrowInvalid unless they come as in `between`, behind a line end, and there is no other blank.
    """
    every, parts = np.frombuffer(lines, np.uint8), [np.array([-1], np.int32)]
    count = 1
    for at in range(0, len(lines), LOOK_BYTES):
        some = every[at : at + LOOK_BYTES]
        here = np.flatnonzero((some <= _BLANK) | (some == _COMMA))
        if not (between * (len(here) // len(between) + 2)).startswith(some.take(here).tobytes(), count % len(between)):
            raise pa.ArrowInvalid("lines of several shapes")
        parts.append(here.astype(np.int32) + np.int32(at))
        count += len(here)
    if not lines.endswith(b"\n"):
        if count % len(between):
            raise pa.ArrowInvalid("the last line has another shape")
        parts.append(np.array([len(lines)], np.int32))
    found, rows = np.concatenate(parts), count // len(between)
    places = np.empty((len(between) + 1, rows), np.int32)  # numpy is quicker along few long rows than many short
    places[:-1], places[-1] = found[:-1].reshape(rows, -1).T, found[len(between) :: len(between)]
    places[0] += 1
    if int((places[-1] - places[0]).max()) > LINE_BYTES_MAX:
        raise pa.ArrowInvalid("a line that the parser refuses as too long")
    return places


class _Values:
    """What differs from line to line: each value ends at its place, and begins behind a text that all lines have there.

    `places` has where the first of these `texts` begins in each line, and then where each value ends.
    Raises ArrowInvalid where a line has another text, or a value is empty.
    """

    def __init__(self, lines: bytes, places: Places, texts: Sequence[bytes]) -> None:
        self.rows = places.shape[1]
        borders = np.empty((2 * len(texts) + 1, self.rows), np.int32)
        borders[0::2] = places
        np.add(places[:-1], np.array([[len(text)] for text in texts], np.int32), out=borders[1::2])
        if not (borders[1::2] < places[1:]).all():
            raise pa.ArrowInvalid("a value is missing")
        buffers: Any = [None, pa.py_buffer(np.ascontiguousarray(borders.T).data), pa.py_buffer(lines)]
        self._pieces = pa.Array.from_buffers(pa.string(), borders.size - 1, buffers)  # the lines are not copied
        self._firsts = np.arange(0, borders.size, len(borders), dtype=np.int32)
        named = 2 * np.flatnonzero([len(text) for text in texts])
        if not _repeats(self._take(self._in_each_line(named).T), b"".join(texts)):
            raise pa.ArrowInvalid("other names")

    def by_row(self, columns: Sequence[int]) -> "pa.Array[Any]":
        """These values of the first line, of the second, and so on: in the order in which they lie in memory."""
        return self._take(self._in_each_line(2 * np.array(columns) + 1).T)

    def by_column(self, columns: Sequence[int]) -> "pa.Array[Any]":
        """The first of these values of all lines, the second, and so on."""
        return self._take(self._in_each_line(2 * np.array(columns) + 1))

    def _in_each_line(self, pieces: npt.NDArray[Any]) -> Places:
        """The numbers of these pieces of a line among those of all lines."""
        return pieces.astype(np.int32)[:, None] + self._firsts

    def _take(self, pieces: Places) -> "pa.Array[Any]":
        numbers: Any = pieces.ravel()
        taken: pa.Array[Any] = pc.take(self._pieces, numbers, boundscheck=False)
        return taken


def bytes_of(text: "pa.Array[Any]") -> bytes:
    """All values of what was taken, one behind the other."""
    found = text.buffers()[2]
    return b"" if found is None else found.to_pybytes()


def _repeats(text: "pa.Array[Any]", unit: bytes) -> bool:
    """Whether what was taken is this again and again: it begins so, and goes on as it began. Nothing is copied."""
    found: Any = text.buffers()[2]
    return bool(found[: len(unit)] == unit and found[len(unit) :] == found[: len(found) - len(unit)])


def _fields(
    lines: bytes, places: Places, first: Sequence[bytes]
) -> tuple["pa.Array[Any]", list[FieldColumn], "pa.Array[Any]"]:
    """Heads, fields and times. `first` are the fields of the first line. Raises ArrowInvalid, BadLine."""
    keys = [field.partition(b"=")[0] for field in first]
    names = [checked_name(key, 1, "field") for key in keys]
    if len(set(names)) < len(names):
        raise pa.ArrowInvalid("a field is there twice")
    whole = [at for at, field in enumerate(first, 1) if field.endswith(b"i")]
    floats = [at for at, field in enumerate(first, 1) if field[-1:].isdigit()]
    texts = [b"", *((b"," if at else b" ") + key + b"=" for at, key in enumerate(keys)), b" "]
    for at in whole:
        texts[at + 1] = b"i" + texts[at + 1]
    places[[at + 1 for at in whole]] -= 1
    values = _Values(lines, places, texts)
    *integers, times = _apart(_whole(values.by_row([*whole, len(first) + 1])), values.rows)
    found = {at: FieldColumn.of(names[at - 1], "int64", column) for at, column in zip(whole, integers, strict=True)}
    for at, column in zip(floats, _apart(_floats(values.by_row(floats)), values.rows), strict=True):
        found[at] = FieldColumn.of(names[at - 1], "float64", column)
    columns = [found.get(at) or _other(values.by_row([at]), name) for at, name in enumerate(names, 1)]
    return values.by_row([0]), columns, times


def _apart(numbers: "pa.Array[Any]", rows: int) -> list["pa.Array[Any]"]:
    """The columns of numbers that lie row by row."""
    return [pa.array(column) for column in np.ascontiguousarray(numbers.to_numpy().reshape(rows, -1).T)]


def _tags(lines: bytes, places: Places, first: Sequence[bytes]) -> list[Texts]:
    """Of the first line of each series. `first` is the head of the first of them. Raises ArrowInvalid."""
    measurement, *pairs = first
    if not pairs:
        if places.shape[1] > 1:
            raise pa.ArrowInvalid("several measurements")
        return []
    texts = [b"," + pair.partition(b"=")[0] + b"=" for pair in pairs]
    values = _Values(lines, np.delete(places, 1, axis=0), [measurement + texts[0], *texts[1:]])
    found = values.by_column(range(len(pairs)))
    if b"=" in bytes_of(found) or int(np.diff(places, axis=0).max()) > STRING_BYTES_MAX:
        raise pa.ArrowInvalid("a value that only the parser judges")
    return [Texts(found.slice(at, values.rows)) for at in range(0, len(found), values.rows)]


def _series(heads: "pa.Array[Any]") -> tuple[npt.NDArray[np.int64], Places]:
    """The first row of each series, and the series of each row: they are numbered in the order in which they come."""
    numbers = heads.dictionary_encode().indices.to_numpy()
    return np.flatnonzero(np.diff(np.maximum.accumulate(numbers), prepend=-1)), numbers


def _whole(text: "pa.Array[Any]") -> "pa.Array[Any]":
    """Whole numbers. Raises ArrowInvalid, also for 0x10, which Arrow would take for one."""
    digits = bytes_of(text)
    if b"x" in digits or b"X" in digits:
        raise pa.ArrowInvalid("a number in hexadecimal digits")
    return text.cast(pa.int64())


def _times_ns(times: "pa.Array[Any]", unit_ns: int) -> "array[int]":
    """Raises ArrowInvalid where one is out of bounds, or where not all seem to have one unit."""
    values = times.to_numpy()
    least, greatest = int(values.min()), int(values.max())
    unit = unit_ns or likely_unit_ns(greatest)
    if not unit_ns and (least <= 0 or likely_unit_ns(least) != unit):
        raise pa.ArrowInvalid("times of several units")
    if not I64_MIN <= least * unit <= greatest * unit <= TIME_NS_MAX:
        raise pa.ArrowInvalid("a time that is out of bounds")
    return array("q", (values * unit).tobytes())


def _floats(text: "pa.Array[Any]") -> "pa.Array[Any]":
    """Raises ArrowInvalid."""
    values = text.cast(pa.float64())
    if not np.isfinite(values.to_numpy()).all():
        raise pa.ArrowInvalid("a number that no float holds")
    return values


def _other(text: "pa.Array[Any]", name: str) -> FieldColumn:
    """A field that is neither a float nor a whole number with a sign. Raises ArrowInvalid, BadLine."""
    encoded = text.dictionary_encode()  # booleans, mostly
    typed = [bare_value(str(value).encode(), 1, name.encode()) for value in encoded.dictionary.to_pylist()]
    [kind, *others] = {kind for kind, _ in typed}
    if others:
        raise pa.ArrowInvalid("values of several types")
    return FieldColumn.of(name, kind, pa.array([v for _, v in typed], arrow_type(kind)).take(encoded.indices))
