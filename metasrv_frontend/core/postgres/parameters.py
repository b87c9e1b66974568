"""Values for `$1`, `$2` of a kept statement, written into its text as literals: so every statement can have them."""

import datetime
import decimal
import enum
import itertools
import re
import struct
from collections.abc import Callable, Iterator, Sequence

from groundwork.core.errors import BadInput
from groundwork.core.iso_times import iso_time
from metasrv_frontend.core.postgres.messages import BadMessage, Bind, Parse
from metasrv_frontend.core.postgres.rows import INT8, INTERVAL, NUMERIC, TEXT, TIMESTAMP, TIMESTAMPTZ
from metasrv_frontend.core.postgres.system_tables import TYPES
from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.plain_inserts import head_of
from metasrv_frontend.core.sql.quoting import HIDDEN
from metasrv_frontend.core.sql.text import SQL_BYTES_MAX
from metasrv_frontend.core.sql.values import DAY_WITH_ZONE, ZONE_OF_DAY

VALUES_MAX = 65_535  # the protocol counts them in two bytes
GROUPS_MAX = 300  # of four digits in a number: more than any DOUBLE has
ZERO_GROUPS_MAX = 100  # of four digits, between a number and its point: more than any DOUBLE has
_LIST_HEAD_BYTES = 20  # of a binary list with one dimension
_PLACE = r"(?<![\w$])\$(?P<number>[1-9][0-9]{0,4})\b(?P<float>::(?i:float)\b(?!\s*+\())?"
_PARTS = re.compile(f"{HIDDEN}|{_PLACE}", re.DOTALL | re.VERBOSE)
_ZONELESS = re.compile(
    HIDDEN + r"|(?<![\w$])\$(?P<number>[1-9][0-9]{0,4})::TIMESTAMP\ WITHOUT\ TIME\ ZONE", re.DOTALL | re.VERBOSE
)
_CAST = re.compile(r"\s*+::")
_MARKS = re.compile(HIDDEN + r"|\?", re.DOTALL | re.VERBOSE)
_WORDS = re.compile(HIDDEN + r"|\$[1-9][0-9]{0,4}\b|\w[\w$]*+|\S", re.DOTALL | re.VERBOSE)
_ONLY_PLACES = re.compile(r"(?>\(\s*+\$\d++\s*+(?>,\s*+\$\d++\s*+)*+\)[\s,;]*+)++")  # it spares reading the words
_BEHIND_A_VALUE = frozenset({",", ")", ";", "AS", "FROM", "WHERE", "UNION", "LIMIT"})
_EMPTY = re.compile(r"(?>\s++|;|--[^\n]*+|/\*(?>.*?(?:\*/|\Z)))*+", re.DOTALL)
BOOL, BYTEA, INT2, INT4, OID, FLOAT4, FLOAT8, DATE, UNKNOWN = 16, 17, 21, 23, 26, 700, 701, 1082, 705
LISTS = {kind.oid: kind.listed for kind in TYPES}
_ELEMENTS = {listed: kind for kind, listed in LISTS.items()}
_INTEGERS = {INT2: ">h", INT4: ">i", INT8: ">q", OID: ">I"}
_FLOATS = {FLOAT4: ">f", FLOAT8: ">d"}
_TEXTS = frozenset({0, TEXT, UNKNOWN, 18, 19, 1042, 1043})  # char, name, char(n), varchar
# With whole days, a day and an interval would be described as a day, and the hours of the answer be cut off.
_STAND_INS = {INTERVAL: b"1 hour", DATE: b"2000-01-01", TIMESTAMP: b"2000-01-01", TIMESTAMPTZ: b"2000-01-01 00:00Z"}
_TYPE_NAMES = {BOOL: "BOOLEAN", INT2: "SMALLINT", INT4: "INT", INT8: "BIGINT", FLOAT4: "REAL", FLOAT8: "DOUBLE"}
_EPOCH = datetime.datetime(2000, 1, 1)  # noqa: DTZ001  # the zone is the type's


class Use(enum.Enum):
    """What a statement does with a value. That decides how a time is written."""

    ASKED = enum.auto()  # it is no INSERT: the time has its type
    STORED = enum.auto()  # it is stored as it is, or cast: as text it takes the quick way, and may be of any year
    COMPUTED = enum.auto()  # it is a TIMESTAMPTZ: text or a TIMESTAMP would come out without a zone, and be misread
    SELECTED = enum.auto()  # the same with a query, but a day stays text: a DATE might begin at midnight in UTC there


COMPUTING = (Use.COMPUTED, Use.SELECTED)


def is_empty(sql: str) -> bool:
    """Whether there is no statement: clients ask that to see whether somebody is there."""
    return _EMPTY.fullmatch(sql) is not None


def parameters(sql: str) -> int:
    """The highest `$n`. Raises BadInput."""
    highest = max((int(found["number"]) for found in _PARTS.finditer(sql) if found["number"]), default=0)
    if highest > VALUES_MAX:
        raise BadInput(f"${highest}", f"a statement has at most {VALUES_MAX} values")
    return highest


def has_untyped_bytes(kept: Parse, bind: Bind) -> bool:
    """Whether a binary value has no type yet. Its bytes do not tell it."""
    formats = bind.formats * len(bind.values) if len(bind.formats) == 1 else bind.formats
    values = zip(bind.values, formats, itertools.chain(kept.types, itertools.repeat(0)), strict=False)
    return any(value is not None and binary and not kind for value, binary, kind in values)


def with_values(kept: Parse, bind: Bind) -> str:
    """A prepared statement with the values of a client written in. Raises BadMessage, and as `bound` does."""
    types = [*kept.types, *[0] * (len(bind.values) - len(kept.types))]
    formats = bind.formats * len(bind.values) if len(bind.formats) == 1 else bind.formats or (0,) * len(bind.values)
    if len(formats) != len(bind.values):
        raise BadMessage(f"{len(formats)} formats for {len(bind.values)} values")
    sql = _with_zones_kept(kept.sql, types)
    use_of, values = uses_of(sql), zip(bind.values, types, map(bool, formats), strict=False)
    return bound(sql, [literal(*one, use_of(place)) for place, one in enumerate(values, 1)])


def _with_zones_kept(sql: str, types: Sequence[int]) -> str:
    """SQLAlchemy casts a time with a zone to one without. That is in UTC here, and then taken for the session's."""

    def put(found: re.Match[str]) -> str:
        is_zoned = found["number"] and TIMESTAMPTZ in types[int(found["number"]) - 1 : int(found["number"])]
        return f"${found['number']}::TIMESTAMP WITH TIME ZONE" if is_zoned else found[0]

    return _ZONELESS.sub(put, sql) if TIMESTAMPTZ in types and "WITHOUT TIME ZONE" in sql else sql


def bound(sql: str, literals: Sequence[str]) -> str:
    """The statement with its parameters written in. Raises BadInput where one has no value, and SqlSyntax."""
    written = 0

    def put(found: re.Match[str]) -> str:
        nonlocal written
        if literals and found[0].startswith("/*") and "/*" in found[0][2:]:  # it goes on behind its first end
            raise BadInput("statement", "one with values cannot have a comment within a comment")
        if not found["number"]:
            return found[0]
        place = int(found["number"])
        if place > len(literals):
            raise BadInput(f"${place}", f"the statement has {len(literals)} values")
        written += len(literals[place - 1])
        if written > SQL_BYTES_MAX:  # before it is put together: one value may stand in many places
            raise SqlSyntax(f"with its values the text is longer than {SQL_BYTES_MAX} bytes")
        value = literals[place - 1]
        if found["float"]:  # so SQLAlchemy sends a double. It has 64 bits in PostgreSQL, and would have 32 here
            return f"{value}::float8"
        is_cast_time = value.startswith("TIMESTAMP") and _CAST.match(sql, found.end())
        return f"({value})" if is_cast_time else value  # so that the cast is of all of it

    return _PARTS.sub(put, sql)


def with_stand_ins(sql: str, types: Sequence[int]) -> str:
    """The statement as it is planned before it has values. The engine takes `now() - NULL` for a length of time."""
    literals = [literal(_STAND_INS.get(kind), kind, False) for kind in types]
    for place in _whole_columns(sql):
        if place <= len(types) and types[place - 1] in _TYPE_NAMES:  # a bare NULL would be described as text
            literals[place - 1] = f"CAST(NULL AS {_TYPE_NAMES[types[place - 1]]})"
    return bound(sql, literals)


def _whole_columns(sql: str) -> Iterator[int]:
    """Each `$n` that is by itself a column of the answer."""
    if uses_of(sql)(0) is not Use.ASKED:
        return
    words, depth = _words(sql), 0
    for before, word, behind in zip(["", *words], words, [*words[1:], ";"], strict=False):
        depth += (word == "(") - (word == ")")
        if not depth and before in (",", "SELECT") and behind in _BEHIND_A_VALUE and re.fullmatch(_PLACE, word):
            yield int(word[1:])


def _words(sql: str) -> list[str]:
    return [found[0].upper() for found in _WORDS.finditer(sql) if not found[0].startswith(("--", "/*"))]


def numbered(sql: str) -> str:
    """With `$1`, `$2` for each `?`, as other clients write the places of values."""
    count = itertools.count(1)
    return _MARKS.sub(lambda found: f"${next(count)}" if found[0] == "?" else found[0], sql)


def uses_of(sql: str) -> Callable[[int], Use]:
    """Tells what the statement does with each `$n`."""
    start = _EMPTY.match(sql)
    if start is None or sql[start.end() :][:6].upper() != "INSERT":
        return lambda _: Use.ASKED
    computed = set() if _ONLY_PLACES.fullmatch(sql, head_of(sql)) else set(_in_expressions(sql))
    use = Use.SELECTED if computed and "SELECT" in _words(sql) else Use.COMPUTED
    return lambda place: use if place in computed else Use.STORED


def _in_expressions(sql: str) -> Iterator[int]:
    """Each `$n` of an INSERT that is no whole value of a row, no whole column of its query, and has no cast."""
    words = _words(sql)
    depth, listed_at = 0, -1  # the depth of brackets at which values are listed
    for before, word, behind in zip(["", *words], words, [*words[1:], ";"], strict=False):
        depth += (word == "(") - (word == ")")
        if not depth:
            listed_at = {"VALUES": 1, "SELECT": 0, "FROM": -1}.get(word, listed_at)
        is_whole = depth == listed_at and before in ("(", ",", "SELECT") and behind in _BEHIND_A_VALUE
        is_cast = behind == ":" or (before, behind) == ("(", "AS")
        if word[0] == "$" and word[1:].isdecimal() and not is_whole and not is_cast:
            yield int(word[1:])


def literal(value: bytes | None, kind: int, binary: bool, use: Use = Use.ASKED) -> str:
    """A value as SQL. Raises BadInput for bytes that are none of their type, and for a type that is not known."""
    if value is None:
        return "NULL"
    try:
        found = _binary_literal(value, kind) if binary else _text_literal(value.decode(), kind)
    except (ValueError, struct.error, decimal.InvalidOperation, OverflowError) as error:
        raise BadInput("parameter", f"{value[:50]!r} is no value of type {kind}: {error}") from error
    if use is Use.ASKED or kind in _TEXTS:
        return found
    if kind == DATE:
        day = _plain(found).replace(" 00:00:00", "")  # a column of dates takes no time of day
        return f"DATE {day}" if use is Use.COMPUTED else day
    if use in COMPUTING and kind not in (TIMESTAMP, TIMESTAMPTZ):
        return found
    plain = _plain(found)
    return f"TIMESTAMPTZ {plain}" if use in COMPUTING and has_typed_year(plain[1:]) else plain


def has_typed_year(time: str) -> bool:
    """Whether the engine takes it with a type, which counts nanoseconds. "Until 9999" can only be text."""
    return "1677-09-23" <= time[:10] <= "2262-04-10"


def _plain(sql: str) -> str:
    if sql.startswith("(-"):
        return " " + sql[1:-1]  # right behind a minus, its own would begin a comment
    return sql.removeprefix("TIMESTAMP ").removeprefix("TIMESTAMPTZ ")


def _text_literal(text: str, kind: int) -> str:
    if kind in _INTEGERS:
        return _number(str(int(text)))
    if kind in (*_FLOATS, NUMERIC):
        found = decimal.Decimal(text)
        if kind == FLOAT4 and found.is_finite():  # as a DOUBLE, 0.1 equals no FLOAT
            found = decimal.Decimal(repr(struct.unpack(">f", struct.pack(">f", float(found)))[0]))
        return _number(format(found)) if found.is_finite() else f"CAST('{found}' AS DOUBLE)"
    if kind == BOOL:
        if text.lower() not in ("t", "f", "true", "false", "1", "0", "on", "off", "yes", "no"):
            raise ValueError("not true or false")
        return "TRUE" if text.lower() in ("t", "true", "1", "on", "yes") else "FALSE"
    if kind == DATE:  # lib/pq and postgres.js send a time with a zone. PostgreSQL takes the day that is written
        day = datetime.datetime.fromisoformat(re.sub(ZONE_OF_DAY, "", text))
        return _time(datetime.datetime.combine(day, datetime.time()))
    if kind in (TIMESTAMP, TIMESTAMPTZ):
        return _time(iso_time(re.sub(DAY_WITH_ZONE, r"\1 00:00:00\2", text)))
    if kind == INTERVAL:
        return f"INTERVAL {_quoted(text)}"
    if kind == BYTEA:
        return f"{_quoted(text)}::bytea"
    return _quoted(text)


def _binary_literal(value: bytes, kind: int) -> str:
    if kind in _INTEGERS:
        return _number(str(struct.unpack(_INTEGERS[kind], value)[0]))
    if kind in _FLOATS:
        return _text_literal(repr(struct.unpack(_FLOATS[kind], value)[0]), kind)
    if kind == BOOL:
        return "TRUE" if struct.unpack(">?", value)[0] else "FALSE"
    if kind in (TIMESTAMP, TIMESTAMPTZ):
        time = _EPOCH + datetime.timedelta(microseconds=struct.unpack(">q", value)[0])
        return _time(time.replace(tzinfo=datetime.UTC) if kind == TIMESTAMPTZ else time)
    if kind == DATE:
        return _time(_EPOCH + datetime.timedelta(days=struct.unpack(">i", value)[0]))
    if kind == INTERVAL:
        microseconds, days, months = struct.unpack(">qii", value)
        return f"INTERVAL '{months} months {days} days {decimal.Decimal(microseconds).scaleb(-6):f} seconds'"
    if kind == NUMERIC:
        return _number(numeric_text(value))
    if kind in _TEXTS:
        return _quoted(value.decode())
    if kind == BYTEA:
        return _text_literal(f"\\x{value.hex()}", kind)
    if kind in _ELEMENTS:
        return _quoted("{" + ",".join(_elements(value, _ELEMENTS[kind])) + "}")
    raise ValueError("send it as text")


def _elements(value: bytes, kind: int) -> Iterator[str]:
    """Those of a binary list, as they are written between braces."""
    dimensions, at = struct.unpack_from(">i", value)[0], _LIST_HEAD_BYTES
    if dimensions not in (0, 1):
        raise ValueError("a list cannot have lists in it")
    if len(value) > SQL_BYTES_MAX:
        raise ValueError(f"a list has at most {SQL_BYTES_MAX} bytes")
    while at < len(value):
        size, at = struct.unpack_from(">i", value, at)[0], at + 4
        if size < 0:
            yield "NULL"
            continue
        element, at = struct.unpack_from(f"{size}s", value, at)[0], at + size
        text = element.decode() if kind in _TEXTS else _bare(_binary_literal(element, kind))
        yield '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"' if kind not in _INTEGERS else text


def _bare(sql: str) -> str:
    """The value of a literal that is no text: without its type, its quotes and its brackets."""
    return sql.split("'")[1] if "'" in sql else sql.strip("()")


def _quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def _number(text: str) -> str:
    return f"({text})" if text.startswith("-") else text


def _time(time: datetime.datetime) -> str:
    """One without a zone is of the session's. The engine would drop the zone of a TIMESTAMP."""
    if time.tzinfo is not None:
        return f"TIMESTAMPTZ '{time.astimezone(datetime.UTC).isoformat(sep=' ')}'"
    return f"TIMESTAMP '{time.isoformat(sep=' ')}'"


def numeric_text(value: bytes) -> str:
    """A decimal number in PostgreSQL's format, as text. Raises ValueError, struct.error."""
    count, weight, sign, scale = struct.unpack_from(">hhHH", value)
    if sign not in (0, 0x4000):
        raise ValueError("not a finite number")
    if count > GROUPS_MAX:
        raise ValueError("it has more digits than any column takes")
    if abs(weight) > count + ZERO_GROUPS_MAX:
        raise ValueError("it has more zeros than any column takes")
    groups = struct.unpack_from(f">{count}h", value, 8)
    digits = tuple(int(digit) for group in groups for digit in f"{group:04}")
    number = decimal.Decimal((int(sign != 0), digits or (0,), 4 * (weight + 1 - count)))
    whole, _, part = format(number, "f").partition(".")
    return f"{whole}.{part[:scale]}{part[scale:].rstrip('0')}".removesuffix(".")  # zeros only fill the last group
