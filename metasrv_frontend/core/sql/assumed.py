"""The engine leaves out work where it thinks that rows are sorted already, or that it knows their sum.

No setting turns that off. Where it would be wrong, the query is rewritten so that the engine has to do the work.
"""

import re
from collections.abc import Iterator

from sqlglot import exp

from metasrv_frontend.core.sql.rewrites import Change, changed, tree_of

_WINDOW = re.compile(r"\bover\b", re.IGNORECASE)
_RISES = re.compile(r"\b(?:count|min|max|sum)\s*+\(", re.IGNORECASE)
_SELECT = re.compile(r"\bselect\b", re.IGNORECASE)
_JOINED_OR_ADDED = re.compile(r"\b(?:join|sum|group|order)\b", re.IGNORECASE)


def with_nothing_assumed(sql: str) -> str:
    """The same query. One that cannot be parsed stays as it is."""
    is_nested = len(_SELECT.findall(sql)) > 1 and _JOINED_OR_ADDED.search(sql)
    if not ((is_nested or (_WINDOW.search(sql) and _RISES.search(sql))) and (tree := tree_of(sql))):
        return sql
    changes = [*_added_constants(tree), *_rising_windows(tree)]
    if tree.find(exp.Join):
        named = {one.alias.lower(): one for one in tree.find_all(exp.CTE)}
        for select in tree.find_all(exp.Select):
            if any(map(select.args.get, ("group", "order", "distinct"))):
                below = _below(select, named)
                changes += [*_sort_keys(select, below), *_needless_orders(select, below, named)]
    return changed(sql, changes)


def _below(select: exp.Select, named: dict[str, exp.CTE]) -> list[exp.Expr]:
    """All parts of its FROM and its joins, and of the queries of WITH that these name."""
    found, unread = list[exp.Expr](), dict(named)
    sources = [select.args.get("from_"), *(select.args.get("joins") or ())]
    while sources:
        parts = list(source.walk()) if (source := sources.pop()) else []
        found += parts
        sources += [unread.pop(part.name.lower(), None) for part in parts if isinstance(part, exp.Table)]
    return found


def _count(parts: list[exp.Expr], *kinds: type[exp.Expr]) -> int:
    return sum(isinstance(part, kinds) for part in parts)


def _sort_keys(select: exp.Select, below: list[exp.Expr]) -> Iterator[Change]:
    """The engine assumes that a join of two sorted sides is sorted by the keys of both, and skips the sort.

    A new first key makes it sort. That key is always true, but the engine cannot know that.
    """
    order = select.args.get("order")
    if not order or len(order.expressions) < 2 or select.args.get("distinct"):
        return
    if _count(below, exp.Join) and _count(below, exp.Order, exp.Window) > 1:
        start = order.expressions[0].meta["key"][0]
        yield start, start, " random() < 2, "


def _needless_orders(select: exp.Select, below: list[exp.Expr], named: dict[str, exp.CTE]) -> Iterator[Change]:
    """Drop the ORDER BY of a joined subquery, unless it chooses rows. Else the engine may end groups too early."""
    if not select.args.get("joins") or _has_first_rows(select) or _count(below, exp.Order, exp.Window) < 2:
        return
    for source in (clause.this for clause in (select.args.get("from_"), *select.args["joins"]) if clause):
        query = named.get(source.name.lower(), source).this  # of a stored table, its name
        uses = sum(table.name.lower() == source.name.lower() for table in select.root().find_all(exp.Table))
        if not (isinstance(query, exp.Select) and query.args.get("order") and uses < 2):
            continue
        if not (query.args.get("limit") or query.args.get("offset") or _has_first_rows(query)):
            start, stop = query.args["order"].meta["clause"]
            yield start, stop, " "


def _has_first_rows(select: exp.Select) -> bool:
    distinct = select.args.get("distinct")
    return bool(distinct and distinct.args.get("on"))


def _rising_windows(tree: exp.Expr) -> Iterator[Change]:
    """The engine assumes that a running count, sum, min or max is sorted. `nullif` hides it, and changes no value."""
    for window in tree.find_all(exp.Window):
        call = window.this.this if isinstance(window.this, exp.Filter) else window.this
        column = window.find_ancestor(exp.Alias, exp.Select)  # one without an alias would get another name
        if not isinstance(column, exp.Alias) or _must_match_a_key(column.parent):
            continue
        if "call" in window.meta and _RISES.match(f"{call.name}("):
            start, stop = window.meta["call"]
            yield from ((start, start, " nullif("), (stop, stop, ", NULL) "))


def _must_match_a_key(select: exp.Expr | None) -> bool:
    """With DISTINCT, the engine looks for a window of ORDER BY or ON among the columns, as it is written."""
    if not (select and select.args.get("distinct")):
        return False
    return any(keys and keys.find(exp.Window) for keys in map(select.args.get, ("distinct", "order")))


def _added_constants(tree: exp.Expr) -> Iterator[Change]:
    """The engine adds up a constant column beforehand, and keeps that sum though a join drops or repeats rows.

    A subquery in the constant's place keeps it from that.
    """
    sums = [call for call in tree.find_all(exp.Anonymous) if call.name.lower() == "sum"]
    totals = [call for call in sums if call.parent_select and not call.parent_select.args.get("group")]
    constants = list(filter(_is_constant, tree.find_all(exp.Alias)))
    names = {column.alias.lower() for column in constants}
    arguments = ({column.name.lower() for column in call.find_all(exp.Column)} for call in totals)
    added = {name for read in arguments if read <= names for name in read}  # only sums of constants alone
    for column in constants:
        if column.alias.lower() in added:
            start, stop = column.this.meta["place"]
            yield from ((start, start, " (SELECT "), (stop, stop, ") "))


def _is_constant(column: exp.Alias) -> bool:
    select, value = column.parent, column.this
    if not isinstance(select, exp.Select) or select.args.get("group") or "place" not in value.meta:
        return False
    return not value.find(exp.Column, exp.Anonymous, exp.Select, exp.Null)
