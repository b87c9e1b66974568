"""A number in quotes is a number where it stands beside numbers, as in PostgreSQL. node-postgres sends each one so.

The engine knows that for comparisons and for `coalesce`. Of a CASE, a UNION or `ifnull` it would make text, and then
'10' is less than '2'. Arithmetic with such a number it would refuse.
"""

import re
from collections.abc import Iterator, Sequence
from decimal import Decimal

from sqlglot import exp

from groundwork.core.table import DECIMAL_DIGITS_MAX
from metasrv_frontend.core.postgres.expression_types import (
    ARITHMETIC,
    GUESS,
    NUMBERS,
    OF_NUMBERS,
    Expressions,
    Relations,
    Types,
    function_of,
    union,
)
from metasrv_frontend.core.postgres.parameters import FLOAT4, FLOAT8, UNKNOWN, literal
from metasrv_frontend.core.postgres.rows import NUMERIC
from metasrv_frontend.core.sql.finer_bounds import Change, changed, tree_of

_CHOOSING = frozenset({"ifnull", "nvl"})
_DIGITS = r"[+-]?(?:\d{1,40}+(?:\.\d{0,40}+)?|\.\d{1,40}+)(?:[eE][+-]?\d{1,3})?"
_NUMBER = re.compile(rf"'(?:{_DIGITS}|NaN|-?Infinity)'", re.ASCII)
_WORDS = re.compile(rf"\b(?:case|union)\b|\b(?:{'|'.join(sorted(_CHOOSING | OF_NUMBERS))})\s*+\(", re.IGNORECASE)
_SIGN = re.compile(rf"[-+*/%][\s(]{{0,20}}+{_NUMBER.pattern}|{_NUMBER.pattern}[\s)]{{0,20}}+[-+*/%]")


def with_plain_numbers(sql: str, relations: Relations) -> str:
    """The same query. It stays as it is where it cannot be read here, or is too much work."""
    if not (_NUMBER.search(sql) and (_WORDS.search(sql) or _SIGN.search(sql)) and (tree := tree_of(sql))):
        return sql
    parts = Expressions(tree, relations)
    try:
        return changed(sql, [change for node in tree.walk() for change in _within(node, parts, sql)])
    except (RecursionError, OverflowError):
        return sql


def _within(node: exp.Expr, parts: Expressions, sql: str) -> Iterator[Change]:
    """For the values that this part computes with, or chooses from."""
    if isinstance(node, ARITHMETIC) or function_of(node) in OF_NUMBERS:
        operands = list(node.iter_expressions())
        if any(map(_is_quoted, operands)) and _may_be_numbers(beside := union(map(parts.of, operands))):
            yield from _plain(operands, beside, sql)
    for values in _choices(node):
        if any(map(_is_quoted, values)):
            beside = union(map(parts.of, values)) | _of_stars(node, parts, values[0].index or 0)
            if beside & NUMBERS and _may_be_numbers(beside):
                yield from _plain(values, beside, sql)


def _choices(node: exp.Expr) -> Iterator[Sequence[exp.Expr]]:
    """Values that get one type: the results of a CASE, the arguments of `ifnull`, or each column of a UNION."""
    if isinstance(node, exp.Case):
        yield [*(one.args["true"] for one in node.args["ifs"]), *filter(None, [node.args.get("default")])]
    elif function_of(node) in _CHOOSING:
        yield node.expressions
    elif isinstance(node, exp.Union) and not isinstance(node.parent, exp.Union) and not node.args.get("by_name"):
        yield from zip(*(select.expressions for select in _selects(node) if not select.is_star), strict=False)


def _selects(query: exp.Expr) -> Iterator[exp.Select]:
    for one in query.walk(prune=lambda part: not isinstance(part, exp.Union | exp.Subquery)):
        if isinstance(one, exp.Select):
            yield one


def _of_stars(node: exp.Expr, parts: Expressions, place: int) -> Types:
    """What the parts of a UNION that have a `*` bring to one of its columns."""
    with_stars = (select for select in _selects(node) if select.is_star) if isinstance(node, exp.Union) else ()
    return union(its for select in with_stars for _, its in parts.columns(select)[place : place + 1])


def _may_be_numbers(beside: Types) -> bool:
    return beside <= NUMBERS | {GUESS, UNKNOWN}


def _is_quoted(value: exp.Expr) -> bool:
    return value.unalias().unnest().is_string


def _plain(values: Sequence[exp.Expr], beside: Types, sql: str) -> Iterator[Change]:
    """Nothing unless all that are in quotes are numbers: beside 'none', '007' is meant as text."""
    texts = [value.unalias().unnest() for value in values if _is_quoted(value)]
    found = [_NUMBER.fullmatch(sql, text.meta.get("start", 0), text.meta.get("end", 0) + 1) for text in texts]
    for one in filter(None, found) if all(found) else ():
        yield one.start(), one.end(), f" {_number(one[0][1:-1], beside)} "


def _number(text: str, beside: Types) -> str:
    """One with a point would be a float, and would make one of a decimal beside it."""
    if NUMERIC in beside and not beside & {FLOAT4, FLOAT8} and (number := Decimal(text)).is_finite():
        whole, _, part = f"{number:f}".lstrip("-0").partition(".")
        if part and len(whole + part) <= DECIMAL_DIGITS_MAX:
            return f"CAST('{number:f}' AS DECIMAL({len(whole + part)}, {len(part)}))"
    return literal(text.encode(), NUMERIC, binary=False)
