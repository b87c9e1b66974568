"""InfluxDB line protocol into columns, one set a table.

Theory of operation. Where hundreds of lines of a body have one shape, they are read by columns at once. Others are
split on spaces and commas: the head of a line (measurement and tags) repeats, so it is parsed once a body and
remembered as a *series*; fields go straight into columns. A line with a backslash or a quote is read by the whole
grammar instead, which also knows that a quoted string may contain a line end. All ways share the same value rules, and
property tests hold them to one answer.

A body that would become far more than its own size is refused (TooCostly). A bad line costs only itself: the row that
it began is finished, so that all columns stay equally long, and taken out at the end.
"""

import heapq
from array import array
from collections.abc import Iterator
from typing import NoReturn

import numpy as np

from groundwork.core.errors import BadInput
from groundwork.core.table import ColumnType
from metasrv_frontend.core import line_columns
from metasrv_frontend.core import line_grammar as grammar
from metasrv_frontend.core.line_columns import columns_of, first_line, groups, has_many_lines, measurement_of
from metasrv_frontend.core.line_values import (
    LINE_BYTES_MAX,
    PRECISION_NS,
    bare_value,
    checked_name,
    decoded,
    refuse_length,
    refuse_number,
    refuse_twice,
    show,
    time_of,
)
from metasrv_frontend.core.refusals import BadLine, Refusals, TooCostly
from metasrv_frontend.core.table_rows import FieldColumn, TableRows, Value

_HASH = ord("#")  # a comment begins with it; blanks and control characters lie below
# Absent fields and tags in one body: lines that each have one of their own would make far more of them than bytes.
NULLS_MAX = 10_000_000
TABLES_MAX = 1_000  # each may have to be made first, one after another
HEADS_KEPT_MAX = 100_000  # a head that is forgotten is parsed again, and becomes another series
SLICE_BYTES = 256 << 10  # cut into lines at a time


def parse_lines(
    body: bytes, precision: str = "", now_ns: int = 0, refusals: Refusals | None = None, columns_max: int = 1_000
) -> dict[str, TableRows]:
    """Parse a body; lines without a time get `now_ns`. Bad lines go to `refusals`; without it they raise BadLine.

    A name may be a tag in one line and a field in another. Raises TooCostly; BadInput for an unknown precision.
    """
    if precision not in PRECISION_NS:
        raise BadInput("precision", f"{precision!r} is not one of {', '.join(p for p in PRECISION_NS if p)}")
    parser = _Parser(body, PRECISION_NS[precision], now_ns, refusals or Refusals(partial=False), columns_max)
    parser.run()
    return parser.good()


class _Parser:
    def __init__(self, body: bytes, unit_ns: int, now_ns: int, refusals: Refusals, columns_max: int) -> None:
        self._body = body
        self._unit_ns = unit_ns
        self._now_ns = now_ns
        self._refusals = refusals
        self._columns_max = columns_max
        self._nulls = 0
        self._heads: dict[bytes, tuple[TableRows, int]] = {}
        self._tables: dict[str, TableRows] = {}
        self._bad_rows: dict[str, list[int]] = {}  # of each table: those of bad lines

    def good(self) -> dict[str, TableRows]:
        """The tables, without what only bad lines have."""
        for name, rows in self._bad_rows.items():
            self._tables[name] = self._tables[name].without(rows)
        return {name: table for name, table in self._tables.items() if table.row_series}

    def run(self, exact_only: bool = False) -> None:
        left = None if exact_only else self._not_by_columns()
        if left is not None:
            for number, line in left:
                if b"\\" in line or b'"' in line:
                    self._exact(line, 0, number)
                else:
                    self._plain(line, number)
            return
        body = self._body
        position, number, end = 0, 0, len(body)
        while position < end:
            number += 1
            stop = body.find(b"\n", position)
            stop = end if stop < 0 else stop
            line = body[position:stop]
            if exact_only or b"\\" in line or b'"' in line:
                following = self._exact(body, position, number)
                number += body.count(b"\n", position, max(position, following - 1))  # line ends inside strings
                position = following
            else:
                self._plain(line, number)
                position = stop + 1

    def _not_by_columns(self) -> Iterator[tuple[int, bytes]] | None:
        """Take in the measurements that can be read by columns; the lines of the others, with their numbers.

        None where there was no such measurement.
        """
        body = self._body
        if not has_many_lines(body):
            return None
        last = body[body.rfind(b"\n", 0, -1) + 1 :]
        if measurement_of(first_line(body)) == measurement_of(last) and self._by_columns(body):
            return iter(())
        taken, left = False, []
        for lines, numbers in groups(body):
            if len(numbers) >= line_columns.ROWS_MIN and self._by_columns(lines, array("i", numbers)):
                taken = True
            else:
                left.append(zip(numbers, _lines(lines), strict=True))
        return heapq.merge(*left) if taken else None

    def _by_columns(self, lines: bytes, numbers: "array[int] | None" = None) -> bool:
        """All lines of one measurement at once; False where they must be parsed one by one.

        Without their `numbers` they are the whole body.
        """
        columns = columns_of(lines, self._unit_ns, self._columns_max)
        if columns is None:
            return False
        numbers = numbers or array("i", np.arange(1, len(columns.row_series) + 1, dtype=np.int32).tobytes())
        try:
            table, _ = self._new_head(columns.head, numbers[0])
        except BadLine:
            return False
        table.series = columns.series
        table.tags = dict(zip(table.tags, columns.tags, strict=True))
        table.row_series = columns.row_series
        table.times_ns = columns.times_ns
        table.lines = numbers
        table.fields = {column.name: column for column in columns.fields}
        return True

    def _plain(self, line: bytes, number: int) -> None:
        """A line without escapes and quotes."""
        table = None
        try:
            if len(line) > LINE_BYTES_MAX:
                refuse_length(line, number)
            parts = line.split(b" ", 3)
            if len(parts) == 3 and parts[2].isdigit() and line[0] > _HASH:
                head, fields, stamp = parts
            else:
                parts = grammar.SPACES.split(line.strip(b" \t\r\0"), 3)
                if not parts[0] or parts[0].startswith(b"#"):
                    return
                if len(parts) == 2:
                    head, fields = parts
                    stamp = b""
                elif len(parts) == 3:
                    head, fields, stamp = parts
                else:
                    self._refuse_shape(parts, number)
            known = self._heads.get(head)
            if known is None:
                known = self._remember(head, self._new_head(head, number))
            table, series = known
            filled = self._plain_fields(table, fields, number)
            self._finish_row(table, series, filled, stamp, number)
        except BadLine as bad:
            self._refuse(bad, table)

    def _plain_fields(self, table: TableRows, fields: bytes, number: int) -> int:
        """Put the fields of one row into their columns; how many there are."""
        rows = len(table.row_series)
        by_raw = table.by_raw
        filled = 0
        for part in fields.split(b",", self._columns_max + 1):  # one more than may be: a line may be all of the body
            key, _, raw = part.partition(b"=")
            column = by_raw.get(key)
            if (
                column is not None
                and column.type == "float64"
                and raw[-1:].isdigit()
                and raw[0] > 32
                and b"_" not in raw
            ):
                values = column.values
                if len(values) != rows:
                    refuse_twice(column.name, number)
                try:
                    value = float(raw)
                except ValueError:
                    refuse_number(raw, number, column.name)
                if value - value != 0.0:  # only infinities differ from themselves
                    refuse_number(raw, number, column.name)
                values.append(value)
            else:
                if not key or not raw:
                    raise BadLine(number, f"the field {show(part)} is not of the form key=value")
                self._field(table, key, bare_value(raw, number, key), rows, number)
            filled += 1
        return filled

    def _refuse_shape(self, parts: list[bytes], number: int) -> NoReturn:
        if len(parts) == 1:
            raise BadLine(number, f"there are no fields after {show(parts[0])}")
        raise BadLine(number, f"unexpected {show(parts[3])} after the timestamp (an unescaped space?)")

    def _refuse(self, bad: BadLine, table: TableRows | None) -> None:
        """A line that is not written. The row that it began in a table is finished, and marked."""
        self._refusals.add(bad.line, bad.reason)
        if table is not None:
            self._bad_rows.setdefault(table.name, []).append(len(table.row_series))
            self._finish_row(table, 0, -1, b"", bad.line)

    def _finish_row(self, table: TableRows, series: int, filled: int, stamp: bytes, number: int) -> None:
        time_ns = time_of(stamp, self._unit_ns, number) if stamp else self._now_ns
        rows = len(table.row_series)
        if filled != len(table.fields):
            self._count_nulls(len(table.fields) - filled)
            for column in table.fields.values():
                if len(column.values) == rows:
                    column.values.append(None)
        table.row_series.append(series)
        table.times_ns.append(time_ns)
        table.lines.append(number)

    def _field(self, table: TableRows, key: bytes, typed: tuple[ColumnType, Value], rows: int, number: int) -> None:
        """Append one field's value, making its column where it is new. `key` is escaped as written."""
        column_type, value = typed
        column = table.by_raw.get(key)
        if column is None:
            name = checked_name(grammar.plain_name(key), number, "field")
            column = table.fields.get(name)
            if column is None:
                if len(table.fields) >= self._columns_max:
                    raise BadLine(number, f"more than {self._columns_max} fields in table {table.name!r}")
                self._count_nulls(rows)
                column = table.fields[name] = FieldColumn(name, column_type, rows)
            table.by_raw[key] = column
        if len(column.values) != rows:
            refuse_twice(column.name, number)
        column.append(value, column_type)

    def _count_nulls(self, count: int) -> None:
        self._nulls += count
        if self._nulls > NULLS_MAX:
            raise TooCostly(f"lines with so different fields and tags that they make more than {NULLS_MAX} nulls")

    def _remember(self, head: bytes, series: tuple[TableRows, int]) -> tuple[TableRows, int]:
        if len(self._heads) >= HEADS_KEPT_MAX:
            self._heads.clear()
        self._heads[head] = series
        return series

    def _new_head(self, head: bytes, number: int) -> tuple[TableRows, int]:
        """Measurement and tags without escapes."""
        measurement, *pairs = head.split(b",", self._columns_max + 2)
        tags = []
        for pair in pairs:
            key, _, value = pair.partition(b"=")
            if not key or not value or b"=" in value:
                raise BadLine(number, f"the tag {show(pair)} is not of the form key=value")
            tags.append((key, value))
        return self._series(measurement, tags, number)

    def _series(self, measurement: bytes, pairs: list[tuple[bytes, bytes]], number: int) -> tuple[TableRows, int]:
        """The table and the series of a head, both already unescaped. A head that is refused leaves nothing behind."""
        name = checked_name(measurement, number, "measurement")
        table = self._tables.get(name) or TableRows(name)
        found: dict[str, str] = {}
        for key, value in pairs:
            tag = checked_name(key, number, "tag")
            if tag in found:
                raise BadLine(number, f"the tag {tag!r} is there twice")
            found[tag] = decoded(value, number, f"the value of tag {tag!r}")
        if len(table.tags) + len(found) > self._columns_max < len(table.tags.keys() | found):
            raise BadLine(number, f"more than {self._columns_max} tags in table {name!r}")
        if not table.series:
            if len(self._tables) >= TABLES_MAX:
                raise TooCostly(f"more than {TABLES_MAX} tables")
            self._tables[name] = table
        self._count_nulls(table.add_series(found))
        return table, table.series - 1

    def _exact(self, body: bytes, position: int, number: int) -> int:
        """One line of `body` that begins at `position`, by the whole grammar; where the next one begins."""
        while position < len(body) and body[position] in b" \t\r\0":
            position += 1
        blank = grammar.END.match(body, position)
        if blank is not None:
            return max(blank.end(), position + 1)
        if body[position : position + 1] == b"#":
            end = body.find(b"\n", position)
            return len(body) if end < 0 else end + 1
        start, table = position, None
        try:
            (table, series), position = self._exact_head(body, position, number)
            filled, position = self._exact_fields(body, table, position, number)
            stamp, position = grammar.stamp(body, position, number)
            if position - start > LINE_BYTES_MAX:
                refuse_length(body[start:position], number)
            self._finish_row(table, series, filled, stamp, number)
        except BadLine as bad:
            self._refuse(bad, table)
            whole = grammar.LINE.match(body, start)
            end = whole.end() if whole else start
            # A string that does not end takes the rest with it: what may be text is never taken for lines.
            return len(body) if body[end : end + 1] == b'"' else end + 1
        return position

    def _exact_fields(self, body: bytes, table: TableRows, position: int, number: int) -> tuple[int, int]:
        """How many fields there are, and where they end."""
        rows, filled = len(table.row_series), 0
        position = grammar.spaces(body, position, number, "there are no fields")
        while True:
            key, typed, position = grammar.field(body, position, number)
            self._field(table, key, typed, rows, number)
            filled += 1
            if body[position : position + 1] != b",":
                return filled, position
            position += 1

    def _exact_head(self, body: bytes, start: int, number: int) -> tuple[tuple[TableRows, int], int]:
        """The table and series of the head that begins at `start`, and where it ends."""
        end = body.find(b" ", start)
        head = body[start:end]
        known = self._heads.get(head)
        if known is not None and b"\\" not in head:
            return known, end
        measurement, pairs, end = grammar.head(body, start, number)
        head = body[start:end]
        known = self._heads.get(head)
        if known is None:
            known = self._remember(head, self._series(measurement, pairs, number))
        return known, end


def _lines(text: bytes) -> Iterator[bytes]:
    """The lines, a slice at a time: all together they take ten times the text, and hold up every other thread."""
    start, size = 0, len(text)
    while start < size:
        end = text.find(b"\n", start + SLICE_BYTES)
        end = size if end < 0 else end
        yield from text[start:end].split(b"\n")
        start = end + 1
