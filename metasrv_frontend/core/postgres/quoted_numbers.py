"""A number in quotes is a number where it stands beside numbers, as in PostgreSQL. node-postgres sends each one so.

The engine knows that for comparisons and for `coalesce`. Of a CASE, a UNION or `ifnull` it would make text, and then
'10' is less than '2'. Arithmetic with such a number it would refuse. Its `ifnull` also makes floats of decimals and of
unsigned numbers, and text of times, so these get `coalesce` in its place.
"""

import re
from collections.abc import Iterator, Sequence
from decimal import Decimal

from sqlglot import exp

from groundwork.core.table import DECIMAL_DIGITS_MAX
from metasrv_frontend.core.postgres.expression_types import (
    ARITHMETIC,
    GUESS,
    NONE,
    NUMBERS,
    OF_NUMBERS,
    TIMES,
    Expressions,
    Relations,
    Types,
    function_of,
    types,
    union,
)
from metasrv_frontend.core.postgres.parameters import FLOAT4, FLOAT8, UNKNOWN, literal
from metasrv_frontend.core.postgres.rows import NUMERIC, TEXT
from metasrv_frontend.core.sql.rewrites import Change, changed, tree_of

_DIGITS = r"[+-]?(?:\d{1,40}+(?:\.\d{0,40}+)?|\.\d{1,40}+)(?:[eE][+-]?\d{1,3})?"
_NUMBER = re.compile(rf"'(?:{_DIGITS}|NaN|-?Infinity)'", re.ASCII)
_WORDS = re.compile(rf"\b(?:case|union)\b|\b(?:{'|'.join(sorted(OF_NUMBERS))})\s*+\(", re.IGNORECASE)
_SIGN = re.compile(rf"[-+*/%][\s(]{{0,20}}+{_NUMBER.pattern}|{_NUMBER.pattern}[\s)]{{0,20}}+[-+*/%]")
_IFNULL = re.compile(r"\b(?:ifnull|nvl)\b", re.IGNORECASE)


class _Parts(Expressions):
    """Here a text in quotes that is no number counts as text: beside 'none', '007' is meant as text, too."""

    def _of(self, node: exp.Expr) -> Types:
        if isinstance(node, exp.Literal) and node.is_string:
            return NONE if _NUMBER.fullmatch(f"'{node.name}'") else types(TEXT)
        return super()._of(node)


def with_plain_numbers(sql: str, relations: Relations) -> str:
    """The same query. It stays as it is where it cannot be read here, or is too much work."""
    may_have_some = _IFNULL.search(sql) or (_NUMBER.search(sql) and (_WORDS.search(sql) or _SIGN.search(sql)))
    if not (may_have_some and (tree := tree_of(sql))):
        return sql
    parts = _Parts(tree, relations)
    try:
        return changed(sql, [change for node in tree.walk() for change in _within(node, parts, sql)])
    except (RecursionError, OverflowError):
        return sql


def _within(node: exp.Expr, parts: Expressions, sql: str) -> Iterator[Change]:
    """For the values that this part computes with, or chooses from."""
    if isinstance(node, ARITHMETIC) or function_of(node) in OF_NUMBERS:  # the engine would refuse any text here
        operands = list(node.iter_expressions())
        if any(map(_is_quoted, operands)) and _are(beside := union(map(parts.of, operands)) - {UNKNOWN}, NUMBERS):
            yield from _plain(operands, beside, sql)
    elif isinstance(node, exp.Case):
        results = [*(one.args["true"] for one in node.args["ifs"]), *filter(None, [node.args.get("default")])]
        yield from _chosen(results, parts.of(node), sql)
    elif _IFNULL.fullmatch(function_of(node)) and "end" in node.meta and len(node.expressions) == 2:
        beside = parts.of(node)
        is_of_times = beside & TIMES and _are(beside, TIMES) and not any(map(_is_quoted, node.expressions))
        if is_of_times or (beside & NUMBERS and _are(beside, NUMBERS)):
            yield node.meta["start"], node.meta["end"] + 1, "coalesce"
            yield from _chosen(node.expressions, beside, sql)
    elif isinstance(node, exp.Union) and not isinstance(_around(node), exp.Union):
        columns = zip(*(select.expressions for select in _selects(node) if not select.is_star), strict=False)
        for values, (_, beside) in zip(columns, parts.columns(node), strict=False):
            yield from _chosen(values, beside, sql)


def _around(query: exp.Expr) -> exp.Expr | None:
    """What it is a part of, brackets aside."""
    return _around(query.parent) if isinstance(query.parent, exp.Subquery) else query.parent


def _selects(query: exp.Expr) -> Iterator[exp.Select]:
    for one in query.walk(prune=lambda part: not isinstance(part, exp.Union | exp.Subquery)):
        if isinstance(one, exp.Select):
            yield one


def _are(beside: Types, kinds: Types) -> bool:
    return beside - {GUESS} <= kinds


def _is_quoted(value: exp.Expr) -> bool:
    return value.unalias().unnest().is_string


def _chosen(values: Sequence[exp.Expr], beside: Types, sql: str) -> Iterator[Change]:
    """Of values that get one type."""
    if beside & NUMBERS and _are(beside, NUMBERS):
        yield from _plain(values, beside, sql)


def _plain(values: Sequence[exp.Expr], beside: Types, sql: str) -> Iterator[Change]:
    for text in (value.unalias().unnest() for value in values if _is_quoted(value)):
        if found := _NUMBER.fullmatch(sql, text.meta.get("start", 0), text.meta.get("end", 0) + 1):
            yield found.start(), found.end(), f" {_number(found[0][1:-1], beside)} "


def _number(text: str, beside: Types) -> str:
    """One with a point or an exponent would be a float, and would make one of a decimal beside it."""
    if NUMERIC in beside and not beside & {FLOAT4, FLOAT8} and (number := Decimal(text)).is_finite():
        whole, _, part = f"{number:f}".lstrip("-0").partition(".")
        if not text.lstrip("+-").isdecimal() and 0 < len(whole + part) <= DECIMAL_DIGITS_MAX:
            return f"CAST('{number:f}' AS DECIMAL({len(whole + part)}, {len(part)}))"
    return literal(text.encode(), NUMERIC, binary=False)
