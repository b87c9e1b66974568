"""The rows that one request has for one table, as columns. Whatever protocol they came by, they become this first.

What is kept of a row is a few numbers in arrays: a body of 32 MiB may have five million lines.
"""

import math
from array import array
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa

from groundwork.core.table import ColumnType
from metasrv_frontend.core.json_depth import check_json_depth

Value = float | int | bool | str
I64_MIN, I64_MAX, U64_MAX = -(1 << 63), (1 << 63) - 1, (1 << 64) - 1
FLOAT32_END = 2.0**128 - 2.0**103  # from here on the nearest float of 32 bits is infinite
FLOATS = frozenset(("float64", "float32"))
INTEGERS = {
    **{f"int{bits}": (-(1 << (bits - 1)), (1 << (bits - 1)) - 1) for bits in (8, 16, 32, 64)},
    **{f"uint{bits}": (0, (1 << bits) - 1) for bits in (8, 16, 32, 64)},
}  # the least and the greatest
NUMBERS = FLOATS | INTEGERS.keys()
JSON_DEPTH_MAX = 500


class FieldColumn:
    """One field: a value a row, None where a row does not have it."""

    __slots__ = ("name", "odd_rows", "odd_types", "type", "values", "whole")

    def __init__(self, name: str, column_type: ColumnType, rows: int) -> None:
        self.name = name
        self.type = column_type  # of its first value
        self.values: list[Value | None] = [None] * rows
        self.odd_rows = array("i")  # those with a value of another type
        self.odd_types: list[ColumnType] = []  # and which
        self.whole: pa.Array[Any] | None = None  # all values, where they were read together

    @classmethod
    def of(cls, name: str, column_type: ColumnType, whole: "pa.Array[Any]") -> "FieldColumn":
        """A field whose values were read together, all of one type."""
        column = cls(name, column_type, 0)
        column.whole = whole
        del column.values
        return column

    def __getattr__(self, name: str) -> Any:
        """The values one by one: made when somebody looks at them, which happens to few that were read together."""
        if name != "values" or self.whole is None:
            raise AttributeError(name)
        self.values = self.whole.to_pylist()
        return self.values

    def append(self, value: Value, column_type: ColumnType) -> None:
        """The value of the next row."""
        if column_type != self.type:
            self.odd_rows.append(len(self.values))
            self.odd_types.append(column_type)
        self.values.append(value)

    def best_type(self) -> ColumnType:
        """The type of a column that is made for these values: the first one's, but of numbers a float if one is."""
        types = {self.type, *self.odd_types}
        return "float64" if "float64" in types and self.type in NUMBERS else self.type

    def unfit(self, column_type: ColumnType) -> Iterator[tuple[int, ColumnType]]:
        """The rows whose value a column of that type cannot hold, and the type that they have."""
        if self.type == column_type and not self.odd_rows:
            return
        if column_type == "float64" and self.type in NUMBERS and NUMBERS.issuperset(self.odd_types):
            return
        odd = dict(zip(self.odd_rows, self.odd_types, strict=True))
        for row, value in enumerate(self.values):
            if value is not None and not _fits(value, has := odd.get(row, self.type), column_type):
                yield row, has

    def values_as(self, column_type: ColumnType) -> "list[Any] | pa.Array[Any]":
        """The values for a column of that type, which holds them all."""
        if self.whole is not None:
            return self.whole
        if column_type not in FLOATS or (self.type == column_type and not self.odd_rows):
            return self.values
        return [None if value is None else float(value) for value in self.values]


def _fits(value: Value, has: ColumnType, column_type: ColumnType) -> bool:
    """An integer in a float column is a float; integers with and without a sign are the same where the value is."""
    if column_type in FLOATS:
        return has in NUMBERS and (column_type == "float64" or not FLOAT32_END <= abs(float(value)) < math.inf)
    if column_type in INTEGERS and has in INTEGERS and isinstance(value, int):
        least, greatest = INTEGERS[column_type]
        return least <= value <= greatest
    return has == column_type or (has == "string" and column_type == "json" and _is_json(str(value)))


def check_json_syntax(text: str) -> None:
    """Raise ValueError unless it is JSON.

    Only its syntax is read. To convert a few megabytes of numbers like 1e308 would stop all threads for seconds.
    """
    if len(text) > JSON_DEPTH_MAX:
        check_json_depth(text.encode(), JSON_DEPTH_MAX)
    msgspec.json.decode(text, type=msgspec.Raw)


def _is_json(text: str) -> bool:
    try:
        check_json_syntax(text)
    except ValueError:
        return False
    return True


class Texts(Sequence[str]):
    """The values of a tag that were read together. They become Python's only when somebody looks at single ones.

    `whole` is null where a series does not have the tag. The series are numbered in the order of their first rows.
    """

    def __init__(self, whole: "pa.Array[Any]") -> None:
        self.whole = whole

    def filled(self) -> "pa.Array[Any]":
        """With the empty string where a series does not have the tag."""
        return self.whole.fill_null("") if self.whole.null_count else self.whole

    @cached_property
    def _values(self) -> list[Any]:
        return self.filled().to_pylist()

    def __len__(self) -> int:
        return len(self.whole)

    def __getitem__(self, series: Any) -> Any:
        return self._values[series]


class TableRows:
    """Row i has `times_ns[i]`, `fields[...].values[i]`, and the tags of its series, `tags[...][row_series[i]]`.

    Where a series does not have a tag, it is the empty string. `lines[i]` is where the row was in its request.
    """

    __slots__ = ("by_raw", "fields", "lines", "name", "row_series", "series", "tags", "times_ns")

    def __init__(self, name: str) -> None:
        self.name = name
        self.series = 0  # so many; some may be the same
        self.tags: dict[str, list[str] | Texts] = {}
        self.row_series = array("i")
        self.times_ns = array("q")
        self.lines = array("i")
        self.fields: dict[str, FieldColumn] = {}
        self.by_raw: dict[bytes, FieldColumn] = {}  # by the name as it was written

    def add_series(self, tags: Mapping[str, str]) -> int:
        """Append one series; how many absent tags that made."""
        absent = 0
        for tag in tags:
            if tag not in self.tags:
                self.tags[tag] = [""] * self.series
                absent += self.series
        for tag, values in self.tags.items():
            assert isinstance(values, list), "no series is added to those that were read together"
            values.append(tags.get(tag, ""))
        self.series += 1
        return absent + len(self.tags) - len(tags)

    def without(self, rows: Collection[int]) -> "TableRows":
        """These without some rows, and without the tags and fields that no other row has."""
        keep = np.ones(len(self.row_series), dtype=bool)
        keep[list(rows)] = False
        left = TableRows(self.name)
        used, renumbered = np.unique(np.frombuffer(self.row_series, np.int32)[keep], return_inverse=True)
        left.series = len(used)
        for tag, values in self.tags.items():
            of_used = [values[series] for series in used]
            if any(of_used):
                left.tags[tag] = of_used
        left.row_series = array("i", renumbered.astype(np.int32).tobytes())
        left.times_ns = array("q", np.frombuffer(self.times_ns, np.int64)[keep].tobytes())
        left.lines = array("i", np.frombuffer(self.lines, np.int32)[keep].tobytes())
        kept = np.flatnonzero(keep).tolist()
        for field in self.fields.values():
            odd = dict(zip(field.odd_rows, field.odd_types, strict=True))
            having = [row for row in kept if field.values[row] is not None]
            if having:
                column = FieldColumn(field.name, odd.get(having[0], field.type), 0)
                for row in kept:
                    value = field.values[row]
                    if value is None:
                        column.values.append(None)
                    else:
                        column.append(value, odd.get(row, field.type))
                left.fields[field.name] = column
        return left
