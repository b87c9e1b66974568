"""GreptimeDB's `RANGE ... ALIGN` as ordinary SQL: rows by steps of time, and the steps between them filled.

`SELECT ts, host, avg(v) RANGE '5m' FROM t ALIGN '1m' BY (host)` has a row for each whole minute, of the five minutes
that begin with it. Steps are whole numbers in the unit of the time index, so that each is exactly as long as told.
"""

import operator
import re
from typing import Any, NamedTuple

import pyarrow as pa
from sqlglot import TokenType

from groundwork.core.table import TIME_UNITS_NS, Schema
from metasrv_frontend.core.session import UTC, TableName
from metasrv_frontend.core.sql.errors import BadValue, NoColumn, SqlSyntax, Unsupported
from metasrv_frontend.core.sql.quoting import quoted
from metasrv_frontend.core.sql.tables import span_ms
from metasrv_frontend.core.sql.text import Statement, as_name
from metasrv_frontend.core.sql.values import NOT_OF_TYPE, times_of_text
from metasrv_frontend.core.sql.whole_times import TIME_FUNCTIONS

_CLAUSES = ("SELECT", "FROM", "WHERE", "ALIGN", "ORDER_BY", "LIMIT")
_FORM = "write SELECT ts, host, avg(v) RANGE '5m' FROM t WHERE ... ALIGN '1m' BY (host) FILL PREV ORDER BY ts"
_NAMES = (TokenType.VAR, TokenType.IDENTIFIER)
_ENDS = ("FIRST_VALUE", "LAST_VALUE")
# Behind any other function the engine passes over a FILTER.
_AGGREGATE = re.compile(
    r"(?:first|last|nth)_value|count|sum|min|max|avg|mean|median|corr|(?:percentile|quantile)_cont|(?:array|string)_agg"
    r"|(?:stddev|var|covar|approx|bool|regr)(?:_\w+)?|bit_(?:and|or|xor)",
    re.IGNORECASE,
)
_AROUND_LENGTH = ("(", ")", "::", "INTERVAL", "CAST", "AS")
_NO_MONTHS = "0 months "  # as a parameter begins
_MONTHS = re.compile(r"\d ?(?:M(?![A-Za-z])|(?i:month|y))")
_WINTER_AND_SUMMER = pa.array(["2025-01-01", "2025-07-01"])
_STEPS_MAX = 1_000  # that one row may count in
_AT, _TOLD, _NEXT, _VALUE = (f"_metasrv_{name}" for name in ("step", "told", "next", "value"))


class _Range(NamedTuple):
    """One aggregate with its span of time, and what stands where it has no value: "" is for ALIGN to say."""

    parts: list[str]  # its text, cut where the order of times belongs
    is_aggregate: bool
    span_ms: int
    fill: str


class Aligned:
    """Such a query, read. Raises Unsupported, SqlSyntax, BadValue."""

    def __init__(self, statement: Statement) -> None:
        self._sql = statement.sql
        self._words = statement.words
        self._pairs: dict[int, int] = {}  # the place of the other bracket
        clauses: dict[str, int] = {}
        opened: list[int] = []
        for place, word in enumerate(self._words):
            name = "ALIGN" if self._is(place, "ALIGN") else word.token_type.name
            if name == "L_PAREN":
                opened.append(place)
            elif name == "R_PAREN" and opened:
                self._pairs |= {place: opened[-1], opened.pop(): place}
            elif not opened and name in _CLAUSES:
                clauses.setdefault(name, place)
        known = [name for name in _CLAUSES if name in clauses]
        self._before = self._text(0, clauses.get("SELECT", 0))
        whole = list(clauses) == known and clauses.keys() >= {"SELECT", "FROM", "ALIGN"}
        if not whole or not {"EXPLAIN", "ANALYZE", "VERBOSE"}.issuperset(self._before.upper().split()):
            raise Unsupported(f"RANGE ... ALIGN is for a query by itself, of one table: {_FORM}")
        ends = [*list(clauses.values())[1:], len(self._words)]
        self._clauses = {name: (at + 1, end) for (name, at), end in zip(clauses.items(), ends, strict=True)}
        names = [word for word in self._words[slice(*self._clauses["FROM"])] if word.token_type is not TokenType.DOT]
        if len(names) > 3 or self._clauses["FROM"][1] - self._clauses["FROM"][0] != 2 * len(names) - 1:
            raise Unsupported(f"RANGE ... ALIGN reads one table, without another name: {_FORM}")
        self.table = TableName("", *map(as_name, names)) if len(names) == 1 else TableName(*map(as_name, names[-2:]))
        self._ranges: list[_Range] = []
        self._items = self._read_items()
        self._read_align()

    def _is(self, place: int, *texts: str) -> bool:
        """Whether one of these words is there, and no name or text in quotes."""
        quotes = (TokenType.STRING, TokenType.IDENTIFIER)
        there = place < len(self._words) and self._words[place].token_type not in quotes
        return there and self._words[place].text.upper() in texts

    def _text(self, start: int, end: int) -> str:
        return self._sql[self._words[start].start : self._words[end - 1].end + 1] if start < end else ""

    def _read_items(self) -> list[str]:
        """What is selected, with a column's name for each aggregate that has a RANGE."""
        at, end = self._clauses["SELECT"]
        items: list[str] = []
        parts: list[str] = []
        start = done = at  # the words before `done` are in `parts`
        depth = 0
        while at <= end:
            kind = self._words[at].token_type
            depth += (kind is TokenType.L_PAREN) - (kind is TokenType.R_PAREN)
            if at == end or (kind is TokenType.COMMA and not depth):
                named = not parts or (done < at and self._words[at - 1].token_type in _NAMES)
                item = " ".join([*parts, self._text(done, at)])
                items.append(item if named else f"{item} AS {quoted(self._text(start, at))}")
                start, parts, done = at + 1, [], at + 1
            elif self._is(at, "RANGE") and self._pairs.get(at - 1, at) < at:
                first = self._pairs[at - 1]
                is_call = first > start and self._words[first - 1].text.isidentifier()
                first -= is_call
                span, after = self._length(at + 1)
                fill, after = self._fill(after, end)
                parts += [self._text(done, first), f"{_VALUE}_{len(self._ranges)}"]
                is_aggregate = _AGGREGATE.fullmatch(self._words[first].text) is not None
                self._ranges.append(_Range(self._cut(first, at), is_aggregate, span, fill))
                done, at = after, after - 1
            at += 1
        if not self._ranges:
            raise SqlSyntax(f"ALIGN needs an aggregate with a RANGE: {_FORM}")
        return items

    def _cut(self, start: int, end: int) -> list[str]:
        """These words, cut at the end of each first_value and last_value that names no order."""
        calls = [(at, self._pairs.get(at + 1, at)) for at in range(start, end) if self._is(at, *_ENDS)]
        orders = [at for at in range(start, end) if self._words[at].token_type is TokenType.ORDER_BY]
        cuts = sorted(close for at, close in calls if close > at + 1 and not any(at < one < close for one in orders))
        return [self._text(a, b) for a, b in zip([start, *cuts], [*cuts, end], strict=True)]

    def _length(self, at: int) -> tuple[int, int]:
        """A length of time in milliseconds, in quotes or as an INTERVAL in brackets, and the place behind it."""
        end = self._pairs.get(at, at) + 1
        inner = [word for word in self._words[at:end] if word.text.upper() not in _AROUND_LENGTH]
        if [word.token_type for word in inner] != [TokenType.STRING]:
            raise SqlSyntax(f"RANGE and ALIGN take a length of time such as '5m': {_FORM}")
        text = inner[0].text.removeprefix(_NO_MONTHS)
        if _MONTHS.search(text):
            raise Unsupported("months and years have no one length: write days, or GROUP BY date_trunc('month', ts)")
        return span_ms(text), end

    def _fill(self, at: int, end: int) -> tuple[str, int]:
        """What FILL says, before that place, and the place behind it."""
        if not self._is(at, "FILL"):
            return "", at
        behind = at + (3 if self._is(at + 1, "-") else 2)
        if behind > end:
            raise SqlSyntax("FILL takes NULL, PREV, LINEAR or a value")
        return self._text(at + 1, behind), behind

    def _read_align(self) -> None:
        at, end = self._clauses["ALIGN"]
        self._step_ms, at = self._length(at)
        self._origin: str | None = None
        self._keys: list[str] | None = None
        if self._is(at, "TO"):
            if at + 1 == end or self._words[at + 1].token_type is not TokenType.STRING:
                raise Unsupported("ALIGN ... TO takes a time in quotes")
            self._origin, at = self._words[at + 1].text, at + 2
        if self._is(at, "BY") and at + 1 in self._pairs:
            close = self._pairs[at + 1]
            self._keys = [
                as_name(word) for word in self._words[at + 2 : close] if word.token_type is not TokenType.COMMA
            ]
            at = close + 1
        fill, at = self._fill(at, end)
        if at != end:
            raise SqlSyntax(f"{self._text(at, end) or 'the end'!r} is not expected behind ALIGN: {_FORM}")
        filled = fill or any(one.fill for one in self._ranges)
        self._fills = [(one.fill or fill or "NULL") if filled else "" for one in self._ranges]

    def sql(self, schema: Schema, zone: str) -> str:
        """The same in ordinary SQL. Steps are counted from midnight in the zone. Raises NoColumn."""
        keys = [tag.name for tag in schema.tags] if self._keys is None else self._keys
        for key in keys:
            if schema.column(key) is None:
                raise NoColumn(f"ALIGN ... BY takes columns of the table, and {key!r} is none")
        origin = self._origin_in(schema, zone)
        unit_ns = TIME_UNITS_NS[schema.time.type]
        lengths_ms = (self._step_ms, *(one.span_ms for one in self._ranges))
        step, *spans = (ms * 10**6 // unit_ns for ms in lengths_ms)
        if any(ms * 10**6 % unit_ns for ms in lengths_ms) or (max(spans) - 1) // step >= _STEPS_MAX:
            raise BadValue(
                f"a RANGE has at most {_STEPS_MAX:,} steps of ALIGN, and both are whole numbers of the time's unit"
            )
        names = list(map(quoted, keys))
        rows = self._by_steps(schema, names, step, spans, origin)
        if any(self._fills):
            rows = self._filled(rows, names, step)
        time = f"{TIME_FUNCTIONS[schema.time.type]}({_AT}) AS {quoted(schema.time.name)}"
        found = f"(SELECT *, {time} FROM ({rows})) AS {quoted(self.table.name)}"  # noqa: S608
        rest = self._text(self._clauses["ALIGN"][1], len(self._words))
        return f"{self._before} SELECT {', '.join(self._items)} FROM {found} {rest}"  # noqa: S608

    def _origin_in(self, schema: Schema, zone: str) -> int:
        """Without TO: when 1970 began, by the standard time that the zone has in our years. Raises BadValue."""

        def times(texts: "pa.Array[Any]", where: str) -> list[Any]:
            return times_of_text(texts, schema.time.type, where).cast(pa.int64()).to_pylist()

        if self._origin is None:
            return int(max(map(operator.sub, times(_WINTER_AND_SUMMER, zone), times(_WINTER_AND_SUMMER, UTC))))
        try:
            return int(times(pa.array([self._origin]), zone)[0])
        except NOT_OF_TYPE as error:
            raise BadValue(f"ALIGN ... TO {self._origin!r}: {error}") from error

    def _by_steps(self, schema: Schema, keys: list[str], step: int, spans: list[int], origin: int) -> str:
        """A row for each step and key; a row of the table counts in each step whose span it is in."""
        time, longest = quoted(schema.time.name), max(spans)
        number = f"CAST({time} AS BIGINT)"
        last = f"{number} - (({number} - ({origin})) % {step} + {step}) % {step}"
        before = (longest - 1) // step
        at = f"unnest(generate_series({last} - {before * step}, {last}, {step}))" if before else last
        values = []
        for place, (one, span) in enumerate(zip(self._ranges, spans, strict=True)):
            sql = f" ORDER BY {time}".join(one.parts)
            if span < longest and not one.is_aggregate:
                raise Unsupported(f"{sql} needs the longest RANGE of the query, or one for each aggregate in it")
            some = f" FILTER (WHERE {number} < {_AT} + {span})" if span < longest else ""
            values.append(f"{sql}{some} AS {_VALUE}_{place}")
        where = f" WHERE ({self._text(*self._clauses['WHERE'])}\n)" if "WHERE" in self._clauses else ""
        rows = f"SELECT *, {at} AS {_AT} FROM {self._text(*self._clauses['FROM'])}{where}"  # noqa: S608
        within = f" WHERE {number} < {_AT} + {longest}" if longest % step else ""
        groups = ", ".join([_AT, *keys])
        return f"SELECT {groups}, {', '.join(values)} FROM ({rows}) {within} GROUP BY {groups}"  # noqa: S608

    def _filled(self, rows: str, keys: list[str], step: int) -> str:
        """With a row for each step between the first and the last one of a key."""
        by = f"PARTITION BY {', '.join(keys)} " if keys else ""
        told = f"SELECT *, {_AT} AS {_TOLD}, lead({_AT}) OVER ({by}ORDER BY {_AT}) AS {_NEXT} FROM ({rows})"  # noqa: S608
        columns = [*keys, _TOLD, *(f"{_VALUE}_{place}" for place in range(len(self._ranges)))]
        steps = f"unnest(generate_series({_TOLD}, coalesce({_NEXT} - 1, {_TOLD}), {step})) AS {_AT}"
        every = f"SELECT {', '.join(columns)}, {steps} FROM ({told})"  # noqa: S608
        before = f"OVER ({by}ORDER BY {_AT} ROWS BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW)"
        behind = f"OVER ({by}ORDER BY {_AT} ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING)"
        values = []
        for place, fill in enumerate(self._fills):
            value = f"CASE WHEN {_AT} = {_TOLD} THEN {_VALUE}_{place} END"
            match fill.upper():
                case "NULL":
                    made = value
                case "PREV":
                    made = f"last_value({value}) IGNORE NULLS {before}"
                case "LINEAR":
                    number, there = f"CAST({value} AS DOUBLE)", f"CASE WHEN ({value}) IS NOT NULL THEN {_AT} END"
                    first, since = (f"last_value({one}) IGNORE NULLS {before}" for one in (number, there))
                    then, until = (f"first_value({one}) IGNORE NULLS {behind}" for one in (number, there))
                    made = f"coalesce({number}, {first} + ({then} - {first}) * ({_AT} - {since}) / ({until} - {since}))"
                case _:
                    made = f"coalesce({value}, {fill})"
            values.append(f"{made} AS {_VALUE}_{place}")
        return f"SELECT {', '.join([_AT, *keys, *values])} FROM ({every})"  # noqa: S608
