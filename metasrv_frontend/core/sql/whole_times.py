"""Times as people write them and the engine does not read them.

A whole number that a time is compared with, as in `ts >= 1700000000000`, is in the column's unit. A text may end with
its minutes: `ts >= '2024-01-01 10:00'`. JDBC sends a day with a zone: `day = '2024-01-01 +01'`. Only where the engine
refuses one is the query written again.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

from sqlglot import Token, TokenType

from groundwork.core.table import TIME_UNITS_NS, ColumnType, Table
from metasrv_frontend.core.sql.text import Statement, as_name
from metasrv_frontend.core.sql.values import DAY_WITH_ZONE

TIME_FUNCTIONS: dict[ColumnType, str] = {
    "timestamp_s": "to_timestamp_seconds",
    "timestamp_ms": "to_timestamp_millis",
    "timestamp_us": "to_timestamp_micros",
    "timestamp_ns": "to_timestamp_nanos",
}
_COMPARISONS = frozenset(
    {TokenType.EQ, TokenType.NEQ, TokenType.LT, TokenType.LTE, TokenType.GT, TokenType.GTE}
)  # fmt: skip
_BEFORE_BOUNDS = _COMPARISONS | {TokenType.BETWEEN, TokenType.AND}
_TO_THE_MINUTE = re.compile(r"(\d{4}-\d\d-\d\d[ T]\d\d:\d\d)(\s*(?:Z|UTC|[+-]\d\d(?::?\d\d)?))?", re.IGNORECASE)
_UNIT = re.compile(r"Timestamp\(([mµn]?s)\b")
_TIME_TYPES = frozenset({TokenType.TIMESTAMP, TokenType.TIMESTAMPTZ, TokenType.DATETIME})


def times_of(tables: Iterable[Table], refusal: str = "") -> dict[str, ColumnType]:
    """The columns of these tables that are times, by name; none that is one thing here and another there.

    An alias may have another column's name. So where the engine refused a number beside a time, and some columns
    have the unit of that time, only these count.
    """
    kinds: dict[str, set[ColumnType]] = {}
    for table in tables:
        for column in table.schema.columns:
            kinds.setdefault(column.name, set()).add(column.type)
    refused = {f"timestamp_{unit.replace('µ', 'u')}" for unit in _UNIT.findall(refusal) if "Int64" in refusal}
    wanted = refused & set().union(*kinds.values()) or TIME_UNITS_NS.keys()
    return {name: next(iter(found)) for name, found in kinds.items() if len(found) == 1 and found <= wanted}


def with_whole_times(statement: Statement, times: Mapping[str, ColumnType]) -> str:
    """The same text, with a time for each whole number beside such a column, and with the seconds of each time."""
    sql, words = statement.sql, _with_signs(statement.words)
    parts = []
    at = words[0].start
    for place, word in enumerate(words):
        put = None
        if word.token_type is TokenType.NUMBER and word.text.removeprefix("-").isdecimal():
            kind = _compared_with(words, place, times)
            put = f"{TIME_FUNCTIONS[kind]}({word.text})" if kind is not None else None
        elif word.token_type is TokenType.STRING and (_is_cast(words, place) or _compared_with(words, place, times)):
            found = _TO_THE_MINUTE.fullmatch(word.text)
            put = f"'{found[1]}:00{found[2] or ''}'" if found else None
        if put is not None:
            parts += [sql[at : word.start], put]
            at = word.end + 1
    return "".join([*parts, sql[at : words[-1].end + 1]])


def _with_signs(words: Sequence[Token]) -> list[Token]:
    """The same, where a number that is compared is one word with its minus."""
    found: list[Token] = []
    for word in words:
        before = [one.token_type for one in found[-2:]]
        if word.token_type is TokenType.NUMBER and before[1:] == [TokenType.DASH] and before[0] in _BEFORE_BOUNDS:
            found[-1] = Token(TokenType.NUMBER, f"-{word.text}", start=found[-1].start, end=word.end)
        else:
            found.append(word)
    return found


def with_days(statement: Statement, tables: Sequence[Table], refusal: str) -> str:
    """The same text, without the zone of each day that the refusal names.

    Beside a column of times it is midnight in that zone. Beside a column of text it stays what it is.
    """
    times = times_of(tables)
    texts = {c.name: c.type for table in tables for c in table.schema.columns if c.type == "string"}
    sql, words = statement.sql, statement.words
    parts, at = [], words[0].start
    for place, word in enumerate(words):
        found = re.fullmatch(DAY_WITH_ZONE, word.text) if word.token_type is TokenType.STRING else None
        if found is None or word.text not in refusal:
            continue
        is_cast = _is_cast(words, place) or (place + 1 < len(words) and words[place + 1].token_type is TokenType.DCOLON)
        if is_cast or not _compared_with(words, place, texts):
            midnight = f" 00:00:00{found[2]}" if not is_cast and _compared_with(words, place, times) else ""
            parts += [sql[at : word.start], f"'{found[1]}{midnight}'"]
            at = word.end + 1
    return "".join([*parts, sql[at : words[-1].end + 1]])


def _is_cast(words: Sequence[Token], place: int) -> bool:
    """Whether a text is made a time where it stands, as in `TIMESTAMP '...'` and `'...'::timestamp`."""
    if place and words[place - 1].token_type in _TIME_TYPES:
        return True
    cast, kind = place + 1, place + 2
    return kind < len(words) and words[cast].token_type is TokenType.DCOLON and words[kind].token_type in _TIME_TYPES


def _compared_with(words: Sequence[Token], place: int, times: Mapping[str, ColumnType]) -> ColumnType | None:
    """The type of the time beside a value, or None."""
    if place >= 2 and words[place - 1].token_type in (*_COMPARISONS, TokenType.BETWEEN):
        return times.get(as_name(words[place - 2]))
    if place >= 4 and words[place - 1].token_type is TokenType.AND and words[place - 3].token_type is TokenType.BETWEEN:
        return times.get(as_name(words[place - 4]))
    if place + 2 < len(words) and words[place + 1].token_type in _COMPARISONS:
        after = place + 2
        while after + 2 < len(words) and words[after + 1].token_type is TokenType.DOT:
            after += 2
        return times.get(as_name(words[after]))
    return None
