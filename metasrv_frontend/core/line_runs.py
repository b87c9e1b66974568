"""Lines of a mixed body, sorted into runs: those of one shape, wherever they stand.

The shape of a line is what is left of it without its values: names, what stands between them, and a letter for the type
of each field. It only says which lines are worth a try together; `columns_of` judges them. A line here is what ends
with a line end: whether it is one, or text in a string, only the parser knows.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from metasrv_frontend.core import line_columns
from metasrv_frontend.core.line_columns import Columns, Places, bytes_of, columns_of

SORTED_BYTES_MAX = 4 << 20  # at a time: sorting takes a multiple of their size
SHAPED_BYTES_MAX = 256 << 10  # at a time, for the same reason; a longer line is in no run
PARTS_MAX = 8  # of a run that cannot be read as a whole: a bad value leaves only its part to the parser
_LINE_BYTES_MIN = len(b"m f=1 1\n")  # in a run; a slice of shorter ones would take too much memory to sort
_END, _BLANK, _EQUALS = b"\n ="
_IS_MARK = bytes(byte <= _BLANK or byte in b',="\\' for byte in range(256))
# By the last byte of a value: a float, a whole number with or without a sign, or something else.
_TYPES = np.frombuffer(
    bytes(ord("f") if b in b"0123456789." else b if b in b"iu" else ord("t") for b in range(256)), "u1"
)


class Run(NamedTuple):
    """Lines that were read by columns, and which they are, counted from 0."""

    columns: Columns
    lines: Places


def slice_end(body: bytes, start: int, bytes_max: int) -> int:
    """Behind as many whole lines as have at most so many bytes; behind the first where that alone has more."""
    if len(body) - start <= bytes_max:
        return len(body)
    return body.rfind(b"\n", start, start + bytes_max) + 1 or body.find(b"\n", start) + 1 or len(body)


def runs_of(body: bytes, start: int, end: int, unit_ns: int, columns_max: int) -> tuple[Places, list[Run]]:
    """Of a slice: where in it each line begins, then where the last ends; and its runs, read by columns.

    A slice that is not sorted has no runs, and counts as one line.
    """
    if end - start > SORTED_BYTES_MAX or body.count(b"\n", start, end) > SORTED_BYTES_MAX // _LINE_BYTES_MIN:
        return np.array([0, end - start], np.int32), []
    text = body[start:end].removesuffix(b"\n") + b"\n"
    starts = np.concatenate(([0], np.flatnonzero(np.frombuffer(text, np.uint8) == _END) + 1), dtype=np.int32)
    buffers: Any = [None, pa.py_buffer(starts.data), pa.py_buffer(text)]
    every = pa.Array.from_buffers(pa.binary(), len(starts) - 1, buffers)  # the lines are not copied

    def read(lines: Places) -> list[Run]:
        some = bytes_of(every.take(lines))
        columns = columns_of(some.replace(b"\r\n", b"\n") if b"\r" in some else some, unit_ns, columns_max)
        return [] if columns is None else [Run(columns, lines)]

    runs: list[Run] = []
    for lines in _alike(text):
        whole, parts = read(lines), min(PARTS_MAX, len(lines) // line_columns.ROWS_MIN)
        runs += whole if whole or parts < 2 else [run for part in np.array_split(lines, parts) for run in read(part)]
    return starts, runs


def _alike(text: bytes) -> Iterator[Places]:
    """The lines of each shape that enough of them have, and that has a time and neither strings nor escapes."""
    found, start = [], 0
    while start < len(text):
        end = slice_end(text, start, SHAPED_BYTES_MAX)
        found.append(_shapes(text[start:end]) if end - start <= SHAPED_BYTES_MAX else b"\n")
        start = end
    joined: Any = pa.array([b"".join(found)[:-1]], pa.binary())
    encoded: Any = pc.split_pattern(joined, "\n").flatten().dictionary_encode()
    shape_of_line = encoded.indices.to_numpy()
    counts = np.bincount(shape_of_line)
    ends, in_order = np.cumsum(counts), np.argsort(shape_of_line, kind="stable").astype(np.int32)
    for at in np.flatnonzero(counts >= line_columns.ROWS_MIN).tolist():
        shape = encoded.dictionary[at].as_py()
        if shape.count(b" ") == 2 and b'"' not in shape and b"\\" not in shape:
            yield in_order[ends[at] - counts[at] : ends[at]]


def _shapes(text: bytes) -> bytes:
    """These lines, each with its line end, as their shapes: `m,t=a x=1.5,n=2i 7` becomes `m,t= x=f,n=i `."""
    every = np.frombuffer(text, np.uint8).copy()
    places = np.flatnonzero(np.frombuffer(text.translate(_IS_MARK), np.bool_))
    marks = every[places]  # each ends a word
    before = np.roll(marks, 1)
    keep = np.repeat((marks == _EQUALS) | (before == _END), np.diff(places, prepend=-1))
    keep[places] = True
    blanks = np.flatnonzero(before <= _BLANK)
    behind_head = np.repeat(before[blanks] == _BLANK, np.diff(blanks, append=len(marks)))
    lasts = places[behind_head & (before == _EQUALS)] - 1
    every[lasts], keep[lasts] = _TYPES[every[lasts]], True
    return bytes(every[keep].data)
