"""The words of line protocol: numbers, booleans, strings and names. What is none raises BadLine."""

import re
from typing import NoReturn

from groundwork.core.entry import ENTRY_BYTES_MAX
from groundwork.core.table import NAME_BYTES_MAX, RESERVED_PREFIX, ColumnType
from metasrv_frontend.core.refusals import BadLine
from metasrv_frontend.core.table_rows import I64_MAX, I64_MIN, U64_MAX, Value

# v2 clients say ns, us, ms, s; v1 clients n, u, ms, s, m, h; v3 clients the whole word, or nothing: auto.
PRECISION_NS = {
    "": 1, "ns": 1, "n": 1, "us": 1_000, "u": 1_000, "µ": 1_000, "ms": 1_000_000, "s": 1_000_000_000,
    "m": 60_000_000_000, "h": 3_600_000_000_000,
    "nanosecond": 1, "microsecond": 1_000, "millisecond": 1_000_000, "second": 1_000_000_000, "auto": 0,
}  # fmt: skip
TIME_NS_MAX = I64_MAX - 1  # time ranges end exclusively, so the last nanosecond could never be asked for
STRING_BYTES_MAX = 64 << 10
LINE_BYTES_MAX = ENTRY_BYTES_MAX - (1 << 20)  # the rest is for a thousand columns that the line does not have
_INTEGER = re.compile(rb"[+-]?\d+")
_FLOAT = re.compile(rb"[+-]?(?:\d++\.?+\d*+|\.\d++)(?:[eE][+-]?\d++)?")
_RESERVED = RESERVED_PREFIX.encode()
_TRUE = frozenset((b"t", b"T", b"true", b"True", b"TRUE"))
_FALSE = frozenset((b"f", b"F", b"false", b"False", b"FALSE"))


def refuse_length(line: bytes, number: int) -> NoReturn:
    """Raise: no entry of a lane could hold the row of this line."""
    raise BadLine(number, f"it has {len(line)} bytes; at most {LINE_BYTES_MAX}")


def refuse_twice(name: str, number: int) -> NoReturn:
    """Raise: a field is there twice in one line."""
    raise BadLine(number, f"the field {name!r} is there twice")


def show(raw: bytes) -> str:
    """Bytes as people read them, at most 60."""
    return repr(raw[:60].decode(errors="replace"))


def decoded(raw: bytes, number: int, what: str) -> str:
    """UTF-8 text of bounded length, or BadLine."""
    if len(raw) > STRING_BYTES_MAX:
        raise BadLine(number, f"{what} has {len(raw)} bytes; at most {STRING_BYTES_MAX}")
    try:
        return raw.decode()
    except UnicodeDecodeError as error:
        raise BadLine(number, f"{what} is not UTF-8 (byte {error.start + 1})") from error


def string_value(raw: bytes, number: int, key: bytes) -> tuple[ColumnType, Value]:
    """A string, already without escapes."""
    if len(raw) <= STRING_BYTES_MAX:
        try:
            return "string", raw.decode()
        except UnicodeDecodeError:
            pass  # decoded says it with the field and the place
    return "string", decoded(raw, number, f"field {show(key)}")


def checked_name(raw: bytes, number: int, what: str) -> str:
    """A name of a table or column, or BadLine."""
    if not 0 < len(raw) <= NAME_BYTES_MAX:
        raise BadLine(number, f"the {what} name {show(raw)} is not 1 to {NAME_BYTES_MAX} bytes long")
    if what != "measurement" and raw.startswith(_RESERVED):
        raise BadLine(
            number, f"the {what} name {show(raw)} begins with {RESERVED_PREFIX}, which datanodes use themselves"
        )
    if what != "measurement" and 0 in raw:
        raise BadLine(number, f"the {what} name {show(raw)} has a NUL in it, where queries would take it to end")
    return decoded(raw, number, f"the {what} name")


def refuse_number(raw: bytes, number: int, name: str) -> NoReturn:
    """Raise: this is no value."""
    raise BadLine(
        number,
        f"the value {show(raw)} of field {name!r} is none: numbers are 1.5, 1i or 1u, booleans true or false, "
        'strings "in double quotes"',
    )


def _whole(digits: bytes) -> int:
    """A whole number of any length; of the longest, which no type holds, only that it is one."""
    value = int(digits.lstrip(b"+-0")[:21] or b"0")
    return -value if digits[:1] == b"-" else value


def _integer(raw: bytes, low: int, high: int, number: int, key: bytes) -> int:
    digits = raw[:-1]
    if not _INTEGER.fullmatch(digits):
        refuse_number(raw, number, key.decode(errors="replace"))
    value = _whole(digits)
    if not low <= value <= high:
        raise BadLine(number, f"the value {show(raw)} of field {show(key)} is outside {low} to {high}")
    return value


def bare_value(raw: bytes, number: int, key: bytes) -> tuple[ColumnType, Value]:
    """A value that is not a string: its type and itself."""
    last = raw[-1:]
    if last.isdigit() and raw[0] > 32 and b"_" not in raw and len(raw) < 300:
        try:
            number_read = float(raw)
        except ValueError:
            refuse_number(raw, number, key.decode(errors="replace"))
        if number_read - number_read == 0.0:
            return "float64", number_read
    if last == b"i":
        return "int64", _integer(raw, I64_MIN, I64_MAX, number, key)
    if last == b"u":
        return "uint64", _integer(raw, 0, U64_MAX, number, key)
    if raw in _TRUE:
        return "bool", True
    if raw in _FALSE:
        return "bool", False
    if not _FLOAT.fullmatch(raw):
        refuse_number(raw, number, key.decode(errors="replace"))
    value = float(raw)
    if value in (float("inf"), float("-inf")):
        raise BadLine(number, f"the value {show(raw)} of field {show(key)} is too big for a float")
    return "float64", value


def time_of(stamp: bytes, unit_ns: int, number: int) -> int:
    """A time in nanoseconds, from a whole number of units; of 0, from what its size says."""
    if not _INTEGER.fullmatch(stamp):
        raise BadLine(number, f"the timestamp {show(stamp)} is not a whole number")
    time = _whole(stamp)
    time_ns = time * (unit_ns or likely_unit_ns(time))
    if I64_MIN <= time_ns <= TIME_NS_MAX:
        return time_ns
    raise BadLine(number, f"the timestamp {show(stamp)} is outside the years 1677 to 2262; is the precision right?")


def likely_unit_ns(time: int) -> int:
    """The unit in which it is nearest to now, as InfluxDB 3 judges it: seconds up to the year 2128."""
    for power in (9, 6, 3):
        if abs(time) < 5 * 10 ** (18 - power):
            return 10**power
    return 1
