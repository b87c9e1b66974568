"""The rows of one table that were read in several parts, put together in the order of their lines.

The first part was parsed line by line, and has the first line of each other part. So it has all columns, in their
order, and knows of each its type and whether there are values of another.
"""

from array import array
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from groundwork.core.arrow import arrow_type
from groundwork.core.table import ColumnType
from metasrv_frontend.core.rows import array_of
from metasrv_frontend.core.table_rows import FieldColumn, TableRows, Texts, Value


class Part(NamedTuple):
    """Rows that were read by columns, and which of them count."""

    rows: TableRows
    wanted: npt.NDArray[np.bool_]


def joined(first: TableRows, others: Sequence[Part]) -> TableRows:
    """All rows of the first, and those of the others that count."""
    if len(first.lines) == 1 and others[0].wanted[1:].all() and _names(first) == _names(others[0].rows):
        return others[0].rows  # it is the only one, and has the row of the first, too
    parts = [first, *(part.rows for part in others)]
    lines = np.concatenate([part.lines for part in parts])
    wanted = np.flatnonzero(np.concatenate([np.ones(len(first.lines), np.bool_), *(part.wanted for part in others)]))
    order = wanted[np.argsort(lines[wanted], kind="stable")]  # of the rows of all parts, one behind the other
    table = TableRows(first.name)
    table.lines = array("i", lines[order].tobytes())
    table.times_ns = array("q", np.concatenate([part.times_ns for part in parts])[order].tobytes())
    earlier = np.cumsum([0, *(part.series for part in parts[:-1])], dtype=np.int32)
    of_rows = np.concatenate([np.asarray(part.row_series) + n for part, n in zip(parts, earlier, strict=True)])
    series: Any = pa.array(of_rows[order]).dictionary_encode()  # numbered as they come, which Texts need
    table.series = len(series.dictionary)
    table.row_series = array("i", series.indices.to_numpy().tobytes())
    for tag in first.tags:
        table.tags[tag] = Texts(pa.concat_arrays([_tag(part, tag) for part in parts]).take(series.dictionary))
    taken: Any = pa.array(order)
    for name, field in first.fields.items():
        if field.odd_rows:
            table.fields[name] = _of_several_types(parts, name, order)
        else:
            values = pa.concat_arrays([_field(part, name, field.type) for part in parts])
            table.fields[name] = FieldColumn.of(name, field.type, values.take(taken))
    return table


def _names(rows: TableRows) -> tuple[list[str], list[str]]:
    return list(rows.tags), list(rows.fields)


def _tag(part: TableRows, tag: str) -> "pa.Array[Any]":
    values = part.tags.get(tag)
    if values is None:
        return pa.nulls(part.series, pa.string())
    return values.whole if isinstance(values, Texts) else array_of([value or None for value in values], pa.string())


def _field(part: TableRows, name: str, column_type: ColumnType) -> "pa.Array[Any]":
    field = part.fields.get(name)
    kind: Any = arrow_type(column_type)
    return pa.nulls(len(part.lines), kind) if field is None else array_of(field.values_as(column_type), kind)


def _of_several_types(parts: Sequence[TableRows], name: str, order: npt.NDArray[Any]) -> FieldColumn:
    """Value by value, as no array of Arrow holds them."""
    first = parts[0].fields[name]
    values: list[Value | None] = []
    types: list[ColumnType] = []
    for part in parts:
        field = part.fields.get(name) or FieldColumn(name, first.type, len(part.lines))
        values += field.values
        types += [field.type] * len(part.lines)
    for row, has in zip(first.odd_rows, first.odd_types, strict=True):
        types[row] = has
    column = FieldColumn(name, first.type, 0)
    for row in order.data:
        if (value := values[row]) is None:
            column.values.append(None)
        else:
            column.append(value, types[row])
    return column
