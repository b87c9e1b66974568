"""Times that the engine makes as if the session were in UTC, written so that they are of its zone.

It takes a day that is compared with a time for midnight in UTC. And of `to_timestamp` of a whole number it makes the
time of day in UTC, which it then takes for one of the session's zone.
"""

import re
from collections.abc import Iterable, Iterator, Set

from sqlglot import exp

from groundwork.core.table import Table
from metasrv_frontend.core.sql.finer_bounds import Change, changed, comparisons, tree_of
from metasrv_frontend.core.sql.nodes import name_of

_MAY_HAVE_DAY = re.compile(r"date\b|today", re.IGNORECASE)
_TO_TIMESTAMP = re.compile(r"\bto_timestamp\s*+\(", re.IGNORECASE)
_MAKE_DAYS = frozenset({"make_date", "to_date", "today", "current_date"})
_CHOOSE = frozenset({"min", "max", "coalesce", "least", "greatest"})  # one of what they are given


def with_times_of_the_zone(sql: str, tables: Iterable[Table]) -> str:
    """The same query over these tables, for a session that is not in UTC."""
    columns = [column for table in tables for column in table.schema.columns]
    days = {one.name for one in columns if one.type == "date"} - {one.name for one in columns if one.type != "date"}
    if (days or _MAY_HAVE_DAY.search(sql)) and (tree := tree_of(sql)):
        sql = changed(sql, [change for compared in comparisons(tree) for change in _midnights(compared, days)])
    if _TO_TIMESTAMP.search(sql) and (tree := tree_of(sql)):
        sql = changed(sql, [change for call in tree.find_all(exp.Anonymous) for change in _since_1970(sql, call)])
    return sql


def _midnights(compared: exp.Expr, days: Set[str]) -> Iterator[Change]:
    """A time without a zone is one of the session's. Beside another day it compares as its day did."""
    sides = list(compared.iter_expressions())
    found = [side for side in sides if _is_day(side, days) and "place" in side.meta]
    if len(found) + sum(side.unnest().is_string for side in sides) < len(sides):
        for start, stop in (side.meta["place"] for side in found):
            yield from ((start, start, " CAST("), (stop, stop, " AS TIMESTAMP(6)) "))


def _is_day(side: exp.Expr, days: Set[str]) -> bool:
    side = side.unnest()
    if isinstance(side, exp.Add | exp.Sub):
        return _is_day(side.this, days) and (side.expression.is_int or isinstance(side.expression, exp.Interval))
    if isinstance(side, exp.Anonymous):
        name, given = side.name.lower(), side.expressions
        return name in _MAKE_DAYS or (name in _CHOOSE and all(_is_day(one, days) for one in given))
    if isinstance(side, exp.Select) and len(side.expressions) == 1:
        return _is_day(side.expressions[0].unalias(), days)
    if isinstance(side, exp.Column):
        return name_of(side.this) in days
    return isinstance(side, exp.CurrentDate) or (isinstance(side, exp.Cast) and side.to.is_type("date"))


def _since_1970(sql: str, call: exp.Anonymous) -> Iterator[Change]:
    """A float it gets right. Whether it is given a whole number, the engine works out while it plans."""
    if call.name.lower() != "to_timestamp" or len(call.expressions) != 1:
        return
    [given] = call.expressions
    if "place" not in given.meta or given.is_string or (given.is_number and not given.is_int):
        return
    start, stop = given.meta["place"]
    told = sql[start:stop]
    is_whole = f"contains(arrow_typeof(cast_to_type(NULL, {told})), 'Int')"
    seconds = f"to_timestamp_seconds({told})"
    yield start, stop, seconds if given.is_int else f"CASE WHEN {is_whole} THEN {seconds} ELSE to_timestamp({told}) END"
