"""Answers and refusals of /v1/sql in the JSON shapes that GreptimeDB's clients read."""

import enum
import io
import math
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import islice
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv
import pyarrow.parquet

from groundwork.core.errors import MetasrvError
from metasrv_frontend.core.early_times import far_as_numbers, fit_for_text
from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.spelled_out import VIEWS
from metasrv_frontend.core.sql.quoting import quoted

PIECE_BYTES = 1 << 20  # of rows in one message: clients of Flight take at most 4 to 16 MiB
SLICE_ROWS = 1_000  # made into Python values at a time: of a whole answer they would take many times its bytes


class Code(enum.IntEnum):
    """Error codes of the body. 0 is success and never sent."""

    UNKNOWN = 1000
    UNSUPPORTED = 1001
    INTERNAL = 1003
    INVALID_ARGUMENTS = 1004
    INVALID_SYNTAX = 2000
    PLAN_QUERY = 3000
    ENGINE_EXECUTE_QUERY = 3001
    TABLE_ALREADY_EXISTS = 4000
    TABLE_NOT_FOUND = 4001
    TABLE_COLUMN_NOT_FOUND = 4002
    TABLE_COLUMN_EXISTS = 4003
    DATABASE_NOT_FOUND = 4004
    DATABASE_ALREADY_EXISTS = 4011
    STORAGE_UNAVAILABLE = 5000
    RESOURCES_EXHAUSTED = 6000
    PERMISSION_DENIED = 7006


class QueryFailed(MetasrvError):
    """The engine, or a limit, refuses a query. The message is the engine's own."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code


class TooBig(QueryFailed):
    """The engine cannot hold a query or its answer within `query_bytes_max`. It does not help to ask again."""


class NoSuchTable(QueryFailed):
    """A query names a table that is not known; one may differ from it only in its capitals."""

    def __init__(self, table: TableName, alike: str = "") -> None:
        hint = f"; there is {quoted(alike)}: write it so, in double quotes" if alike else ""
        super().__init__(Code.TABLE_NOT_FOUND, f"Table not found: {table}{hint}")
        self.table = table


class NoDatabase(QueryFailed):
    """A statement names a database that there is not."""

    def __init__(self, name: str) -> None:
        super().__init__(Code.DATABASE_NOT_FOUND, f"there is no database {name!r}: SHOW DATABASES lists them")


_UNITS = {"s": "Second", "ms": "Millisecond", "us": "Microsecond", "ns": "Nanosecond"}
_SIMPLE: dict[str, str] = {
    "null": "Null", "bool": "Boolean", "int8": "Int8", "int16": "Int16", "int32": "Int32", "int64": "Int64",
    "uint8": "UInt8", "uint16": "UInt16", "uint32": "UInt32", "uint64": "UInt64", "halffloat": "Float32",
    "float": "Float32", "double": "Float64", "string": "String", "large_string": "String", "string_view": "String",
    "binary": "Binary", "large_binary": "Binary", "binary_view": "Binary", "date32[day]": "Date",
    "month_day_nano_interval": "IntervalMonthDayNano",
}  # fmt: skip


def type_name(kind: pa.DataType) -> str:
    """The name of an Arrow type in an answer."""
    if isinstance(kind, pa.TimestampType):
        return "Timestamp" + _UNITS[kind.unit]
    if isinstance(kind, pa.DurationType):
        return "Duration" + _UNITS[kind.unit]
    if isinstance(kind, pa.Time32Type | pa.Time64Type):
        return "Time" + _UNITS[kind.unit]
    if isinstance(kind, pa.Decimal128Type | pa.Decimal256Type):
        return f"Decimal({kind.precision}, {kind.scale})"
    if isinstance(kind, pa.DictionaryType):
        return type_name(kind.value_type)
    if isinstance(kind, pa.ListType | pa.LargeListType):
        return f"List<{type_name(kind.value_type)}>"
    return _SIMPLE.get(str(kind), str(kind))


def check_rows(rows: int, rows_max: int) -> None:
    """Raise QueryFailed for more than one JSON answer may have."""
    if rows > rows_max:
        raise QueryFailed(
            Code.RESOURCES_EXHAUSTED,
            f"the answer has {rows} rows, of at most {rows_max} (query_rows_max): add a LIMIT, or ask for format=arrow",
        )


def records(table: pa.Table) -> bytes:
    """One result as an element of `output`. Times are whole numbers in the unit of their type, NaN is null."""
    slices = (table.slice(start, SLICE_ROWS) for start in range(0, table.num_rows, SLICE_ROWS))
    rows = [msgspec.Raw(msgspec.json.encode(_rows(part))[1:-1]) for part in slices]  # each is many, with commas
    columns = [{"name": field.name, "data_type": type_name(field.type)} for field in table.schema]
    found = {"schema": {"column_schemas": columns}, "rows": rows, "total_rows": table.num_rows}
    return msgspec.json.encode({"records": found})


def arrow_stream(table: pa.Table) -> bytes:
    """One result for programs that read Arrow."""
    sink = io.BytesIO()
    with pa.ipc.new_stream(sink, table.schema) as stream:
        stream.write_table(table)
    return sink.getvalue()


def sent_schema(schema: pa.Schema) -> pa.Schema:
    """As clients get it, the same from a plan and from its result: all may be null, and values are as they are."""
    return pa.schema([pa.field(field.name, _plain_type(field.type)) for field in schema])


def _plain_type(kind: pa.DataType) -> pa.DataType:
    """Without dictionaries and views: each slice of these would be sent with the texts of all rows."""
    return _plain_type(kind.value_type) if isinstance(kind, pa.DictionaryType) else VIEWS.get(kind, kind)


def messages(schema: pa.Schema, batches: Iterable[pa.RecordBatch]) -> Iterator[bytes]:
    """The messages of an Arrow stream but for its end: the schema, then rows in pieces that every client takes."""
    yield schema.serialize().to_pybytes()
    for batch in batches:
        plain = batch.cast(schema)
        rows = max(1, plain.num_rows * PIECE_BYTES // max(1, plain.nbytes))
        for start in range(0, plain.num_rows, rows):
            yield plain.slice(start, rows).serialize().to_pybytes()


def as_file(stream: bytes, form: str) -> bytes:
    """An Arrow stream as CSV with a line of names, as Parquet, or as it is. Raises QueryFailed."""
    if form == "arrow":
        return stream
    table = pa.ipc.open_stream(stream).read_all()
    sink = io.BytesIO()
    try:
        if form == "csv":
            pa.csv.write_csv(pa.Table.from_arrays(list(map(_in_csv, table.columns)), table.column_names), sink)
        else:
            pa.parquet.write_table(table, sink, write_page_checksum=True)
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError, OSError) as error:  # Parquet refuses some types by OSError
        raise QueryFailed(Code.UNSUPPORTED, f"{form} cannot hold a column ({error}): cast it to text") from error
    return sink.getvalue()


def _in_csv(column: "pa.ChunkedArray[Any]") -> "pa.ChunkedArray[Any]":
    """Bytes in hexadecimal, as COPY reads them: they need not be text. Lists and structs as JSON."""
    if pa.types.is_timestamp(column.type):
        column = far_as_numbers(column, fit_for_text(column))
    if column.type == pa.string_view():
        return column.cast(pa.large_string())
    if pa.types.is_nested(column.type) or pa.types.is_interval(column.type):
        values = _plain_values(column)
        return pa.chunked_array([[v if isinstance(v, str | None) else _as_json(v) for v in values]], pa.string())
    if column.type not in (pa.binary(), pa.large_binary(), pa.binary_view()):
        return column
    return pa.chunked_array([[None if one is None else f"\\x{one.hex()}" for one in column.to_pylist()]], pa.string())


def _as_json(value: Any) -> str:
    return msgspec.json.encode(value).decode()


def _rows(table: pa.Table) -> list[tuple[Any, ...]]:
    columns = [_plain_values(table.column(i)) for i in range(table.num_columns)]
    return list(zip(*columns, strict=True)) if columns else [()] * table.num_rows


def _plain_values(column: "pa.ChunkedArray[Any]") -> list[Any]:
    if isinstance(column.type, pa.TimestampType | pa.DurationType | pa.Time64Type):
        column = column.cast(pa.int64())
    elif isinstance(column.type, pa.Time32Type):
        column = column.cast(pa.int32())
    elif pa.types.is_date32(column.type):  # Python has no year 0, and none above 9999
        column = column.cast(pa.string())
    kind = column.type
    if pa.types.is_floating(kind) or (pa.types.is_integer(kind) and not column.null_count):
        quick: list[Any] = column.to_numpy().tolist()  # of floats, a null is NaN there, and that is null in JSON
        return quick
    values = [value for chunk in column.chunks for value in _python_values(chunk)]
    if str(kind) in _SIMPLE and not pa.types.is_binary(kind) and not pa.types.is_interval(kind):
        return values
    return [_json_value(v) for v in values]


def _python_values(values: Any) -> list[Any]:
    """Python's times have no nanoseconds, and no year above 9999. Arrow writes those of lists and structs."""
    try:
        return list(values.to_pylist())
    except (OverflowError, ValueError) as error:
        kind = values.type
        if pa.types.is_list(kind) or pa.types.is_large_list(kind) or pa.types.is_fixed_size_list(kind):
            inner = iter(_python_values(values.flatten()))
            return [None if n is None else list(islice(inner, n)) for n in pc.list_value_length(values).to_pylist()]
        if pa.types.is_struct(kind):
            rows = zip(values.is_valid().to_pylist(), *map(_python_values, values.flatten()), strict=True)
            return [dict(zip(kind.names, row, strict=True)) if there else None for there, *row in rows]
        if pa.types.is_timestamp(kind):
            return list(far_as_numbers(values, fit_for_text(values).cast(pa.string())).to_pylist())
        if pa.types.is_temporal(kind):
            return list(values.cast(pa.string()).to_pylist())
        raise QueryFailed(Code.UNSUPPORTED, f"{kind} cannot be written ({error}): ask for format=arrow") from error


def _json_value(value: Any) -> Any:
    if value is None or isinstance(value, str | int):
        return value
    if isinstance(value, float):
        return value if math.isfinite(value) else None
    if isinstance(value, Decimal):
        return format(value, "f")  # or a zero would be 0E-10
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, list):
        return [_json_value(v) for v in value]
    if isinstance(value, dict):
        return {str(k): _json_value(v) for k, v in value.items()}
    return interval_text(*value) if isinstance(value, pa.MonthDayNano) else str(value)


def interval_text(months: int, days: int, nanoseconds: int) -> str:
    """In the style of PostgreSQL: `2 mons 1 day 00:01:30`."""
    parts = [f"{n} {name}{'' if abs(n) == 1 else 's'}" for n, name in ((months, "mon"), (days, "day")) if n]
    if nanoseconds or not parts:
        seconds, rest = divmod(abs(nanoseconds), 1_000_000_000)
        sign = "-" if nanoseconds < 0 else ""
        time = f"{sign}{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
        parts.append(time + (f".{rest:09}".rstrip("0") if rest else ""))
    return " ".join(parts)


def success(output: Sequence[dict[str, Any] | msgspec.Raw], took_ms: float) -> bytes:
    """The whole body of an answer."""
    return msgspec.json.encode({"output": output, "execution_time_ms": int(took_ms)})


def failure(code: Code, message: str, took_ms: float) -> bytes:
    """The whole body of a refusal."""
    return msgspec.json.encode({"code": int(code), "error": message, "execution_time_ms": int(took_ms)})
