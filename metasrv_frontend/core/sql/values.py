"""Values as people write them, and the Arrow columns that they become.

A value is kept as its SQL until the type of its column is known: `5` and `'5'` are both a number where the column is
one. What is no plain value is an expression, which the engine works out.
"""

import itertools
import re
from collections.abc import Sequence
from typing import Any, cast

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
from sqlglot import exp

from groundwork.core.arrow import arrow_type
from groundwork.core.table import TIME_UNITS_NS, Column, ColumnRole, ColumnType
from metasrv_frontend.core.decimals import checked_cast, decimal_texts
from metasrv_frontend.core.early_times import fit_for_text
from metasrv_frontend.core.line_values import TIME_NS_MAX
from metasrv_frontend.core.sql.errors import BadValue, Unsupported
from metasrv_frontend.core.sql.nodes import Source
from metasrv_frontend.core.sql.types import column_type
from metasrv_frontend.core.table_rows import check_json_syntax

TEXT = r"""'(?>[^']|'')*+'|"(?>[^"]|"")*+\""""
PLAIN = rf"(?:{TEXT}|[+-]?+(?:\d++(?>\.\d*+)?+|\.\d++)(?>[eE][+-]?+\d++)?+|NULL|TRUE|FALSE)"
DEFAULT, NULL, NOW = "DEFAULT", "NULL", "now()"
QUOTES = "'\""
NOT_OF_TYPE = (pa.ArrowInvalid, pa.ArrowNotImplementedError, msgspec.DecodeError, ValueError, OverflowError)
_PLAIN = re.compile(PLAIN, re.IGNORECASE)
_NULLS = frozenset(map("".join, itertools.product("nN", "uU", "lL", "lL")))  # quicker than upper() of each value
ABSENT = _NULLS | {DEFAULT}
_CLOCKS = ("NOW", "CURRENT_TIMESTAMP", "LOCALTIMESTAMP")
_ZONED = r"(?::\d\d|T\d\d)(?:\.\d+)?(?:Z|[+-]\d\d(?::?\d\d)?)$"
ZONE_OF_DAY = r" [+-]\d\d(:\d\d){0,2}$"  # JDBC sends it behind a day, and PostgreSQL passes over it
DAY_WITH_ZONE = r"^(\d{4}-\d\d-\d\d) ([+-]\d\d(?::\d\d)?)$"  # as a time, it is midnight there
TIME_WITH_ZONE = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d[\d:.]*+ ?[+-]\d\d(?::?\d\d)?"  # as Go and JavaScript send a day
_BOOLS = {"t": "true", "f": "false", "yes": "true", "no": "false", "on": "true", "off": "false"}
_WORDS, _TRUTHS = pa.array(_BOOLS.keys()), pa.array(_BOOLS.values())


def is_plain(sql: str) -> bool:
    """Whether it is a value by itself, and no expression."""
    return _PLAIN.fullmatch(sql) is not None


def default_text(source: Source, name: str, kind: ColumnType) -> str:
    """A column's DEFAULT as it is kept: a plain value, or now(). Raises Unsupported, BadValue."""
    tree = source.args["tree"]
    while isinstance(tree, exp.Paren | exp.Cast):
        tree = tree.this
    text = source.name if is_plain(source.name) else tree.sql()
    if (isinstance(tree, exp.CurrentTimestamp) or tree.name.upper() in _CLOCKS) and kind in TIME_UNITS_NS:
        text = NOW
    elif not is_plain(text):
        raise Unsupported(f"column {name!r}: DEFAULT {source.name} is neither a plain value nor, for a time, now()")
    if text.upper() == NULL:
        return ""
    for written in source.args["tree"].find_all(exp.Cast):
        if not _stays(text, name, column_type(written.to), kind):
            raise Unsupported(
                f"column {name!r}: the cast in DEFAULT {source.name} may change its value, and is not kept"
            )
    column_array([text], Column(name, kind, ColumnRole.FIELD), "UTC", 0)
    return text


def _stays(text: str, name: str, through: ColumnType, kind: ColumnType) -> bool:
    """Whether a value is the same in a column when it was of another type on its way. Raises BadValue."""
    now_ns = 10**6  # which millisecond it is, is all that anybody can know of the present
    kept = column_array([text], Column(name, kind, ColumnRole.FIELD), "UTC", now_ns)
    if through in (kind, "string"):
        return True
    try:
        other = column_array([text], Column(name, through, ColumnRole.FIELD), "UTC", now_ns)
        if through.startswith("decimal") and "float" in kind:  # Arrow's own cast may miss the nearest float
            other = other.cast(pa.string())
        return other.cast(kept.type, safe=False).equals(kept)
    except (BadValue, *NOT_OF_TYPE):
        return False


def plain_of(scalar: "pa.Scalar[Any]") -> str:
    """What an expression came to, as people would write it."""
    kind = scalar.type
    if not scalar.is_valid:
        return NULL
    if pa.types.is_binary(kind) or pa.types.is_large_binary(kind) or pa.types.is_binary_view(kind):
        return f"'\\x{scalar.as_py().hex()}'"
    try:
        if pa.types.is_timestamp(kind):
            scalar = fit_for_text(pa.repeat(cast(Any, scalar), 1))[0]
        elif pa.types.is_decimal(kind):
            scalar = decimal_texts(pa.repeat(cast(Any, scalar), 1))[0]
        text = str(scalar.cast(pa.string()).as_py())
    except pa.ArrowInvalid as error:
        raise BadValue(f"a value of the type {kind} cannot be read: {error}") from error
    except pa.ArrowNotImplementedError as error:
        raise BadValue(f"no column takes a value of the type {kind}: give it as text or as a number") from error
    return text if pa.types.is_integer(kind) else "'" + text.replace("'", "''") + "'"


def column_array(values: Sequence[str], column: Column, zone: str, now_ns: int) -> "pa.Array[Any]":
    """The plain values of a column. Times without a zone are of `zone`. Raises BadValue."""
    missing = NOW if column.role is ColumnRole.TIME else NULL
    default = column.default or missing
    found = [default if v == DEFAULT else missing if v in _NULLS else v for v in values]
    try:
        if column.type in TIME_UNITS_NS:
            array = _times(found, column.type, zone, now_ns)
        else:
            array = of_text(pa.array([None if v == NULL else _unquoted(v) for v in found], pa.string()), column.type)
    except NOT_OF_TYPE as error:
        raise BadValue(f"column {column.name!r} ({column.type}): {error}") from error
    if array.null_count and not column.nullable:
        raise BadValue(f"column {column.name!r} is NOT NULL, and a row has no value for it")
    return array


def _unquoted(value: str) -> str:
    quote = value[0]
    return value[1:-1].replace(quote + quote, quote) if quote in QUOTES else value


def of_text(texts: "pa.Array[Any]", kind: ColumnType, zone: str = "UTC") -> "pa.Array[Any]":
    """Values as people and programs write them, in the type of a column. Raises ArrowInvalid, ValueError."""
    if kind in TIME_UNITS_NS:
        whole = pc.match_substring_regex(texts, r"^-?\d+$")  # in the unit of the column, as everywhere
        if not pc.any(whole).as_py():
            return times_of_text(texts, kind, zone)
        numbers = pc.if_else(whole, texts, None).cast(pa.int64()).cast(arrow_type(kind))
        return pc.coalesce(numbers, times_of_text(pc.if_else(whole, None, texts), kind, zone))
    if kind == "binary":
        return pa.array([None if text is None else _bytes(text) for text in texts.to_pylist()], pa.binary())
    if kind == "bool":
        texts = pc.coalesce(_TRUTHS.take(pc.index_in(pc.utf8_lower(texts), value_set=_WORDS)), texts)
    elif "int" in kind:
        texts = pc.replace_substring_regex(texts, r"^\+", "")
    elif kind == "date":
        texts = pc.replace_substring_regex(texts, ZONE_OF_DAY, "")
    elif kind == "json":
        for text in texts.to_pylist():
            if text is not None:
                check_json_syntax(text)
    found = checked_cast(texts, arrow_type(kind))
    if "float" in kind:
        infinite = pc.and_(pc.is_inf(found), pc.invert(pc.match_substring(texts, "inf", ignore_case=True)))
        if pc.any(infinite).as_py():
            raise ValueError(f"{texts.filter(infinite)[0].as_py()[:30]} is too big for a float")
    return found


def _bytes(text: str) -> bytes:
    """As PostgreSQL's text for bytes has them in hexadecimal, else as they are."""
    return bytes.fromhex(text[2:]) if text.startswith("\\x") else text.encode()


def _times(values: list[str], kind: ColumnType, zone: str, now_ns: int) -> "pa.Array[Any]":
    """Whole numbers are in the unit of the column; text is a date, with or without a time of day and a zone."""
    unit_ns = TIME_UNITS_NS[kind]
    numbers: list[int | None] = []
    texts: list[str | None] = []
    for value in values:
        quoted = value[0] in QUOTES
        texts.append(_unquoted(value) if quoted else None)
        numbers.append(None if quoted or value == NULL else now_ns // unit_ns if value == NOW else int(value))
    found = pa.array(numbers, pa.int64()).cast(arrow_type(kind))
    if any(text is not None for text in texts):
        found = pc.coalesce(found, times_of_text(pa.array(texts, pa.string()), kind, zone))
    if (pc.max(found.cast(pa.int64())).as_py() or 0) > TIME_NS_MAX:
        raise ValueError("a time that is too late" if unit_ns > 1 else "a time outside the years 1677 to 2262")
    return found


def times_of_text(texts: "pa.Array[Any]", kind: ColumnType, zone: str) -> "pa.Array[Any]":
    """Dates, with or without a time of day and a zone. Raises ArrowInvalid."""
    digits = {"timestamp_s": 0, "timestamp_ms": 3, "timestamp_us": 6, "timestamp_ns": 9}[kind]
    texts = pc.replace_substring_regex(texts, DAY_WITH_ZONE, r"\1 00:00:00\2")
    texts = pc.replace_substring_regex(texts, r"(?i)\s*(?:utc|z)$", "Z")
    texts = pc.replace_substring_regex(texts, r"\s+([+-]\d\d(?::?\d\d)?)$", r"\1")
    # The digits of a second that the column does not keep are cut off.
    fraction = rf"(:\d\d:\d\d)(\.\d{{{digits}}})\d+"
    texts = pc.replace_substring_regex(texts, fraction, r"\1\2" if digits else r"\1")
    zoned = pc.match_substring_regex(texts, _ZONED)
    arrow = cast(pa.TimestampType, arrow_type(kind))
    own = pc.if_else(zoned, texts, None).cast(pa.timestamp(arrow.unit, "UTC")).cast(arrow)
    local = pc.if_else(zoned, None, texts).cast(arrow)
    if zone != "UTC":
        local = pc.assume_timezone(local, zone, ambiguous="earliest", nonexistent="raise").cast(arrow)
    return pc.coalesce(own, local)
