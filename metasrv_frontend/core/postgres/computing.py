"""Arithmetic that the engine lacks, or gets wrong, most of it with lengths of time. It is written anew.

Each rule parses the query only where its text has the words of the case. One that cannot be parsed stays as it is.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from decimal import Decimal

from sqlglot import exp

from metasrv_frontend.core.postgres.expression_types import GUESS, WHOLE, Expressions, Relations, function_of
from metasrv_frontend.core.postgres.parameters import DATE, INT2, INT4
from metasrv_frontend.core.postgres.rows import INT8, INTERVAL, TIMESTAMP
from metasrv_frontend.core.sql.meanings import PART_OF_DAY, is_span, may_subtract_times
from metasrv_frontend.core.sql.rewrites import Change, changed, tree_of

_PART = re.compile(r"(?:(?<!\s)\s++)?([+-]?\d{1,18}+(?:\.\d{1,9}+)?)\s*+([a-z]++)\s*+", re.ASCII)
_UNITS_US = {"hour": 3_600 * 10**6, "minute": 60 * 10**6, "second": 10**6, "millisecond": 1_000, "microsecond": 1}
_UNITS_US |= {"min": _UNITS_US["minute"], "sec": _UNITS_US["second"]}
_VARIANCES = {"stddev": "var", "stddev_samp": "var", "stddev_pop": "var_pop"}  # `var_samp` drops the window from names
_APRIL = "TIMESTAMP '1970-04-01'"  # PostgreSQL compares a month as 30 days
_TIMES_SPAN = re.compile(r"\*[\s(]*+(?:interval\b|cast\b|')|(?:'|\binterval)\s*+(?:\w++)?[\s)]*+\*", re.IGNORECASE)
_NAMES = re.compile(r"\b(?:mod|sign)\s*+\(", re.IGNORECASE)
_SPREAD = re.compile(r"\bstddev", re.IGNORECASE)
_RANK = re.compile(r"\b(?:row_number|rank|dense_rank|ntile)\b", re.IGNORECASE)
_CHOICE = re.compile(r"\b(?:least|greatest)\s*+\(", re.IGNORECASE)
_WHOLE_DAYS = re.compile(r"'\s*+(?:day|week|month|year)s?'", re.IGNORECASE)
_DAY = re.compile(r"date\b|today", re.IGNORECASE)


def with_usual_arithmetic(sql: str, relations: Relations, may_read_days: bool) -> str:
    """The same query, as the engine gets it right."""
    lower = sql.lower()
    has_spans = "interval" in lower
    rules: list[tuple[object, Callable[[exp.Expr], Iterator[Change]]]] = [
        (_NAMES.search(sql), _renamed),
        ("over" in lower and _SPREAD.search(sql), _spreads),
        ("over" in lower and _RANK.search(sql), _ranks),
        (has_spans and _TIMES_SPAN.search(sql), _products),
        (has_spans and _CHOICE.search(sql), lambda tree: _choices(Expressions(tree, relations), tree)),
        (has_spans and (may_read_days or _DAY.search(sql)), lambda tree: _days(Expressions(tree, relations), tree)),
    ]
    for may_apply, rule in rules:
        if may_apply and (tree := tree_of(sql)):
            with suppress(RecursionError, OverflowError):
                sql = changed(sql, rule(tree))
    return sql


def _place(node: exp.Expr) -> tuple[int, int]:
    """From where to where a side of an operator is."""
    within = node.walk(prune=lambda one: "operand" in one.meta)
    places = [one.meta["operand"] for one in within if "operand" in one.meta]
    return min(places)[0], max(places)[1]


def _around(place: tuple[int, int], before: str, behind: str) -> Iterator[Change]:
    yield from ((place[0], place[0], f" {before}"), (place[1], place[1], f"{behind} "))


def _renamed(tree: exp.Expr) -> Iterator[Change]:
    """`sign(a)` is `signum(a)`, and `mod(a, b)` is `a % b`."""
    for call in (call for call in tree.find_all(exp.Anonymous) if "end" in call.meta):
        name, places = (call.meta["start"], call.meta["end"] + 1), [one.meta.get("place") for one in call.expressions]
        if function_of(call) == "sign":
            yield *name, "signum"
        elif function_of(call) == "mod" and len(places) == 2 and all(places):
            (_, first_stop), (start, stop) = places
            yield from ((*name, "("), (first_stop, start, ") % ("), (stop, stop, ")"))


def _spreads(tree: exp.Expr) -> Iterator[Change]:
    """Where the values of a moving window become equal, its variance may fall just below zero, whose root is NaN."""
    for window in tree.find_all(exp.Window):
        call = window.this.this if isinstance(window.this, exp.Filter) else window.this
        if function_of(call) in _VARIANCES and "call" in window.meta and "end" in call.meta:
            yield call.meta["start"], call.meta["end"] + 1, _VARIANCES[function_of(call)]
            name = ""
            if isinstance(window.parent, exp.Select) and window.index is not None:  # its title would be `sqrt`
                name = f' AS "{function_of(call)}():{window.index + 1}"'
            yield from _around(window.meta["call"], "sqrt(abs(", f")){name}")


def _ranks(tree: exp.Expr) -> Iterator[Change]:
    """To the engine these have no sign: a difference of two wraps around, and half of one is a decimal."""
    for window in tree.find_all(exp.Window):
        if _RANK.fullmatch(function_of(window.this)) and "call" in window.meta:
            yield from _around(window.meta["call"], "CAST(", " AS BIGINT)")


def _products(tree: exp.Expr) -> Iterator[Change]:
    """A number times an interval that is written out."""
    for product in tree.find_all(exp.Mul):
        left, right = _place(product.this), _place(product.expression)
        if form := _product_with(product.expression):
            yield from ((left[0], left[0], form[0]), (left[1], right[1], form[1]))
        elif form := _product_with(product.this):
            yield from ((left[0], right[0], form[0]), (right[1], right[1], form[1]))


def _product_with(span: exp.Expr) -> tuple[str, str] | None:
    """What stands before and behind the number. Days and months have no fixed length, so they go by way of text."""
    span = span.unnest()
    if not (isinstance(span, exp.Interval | exp.Cast) and is_span(span) and span.this and span.this.is_string):
        return None
    text = f"{span.name} {span.text('unit')}".lower()
    parts = [(Decimal(count), unit) for count, unit in _PART.findall(text) if Decimal(count)]
    if _PART.sub("", text):
        return None
    if all(unit.removesuffix("s") in _UNITS_US for _, unit in parts):
        each_us = sum(count * _UNITS_US[unit.removesuffix("s")] for count, unit in parts)
        return (
            " CAST(arrow_cast(CAST(round(CAST(",
            f" AS DOUBLE) * {each_us}) AS BIGINT), 'Duration(us)') AS INTERVAL) ",
        )
    if len(parts) > 1:
        return None
    [(count, unit)] = parts
    return " CAST(CAST(CAST(", f" AS DOUBLE) * {count:f} AS DECIMAL(30, 12)) || ' {unit}' AS INTERVAL) "


def _choices(parts: Expressions, tree: exp.Expr) -> Iterator[Change]:
    """To `least` and `greatest`, too, an interval of one day is longer than any difference of times.

    A month becomes 30 days here. So a call stays as it is where neither the query nor a view may make a difference.
    """
    subtracts = may_subtract_times(tree)
    for call in (call for call in tree.find_all(exp.Anonymous) if "call" in call.meta):
        if function_of(call) in ("least", "greatest") and {*map(is_span, call.expressions)} == {True, False}:
            if not subtracts and GUESS not in parts.of(call):
                continue
            yield from _around(call.meta["call"], "CAST(", " AS INTERVAL)")
            for value in call.expressions:
                if "place" in value.meta and not isinstance(value, exp.Null | exp.Literal):
                    yield from _around(value.meta["place"], f"({_APRIL} + (", f") - {_APRIL})")


def _days(parts: Expressions, tree: exp.Expr) -> Iterator[Change]:
    """To the engine a day and some hours are a day. So it is made a time, unless plainly whole days are added."""
    for total in tree.find_all(exp.Add, exp.Sub):
        for day, span in ((total.this, total.expression), (total.expression, total.this)):
            is_day = parts.of(day) - {GUESS, TIMESTAMP} == {DATE}  # with whole days added, it is still a day
            if is_day and _may_have_hours(parts, span) and not _has_hours_added(parts, day):
                yield from _around(_place(day), "CAST(", " AS TIMESTAMP(6))")


def _has_hours_added(parts: Expressions, day: exp.Expr) -> bool:
    """Then it is made a time further within. The engine takes very long over many casts within each other."""
    day = day.unnest()
    return isinstance(day, exp.Add | exp.Sub) and any(
        _may_have_hours(parts, side) or _has_hours_added(parts, side) for side in day.iter_expressions()
    )


def _may_have_hours(parts: Expressions, span: exp.Expr) -> bool:
    """Whether it is an interval, and not plainly whole days, as `(n || ' days')::interval` is."""
    if INTERVAL not in parts.of(span):
        return False
    text = span.unnest().this.unnest() if isinstance(span.unnest(), exp.Cast) else None
    if isinstance(text, exp.DPipe) and _WHOLE_DAYS.fullmatch(text.expression.sql()):
        count = parts.of(text.this)
        return not (count <= {WHOLE, INT2, INT4, INT8} if count else text.this.name.isdecimal())
    return bool(span.find(exp.Column, exp.Anonymous, exp.DPipe) or PART_OF_DAY.search(span.sql()))
