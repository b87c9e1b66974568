"""Comparisons with a time that is finer than its column, written so that the engine gets them right.

The engine cuts such a bound to the column's unit, towards 1970, whatever the comparison is: `ts < '10:00:00.5'` becomes
`ts < '10:00:00'`. After 1970 that is right for `>` and `<=`, and before it for `>=` and `<`. So the others are said by
these, with a bound that is a nanosecond away. That holds in any unit, and the engine works out all that is added here
while it plans: what is left is a plain bound, by which regions and files are chosen as before.
"""

import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, ClassVar

from sqlglot import Token, TokenType, exp
from sqlglot.errors import SqlglotError
from sqlglot.parser import IsPredicatePrecedence

from groundwork.core.table import TIME_UNITS_NS, Table
from metasrv_frontend.core.sql.dialect import People, StatementParser
from metasrv_frontend.core.sql.errors import SqlSyntax, Unsupported
from metasrv_frontend.core.sql.parts import BoundedParser
from metasrv_frontend.core.sql.text import SQL_BYTES_MAX, statements

_MAY_BE_FINER = re.compile(r"now\s*\(|current_timestamp|to_timestamp|interval|:\d\d\.\d", re.IGNORECASE)
_FRACTION = re.compile(r"\d{4}-\d\d-\d\d[ Tt]\d\d:\d\d:\d\d\.(\d{1,9})")
_SHORT_SPAN = re.compile(r"\.|milli|micro|nano|[mun]s\b", re.IGNORECASE)
_FUNCTIONS_NS = {
    "to_timestamp": 10**9,
    "to_timestamp_millis": 10**6,
    "to_timestamp_micros": 10**3,
    "to_timestamp_nanos": 1,
}
_OF_TIMES = {*_FUNCTIONS_NS, "to_timestamp_seconds", "now", "date_trunc", "date_bin"}
# By whether the value is not before the bound, and not behind it.
_FORMS: dict[type[exp.Expr], str] = {
    exp.GTE: "{since}", exp.LT: "NOT {since}", exp.LTE: "{until}", exp.GT: "NOT {until}",
    exp.EQ: "{since} AND {until}", exp.NEQ: "NOT ({since} AND {until})",
    exp.NullSafeEQ: "({since} AND {until}) IS TRUE", exp.NullSafeNEQ: "({since} AND {until}) IS NOT TRUE",
}  # fmt: skip
_FLIPPED: dict[type[exp.Expr], type[exp.Expr]] = {exp.GTE: exp.LTE, exp.LTE: exp.GTE, exp.LT: exp.GT, exp.GT: exp.LT}
_UNRESERVED = {  # names of columns in PostgreSQL
    TokenType.ALTER, TokenType.DROP, TokenType.GLOB, TokenType.INSERT, TokenType.REVOKE, TokenType.RLIKE,
    TokenType.ROLLBACK,
}  # fmt: skip
Change = tuple[int, int, str]  # from a place of the text up to another: what stands there instead


class _Placing(BoundedParser):
    """Notes where each side of an operator, each call and each subquery is, and where each column of a result ends."""

    FUNCTIONS: ClassVar = {}  # the engine knows what they take
    LAMBDA_ARG_TERMINATORS: ClassVar = frozenset()  # an argument of one word is read as any other, and gets its place
    RANGE_PARSERS: ClassVar = StatementParser.RANGE_PARSERS  # with `~`
    ID_VAR_TOKENS: ClassVar = BoundedParser.ID_VAR_TOKENS | _UNRESERVED
    IS_PREDICATE_PRECEDENCE = IsPredicatePrecedence.LOW  # `a < b IS TRUE` is `(a < b) IS TRUE`

    def _parse_bitwise(self) -> Any:
        return self._placed("place", self._curr, super()._parse_bitwise())

    def _parse_unary(self) -> Any:
        return self._placed("operand", self._curr, super()._parse_unary())

    def _parse_function(self, *given: Any, **named: Any) -> Any:
        return self._placed("call", self._curr, super()._parse_function(*given, **named))

    def _placed(self, key: str, first: Token, found: exp.Expr | None) -> exp.Expr | None:
        """Of what was just read, from this word on."""
        if found is not None:
            found.meta[key] = (first.start, self._prev.end + 1)
        return found

    def _parse_paren(self) -> Any:
        start = self._curr.start if self._curr else 0
        found = super()._parse_paren()
        if isinstance(found, exp.Subquery):
            found.meta["brackets"] = (start, self._prev.end + 1)
        return found

    def _parse_expression(self) -> Any:
        found = super()._parse_expression()
        if found is not None:
            found.meta["end of column"] = self._prev.end + 1
        return found

    def _parse_between(self, this: exp.Expr | None) -> Any:
        return self._noted(partial(super()._parse_between, this))

    def _parse_in(self, this: exp.Expr | None, alias: bool = False) -> Any:
        return self._noted(partial(super()._parse_in, this, alias))

    def _noted(self, read: Callable[[], exp.Expr]) -> exp.Expr:
        """What stands behind BETWEEN or IN: where it ends, and whether NOT stood before that word."""
        denied = self._tokens[self._index - 2].token_type is TokenType.NOT
        found = read()
        found.meta.update(denied=denied, stop=self._prev.end + 1)
        return found


def with_exact_bounds(sql: str, tables: Iterable[Table]) -> str:
    """The same query over these tables. It stays as it is where no bound can be finer. Raises Unsupported."""
    unit_ns = max((TIME_UNITS_NS.get(one.type, 1) for table in tables for one in table.schema.columns), default=1)
    if unit_ns == 1 or not _MAY_BE_FINER.search(sql):
        return sql
    return with_comparisons(sql, partial(_exact, sql=sql, unit_ns=unit_ns))


def with_comparisons(sql: str, anew: Callable[[exp.Expr], Change | None]) -> str:
    """The query with what `anew` says of each comparison: from where to where it is, and what stands there instead."""
    changes, size, tree = [], 0, tree_of(sql)
    for start, stop, put in filter(None, map(anew, comparisons(tree) if tree else ())):
        changes.append((start, stop, f"({put})"))
        _check_size(size := size + len(put))
    return changed(sql, changes)


def comparisons(tree: exp.Expr) -> Iterable[exp.Expr]:
    """All that it has, the outer ones first."""
    return tree.find_all(*_FORMS, exp.Between, exp.In)


def tree_of(sql: str) -> exp.Expr | None:
    """Of a query, with the places of its parts; None where it cannot be read here."""
    statement = statements(sql)[0]
    try:
        (tree,) = _Placing(dialect=People).parse(list(statement.words[statement.query_start :]), sql)
    except (SqlglotError, SqlSyntax, ValueError, RecursionError):
        return None
    return tree


def changed(sql: str, changes: Iterable[Change]) -> str:
    """The text with these changes, but for those within another one."""
    parts, at = [], 0
    for start, stop, put in sorted(changes):
        if start >= at:
            parts += [sql[at:start], put]
            at = stop
    return "".join([*parts, sql[at:]])


def _check_size(size: int) -> None:
    if size > SQL_BYTES_MAX:
        raise Unsupported(
            "so many times that are finer than their column are not supported: give them in its unit. "
            "Give so many numbers beside a decimal in quotes"
        )


def _exact(compared: exp.Expr, sql: str, unit_ns: int) -> Change | None:
    """From where to where a comparison is, and what stands there instead; None where it stays."""
    kind, value = type(compared), compared.this
    kinds: list[type[exp.Expr]]
    if kind is exp.Between:
        bounds, kinds = [compared.args["low"], compared.args["high"]], [exp.GTE, exp.LTE]
    elif kind is exp.In:
        bounds, kinds = compared.expressions, [exp.EQ] * len(compared.expressions)
    elif _is_finer(value, unit_ns):
        value, bounds, kinds = compared.expression, [value], [_FLIPPED.get(kind, kind)]
    else:
        bounds, kinds = [compared.expression], [kind]
    places = [side.meta.get("place") for side in (value, *bounds)]
    finer = [_is_finer(bound, unit_ns) for bound in bounds]
    if not any(finer) or not all(places) or not value.find(exp.Column) or compared.args.get("symmetric"):
        return None
    told, *texts = (sql[start:stop] for start, stop in places)
    _check_size(len(told) * len(texts))
    each = [
        _FORMS[one].format(
            since=_side(told, text, ">", "-", bound) if fine else f"({told} >= {text})",
            until=_side(told, text, "<", "+", bound) if fine else f"({told} <= {text})",
        )
        for one, text, bound, fine in zip(kinds, texts, bounds, finer, strict=True)
    ]
    put = (" OR " if kind is exp.In else " AND ").join(each)
    if compared.meta.get("denied"):
        put = f"NOT ({put})"
    return min(places)[0], compared.meta.get("stop", max(places)[1]), put


def _side(value: str, bound: str, strictly: str, away: str, read: exp.Expr) -> str:
    """That the value is the bound or on one side of it. Text is a time only where the value is one."""
    time, is_time = f"TRY_CAST({bound} AS TIMESTAMPTZ)", ""  # in nanoseconds
    if read.unnest().is_string:
        is_time = f"starts_with(arrow_typeof(cast_to_type(NULL, {value})), 'Timestamp') AND "
    return (
        f"CASE WHEN {is_time}CAST({time} AS BIGINT) {strictly} 0 "
        f"THEN {value} {strictly} {time} {away} INTERVAL '1 nanosecond' ELSE {value} {strictly}= {bound} END"
    )


def _is_finer(bound: exp.Expr, unit_ns: int) -> bool:
    """Whether it is one time for all rows, and may lie between two of this unit."""
    first = bound
    while isinstance(first, exp.Paren | exp.Add | exp.Sub | exp.AtTimeZone):
        first = first.this
    is_cast = isinstance(first, exp.Cast) and "TIMESTAMP" in first.to.this.name
    is_call = isinstance(first, exp.CurrentTimestamp) or _called(first) in _OF_TIMES
    if not (is_cast or is_call or bound.unnest().is_string) or bound.find(exp.Column, exp.Query, exp.Placeholder):
        return False
    return any(_makes_finer(part, unit_ns) for part in bound.walk())


def _makes_finer(part: exp.Expr, unit_ns: int) -> bool:
    if isinstance(part, exp.Interval):
        return bool(_SHORT_SPAN.search(f"{part.name} {part.text('unit')}"))
    if isinstance(part, exp.Cast) and part.to.is_type("interval") and not part.this.is_string:
        return True  # it is computed, as a product is
    if part.is_string:
        fraction = _FRACTION.match(part.name)
        return fraction is not None and int(fraction[1].ljust(9, "0")) % unit_ns > 0
    name = _called(part)
    if name in _FUNCTIONS_NS and part.expressions and not (given := part.expressions[0]).is_string:
        return not given.is_int or given.to_py() * _FUNCTIONS_NS[name] % unit_ns > 0
    # Which millisecond it is, is all that anybody can know of the present: so the most usual bound costs nothing more.
    return unit_ns > 10**6 and (name == "now" or isinstance(part, exp.CurrentTimestamp))


def _called(part: exp.Expr) -> str:
    return part.name.lower() if isinstance(part, exp.Anonymous) else ""
