"""From the rows of one table to Arrow batches, one list a region.

An absent tag is null, as an absent field is. Rows keep their order, so of two rows with the same key and time the later
one wins.
"""

import functools
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
from zlib_ng.zlib_ng import crc32

from groundwork.core.arrow import arrow_schema, arrow_type, encode_batch
from groundwork.core.entry import ENTRY_BYTES_MAX
from groundwork.core.errors import BadInput
from groundwork.core.large_writes import LARGE_BYTES
from groundwork.core.table import TIME_UNITS_NS, Column, ColumnRole, Table
from metasrv_frontend.core.line_values import STRING_BYTES_MAX
from metasrv_frontend.core.refusals import TooCostly
from metasrv_frontend.core.table_rows import TableRows, Texts

# One write of one region: well below the message limit, so that a lane's group commit stays a reasonable object.
PIECE_BYTES_MAX = 4 << 20
NULLS_KEPT_MAX = 1 << 16  # so many are kept of each type, for the batches of queries and of ordinary bodies
FEW_ROWS = 64  # a list is quicker than the compute library up to here
CELLS_MAX = (
    20_000_000  # rows by columns of one table in one request: each takes about eight bytes, also where it is null
)
SLICE_ROWS = 1 << 16  # made from Python values at a time: no other thread runs meanwhile


class Piece(NamedTuple):
    """Rows of one region, encoded: what one write to it carries."""

    region_id: int
    rows: int
    schema_version: int
    batch: bytes | memoryview
    deletes: bool = False  # only the rows' keys and times count: those are gone


def record_batch(table: Table, rows: TableRows) -> pa.RecordBatch:
    """All rows as one batch in the order of the table's schema. Every column of `rows` must be in it."""
    count = len(rows.row_series)
    series = np.frombuffer(rows.row_series, np.int32) if count > FEW_ROWS else None
    arrays: list[pa.Array[Any]] = []
    schema = arrow_schema(table.schema)
    check_cells(table, count)
    for column, kind in zip(table.schema.columns, schema.types, strict=True):
        if column.role is ColumnRole.TAG:
            arrays.append(_tag(column, rows, series))
        elif column.role is ColumnRole.TIME:
            times = np.frombuffer(rows.times_ns, np.int64) // TIME_UNITS_NS[column.type]
            arrays.append(pa.array(times).view(kind))
        elif column.name in rows.fields:
            arrays.append(array_of(rows.fields[column.name].values_as(column.type), kind))
        else:
            arrays.append(_nulls(kind, count))
    return pa.RecordBatch.from_arrays(arrays, schema=schema)


def rows_at_once(table: Table) -> int:
    """As many as one write of that table may have."""
    return max(1, CELLS_MAX // len(table.schema.columns))


def check_cells(table: Table, rows: int) -> None:
    """Raise TooCostly for rows that are short and become long: those of a table with many columns."""
    columns = len(table.schema.columns)
    if rows * columns > CELLS_MAX:
        raise TooCostly(f"{rows} rows for table {table.name!r} with {columns} columns, more than {CELLS_MAX} values")


def check_tags(table: Table, batch: pa.RecordBatch) -> None:
    """Raise BadInput for a tag that is longer than line protocol takes one: each row of its series repeats it."""
    for tag in table.schema.tags:
        values: Any = batch.column(tag.name)
        if values.nbytes > STRING_BYTES_MAX and values.type in (pa.string(), pa.binary()):
            size = pc.max(pc.binary_length(values)).as_py() or 0
            if size > STRING_BYTES_MAX:
                raise BadInput(
                    f"table {table.name!r}",
                    f"tag {tag.name!r} has {size} bytes, of at most {STRING_BYTES_MAX}: shorten it, or use a field",
                )


def _tag_values(rows: TableRows, tag: str) -> Sequence[str]:
    """Of each series."""
    return rows.tags.get(tag) or [""] * rows.series


def _tag(column: Column, rows: TableRows, series: npt.NDArray[np.int32] | None) -> "pa.Array[Any]":
    """Of each row; `series` is None for few. Raises BadInput where SQL made it with another type than text."""
    values, text = _tag_values(rows, column.name), pa.string()
    if isinstance(values, Texts):
        found = values.whole if len(values) == len(rows.row_series) else values.whole.take(np.asarray(rows.row_series))
    elif series is None:
        found = pa.array([values[n] or None for n in rows.row_series], text)
    else:
        found = array_of([value or None for value in values], text).take(series)
    try:
        return found if column.type == "string" else found.cast(arrow_type(column.type))
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        raise BadInput(f"tag {column.name}", f"the table has {column.type} there: {error}") from error


def array_of(values: "Sequence[Any] | pa.Array[Any]", kind: pa.DataType) -> "pa.Array[Any]":
    """These values as one array of that type, which holds them all."""
    if isinstance(values, pa.Array):
        return values if values.type == kind else values.cast(kind, safe=False)  # an integer becomes the nearest float
    if len(values) <= SLICE_ROWS:
        return pa.array(values, kind)
    slices = [pa.array(values[start : start + SLICE_ROWS], kind) for start in range(0, len(values), SLICE_ROWS)]
    return pa.concat_arrays(slices)


def split(table: Table, batch: pa.RecordBatch, region_of_row: npt.NDArray[np.int64] | None) -> dict[int, list[Piece]]:
    """The pieces of each region, in order. `region_of_row` holds partition numbers; None: the table has one region."""
    if region_of_row is None or table.partitions == 1:
        return {table.region_ids[0]: _pieces(table, table.region_ids[0], batch)}
    touched, counts = (found.tolist() for found in np.unique(region_of_row, return_counts=True))
    if len(touched) > 1:  # numpy has a radix sort for integers of 8 and 16 bits
        batch = batch.take(np.argsort(region_of_row.astype(np.min_scalar_type(touched[-1])), kind="stable"))
    pieces, region_ids, start = {}, table.region_ids, 0
    for partition, count in zip(touched, counts, strict=True):
        pieces[region_ids[partition]] = _pieces(table, region_ids[partition], batch.slice(start, count))
        start += count
    return pieces


def pieces_of_rows(table: Table, rows: TableRows) -> dict[int, list[Piece]]:
    """The pieces of each region that these rows touch."""
    batch = record_batch(table, rows)
    if table.partitions == 1:
        return split(table, batch, None)
    if any(tag.type != "string" for tag in table.schema.tags):
        return split(table, batch, partitions_of_batch(table, batch))  # 1 and 01 are one value, and two texts
    of_series = _partitions(table, [_tag_values(rows, name) for name in table.partitioned_by], rows.series)
    if rows.series == 1 and batch.num_rows:  # as in most tables of a small body
        region_id = table.region_ids[of_series[0]]
        return {region_id: _pieces(table, region_id, batch)}
    return split(table, batch, of_series[np.frombuffer(rows.row_series, np.int32)])


def _partitions(table: Table, columns: Sequence[Sequence[str]], keys: int) -> npt.NDArray[np.int64]:
    """As Table.partition_of for many keys of text: Arrow puts together the bytes that are hashed."""
    if table.ranges is not None or keys <= FEW_ROWS or not columns:
        return np.array([table.partition_of(key) for key in _keys(columns, keys)], dtype=np.int64)
    parts: list[Any] = []
    for column in columns:
        raw: Any = (column.filled() if isinstance(column, Texts) else array_of(column, pa.string())).view(pa.binary())
        parts += [pc.binary_length(raw).view(pa.binary(4)).cast(pa.binary()), raw]
    hashed: list[Any] = pc.binary_join_element_wise(*parts, pa.scalar(b"")).to_pylist()
    return np.fromiter(map(crc32, hashed), np.int64, keys) % table.partitions


def _keys(columns: Sequence[Sequence[Any]], rows: int) -> Iterable[tuple[str, ...]]:
    """Row by row; without tags all have the same."""
    return zip(*columns, strict=True) if columns else [()] * rows


def partitions_of_batch(table: Table, batch: pa.RecordBatch) -> npt.NDArray[np.int64]:
    """The partition number of every row, by its tags."""
    columns = [_plain(batch.column(name)).to_pylist() for name in table.partitioned_by]
    keys = _keys(columns, batch.num_rows)
    known: dict[tuple[Any, ...], int] = {}
    found = np.empty(batch.num_rows, dtype=np.int64)
    has_floats = any(pa.types.is_floating(batch.column(name).type) for name in table.partitioned_by)
    for row, key in enumerate(keys):
        told = tuple(map(repr, key)) if has_floats else key  # 0.0 is equal to -0.0, and has another partition
        place = known.get(told)
        if place is None:
            place = known[told] = table.partition_of(key)
        found[row] = place
    return found


def _plain(column: "pa.Array[Any]") -> "pa.Array[Any]":
    """The values of a tag as Table.partition_of takes them."""
    if pa.types.is_timestamp(column.type):
        return column.cast(pa.int64())
    return column.cast(pa.int32()) if pa.types.is_date32(column.type) else column


def _pieces(table: Table, region_id: int, batch: pa.RecordBatch) -> list[Piece]:
    """Raises BadInput for a row that no entry can hold."""
    size = pa.ipc.get_record_batch_size(batch)
    if size <= PIECE_BYTES_MAX or batch.num_rows == 1:
        if size > ENTRY_BYTES_MAX:
            raise BadInput(
                f"table {table.name!r}",
                f"a row of {size} bytes; at most {ENTRY_BYTES_MAX}; nothing of this request was applied",
            )
        rows = batch.num_rows
        body = encode_batch(batch) if size < LARGE_BYTES else memoryview(batch.serialize()).cast("B")
        return [Piece(region_id, rows, table.schema.version, body)] if rows else []
    step = -(-batch.num_rows // -(-size // PIECE_BYTES_MAX))
    # Where some rows are far bigger than others, a part is split again.
    parts = (_pieces(table, region_id, batch.slice(start, step)) for start in range(0, batch.num_rows, step))
    return [piece for part in parts for piece in part]


def padded(batch: pa.RecordBatch, schema: pa.Schema) -> pa.RecordBatch:
    """A batch with every column of the table, those that were not read as nulls that share their memory.

    The engine plans with the whole schema; a column that it does not read is never looked at.
    """
    present = {name: i for i, name in enumerate(batch.schema.names)}
    arrays = []
    for field in schema:
        if field.name in present:
            column = batch.column(present[field.name])
            arrays.append(column if column.type == field.type else column.cast(field.type))
        else:
            arrays.append(_nulls(field.type, batch.num_rows))
    return pa.RecordBatch.from_arrays(arrays, schema=schema)


def _nulls(kind: pa.DataType, rows: int) -> "pa.Array[Any]":
    if rows > NULLS_KEPT_MAX:
        return _made_nulls(kind, rows)  # with the batch they go: one big body must not cost memory for ever
    return _many_nulls(kind, 1 << max(0, rows - 1).bit_length()).slice(0, rows)


def _made_nulls(kind: pa.DataType, rows: int) -> "pa.Array[Any]":
    return pa.array([None], kind).take(np.zeros(rows, dtype=np.int64))


@functools.lru_cache(maxsize=32)
def _many_nulls(kind: pa.DataType, rows: int) -> "pa.Array[Any]":
    return _made_nulls(kind, rows)
