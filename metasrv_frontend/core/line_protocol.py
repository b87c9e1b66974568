"""InfluxDB line protocol into columns, one set a table.

Theory of operation. A body of one shape is read by columns at once. The lines of a mixed one are sorted into runs of
one shape, which are read by columns, too. The parser goes through what is left, and through the first line of each run:
the others bring no table, column or type that it has not seen, so it finds the same order of columns and the same bad
lines as if it had read all. In the end the rows are joined in the order of their lines.

The parser splits a line on spaces and commas: its head (measurement and tags) repeats, so it is parsed once a body and
remembered as a *series*; fields go straight into columns. A line with a backslash or a quote is read by the whole
grammar instead, which also knows that a quoted string may contain a line end. All ways share the same value rules, and
property tests hold them to one answer.

A body that would become far more than its own size is refused (TooCostly). A bad line costs only itself: the row that
it began is finished, so that all columns stay equally long, and taken out at the end.
"""

from codecs import BOM_UTF8
from typing import NoReturn

import numpy as np

from groundwork.core.errors import BadInput
from groundwork.core.table import ColumnType
from metasrv_frontend.core import line_grammar as grammar
from metasrv_frontend.core import line_runs
from metasrv_frontend.core.joining import Part, joined
from metasrv_frontend.core.line_columns import columns_of, first_line, has_many_lines, measurement_of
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
TABLES_MAX = 10_000  # as many as a batch of an agent has lines: not every agent splits what gets 413
HEADS_KEPT_MAX = 100_000  # a head that is forgotten is parsed again, and becomes another series


def parse_lines(
    body: bytes, precision: str = "", now_ns: int = 0, refusals: Refusals | None = None, columns_max: int = 1_000
) -> dict[str, TableRows]:
    """Parse a body; lines without a time get `now_ns`. Bad lines go to `refusals`; without it they raise BadLine.

    A name may be a tag in one line and a field in another. Raises TooCostly; BadInput for an unknown precision.
    """
    if precision not in PRECISION_NS:
        raise BadInput("precision", f"{precision!r} is not one of {', '.join(p for p in PRECISION_NS if p)}")
    body = body.removeprefix(BOM_UTF8)  # programs of Windows may begin a file with it
    parser = _Parser(body, PRECISION_NS[precision], now_ns, refusals or Refusals(partial=False), columns_max)
    parser.run()
    return parser.good()


def _check_count(count: int, most: int, what: str, table: TableRows, number: int) -> None:
    if count > most:
        raise BadLine(number, f"more than {most} {what} in table {table.name!r}")


class _Parser:
    def __init__(self, body: bytes, unit_ns: int, now_ns: int, refusals: Refusals, columns_max: int) -> None:
        self._body = body
        self._unit_ns = unit_ns
        self._now_ns = now_ns
        self._refusals = refusals
        self._columns_max = columns_max  # of one line
        self._names_max = 2 * columns_max  # of one table: a wide line leaves room for the others until they are fitted
        self._begin()

    def _begin(self) -> None:
        self._nulls = 0
        self._heads: dict[bytes, tuple[TableRows, int]] = {}
        self._tables: dict[str, TableRows] = {}
        self._bad_rows: dict[str, list[int]] = {}  # of each table: those of bad lines
        self._parts: dict[str, list[Part]] = {}  # of each table: its runs

    def good(self) -> dict[str, TableRows]:
        """The tables, without what only bad lines have."""
        for name, rows in self._bad_rows.items():
            self._tables[name] = self._tables[name].without(rows)
        while self._parts:
            name, parts = self._parts.popitem()
            self._tables[name] = joined(self._tables[name], parts)
        return {name: table for name, table in self._tables.items() if table.row_series}

    def run(self, exact_only: bool = False) -> None:
        if exact_only or not has_many_lines(self._body) or not (self._of_one_shape() or self._by_runs()):
            self._one_by_one(0, len(self._body), 0, exact_only)

    def _of_one_shape(self) -> bool:
        """The whole body at once; False where that cannot be."""
        body = self._body
        if measurement_of(first_line(body)) != measurement_of(body[body.rfind(b"\n", 0, -1) + 1 :]):
            return False
        columns = columns_of(body, self._unit_ns, self._columns_max)
        if columns is None:
            return False
        try:
            table, _ = self._new_head(columns.head, 1)
        except BadLine:
            return False
        self._tables[table.name] = columns.as_rows(np.arange(1, len(columns.row_series) + 1, dtype=np.int32))
        return True

    def _by_runs(self) -> bool:
        """A mixed body. False, with nothing left behind, where only counting line by line tells if it is too costly."""
        position, number, refused = 0, 0, self._refusals.count
        try:
            while position < len(self._body):
                position, number = self._slice(position, number)
        except (BadLine, TooCostly):
            if self._surely_few_nulls():
                raise
        else:
            if self._surely_few_nulls():
                return True
        self._refusals.keep_first(refused)
        self._begin()
        return False

    def _surely_few_nulls(self) -> bool:
        """Whether the lines that were passed over cannot have made too many. Each row may be a series of its own."""
        most = self._nulls + sum(len(table.lines) * len(table.tags) for table in self._tables.values())
        for name, parts in self._parts.items():
            columns = len(self._tables[name].tags) + len(self._tables[name].fields)
            most += sum(len(rows.lines) * (columns - len(rows.tags) - len(rows.fields)) for rows, _ in parts)
        return not self._parts or most <= NULLS_MAX

    def _slice(self, start: int, before: int) -> tuple[int, int]:
        """As many lines as are sorted at a time; otherwise as `_one_by_one`."""
        end = line_runs.slice_end(self._body, start, line_runs.SORTED_BYTES_MAX)
        starts, runs = line_runs.runs_of(self._body, start, end, self._unit_ns, self._columns_max)
        if not runs:
            return self._one_by_one(start, end, before)
        firsts = {int(run.lines[0]): run for run in runs}
        passed = bytearray(len(starts) - 1)  # 1 for the lines that the parser passes over
        mask, places = np.frombuffer(passed, np.bool_), starts.data
        accepted, position, number = [], start, before
        try:
            while (at := passed.find(0, number - before)) >= 0:
                refused, position = self._refusals.count, start + places[at]
                position, number = self._one_by_one(position, position + 1, before + at)
                if number > before + at + 1:
                    mask[at : number - before] = False  # they were text in a string
                elif at in firsts and self._refusals.count == refused:
                    accepted.append(firsts[at])
                    mask[firsts[at].lines[1:]] = True
        finally:  # also for a body that is refused: their nulls may have been too many before
            for columns, lines in accepted:
                rows = columns.as_rows(lines + np.int32(before + 1))
                self._parts.setdefault(rows.name, []).append(Part(rows, mask[lines]))
        return max(position, end), max(number, before + len(passed))  # a string may go on behind the end

    def _one_by_one(self, position: int, end: int, number: int, exact_only: bool = False) -> tuple[int, int]:
        """The lines behind line `number` that begin before `end`; where the next begins, and the number of the last."""
        body = self._body
        while position < end:
            number += 1
            stop = body.find(b"\n", position)
            stop = len(body) if stop < 0 else stop
            line = body[position:stop]
            if exact_only or b"\\" in line or b'"' in line:
                following = self._exact(body, position, number)
                number += body.count(b"\n", position, max(position, following - 1))  # line ends inside strings
                position = following
            else:
                self._plain(line, number)
                position = stop + 1
        return position, number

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
        parts = fields.split(b",", self._columns_max)  # one more than may be: a line may be all of the body
        _check_count(len(parts), self._columns_max, "fields", table, number)
        for part in parts:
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

    def _refuse(self, bad: BadLine, table: TableRows | None, following: int = 0) -> None:
        """A line that is not written. The row that it began in a table is finished, and marked."""
        self._refusals.add(bad.line, bad.reason, following)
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
                _check_count(len(table.fields) + 1, self._names_max, "fields", table, number)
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
        _check_count(len(found), self._columns_max, "tags", table, number)
        if len(table.tags) + len(found) > self._names_max:
            _check_count(len(table.tags.keys() | found), self._names_max, "tags", table, number)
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
            position = grammar.behind_bad_line(body, start)
            self._refuse(bad, table, body.count(b"\n", start, position - 1))
        return position

    def _exact_fields(self, body: bytes, table: TableRows, position: int, number: int) -> tuple[int, int]:
        """How many fields there are, and where they end."""
        rows, filled = len(table.row_series), 0
        position = grammar.spaces(body, position, number, "there are no fields")
        while True:
            _check_count(filled + 1, self._columns_max, "fields", table, number)
            key, typed, position = grammar.field(body, position, number)
            self._field(table, key, typed, rows, number)
            filled += 1
            if body[position : position + 1] != b",":
                return filled, position
            position += 1

    def _exact_head(self, body: bytes, start: int, number: int) -> tuple[tuple[TableRows, int], int]:
        """The table and series of the head that begins at `start`, and where it ends."""
        end = body.find(b" ", start, body.find(b"\n", start) + 1 or len(body))
        head = body[start : max(start, end)]
        known = self._heads.get(head)
        if known is not None and b"\\" not in head:
            return known, end
        measurement, pairs, end = grammar.head(body, start, number)
        head = body[start:end]
        known = self._heads.get(head)
        if known is None:
            known = self._remember(head, self._series(measurement, pairs, number))
        return known, end
