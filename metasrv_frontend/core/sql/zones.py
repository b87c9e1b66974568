"""Times that the engine makes as if the session were in UTC, written so that they are of its zone.

It takes a day that is compared with a time for midnight in UTC. And of `to_timestamp` of a whole number it makes the
time of day in UTC, which it then takes for one of the session's zone. What has a type that is not plain to see stays.
In a session in UTC its times have no zone at all, which matters before and behind AT TIME ZONE.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Literal

from sqlglot import exp

from groundwork.core.table import TIME_UNITS_NS, Table
from metasrv_frontend.core.session import UTC
from metasrv_frontend.core.sql.meanings import is_span
from metasrv_frontend.core.sql.nodes import name_of
from metasrv_frontend.core.sql.rewrites import Change, changed, comparisons, tree_of
from metasrv_frontend.core.sql.values import TIME_WITH_ZONE

Kind = Literal["day", "time", "whole", "float", ""]
ALIASES_DEEP = 3  # a name for a name for a name
_MAY_HAVE_DAY = re.compile(r"date\b|today", re.IGNORECASE)
_ZONED_TEXT = re.compile(f"'{TIME_WITH_ZONE}'")
_TO_TIMESTAMP = re.compile(r"\bto_timestamp\s*+\(", re.IGNORECASE)
_AT_ZONE = re.compile(r"\bzone\b", re.IGNORECASE)
_IN_UTC = " AT TIME ZONE 'UTC'"
_MAKE: dict[str, Kind] = dict.fromkeys(("make_date", "to_date", "today", "current_date"), "day")
_MAKE |= dict.fromkeys(("now", "from_unixtime"), "time")
_CHOOSE = frozenset({"min", "max", "coalesce", "least", "greatest"})  # one of what they are given
# Where clocks change at midnight, that is no moment, or two. The day begins a second after the one before ends.
_MIDNIGHT = " (TRY_CAST(CAST({day} AS TIMESTAMP) - INTERVAL '1 second' AS TIMESTAMPTZ) + INTERVAL '1 second') "


def kinds_of_columns(tables: Iterable[Table], views: Iterable[str]) -> list[tuple[str, Kind]]:
    """The name and the kind of each column of these tables. What the queries of views have named is of no kind."""
    trees = filter(None, map(tree_of, views))
    made: list[tuple[str, Kind]] = [(name, "") for tree in trees for name, _ in _names_given(tree)]
    return [*made, *((column.name, _of_type(column.type)) for table in tables for column in table.schema.columns)]


def with_times_of_the_zone(sql: str, stored: list[tuple[str, Kind]]) -> str:
    """The same query over these columns, for a session that is not in UTC."""
    if (_MAY_HAVE_DAY.search(sql) or any(kind == "day" for _, kind in stored)) and (tree := tree_of(sql)):
        kinds = _kinds(tree, stored)
        sql = changed(sql, [change for compared in comparisons(tree) for change in _midnights(sql, compared, kinds)])
    if _TO_TIMESTAMP.search(sql) and (tree := tree_of(sql)):
        kinds = _kinds(tree, stored)
        sql = changed(sql, [one for call in tree.find_all(exp.Anonymous) for one in _since_1970(sql, call, kinds)])
    return sql


def with_days_as_written(sql: str, tables: Iterable[Table], views: Iterable[str]) -> str:
    """node-postgres sends a day as its midnight with a zone. Beside a day, the engine would take that day in UTC."""
    if not _ZONED_TEXT.search(sql):
        return sql
    stored = kinds_of_columns(tables, views)
    if not (_MAY_HAVE_DAY.search(sql) or any(kind == "day" for _, kind in stored)) or not (tree := tree_of(sql)):
        return sql
    if any(one.find(exp.SetOperation) for one in tree.find_all(exp.From, exp.Join, exp.CTE)):
        return sql  # a day and a time may make one column
    kinds, changes = _kinds(tree, stored), list[Change]()
    for sides in ([side.unnest() for side in one.iter_expressions()] for one in comparisons(tree)):
        if {_kind(side, kinds) for side in sides if not side.is_string and not isinstance(side, exp.Null)} == {"day"}:
            texts = (side for side in sides if "place" in side.meta and side.is_string)
            changes += [
                (*one.meta["place"], f"'{one.name[:10]}'") for one in texts if _ZONED_TEXT.match(f"'{one.name}'")
            ]
    return changed(sql, changes)


def with_moments_at_zones(sql: str, zone: str) -> str:
    """The same query for a session of this zone, in which AT TIME ZONE takes and gives moments as such."""
    if not _AT_ZONE.search(sql) or not (tree := tree_of(sql)):
        return sql
    return changed(sql, [change for one in tree.find_all(exp.AtTimeZone) for change in _at_zone(sql, one, zone)])


def _at_zone(sql: str, at: exp.AtTimeZone, zone: str) -> Iterator[Change]:
    there = at.args["zone"]
    if there is None or "operand" not in there.meta:
        return
    start, stop = there.meta["operand"]
    is_utc = there.is_string and there.name.upper() == UTC
    told = "'UTC'" if is_utc else sql[start:stop]  # the engine knows it only in capitals
    if zone == UTC and (at.this.is_string or _kind(at.this, {}) == "time"):  # else it is taken for a time of day there
        told = f"'UTC' AT TIME ZONE {told}"
    elif zone == UTC and _is_bound(at):  # only a time without a zone bounds what is read
        told += _IN_UTC
    elif zone == UTC and not is_utc and not isinstance(at.parent, exp.AtTimeZone):
        # Beside a moment of another zone, the engine takes the session's times for times of day there.
        told += _IN_UTC * 2  # this brings a moment to UTC, and leaves a time of day as it is
    yield start, stop, told


def _is_bound(time: exp.Expr) -> bool:
    """Whether it is the same for all rows, and only compared."""
    above = time.parent
    while isinstance(above, exp.Paren | exp.Add | exp.Sub):
        above = above.parent
    return isinstance(above, exp.Predicate) and not time.find(exp.Column)


def _of_type(name: str) -> Kind:
    if name in TIME_UNITS_NS:
        return "time"
    return "day" if name == "date" else "whole" if "int" in name else "float" if "float" in name else ""


def _names_given(tree: exp.Expr) -> Iterator[tuple[str, exp.Expr]]:
    """Each with what it stands for, as far as that is plain."""
    yield from ((name_of(one.args["alias"]), one.this) for one in tree.find_all(exp.Alias))
    for one in tree.find_all(exp.TableAlias):
        rows = _rows(one.parent) if one.columns and one.parent else []
        for place, name in enumerate(one.columns):
            yield from ((name_of(name), row[place] if place < len(row) else exp.Null()) for row in rows or [[]])


def _rows(source: exp.Expr) -> list[list[exp.Expr]]:
    """What makes the columns of a query or of VALUES: one list for each branch or row. Empty where it is not plain."""
    if isinstance(source, exp.CTE | exp.Subquery):
        return _rows(source.this)
    if isinstance(source, exp.Values):
        return [row.expressions for row in source.expressions]
    branches = []
    while isinstance(source, exp.SetOperation) and not source.args.get("by_name"):  # a chain may have thousands
        branches.append(source.expression)
        source = source.this
    if branches:
        return [row for branch in (source, *branches) for row in _rows(branch) or [[]]]
    if not isinstance(source, exp.Select):
        return []
    if not source.is_star:
        return [[one.unalias() for one in source.expressions]]
    is_all = source.expressions == [exp.Star()] and source.args.get("from_") and not source.args.get("joins")
    return _rows(source.args["from_"].this) if is_all else []


def _kinds(tree: exp.Expr, stored: list[tuple[str, Kind]]) -> dict[str, Kind]:
    """Of the names that a query may mean; "" for one that is given to things of several kinds."""
    kinds: dict[str, Kind] = {}
    aliases = list(_names_given(tree))
    for depth in range(ALIASES_DEEP + 1):
        seen = defaultdict[str, set[Kind]](set)
        for name, kind in [*stored, *((name, _kind(meant, kinds)) for name, meant in aliases if depth)]:
            seen[name].add(kind)
        kinds = {name: one.pop() if len(one) == 1 else "" for name, one in seen.items()}
    return kinds


def _kind(side: exp.Expr, kinds: Mapping[str, Kind]) -> Kind:
    side = side.unnest()
    if isinstance(side, exp.Column):
        return kinds.get(name_of(side.this), "")
    if isinstance(side, exp.Any | exp.All):
        return _kind(side.this, kinds) if isinstance(side.this, exp.Query) else ""
    if isinstance(side, exp.Select | exp.SetOperation | exp.Values):
        found = {_kind(row[0], kinds) if len(row) == 1 else "" for row in _rows(side)}
        return found.pop() if len(found) == 1 else ""
    if isinstance(side, exp.Filter | exp.Window):
        return _kind(side.this, kinds)
    if isinstance(side, exp.Add | exp.Sub):
        moved, by = (side.expression, side.this) if is_span(side.this) else (side.this, side.expression)
        kind, other = _kind(moved, kinds), _kind(by, kinds)
        if kind in ("day", "time") and not other:  # whatever it is moved by: a difference is compared with no time
            return kind
        return kind if is_span(by) or other == "whole" else ""
    if isinstance(side, exp.Anonymous):
        return _of_call(side.name.lower(), [_kind(one, kinds) for one in side.expressions])
    if isinstance(side, exp.Cast):
        whole: Kind = "whole" if side.to.is_type(*exp.DataType.INTEGER_TYPES) else ""
        return "day" if side.to.is_type("date") else "time" if side.to.is_type("timestamptz") else whole
    if side.is_number:
        return "whole" if side.is_int else "float"
    return "day" if isinstance(side, exp.CurrentDate) else "time" if isinstance(side, exp.CurrentTimestamp) else ""


def _of_call(name: str, given: list[Kind]) -> Kind:
    if name == "nullif" and given:  # correlated.py puts it around a subquery
        return given[0]
    if name in _CHOOSE:
        return given[0] if len(set(given)) == 1 else ""
    if name in ("date_trunc", "date_bin"):
        return "time" if given[1:2] == ["time"] else ""
    return "time" if name.startswith("to_timestamp") else _MAKE.get(name, "")


def _midnights(sql: str, compared: exp.Expr, kinds: Mapping[str, Kind]) -> Iterator[Change]:
    """Make each day that is compared with a time its first moment in the session's zone.

    Text is only added, so that the changes within a subquery stay.
    """
    sides = [(side, _kind(side, kinds)) for side in compared.iter_expressions()]
    found = {kind for side, kind in sides if not side.is_string}
    if _kind(compared.this, kinds) == "time" or found == {"day", "time"}:  # else another day might stay in UTC
        for day in (side for side, kind in sides if kind == "day"):
            if day.arg_key == "query":  # of IN
                yield from _rows_as_midnights(day.unnest(), compared.meta["behind"], compared.meta["stop"])
            elif isinstance(day, exp.Any | exp.All) and "place" in day.meta:
                start, stop = day.meta["place"]
                yield from _rows_as_midnights(day.this.unnest(), sql.index("(", start), stop)
            else:
                yield from _as_midnight(day)


def _as_midnight(day: exp.Expr) -> Iterator[Change]:
    if "place" in day.meta:
        yield from ((at, at, put) for at, put in zip(day.meta["place"], _MIDNIGHT.split("{day}"), strict=True))


def _rows_as_midnights(query: exp.Expr, start: int, stop: int) -> Iterator[Change]:
    """In its column where that is enough. Otherwise by a query around it, which fails if it names outer columns."""
    if isinstance(query, exp.Select) and not (query.is_star or query.args.get("order") or query.args.get("having")):
        yield from _as_midnight(query.expressions[0].unalias())
    else:
        yield start, start, f" (SELECT {_MIDNIGHT.format(day='day')} FROM "  # noqa: S608 - all of it is constant
        yield stop, stop, " AS days (day)) "


def _since_1970(sql: str, call: exp.Anonymous, kinds: Mapping[str, Kind]) -> Iterator[Change]:
    """Rewrite `to_timestamp` of a whole number. Where the type is not plain, the engine chooses while it plans."""
    if call.name.lower() != "to_timestamp" or len(call.expressions) != 1:
        return
    [given] = call.expressions
    kind = _kind(given, kinds)
    if "place" not in given.meta or given.is_string or kind not in ("whole", ""):
        return
    start, stop = given.meta["place"]
    told = sql[start:stop]
    is_whole = f"contains(arrow_typeof(cast_to_type(NULL, {told})), 'Int')"
    either = f"CASE WHEN {is_whole} THEN to_timestamp_seconds({told}) ELSE to_timestamp({told}) END"
    yield start, stop, f"to_timestamp_seconds({told})" if given.is_int else either
