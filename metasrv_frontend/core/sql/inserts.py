"""The rows of an INSERT, from values, expressions or a query to the columns of its table."""

import re
from collections.abc import Sequence
from typing import Any, TypeVar

import pyarrow as pa
import pyarrow.compute

from groundwork.core.arrow import arrow_schema, arrow_type
from groundwork.core.table import TIME_UNITS_NS, Column, Schema
from metasrv_frontend.core.decimals import checked_cast, decimal_texts
from metasrv_frontend.core.early_times import check_years, cut_to
from metasrv_frontend.core.session import UTC
from metasrv_frontend.core.sql.errors import BadValue, NoColumn, SqlSyntax
from metasrv_frontend.core.sql.statements import Insert, InsertQuery
from metasrv_frontend.core.sql.values import (
    ABSENT,
    DEFAULT,
    NOT_OF_TYPE,
    NULL,
    column_array,
    is_plain,
    of_text,
    plain_of,
)

pc: Any = pyarrow.compute  # whose types do not know all that it takes
T = TypeVar("T")
EXPRESSIONS_MAX = 10_000
_PRESENT = re.compile(r"\s*(?:now\s*\(\s*\)|current_timestamp)\s*", re.IGNORECASE)


class _Present(str):
    """What now() came to: one time for all rows of a statement."""


def expressions(insert: Insert) -> list[tuple[int, int]]:
    """Where the values are that the engine has to work out: column and row. Raises BadValue for too many."""
    found = [
        (column, row)
        for column, values in enumerate(insert.values)
        for row, value in enumerate(values)
        if value != DEFAULT and not is_plain(value)
    ]
    if len(found) > EXPRESSIONS_MAX:
        raise BadValue(f"{len(found)} expressions in one INSERT; at most {EXPRESSIONS_MAX}, and any number of values")
    return found


def query_of(insert: Insert, places: Sequence[tuple[int, int]]) -> str:
    """One row with the expressions of these places."""
    # A line of its own each, so that a comment behind one ends there.
    parts = (f"({insert.values[column][row]}\n) AS v{n}" for n, (column, row) in enumerate(places))
    return "SELECT " + ", ".join(parts)


def worked_out(insert: Insert, places: Sequence[tuple[int, int]], found: pa.Table) -> Insert:
    """The same INSERT with what its expressions came to."""
    values = tuple(map(list, insert.values))
    for (column, row), result in zip(places, found.columns, strict=True):
        kind = _Present if _PRESENT.fullmatch(values[column][row]) else str
        values[column][row] = kind(plain_of(result[0]))
    return insert._replace(values=values)


def rows_to_batch(insert: Insert, schema: Schema, zone: str, now_ns: int) -> pa.RecordBatch:
    """Plain values in the order of the table's columns. Raises SqlSyntax."""
    given = _by_name(insert, insert.values, schema)
    absent = [DEFAULT] * len(insert.values[0])
    arrays = [column_array(given.get(column.name, absent), column, zone, now_ns) for column in schema.columns]
    batch = pa.RecordBatch.from_arrays(arrays, schema=arrow_schema(schema))
    times = given.get(schema.time.name, absent)
    timeless = [row for row, value in enumerate(times) if value in ABSENT or type(value) is _Present]
    if len(timeless) > 1:
        _check_timeless(batch.take(timeless), schema)
    return batch


def found_to_batch(insert: InsertQuery, found: pa.Table, schema: Schema, zone: str, now_ns: int) -> pa.RecordBatch:
    """What a query found, in the order of the table's columns: by place, whatever it names them. Raises SqlSyntax."""
    given = _by_name(insert, found.columns, schema)
    arrays = []
    for column in schema.columns:
        if column.name in given:
            array = _fitted(given[column.name].combine_chunks(), column, zone)
            if array.null_count:
                absent = column_array([NULL], column, zone, now_ns)[0]
                array = array.fill_null(absent) if absent.is_valid else array
            arrays.append(array)
        else:
            arrays.append(pa.repeat(column_array([DEFAULT], column, zone, now_ns)[0], found.num_rows))
    batch, times = pa.RecordBatch.from_arrays(arrays, schema=arrow_schema(schema)), given.get(schema.time.name)
    if times is None or times.null_count:
        _check_timeless(batch if times is None else batch.filter(times.combine_chunks().is_null()), schema)
    return batch


def _check_timeless(batch: pa.RecordBatch, schema: Schema) -> None:
    if replaced := replaced_rows(batch, schema):
        raise BadValue(
            f"{replaced + 1:,} or more rows have no {schema.time.name}, or now() for it. All would get the present, "
            "and replace one another, since they have the same tags: give each its time"
        )


def replaced_rows(batch: pa.RecordBatch, schema: Schema) -> int:
    """How many rows have the tags and the time of a later one."""
    if batch.num_rows < 2:
        return 0
    keys = [column.name for column in (*schema.tags, schema.time)]
    places = [str(at) for at in range(len(keys))]  # Arrow takes a name that begins with a dot for a path
    found = pa.Table.from_batches([batch]).select(keys).rename_columns(places)
    return batch.num_rows - found.group_by(places, use_threads=False).aggregate([]).num_rows


def check_apart(batch: pa.RecordBatch, schema: Schema) -> None:
    """Raise BadValue where rows of a new table would replace one another."""
    keys = [column.name for column in (*schema.tags, schema.time)]
    if replaced := replaced_rows(batch, schema):
        raise BadValue(
            f"{replaced} of {batch.num_rows} rows have the same {', '.join(keys)} as another one, and "
            "would replace it: name what tells rows apart, as in CREATE TABLE t (PRIMARY KEY (id), TIME INDEX (ts)) AS"
        )


def keys_to_batch(found: pa.Table, schema: Schema, _zone: str, _now_ns: int) -> pa.RecordBatch:
    """Rows of which only tags and time count, in the order of the table's columns."""
    arrow = arrow_schema(schema)
    given = {name: found[name].combine_chunks() for name in found.column_names}
    arrays = [
        given[field.name].cast(field.type) if field.name in given else pa.nulls(found.num_rows, field.type)
        for field in arrow
    ]
    return pa.RecordBatch.from_arrays(arrays, schema=arrow)


def _fitted(array: "pa.Array[Any]", column: Column, zone: str) -> "pa.Array[Any]":
    """In the column's type."""
    try:
        if isinstance(array, pa.DictionaryArray):
            array = array.dictionary_decode()
        if column.type in ("date", "string") and pa.types.is_timestamp(array.type):
            check_years(array)
        if column.type == "date" and pa.types.is_integer(array.type) and array.null_count < len(array):
            raise ValueError("a whole number is no day: give a DATE, or text such as '2024-01-01'")
        if zone != UTC and pa.types.is_date(array.type) and column.type in TIME_UNITS_NS:  # its first moment there
            begins = pc.assume_timezone(array.cast(pa.timestamp("s")), zone, ambiguous="earliest", nonexistent="latest")
            array = begins.cast(pa.timestamp("s"))
        if column.type == "string" and pa.types.is_decimal(array.type):
            array = decimal_texts(array)
        # Arrow makes 19.990000000000002 of the decimal 19.99, and does not look at what it takes for JSON.
        by_text = pa.types.is_decimal(array.type) if "float" in column.type else column.type == "json"
        if by_text or (_is_text(array.type) and column.type != "string"):
            return of_text(array.cast(pa.string()), column.type, zone)
        if column.type.startswith("decimal"):
            return checked_cast(array, arrow_type(column.type))
        # What is finer than the column keeps is cut off; a time that it cannot hold is refused.
        kind = arrow_type(column.type)
        if pa.types.is_timestamp(array.type) and isinstance(kind, pa.TimestampType):
            array = cut_to(array, kind.unit)
        fitted: pa.Array[Any] = pc.cast(array, options=pc.CastOptions(kind, allow_time_truncate=True))
        if column.type == "float32" and pa.types.is_float64(array.type):
            too_big = array.filter(pc.and_(pc.is_inf(fitted), pc.is_finite(array)))
            if len(too_big):
                raise ValueError(f"{too_big[0]} is too big for a float")
    except NOT_OF_TYPE as error:
        raise BadValue(f"column {column.name!r} ({column.type}): {error}") from error
    return fitted


def _is_text(kind: pa.DataType) -> bool:
    return pa.types.is_string(kind) or pa.types.is_string_view(kind) or pa.types.is_large_string(kind)


def _by_name(insert: Insert | InsertQuery, given: Sequence[T], schema: Schema) -> dict[str, T]:
    names = insert.columns or tuple(c.name for c in schema.columns)
    if len(set(names)) < len(names):
        raise SqlSyntax("a column is named twice")
    for name in names:
        if schema.column(name) is None:
            raise NoColumn(f"table {str(insert.table)!r} has no column {name!r}")
    if len(given) != len(names):
        raise BadValue(f"a row has {len(given)} values for {len(names)} columns")
    return dict(zip(names, given, strict=True))
