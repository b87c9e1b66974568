"""Schemas and batches in Arrow: how rows look in an entry, in memory and on the way to a client.

A batch travels and is stored without its schema (784 of 1,320 bytes at 10 rows), which the region's manifest has.
"""

import functools
import struct
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa

from groundwork.core.errors import BadInput, Damaged
from groundwork.core.table import TIME_MAX, TIME_MIN, ColumnType, Schema, decimal_digits

Bytes = bytes | memoryview

_TYPES: dict[str, pa.DataType] = {
    "string": pa.string(),
    "bool": pa.bool_(),
    "int8": pa.int8(),
    "int16": pa.int16(),
    "int32": pa.int32(),
    "int64": pa.int64(),
    "uint8": pa.uint8(),
    "uint16": pa.uint16(),
    "uint32": pa.uint32(),
    "uint64": pa.uint64(),
    "float32": pa.float32(),
    "float64": pa.float64(),
    "binary": pa.binary(),
    "json": pa.string(),
    "date": pa.date32(),
    "timestamp_s": pa.timestamp("s"),
    "timestamp_ms": pa.timestamp("ms"),
    "timestamp_us": pa.timestamp("us"),
    "timestamp_ns": pa.timestamp("ns"),
}
COLUMNS_KEPT_MAX = 250_000  # of all cached schemas together, since each version of a wide table is one of them
SECONDS_MAX = TIME_MAX // 1_000  # Parquet has no seconds, and keeps milliseconds
END_OF_STREAM = b"\xff\xff\xff\xff\x00\x00\x00\x00"


def arrow_type(column_type: ColumnType) -> pa.DataType:
    digits = decimal_digits(column_type)
    return pa.decimal128(*digits) if digits else _TYPES[column_type]


class _Kept:
    """Counts the columns in the caches of this module, and empties them when there are too many."""

    def __init__(self) -> None:
        self._columns = 0

    def add(self, schema: Schema) -> None:
        columns = len(schema.columns) + len(schema.past)
        self._columns += columns
        if self._columns > COLUMNS_KEPT_MAX:
            self._columns = columns
            arrow_schema.cache_clear()
            layout_of.cache_clear()


_KEPT = _Kept()


@functools.lru_cache(maxsize=4096)
def arrow_schema(schema: Schema) -> pa.Schema:
    """The Arrow schema of one schema version: its columns in order of creation.

    Every column is nullable in Arrow, also tags and time: whether nulls are allowed is checked where rows come in.
    """
    _KEPT.add(schema)
    return pa.schema([pa.field(c.name, arrow_type(c.type)) for c in schema.columns])


class Layout(NamedTuple):
    """What the check of a batch needs of its schema."""

    schema: pa.Schema
    time: int  # the place of the time column
    time_limits: tuple[tuple[int, int, int], ...]  # the place of a column, and its least and greatest value


@functools.lru_cache(maxsize=4096)
def layout_of(schema: Schema) -> Layout:
    """The layout of one schema version. No row may have the time TIME_MAX, which ends every range and is in none."""
    time = schema.columns.index(schema.time)
    time_limits = tuple(
        (place, -SECONDS_MAX, SECONDS_MAX) if column.type == "timestamp_s" else (place, TIME_MIN, TIME_MAX - 1)
        for place, column in enumerate(schema.columns)
        if column.type == "timestamp_s" or place == time
    )
    return Layout(arrow_schema(schema), time, time_limits)


def in_zone(schema: pa.Schema, zone: str) -> pa.Schema:
    """The same columns, with times that are shown, cut and compared with text as it is in that zone."""
    times = [(n, field) for n, field in enumerate(schema) if pa.types.is_timestamp(field.type)]
    for place, field in times:
        schema = schema.set(place, pa.field(field.name, pa.timestamp(field.type.unit, zone)))
    return schema


def encode_batch(batch: pa.RecordBatch) -> bytes:
    """One record batch as an IPC message without its schema."""
    return batch.serialize().to_pybytes()


def check_batch(payload: Bytes, schema: pa.Schema, rows: int) -> pa.RecordBatch:
    """Decode a batch that a client sent and look at every value. Raises BadInput: it must never reach a lane.

    Nothing is copied: the batch looks into `payload`.
    """
    reader = pa.BufferReader(payload)
    try:
        message = pa.ipc.read_message(reader)
        if is_compressed(message):
            raise BadInput("batch", "it is compressed, and would count as smaller than it is: send it plain")
        batch = pa.ipc.read_record_batch(message, schema)
        batch.validate(full=True)
    except (pa.ArrowException, OSError, EOFError) as error:
        raise BadInput("batch", f"not a record batch of the schema ({', '.join(schema.names)}): {error}") from error
    if bytes(payload[:4]) != END_OF_STREAM[:4]:
        raise BadInput("batch", "the message has the format of Arrow before 0.15: write it with a newer library")
    if reader.tell() != len(payload):
        raise BadInput("batch", f"{len(payload) - reader.tell()} bytes follow the record batch message")
    if batch.num_rows != rows:
        raise BadInput("rows", f"the batch has {batch.num_rows} rows, the request says {rows}")
    if not rows:
        raise BadInput("rows", "the batch is empty: it would share its place in the order of writes with the next one")
    return batch


def is_compressed(message: pa.ipc.Message) -> bool:
    """Arrow would unpack it to any size, and does not tell beforehand. It has checked the header, a FlatBuffer."""
    header = message.metadata.to_pybytes()
    batch = _table(header, _number(header, "<I", 0), 2)  # Message.header
    if message.type == "dictionary":
        batch = _table(header, batch, 1)  # DictionaryBatch.data
    elif message.type != "record batch":
        return False
    # RecordBatch.compression, or of old
    return bool(_table(header, batch, 3)) or b"ARROW:experimental_compression" in header


def is_delta(message: pa.ipc.Message) -> bool:
    """Whether it adds values to a dictionary. Arrow has checked the header, a FlatBuffer."""
    if message.type != "dictionary":
        return False
    header = message.metadata.to_pybytes()
    at = _place(header, _table(header, _number(header, "<I", 0), 2), 2)  # Message.header, DictionaryBatch.isDelta
    return bool(at and header[at])


def _number(header: bytes, form: str, at: int) -> int:
    return int(struct.unpack_from(form, header, at)[0])


def _place(header: bytes, table: int, field: int) -> int:
    """Where this field of a table is; 0 where there is none."""
    fields = table - _number(header, "<i", table)
    at = table and 4 + 2 * field < _number(header, "<H", fields) and _number(header, "<H", fields + 4 + 2 * field)
    return at and table + at


def _table(header: bytes, table: int, field: int) -> int:
    """Where the table is that this field of another one names; 0 where there is none."""
    at = _place(header, table, field)
    return at and at + _number(header, "<I", at)


def check_times(batch: pa.RecordBatch, layout: Layout) -> None:
    """Raises BadInput for a time that no file can keep."""
    for place, least, greatest in layout.time_limits:
        values = batch.column(place)
        times = (values.drop_null() if values.null_count else values).to_numpy().view("int64")
        if not len(times):
            continue
        # For a few rows, min() and max() of numpy take longer than this.
        for time in (times.item(times.argmin()), times.item(times.argmax())):
            if not least <= time <= greatest:
                name = layout.schema.field(place).name
                raise BadInput(f"column {name}", f"{time} is too far from 1970; is it in the column's unit?")


def decode_spliced(payloads: Sequence[Bytes], schema: pa.Schema) -> pa.Table:
    """Many batches of one schema in one read: schema, the messages joined, end of stream.

    Two to three times faster than one by one for small batches, since the cost is by call and not by byte. The
    table's chunks are the batches, in order. Raises Damaged.
    """
    stream = b"".join((schema.serialize().to_pybytes(), *payloads, END_OF_STREAM))
    try:
        table = pa.ipc.open_stream(stream).read_all()
    except (pa.ArrowInvalid, OSError, EOFError) as error:
        raise Damaged(f"not record batches of the schema ({', '.join(schema.names)}): {error}") from error
    if payloads and table.column(0).num_chunks != len(payloads):
        raise Damaged(f"{len(payloads)} messages hold {table.column(0).num_chunks} record batches")
    return table
