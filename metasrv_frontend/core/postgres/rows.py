"""Rows of a result as the protocol's DataRow messages, made from whole Arrow columns at once.

Each value is bytes behind its length, a null is the length -1. Columns are joined value by value, so that a batch
becomes one run of messages without a Python object for each value; only decimals, intervals and lists are made one by
one.
"""

import datetime
import decimal
import json
import math
import re
import struct
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute

from metasrv_frontend.core.early_times import are_beyond, cut_to, far_as_numbers, fit_for_text
from metasrv_frontend.core.postgres.messages import Column
from metasrv_frontend.core.results import interval_text
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.text import Statement

pc: Any = pyarrow.compute  # whose types do not know all that it takes
_BINARY_SECONDS_MAX = 9 * 10**12  # more would not fit 64 bits as microseconds from 2000
UNIX_TO_2000_DAYS = 10_957  # the protocol counts days and microseconds from 2000-01-01
UNIX_TO_2000_US = UNIX_TO_2000_DAYS * 86_400 * 1_000_000
TEXT, NUMERIC, INTERVAL, TIMESTAMP, TIMESTAMPTZ, INT8 = 25, 1700, 1186, 1114, 1184, 20
Array = Any  # of Arrow, of any type
_LITERAL = re.compile(r"\b(?:Utf8|Boolean|U?Int(?:8|16|32|64)|Float(?:32|64)|Decimal128|IntervalMonthDayNano)\(")
_RENAMED = re.compile(r"([a-z_]\w*)\(.*\):\d+", re.DOTALL)  # a call that column_names.py has named, as avg(v):2
_CALL = re.compile(r"([a-z_]\w*)\((?:\)|\*\)|.*(?:\w\.\w|[A-Z][^\WA-Z]*+\()).*", re.DOTALL)
_STAR = re.compile(r"\*\s*+(?:,|from\b|exclude\b|except\b|replace\b)", re.IGNORECASE)


class Kind(NamedTuple):
    """A type of PostgreSQL: its number, its size (-1: it varies), and the number of its lists."""

    oid: int
    size: int
    listed: int


_KINDS = {
    "bool": Kind(16, 1, 1000),
    **dict.fromkeys(("int8", "int16", "uint8"), Kind(21, 2, 1005)),
    **dict.fromkeys(("int32", "uint16"), Kind(23, 4, 1007)),
    **dict.fromkeys(("int64", "uint32"), Kind(INT8, 8, 1016)),
    **dict.fromkeys(("halffloat", "float"), Kind(700, 4, 1021)),
    "double": Kind(701, 8, 1022),
    "uint64": Kind(NUMERIC, -1, 1231),
    **dict.fromkeys(("binary", "large_binary", "binary_view"), Kind(17, -1, 1001)),
    "date32[day]": Kind(1082, 4, 1182),
    "month_day_nano_interval": Kind(INTERVAL, 16, 1187),
}
_TEXT = Kind(TEXT, -1, 1009)
# Columns of pg_index. ODBC crashes unless they have this type. asyncpg could not read it, so no other answer has it.
VECTORS, _VECTOR = frozenset({"indkey", "indoption"}), Kind(22, -1, 1006)
_ASKED_BY_ODBC = VECTORS | {"amname", "relhasrules"}
_TOLD = {
    16: pa.bool_(), 21: pa.int16(), 23: pa.int32(), INT8: pa.int64(), 700: pa.float32(), 701: pa.float64(),
    1082: pa.date32(), TIMESTAMP: pa.timestamp("us"), TIMESTAMPTZ: pa.timestamp("us", "UTC"),
}  # fmt: skip


def kind_of(arrow: pa.DataType) -> Kind:
    """How clients are told of an Arrow type. What PostgreSQL does not know is text."""
    if isinstance(arrow, pa.DictionaryType):
        return kind_of(arrow.value_type)
    if isinstance(arrow, pa.TimestampType):
        return Kind(TIMESTAMP, 8, 1115) if arrow.tz is None else Kind(TIMESTAMPTZ, 8, 1185)
    if pa.types.is_time(arrow):
        return Kind(1083, 8, 1183)
    if pa.types.is_decimal(arrow):
        return Kind(NUMERIC, -1, 1231)
    if pa.types.is_duration(arrow):
        return Kind(INTERVAL, 16, 1187)
    if pa.types.is_list(arrow) or pa.types.is_large_list(arrow):
        return Kind(kind_of(arrow.value_type).listed, -1, TEXT)
    return _KINDS.get(str(arrow), _TEXT)


def columns_of(schema: pa.Schema, formats: Sequence[int] = ()) -> list[Column]:
    """The columns of a result, in the formats that were asked for: none is text, one is for all."""
    asked = [0] * len(schema) if not formats else list(formats) * (len(schema) if len(formats) == 1 else 1)
    if len(asked) != len(schema):
        raise ValueError(f"{len(asked)} formats for {len(schema)} columns")
    found, vectors = [], VECTORS if _ASKED_BY_ODBC.issubset(schema.names) else ()
    for field, form in zip(schema, asked, strict=True):
        kind = _VECTOR if field.name in vectors and _is_text(field.type) else kind_of(field.type)
        found.append(Column(title(field.name), kind.oid, kind.size, form == 1))
    return found


def title(name: str) -> str:
    """What PostgreSQL calls a column that the engine names by its expression: count(*) is count."""
    call = _CALL.fullmatch(name) or _RENAMED.fullmatch(name)
    return call[1] if call else "?column?" if _LITERAL.search(name) else name


def with_cast_titles(schema: pa.Schema, statement: Statement) -> pa.Schema:
    """The engine calls `ts::date` by its table, as `cpu.ts`, and PostgreSQL `ts`. A stored name may have a dot, too."""
    dotted = [name for name in schema.names if "." in name and title(name) == name]
    if not dotted or _STAR.search(statement.text):
        return schema
    names = statement.names() | {"?table?"}  # of a subquery without a name
    short = {name: name.rpartition(".")[2] for name in dotted if name not in names and names >= {*name.split(".")}}
    return pa.schema([field.with_name(short.get(field.name, field.name)) for field in schema])


def data_rows(batch: pa.RecordBatch, columns: Sequence[Column], letter: bytes = b"D") -> bytes | memoryview:
    """The rows of a batch, one message each; a binary COPY has another letter."""
    if batch.num_rows == 0:
        return b""
    if not columns:
        return letter + b"\0\0\0\6\0\0" * batch.num_rows
    made = [_binary_as(v, one) if one.binary else written(v) for v, one in zip(batch.columns, columns, strict=True)]
    lengths = [pc.fill_null(pc.binary_length(values), -1).to_numpy(zero_copy_only=False) for values in made]
    cells = [
        part for length, values in zip(lengths, made, strict=True) for part in (_fixed(length.astype(">i4")), values)
    ]
    return messages_of(letter, _joined([pa.scalar(struct.pack(">h", len(columns))), *cells]))


def messages_of(letter: bytes, bodies: Array) -> memoryview:
    """A message for each body, one behind the other."""
    heads = np.empty(len(bodies), np.dtype([("letter", "S1"), ("length", ">i4")]))
    heads["letter"] = letter
    heads["length"] = pc.binary_length(bodies).to_numpy(zero_copy_only=False) + 4
    size = int(heads["length"].sum()) + len(bodies)  # which does not count the letters
    return memoryview(_joined([_fixed(heads), bodies]).buffers()[2])[:size]


def _joined(parts: list[Array]) -> Array:
    return pc.binary_join_element_wise(*parts, b"", null_handling="replace", null_replacement=b"")


def _fixed(values: "np.ndarray[Any, Any]", valid: Array = None) -> Array:
    """Numbers as the bytes that they are in memory."""
    kind = pa.binary(values.dtype.itemsize)
    made = pa.FixedSizeBinaryArray.from_buffers(kind, len(values), [None, pa.py_buffer(values.tobytes())])
    found = made.cast(pa.binary())
    return found if valid is None else pc.if_else(valid, found, None)


def _each(values: Array, make: Callable[[Any], bytes]) -> Array:
    try:
        cutting = pc.CastOptions(_in_microseconds(values.type), allow_time_truncate=True)
        each = pc.cast(values, options=cutting).to_pylist()
    except (pa.ArrowInvalid, OverflowError) as error:
        raise BadValue("a time is too far from 1970 for a list or a row: cast it to BIGINT") from error
    return pa.array([None if v is None else make(v) for v in each], pa.binary())


def _in_microseconds(arrow: Any) -> Any:
    """The same type without nanoseconds, which Python's times do not hold."""
    if pa.types.is_time64(arrow):
        return pa.time64("us")
    if pa.types.is_list(arrow) or pa.types.is_large_list(arrow):
        return pa.large_list(_in_microseconds(arrow.value_type))
    if pa.types.is_struct(arrow):
        return pa.struct([field.with_type(_in_microseconds(field.type)) for field in arrow])
    if pa.types.is_timestamp(arrow):
        return pa.timestamp("us", arrow.tz)
    return pa.duration("us") if pa.types.is_duration(arrow) else arrow


def written(values: Array, exact: bool = False) -> Array:
    """As text, in the form that PostgreSQL writes; times have their nanoseconds where all is to be `exact`."""
    if isinstance(values.type, pa.DictionaryType):
        values = values.dictionary_decode()
    arrow = values.type
    if pa.types.is_boolean(arrow):
        return pc.if_else(values, b"t", b"f")
    if pa.types.is_floating(arrow):
        return _written_floats(values)
    if isinstance(arrow, pa.TimestampType):
        kind = arrow if exact and arrow.unit == "ns" else pa.timestamp("us", arrow.tz)
        texts = _written_times(cut_to(values, kind.unit).cast(kind, safe=False), arrow.tz)
        return far_as_numbers(values, texts).cast(pa.binary())
    if pa.types.is_time(arrow):
        return _trimmed(values.cast(pa.time64("us"), safe=False).cast(pa.string())).cast(pa.binary())
    if pa.types.is_integer(arrow) or pa.types.is_date(arrow) or pa.types.is_null(arrow):
        return values.cast(pa.string()).cast(pa.binary())
    if _is_text(arrow):
        return values.cast(pa.binary())
    return _each(values, _value_text)


def _is_text(arrow: pa.DataType) -> bool:
    return str(arrow) in ("string", "large_string", "string_view")


def _written_floats(values: Array) -> Array:
    text = values.cast(pa.string())
    if pc.all(pc.is_finite(values)).as_py() is False:
        text = pc.replace_with_mask(text, pc.fill_null(pc.is_nan(values), False), "NaN")
        for wrong, right in (("inf", "Infinity"), ("-inf", "-Infinity")):
            text = pc.if_else(pc.equal(text, wrong), right, text)
    return text.cast(pa.binary())


def _written_times(values: Array, zone: str | None) -> Array:
    text = fit_for_text(values).cast(pa.string())
    if zone is None:
        return _trimmed(text).cast(pa.binary())
    text = pc.replace_substring(text, "Z", "+0000")  # which is how Arrow writes it for UTC
    time, away = pc.utf8_slice_codeunits(text, 0, -5), pc.utf8_slice_codeunits(text, -5)
    hours, minutes = pc.utf8_slice_codeunits(away, 0, 3), pc.utf8_slice_codeunits(away, 3)
    minutes = pc.if_else(pc.equal(minutes, "00"), "", pc.binary_join_element_wise(":", minutes, ""))
    return pc.binary_join_element_wise(_trimmed(time), hours, minutes, "").cast(pa.binary())


def _trimmed(text: Array) -> Array:
    """Without the zeros behind the seconds."""
    return pc.utf8_rtrim(pc.utf8_rtrim(text, "0"), ".")


def _value_text(value: Any) -> bytes:
    return _text_of(value).encode()


def _text_of(value: Any) -> str:
    match value:
        case bytes():
            return "\\x" + value.hex()
        case bool():
            return "t" if value else "f"
        case float():
            return (
                repr(value).removesuffix(".0")
                if math.isfinite(value)
                else _written_floats(pa.array([value]))[0].as_py().decode()
            )
        case decimal.Decimal():
            return format(value, "f")
        case datetime.timedelta():
            return interval_text(0, value.days, (value.seconds * 1_000_000 + value.microseconds) * 1000)
        case pa.MonthDayNano():
            return interval_text(value.months, value.days, value.nanoseconds // 1000 * 1000)
        case list():
            return "{" + ",".join(_element(v) for v in value) + "}"
        case dict():
            return json.dumps(value, default=_text_of)
        case _:
            return str(value)


def _element(value: Any) -> str:
    if value is None:
        return "NULL"
    text = _text_of(value)
    plain = text and text.upper() != "NULL" and not set(text) & set('{}",\\ \t\n\r\v\f')
    if plain or isinstance(value, list):
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _binary_as(values: Array, column: Column) -> Array:
    """In the type that the client was told, which may have been before the statement had values. Raises BadValue."""
    if column.type == TEXT:
        return written(values)
    if column.type == kind_of(values.type).oid:
        return _binary(values)
    try:
        if column.type == NUMERIC:
            return _each(values, lambda v: numeric(decimal.Decimal(str(v))))
        told = values.cast(_TOLD[column.type])
        if pa.types.is_floating(values.type) and pc.any(pc.xor(pc.is_inf(told), pc.is_inf(values))).as_py():
            raise pa.ArrowInvalid("too large")  # which the cast does not say of floats
        return _binary(told)
    except (pa.ArrowException, KeyError, decimal.InvalidOperation) as error:
        raise BadValue(
            f"column {column.name!r} was described with type {column.type}, and a value is none: cast it to a wider one"
        ) from error


def _binary(values: Array) -> Array:
    """In the format of PostgreSQL's own types."""
    if isinstance(values.type, pa.DictionaryType):
        values = values.dictionary_decode()
    arrow, kind = values.type, kind_of(values.type)
    valid = pc.is_valid(values) if values.null_count else None
    if kind.oid == NUMERIC:
        return _each(values, lambda v: numeric(decimal.Decimal(v)))
    if kind.oid == INTERVAL:
        return _each(values, _binary_interval)
    if pa.types.is_list(arrow) or pa.types.is_large_list(arrow):
        return _each(values, lambda v: _binary_list(v, arrow.value_type))
    if kind is _TEXT or pa.types.is_binary(arrow) or kind.oid == 17:
        return written(values) if kind is _TEXT else values.cast(pa.binary())
    if isinstance(arrow, pa.TimestampType):
        if are_beyond(values, -_BINARY_SECONDS_MAX, _BINARY_SECONDS_MAX) is not None:
            raise BadValue("a time is too far from 1970 to be sent in microseconds: cast it to BIGINT, or ask for text")
        times = cut_to(values, "us").cast(pa.timestamp("us", arrow.tz), safe=False)
        numbers = _numbers(times.cast(pa.int64())) - UNIX_TO_2000_US
    elif pa.types.is_time(arrow):
        numbers = _numbers(values.cast(pa.time64("us"), safe=False).cast(pa.int64()))
    elif pa.types.is_date(arrow):
        numbers = _numbers(values.cast(pa.int32())) - UNIX_TO_2000_DAYS
    else:
        numbers = _numbers(values.cast(pa.int8()) if pa.types.is_boolean(arrow) else values)
    form = f">{'f' if pa.types.is_floating(arrow) else 'i'}{kind.size}"
    return _fixed(numbers.astype(form), valid)


def _numbers(values: Array) -> "np.ndarray[Any, Any]":
    found: np.ndarray[Any, Any] = pc.fill_null(values, 0).to_numpy(zero_copy_only=False)
    return found


def _binary_interval(value: Any) -> bytes:
    if isinstance(value, datetime.timedelta):
        return struct.pack(">qii", value.seconds * 1_000_000 + value.microseconds, value.days, 0)
    return struct.pack(">qii", value.nanoseconds // 1000, value.days, value.months)


def _binary_list(values: list[Any], arrow: pa.DataType) -> bytes:
    made = _binary(pa.array(values, arrow)).to_pylist()
    head = struct.pack(">iiI", 1 if made else 0, int(None in made), kind_of(arrow).oid)
    body = b"".join(struct.pack(">i", -1) if v is None else struct.pack(">i", len(v)) + v for v in made)
    return head + (struct.pack(">ii", len(made), 1) + body if made else b"")


def numeric(value: decimal.Decimal) -> bytes:
    """A decimal number in PostgreSQL's format: digits to the base of 10,000, and where the first one stands."""
    if not value.is_finite():
        return struct.pack(">hhHh", 0, 0, 0xC000, 0)
    sign, digits, exponent = value.as_tuple()
    scale = max(0, -int(exponent))
    text = "".join(map(str, digits)) + "0" * max(0, int(exponent))
    whole, part = (text[:-scale].rjust(1, "0"), text[-scale:].rjust(scale, "0")) if scale else (text, "")
    whole = whole.rjust(-(-len(whole) // 4) * 4, "0")
    part = part.ljust(-(-len(part) // 4) * 4, "0")
    groups = [int((whole + part)[at : at + 4]) for at in range(0, len(whole + part), 4)]
    weight = len(whole) // 4 - 1
    while groups and groups[0] == 0:
        groups.pop(0)
        weight -= 1
    while groups and groups[-1] == 0:
        groups.pop()
    head = struct.pack(">hhHh", len(groups), weight if groups else 0, 0x4000 if sign and groups else 0, scale)
    return head + struct.pack(f">{len(groups)}h", *groups)
