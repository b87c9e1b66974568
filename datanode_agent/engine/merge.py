"""Rows of several sources as one table, in which each key and time is there once.

A key is the tags. What a later write does to an earlier one is the table's merge mode: it replaces the row, or only
the fields that it has. The order of writes is (epoch, sequence), which every row carries in columns of its own, here
and in SSTs. Beside them is its Op: a deletion is a row that stays until nothing older can be left. What is lost
otherwise is in tests/model/merge_model.py.

The work is done on packed integer keys: tags become ranks, and one stable sort does the rest.

Sorted sources need not be here as a whole: take_final() merges what lies below all that is still to come.
"""

import enum
import math
from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from groundwork.core.arrow import arrow_schema
from groundwork.core.table import RESERVED_PREFIX, TIME_MAX, TIME_MIN, ColumnRole, Schema


class Op(enum.IntEnum):
    """What a row does to older ones of its key and time."""

    PUT = 0  # as the merge mode says
    DELETE = 1  # they are gone, and there is none in their place
    REPLACE = 2  # they are gone: this row was put behind a deletion


EPOCH = f"{RESERVED_PREFIX}epoch"
SEQUENCE = f"{RESERVED_PREFIX}sequence"
OP = f"{RESERVED_PREFIX}op"
ORDER = (EPOCH, SEQUENCE, OP)
_ORDER_FIELDS = [pa.field(EPOCH, pa.uint64()), pa.field(SEQUENCE, pa.uint64()), pa.field(OP, pa.uint8())]
_KEY_BITS_MAX = 62
_SHORT_BYTES = 32  # where no value of a dictionary is longer, their mean length is a good enough guess
_FEW_VALUES = 1_000  # of a dictionary: to sort them costs less than to find out which are used
STEP_BYTES = 8 << 20  # of rows that are merged at once, where sources are merged step by step

Ints = NDArray[np.int64]


def stored_schema(schema: Schema) -> pa.Schema:
    """The table's columns, then the order of each row: how memtables and SSTs look."""
    return pa.schema([*arrow_schema(schema), *_ORDER_FIELDS])


def conform(table: pa.Table, schema: Schema, columns: Sequence[str] | None = None) -> pa.Table:
    """The table with these columns of the schema (all of them), null where it lacks them.

    Tags that are numbers into a dictionary stay so: plain() ends that.
    """
    told = arrow_schema(schema)
    here = dict(zip(table.column_names, table.columns, strict=True))
    known, nulls = set(told.names), dict[pa.DataType, Any]()  # one column of nulls does for all of its type
    fields = [*(told if columns is None else [told.field(name) for name in columns if name in known])]
    fields += [field for field in _ORDER_FIELDS if field.name in here]
    arrays: list[Any] = []
    for place, field in enumerate(fields):
        found: Any = here.get(field.name)
        if found is None:
            if (found := nulls.get(field.type)) is None:
                found = nulls[field.type] = pa.chunked_array([pa.nulls(table.num_rows, field.type)])
        elif pa.types.is_dictionary(found.type):
            fields[place] = field.with_type(found.type)
        elif found.type != field.type:  # widened since
            found = found.cast(field.type)
        arrays.append(found)
    return pa.Table.from_arrays(arrays, schema=pa.schema(fields))


def plain(table: pa.Table) -> pa.Table:
    """The same without dictionaries."""
    for place, field in enumerate(table.schema):
        if isinstance(field.type, pa.DictionaryType):
            value_type = field.type.value_type
            table = table.set_column(place, field.with_type(value_type), table.column(place).cast(value_type))
    return table


def coded(table: pa.Table, schema: Schema) -> pa.Table:
    """The table with a dictionary for each tag of text. Numbers are quicker to sort, to move and to write."""
    for tag in schema.tags:
        place = table.schema.get_field_index(tag.name)
        if tag.type == "string" and not pa.types.is_dictionary(table.column(place).type):
            table = table.set_column(place, tag.name, table.column(place).dictionary_encode())
    return table


def plain_bytes(table: pa.Table) -> int:
    """About how many bytes the table has once its dictionaries are spelled out."""
    size = 0
    for column in table.columns:
        size += sum(map(_plain_bytes, column.chunks)) if pa.types.is_dictionary(column.type) else column.nbytes
    return size


def plain_bytes_beyond(table: pa.Table, enough: int) -> int:
    """As plain_bytes(); or, far sooner, a number that may be too high and is still no more than `enough`."""
    size = _roughly(table)
    for place, kind in enumerate(table.schema.types):
        chunks: list[Any] = table.column(place).chunks if pa.types.is_dictionary(kind) else []
        for chunk in chunks:
            ends = np.frombuffer(chunk.dictionary.buffers()[1] or b"", np.int32)
            size += len(chunk) * int((ends[1:] - ends[:-1]).max(initial=0))
    return size if size <= enough else plain_bytes(table)


def _roughly(table: pa.Table) -> int:
    """Its bytes or more, found quickly. Columns of nulls share their buffers, and are copied one by one."""
    return max(table.get_total_buffer_size(), 8 * table.num_rows * table.num_columns)


def _plain_bytes(column: Any) -> int:
    """The same of one array with a dictionary."""
    lengths = pc.binary_length(column.dictionary)
    short = lengths.to_numpy(zero_copy_only=False).max(initial=0) <= _SHORT_BYTES
    mean = pc.mean(lengths if short else lengths.take(column.indices)).as_py() or 0
    return int(column.indices.nbytes + len(column) * mean)


def stacked(tables: Sequence[pa.Table]) -> pa.Table:
    """One behind the other. A column that one of them has as numbers into a dictionary becomes that in all."""
    names = {field.name for table in tables for field in table.schema if pa.types.is_dictionary(field.type)}
    alike = []
    for table in tables:
        for place, field in enumerate(table.schema):
            if field.name in names and not pa.types.is_dictionary(field.type):
                table = table.set_column(place, field.name, table.column(place).dictionary_encode())
        alike.append(table)
    return pa.concat_tables(alike)


def with_order(table: pa.Table, epochs: Ints, sequences: Ints, rows: Ints, deletes: NDArray[np.bool_]) -> pa.Table:
    """Append the order columns: batch i has `rows[i]` rows, under `epochs[i]`, from `sequences[i]` on."""
    starts = np.repeat(np.cumsum(rows) - rows, rows)
    within_batch = np.arange(int(rows.sum()), dtype=np.int64) - starts
    columns: tuple[NDArray[Any], ...] = (
        np.repeat(epochs, rows).astype(np.uint64),
        (np.repeat(sequences, rows) + within_batch).astype(np.uint64),
        np.repeat(np.where(deletes, Op.DELETE, Op.PUT).astype(np.uint8), rows),
    )
    for field, values in zip(_ORDER_FIELDS, columns, strict=True):
        table = table.append_column(field, pa.array(values))
    return table


def times(table: pa.Table, schema: Schema) -> Ints:
    """The time column, in its own unit."""
    return np.asarray(table.column(schema.time.name).cast(pa.int64()).to_numpy(), dtype=np.int64)


def in_range(table: pa.Table, schema: Schema, start: int, end: int) -> pa.Table:
    """The rows in [start, end), in the unit of the time column."""
    if (start, end) == (TIME_MIN, TIME_MAX):
        return table
    stamps = times(table, schema)
    inside = (stamps >= start) & (stamps < end)
    return table if bool(inside.all()) else table.filter(pa.array(inside))


def with_tags(table: pa.Table, tags: Mapping[str, Sequence[str]]) -> pa.Table:
    """The rows that have one of these values in each of these columns. Before or after merged(), it is the same."""
    for name, values in tags.items():
        wanted = pa.array(values, pa.string())
        table = table.filter(
            pa.chunked_array([_among(chunk, wanted) for chunk in table.column(name).chunks], pa.bool_())
        )
    return table


def _among(column: Any, wanted: Any) -> Any:
    """Of each value, whether it is a wanted one. Each value of a dictionary is looked at once."""
    if pa.types.is_dictionary(column.type):
        return pc.is_in(column.dictionary, value_set=wanted).take(column.indices)
    return pc.is_in(column, value_set=wanted)


def merged(table: pa.Table, schema: Schema) -> pa.Table:
    """One row per key and time, as the merge mode says; sorted by the tags, then time. Deletions are among them."""
    if table.num_rows == 0:
        return table
    table = table.combine_chunks()
    series = _series(table, schema)
    stamps = times(table, schema)
    order, same = _sorted(table, series, stamps)
    last = np.append(~same, True)
    kept = order[last]
    if len(kept) == table.num_rows:
        return table if bool((np.diff(kept) == 1).all()) else table.take(pa.array(kept))
    if schema.merge_mode == "last_row":
        return table.take(pa.array(kept))
    return _fields_merged(table, schema, order, same)


def _fields_merged(table: pa.Table, schema: Schema, order: Ints, same: NDArray[np.bool_]) -> pa.Table:
    """Each field from the last row that has it, of those behind the last deletion."""
    first, last = np.concatenate(([True], ~same)), np.append(~same, True)
    kept = order[last]
    several = np.flatnonzero(~(first & last))  # only rows that share a key and time with others are looked at
    rows, ends = order[several], np.flatnonzero(last[several])
    ops = table.column(OP).to_numpy()[rows]
    places = np.arange(len(several))
    begins = np.maximum.accumulate(np.where(first[several] | (ops != Op.PUT), places, 0))[ends]
    into = np.flatnonzero(~first[last])  # where the merged ones are among those kept
    ops_kept = table.column(OP).to_numpy()[kept]
    ops_kept[into] = np.where(ops[ends] == Op.DELETE, Op.DELETE, np.where(ops[begins] == Op.PUT, Op.PUT, Op.REPLACE))
    arrays: list[Any] = []
    for name in table.column_names:
        values, column, source = table.column(name), schema.column(name), kept
        if name == OP:
            arrays.append(pa.array(ops_kept.astype(np.uint8)))
            continue
        if column is not None and column.role is ColumnRole.FIELD and values.null_count:
            present = values.is_valid().to_numpy()[rows]
            newest = np.maximum.accumulate(np.where(present, places, -1))[ends]
            source = kept.copy()
            source[into] = rows[np.where(newest >= begins, newest, ends)]
        arrays.append(values.take(pa.array(source)))
    return pa.Table.from_arrays(arrays, schema=table.schema)


def without_deletions(table: pa.Table) -> pa.Table:
    """Merged rows of which nothing older is left elsewhere: deletions have done their work."""
    if OP not in table.column_names:
        return table
    ops = table.column(OP).to_numpy()
    if not ops.any():
        return table
    table = table.filter(pa.array(ops != Op.DELETE))
    puts = pa.array(np.full(table.num_rows, Op.PUT, dtype=np.uint8))
    return table.set_column(table.column_names.index(OP), _ORDER_FIELDS[-1], puts)


@dataclass
class Source:
    """One of several sources: sorted by the tags, then time, and without a key and time twice."""

    rows: pa.Table  # the next of them
    ended: bool = False  # no more will come


def take_final(sources: Sequence[Source], schema: Schema, bytes_max: int) -> pa.Table:
    """About `bytes_max` of the next rows, merged: no row of their keys and times is to come. They leave their sources.

    Every source that has not ended must have rows.
    """
    fits = sum(_roughly(source.rows) for source in sources) <= bytes_max  # far quicker to find out
    offered = [source.rows.num_rows for source in sources] if fits else _shares(sources, bytes_max)
    if len(sources) > 1:
        names = [*(tag.name for tag in schema.tags), schema.time.name]
        keys = [[_sortable(source.rows.column(name)) for name in names] for source in sources]
        bounds = [
            _place(columns, count - 1)
            for source, columns, count in zip(sources, keys, offered, strict=True)
            if count < source.rows.num_rows or not source.ended
        ]
        if bounds:
            offered = [_count_up_to(columns, min(bounds)) for columns in keys]
    taken = [source.rows.slice(0, count) for source, count in zip(sources, offered, strict=True) if count]
    for source, count in zip(sources, offered, strict=True):
        source.rows = source.rows.slice(count)
    return taken[0] if len(taken) == 1 else merged(stacked([*map(_trimmed, taken)]), schema)


def _trimmed(rows: pa.Table) -> pa.Table:
    """A slice keeps the whole dictionary of its row group, and each step would sort all of that again."""

    def own(chunk: Any) -> Any:
        if len(chunk.dictionary) <= max(_FEW_VALUES, len(chunk)) or chunk.null_count == len(chunk):
            return chunk
        used = chunk.indices.dictionary_encode()
        return pa.DictionaryArray.from_arrays(used.indices, chunk.dictionary.take(used.dictionary), safe=False)

    for place, field in enumerate(rows.schema):
        if pa.types.is_dictionary(field.type):
            kind: Any = field.type
            rows = rows.set_column(place, field, pa.chunked_array([*map(own, rows.column(place).chunks)], kind))
    return rows


def _shares(sources: Sequence[Source], bytes_max: int) -> list[int]:
    """How many rows each offers. A memtable is here as a whole: if all of it counted, a file would offer very few."""
    sizes = [max(1, source.rows.nbytes) for source in sources]
    counted = [min(size, bytes_max) for size in sizes]
    share = min(1.0, bytes_max / sum(counted))
    return [math.ceil(s.rows.num_rows * share * (n / size)) for s, n, size in zip(sources, counted, sizes, strict=True)]


def _place(columns: Sequence[Any], row: int) -> tuple[Any, ...]:
    """Where a row belongs among others."""
    return tuple(_value(column, row) for column in columns)


def _value(column: Any, row: int) -> tuple[bool, Any]:
    value = column[row].as_py()
    return value is not None, value


def _count_up_to(columns: Sequence[Any], place: tuple[Any, ...]) -> int:
    """How many sorted rows are not behind that place. Column by column: mostly the first one decides."""
    rows = range(len(columns[0]))
    low, high = 0, len(rows)  # the rows that have the same values so far
    for column, value in zip(columns, place, strict=True):
        at = partial(_value, column)
        if low < high and not at(low) == value == at(high - 1):
            low, high = bisect_left(rows, value, low, high, key=at), bisect_right(rows, value, low, high, key=at)
    return high


def _sorted(table: pa.Table, series: Ints, stamps: Ints) -> tuple[Ints, NDArray[np.bool_]]:
    """The rows' sorted places, and whether each but the last has the key and time of the one behind it."""
    lowest, most = int(stamps.min()), int(stamps.max())
    bits = max(1, (most - lowest).bit_length())
    if bits + int(series.max()).bit_length() <= _KEY_BITS_MAX:
        key = (series << bits) | (stamps - lowest)
        order = np.argsort(key, kind="stable")  # quick where sorted sources lie one behind the other
        placed = key[order]
        same = placed[1:] == placed[:-1]
    else:
        order = np.lexsort((stamps, series))
        a, b = series[order], stamps[order]
        same = (a[1:] == a[:-1]) & (b[1:] == b[:-1])
    # Only rows of equal key and time are sorted by the order of their writes: mostly there are few.
    before = np.concatenate(([False], same))
    places = np.flatnonzero(before | np.append(same, False))
    if len(places):
        rows, keys = order[places], np.cumsum(~before[places])
        sequences, epochs = table.column(SEQUENCE).to_numpy()[rows], table.column(EPOCH).to_numpy()[rows]
        order[places] = rows[np.lexsort((sequences, epochs, keys))]
    return order, same


def _series(table: pa.Table, schema: Schema) -> Ints:
    """A number per row that is equal for equal tags, and orders as they do: an absent one first."""
    series: Ints = np.zeros(table.num_rows, dtype=np.int64)
    for tag in schema.tags:
        column = _sortable(table.column(tag.name))
        encoded = column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column
        if isinstance(encoded, pa.ChunkedArray):
            encoded = pa.concat_arrays(encoded.chunks)
        dictionary: Any = encoded.dictionary_encode()
        values, codes = dictionary.dictionary, dictionary.indices
        ranks = np.zeros(len(values) + 1, dtype=np.int64)
        ranks[pc.sort_indices(values).to_numpy()] = np.arange(1, len(values) + 1)
        if codes.null_count:
            codes = codes.fill_null(len(values))
        if int(series.max()).bit_length() + len(ranks).bit_length() > _KEY_BITS_MAX:
            series = np.asarray(np.unique(series, return_inverse=True)[1], dtype=np.int64)
        series *= len(ranks)
        series += ranks.take(codes.to_numpy(zero_copy_only=False))
    return series


def _sortable(column: Any) -> Any:
    """A column of a key as values that have one order in Arrow and in Python."""
    if pa.types.is_floating(column.type):  # by their bits: also NaN, and 0 beside -0
        bits = pc.fill_null(column.cast(pa.float64()), 0.0).to_numpy().view(np.int64)
        ordered = np.where(bits < 0, bits ^ np.int64(2**63 - 1), bits)
        return pa.array(ordered, mask=column.is_null().to_numpy())
    if pa.types.is_temporal(column.type):
        return column.cast(pa.int32() if pa.types.is_date32(column.type) else pa.int64())
    return column
