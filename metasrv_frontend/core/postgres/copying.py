"""Rows as the text of a COPY, in PostgreSQL's own form or as CSV: cut where rows end, read, and written.

In its own form a value has no line end and no delimiter in it: they are written with a backslash. In CSV they stand
between quotes.
"""

import io
import re
from codecs import BOM_UTF8
from collections.abc import Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute
import pyarrow.csv

from metasrv_frontend.core.copying import check_quotes
from metasrv_frontend.core.postgres.rows import messages_of, written
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.statements import CopyForm

pc: Any = pyarrow.compute  # whose types do not know all that it takes
PIECE_BYTES = 1 << 20  # read and written at a time, as an INSERT of that length
_LETTERS = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_ESCAPE = re.compile(rb"\\(?:x([0-9A-Fa-f]{1,2})|([0-7]{1,3})|(.)|\Z)", re.DOTALL)
_LAST = re.compile(rb"(?:\A|(?<=\n))\\\.\r?(?:\n|\Z)")  # the line behind which nothing counts


class Pieces:
    """Cuts what comes into pieces of whole rows: a message of the client may end anywhere."""

    def __init__(self, csv: bool) -> None:
        self._csv = csv
        self._held = bytearray()
        self._begun = self._over = False

    def add(self, part: bytes) -> bytes:
        """Some rows, once there are enough; else nothing. Raises BadValue for a row that is too long."""
        if self._over:
            return b""
        self._held += part
        if len(self._held) < PIECE_BYTES:
            return b""
        end = rows_end(self._held, self._csv)
        if not end:
            hint = ", or a quote in it has no end" if self._csv else ""
            raise BadValue(f"a row has more than {PIECE_BYTES:,} bytes{hint}")
        return self._taken(end)

    def rest(self) -> bytes:
        """The last rows."""
        return self._taken(len(self._held))

    def _taken(self, end: int) -> bytes:
        piece = bytes(self._held[:end])
        del self._held[:end]
        if self._begun and piece.startswith(BOM_UTF8):  # Arrow drops one at the start, and this is a part of a value
            piece = BOM_UTF8 + piece
        self._begun = True
        at, quotes = 0, 0
        for last in _LAST.finditer(piece) if b"\\." in piece else ():
            quotes += piece.count(b'"', at, last.start()) if self._csv else 0
            at = last.start()
            if quotes % 2 == 0:
                self._over = True
                self._held.clear()
                return piece[:at]
        return piece


def rows_end(text: bytes | bytearray, csv: bool) -> int:
    """Behind the last row that is whole; 0 where none is."""
    end = text.rfind(b"\n") + 1
    if not csv or text.count(b'"', 0, end) % 2 == 0:
        return end
    letters = np.frombuffer(bytes(text), np.uint8)
    quoted = np.logical_xor.accumulate(letters == ord('"'))
    ends = np.flatnonzero((letters == ord("\n")) & ~quoted)
    return int(ends[-1]) + 1 if len(ends) else 0


def read_rows(text: bytes, form: CopyForm, names: Sequence[str]) -> pa.Table:
    """The rows of a piece. Values stay text, which the types of the columns then read. Raises BadValue."""
    if form.csv:
        check_quotes(text, form.delimiter)
    elif f"\\{form.delimiter}".encode() in text:
        text = _with_delimiters_hidden(text, form.delimiter)
    read = pa.csv.ReadOptions(
        use_threads=False, block_size=len(text) + 1, column_names=list(names), skip_rows_after_names=int(form.header)
    )
    parse = pa.csv.ParseOptions(
        delimiter=form.delimiter, quote_char='"' if form.csv else False, double_quote=form.csv, escape_char=False,
        newlines_in_values=form.csv, ignore_empty_lines=len(names) > 1,
    )  # fmt: skip
    convert = pa.csv.ConvertOptions(
        column_types=dict.fromkeys(names, pa.string()), null_values=[form.null], strings_can_be_null=True,
        quoted_strings_can_be_null=False,
    )  # fmt: skip
    try:
        found = pa.csv.read_csv(io.BytesIO(text), read, parse, convert)
    except pa.ArrowInvalid as error:
        raise BadValue(f"the rows cannot be read: {error}") from error
    return found if form.csv else pa.table([_without_escapes(column) for column in found.columns], names=list(names))


def _with_delimiters_hidden(text: bytes, delimiter: str) -> bytes:
    """One behind a backslash is a part of its value: it is written as its number."""
    pairs = re.compile(rb"(\\\\)|\\" + re.escape(delimiter.encode()))
    return pairs.sub(lambda found: found[1] or b"\\x%02x" % ord(delimiter), text)


def _without_escapes(column: Any) -> Any:
    """What was written with a backslash is itself again."""
    escaped = pc.fill_null(pc.match_substring(column, "\\"), False)
    if not pc.any(escaped).as_py():
        return column
    plain = pa.array([_plain(value) for value in column.filter(escaped).to_pylist()], pa.string())
    return pc.replace_with_mask(column.combine_chunks(), escaped.combine_chunks(), plain)


def _plain(value: str) -> str:
    def put(found: re.Match[bytes]) -> bytes:
        if found[1] or found[2]:
            return bytes([int(found[1], 16) if found[1] else int(found[2], 8) & 0xFF])
        if found[3] is None:
            raise BadValue(f"{value[:100]!r} ends with a backslash: write it as two")
        return _LETTERS.get(found[3].decode("latin-1"), "").encode() or found[3]

    try:
        return _ESCAPE.sub(put, value.encode()).decode()
    except UnicodeDecodeError as error:
        raise BadValue(f"{value[:100]!r} is no UTF-8") from error


def copied_rows(batch: pa.RecordBatch, form: CopyForm) -> bytes | memoryview:
    """A message for each row of a batch."""
    if batch.num_rows == 0:
        return b""
    cells = [(_quoted if form.csv else _escaped)(written(column, exact=True), form) for column in batch.columns]
    null = form.null.encode()
    rows = pc.binary_join_element_wise(*cells, form.delimiter.encode(), null_handling="replace", null_replacement=null)
    return messages_of(b"d", pc.binary_join_element_wise(rows, b"\n", b""))


def copied_names(names: Sequence[str], form: CopyForm) -> bytes | memoryview:
    """The line with the names of the columns."""
    columns = [pa.array([name], pa.string()) for name in names]
    return copied_rows(pa.RecordBatch.from_arrays(columns, names=list(names)), form)


def _quoted(text: Any, form: CopyForm) -> Any:
    """In quotes where it could be taken for something else."""
    odd = pc.match_substring_regex(text, rf'[{re.escape(form.delimiter)}"\r\n]|^\\\.$')
    odd = pc.or_(odd, pc.equal(text, form.null.encode()))
    if not pc.any(odd).as_py():
        return text
    doubled = pc.replace_substring(text, '"', '""')
    return pc.if_else(odd, pc.binary_join_element_wise(b'"', doubled, b'"', b""), text)


def _escaped(text: Any, form: CopyForm) -> Any:
    """With a backslash before itself and before the delimiter, and a letter for what ends a line."""
    odd = pc.match_substring_regex(text, rf"[\\\x08\f\n\r\t\v{re.escape(form.delimiter)}]")
    if not pc.any(odd).as_py():
        return text
    text = pc.replace_substring(text, "\\", "\\\\")
    for letter, character in _LETTERS.items():
        text = pc.replace_substring(text, character, f"\\{letter}")
    if form.delimiter not in _LETTERS.values():
        text = pc.replace_substring(text, form.delimiter, f"\\{form.delimiter}")
    return text
