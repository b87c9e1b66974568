"""Subqueries that the engine would answer wrongly without a word. Most are correlated, and are refused.

The engine makes a join of such a one. For that it lifts the conditions that name outer columns out of it, also past
steps that had to come after them. So such a condition belongs in WHERE, with only plain steps behind it.
"""

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence

from sqlglot import TokenType, exp

from metasrv_frontend.core.sql.errors import Unchecked, Unsupported
from metasrv_frontend.core.sql.quantified import is_quantifier
from metasrv_frontend.core.sql.rewrites import changed, tree_of
from metasrv_frontend.core.sql.scopes import SOURCES, Place, Placed, Readable, Resolved, Scopes, placed
from metasrv_frontend.core.sql.text import statements

PARTS_MAX = 500
_SELECT = re.compile(r"select\b|\|>", re.IGNORECASE)
_BEFORE_TABLE = frozenset(
    {TokenType.FROM, TokenType.JOIN, TokenType.ALIAS, TokenType.UNION, TokenType.INTERSECT, TokenType.EXCEPT,
     TokenType.L_PAREN}
)  # fmt: skip
_AGGREGATE = re.compile(
    r"count|m(?:in|ax|ean|edian)|sum|avg|corr|(?:any|first|last|nth)_value|\w+_(?:agg|cont)|bool_(?:and|or)"
    r"|bit_(?:and|x?or)|(?:approx|regr)_\w+|(?:stddev|var|covar)(?:_\w+)?"
)
_NULL_OF_NO_ROWS = ("min", "max", "sum", "avg")
_JOIN = "write the subquery without the outer column, and join it"


def with_safe_subqueries(sql: str, readable: Readable) -> str:
    """The same query. Raises Unsupported, with what to write instead.

    Where all subqueries stand for tables, nothing is parsed.
    """
    kinds = [word.token_type for word in statements(sql)[0].words] if len(_SELECT.findall(sql)) > 1 else []
    if not _has_subquery(kinds):
        return sql
    if TokenType.PIPE_GT in kinds or (tree := tree_of(sql)) is None:  # of pipes, the parser makes another query
        raise Unchecked(
            "a subquery in a query that the frontend cannot parse is not supported: write a join, or do without "
            "rare syntax, such as @>, |>, X'00' or very many brackets within each other"
        )
    parts = list(placed(tree))
    _check_count(sum(isinstance(node, exp.Subquery | exp.Exists | exp.Join | exp.CTE) for node, _ in parts))
    try:
        columns = list(Scopes(parts, readable).resolved(parts))
    except RecursionError as error:
        raise Unsupported("so long a chain of queries in WITH is not supported: write fewer of them") from error
    steps = defaultdict[int, set[str]](set)  # by SELECT
    for part in parts:
        _check_part(part)
        if part.places:
            steps[id(part.places[0].select)].add(_step(part.node))
    outer = [column for column in columns if column.crossed]
    _check_count(len(outer))
    for one in outer:
        if "on" in (place.clause for place in (one.owner, *one.crossed)):
            raise _refused(one, "in or below ON", "write that condition in WHERE, or in a subquery in FROM")
        for place in one.crossed:
            _check_steps(one, place, steps[id(place.select)])
    _check_names(outer, columns)
    spans = [node.meta["brackets"] for node, _ in parts if "brackets" in node.meta and _may_have_no_row(node, steps)]
    return changed(
        sql, [put for start, stop in spans for put in ((start, start, " nullif("), (stop, stop, ", NULL) "))]
    )


def _has_subquery(kinds: Sequence[TokenType]) -> bool:
    """Whether these words have one that does not plainly stand for a table."""
    depth = 0  # of brackets, from the first one that may hold a value
    for first, before, kind in zip([None, None, *kinds], [TokenType.L_PAREN, *kinds], kinds, strict=False):
        if kind is TokenType.L_PAREN:
            is_table = before in _BEFORE_TABLE and first is not TokenType.DISTINCT
            if depth or not (is_table or (first, before) == (TokenType.UNION, TokenType.ALL)):
                depth += 1
        elif depth and kind is TokenType.R_PAREN:
            depth -= 1
        elif depth and kind in (TokenType.SELECT, TokenType.PIPE_GT):
            return True
    return False


def _check_count(count: int) -> None:
    """For each of these, a way through the whole tree may be needed."""
    if count > PARTS_MAX:
        raise Unsupported(f"a query has at most {PARTS_MAX} subqueries and joins, and as many outer columns: split it")


def _may_have_no_row(subquery: exp.Expr, steps: Mapping[int, set[str]]) -> bool:
    """Of one that stands for a value. It is null then, which the engine rules out if its column is never null."""
    select = subquery.this
    if not isinstance(select, exp.Select) or not _is_value(_user(select)):
        return False
    if not isinstance(subquery.find_ancestor(exp.Select, exp.SetOperation), exp.Select):
        return False
    whole = subquery
    while isinstance(whole.parent, exp.Cast | exp.Paren | exp.Subquery):
        whole = whole.parent
    is_output = whole.arg_key == "expressions" and isinstance(whole.parent, exp.Select)  # its name would change
    only_aggregates = "aggregate" in steps[id(select)] and not (select.args.get("group") or select.args.get("having"))
    return not is_output and (not only_aggregates or "window" in steps[id(select)])


def _refused(outer: Resolved, where: str, instead: str) -> Unsupported:
    if not outer.is_sure:
        return Unchecked(
            f"a subquery that may name the outer column {outer.column.sql()} {where} is not supported: {instead}. "
            "If it is an inner column, give its table a name that no other has, and write that before it"
        )
    return Unsupported(
        f"a subquery that names the outer column {outer.column.sql()} {where} is not supported: {instead}"
    )


def _check_part(part: Placed) -> None:
    """What goes wrong without an outer column, too."""
    node, places = part
    around = (place.select for place in places if place.clause == "expressions")
    if node.args.get("windows") and any(select.args.get("windows") for select in around):
        raise Unsupported("WINDOW in a column of a query that has WINDOW itself is not supported: write OVER (...)")
    if is_quantifier(node) and places and places[0].clause == "on" and node.find(exp.Select):
        raise Unsupported("ANY or ALL of a subquery in ON is not supported: write it in WHERE")
    if isinstance(node, exp.In) and node.args.get("query") and _is_denied(node) and not node.this.find(exp.Column):
        raise Unsupported("a constant before NOT IN (SELECT ...) is not supported: write <> ALL (SELECT ...)")


def _step(node: exp.Expr) -> str:
    """What a SELECT does for this part of it, beyond joins and conditions."""
    if isinstance(node, exp.Window):
        return "window"
    if isinstance(node, exp.Join) and node.side:
        return "outer join"
    is_call = isinstance(node, exp.Anonymous) and _AGGREGATE.fullmatch(node.name.lower())
    return "aggregate" if is_call or isinstance(node, exp.AggFunc | exp.Having) else ""


def _check_steps(outer: Resolved, place: Place, steps: set[str]) -> None:
    """Of one SELECT that the outer column is in, or below."""
    select, user = place.select, _user(place.select)
    if "window" in steps:
        raise _refused(outer, "and has a window", _JOIN)
    if "outer join" in steps and place.clause in (*SOURCES, "lateral"):
        raise _refused(outer, "below an outer join", "write that condition in WHERE behind the join")
    if isinstance(user, exp.In) and _is_denied(user):
        raise _refused(outer, "behind NOT IN", "write NOT EXISTS, or <> ALL")
    only_tested = isinstance(user, exp.In | exp.Exists) or is_quantifier(user)
    groups = select.args.get("group") or "aggregate" in steps or (select.args.get("distinct") and not only_tested)
    if groups and not isinstance(outer.crossed[0].condition, exp.EQ):
        raise _refused(outer, "other than by =, and has groups, aggregates or DISTINCT,", _JOIN)
    if "aggregate" in steps and not select.args.get("group") and not _keeps_empty_group(select, user):
        raise _refused(
            outer, "and has an aggregate in this place", "write it as one value, as in v > (SELECT max(v) ...)"
        )


def _user(select: exp.Select) -> exp.Expr:
    """What takes its rows."""
    node: exp.Expr = select
    while isinstance(node.parent, exp.Subquery | exp.Paren | exp.SetOperation):
        node = node.parent
    is_value = isinstance(node.parent, exp.In) and node.arg_key != "query"
    if isinstance(node.parent, exp.Anonymous) and node.parent.name.lower() == "exists":  # before two brackets
        return exp.Exists()
    return node if is_value or node.parent is None else node.parent


def _is_denied(condition: exp.Expr) -> bool:
    """Whether a NOT stands before it, other than that of IS NOT NULL."""
    above = condition.find_ancestor(exp.Not, exp.Select)
    return isinstance(above, exp.Not) and not (isinstance(above.this, exp.Is) and above.this.expression == exp.Null())


def _keeps_empty_group(select: exp.Select, user: exp.Expr) -> bool:
    """An aggregate of no rows is one row. The join has none, which the engine makes up for only in some places."""
    if isinstance(user, exp.In):
        value = next((one.unalias() for one in select.expressions), None)
        return isinstance(value, exp.Anonymous) and value.name.lower() in _NULL_OF_NO_ROWS
    if isinstance(user, exp.Lateral):
        return not select.args.get("having")
    return _is_value(user)


def _is_value(user: exp.Expr) -> bool:
    """Whether it takes one value of a subquery, and not its rows."""
    return not (
        isinstance(user, exp.In | exp.Exists | exp.From | exp.Join | exp.Lateral | exp.CTE) or is_quantifier(user)
    )


def _check_names(outer: Sequence[Resolved], columns: Sequence[Resolved]) -> None:
    """The columns that the join needs of a subquery lose the names of their tables."""
    conditions = {id(one.crossed[0].condition) for one in outer if one.crossed[0].condition}
    correlated = {id(one.crossed[0].select): one for one in outer}
    with_result = {key for key, one in correlated.items() if not isinstance(_user(one.crossed[0].select), exp.Exists)}
    seen: dict[tuple[int, str], str] = {}
    for one in columns:
        select, clause, condition = one.owner
        if one.crossed or id(select) not in correlated:
            continue
        is_result = clause == "expressions" and one.column.parent is select and id(select) in with_result
        needed = is_result or id(condition) in conditions
        if needed and seen.setdefault((id(select), one.column.name.lower()), one.source) != one.source:
            instead = "write a subquery in FROM that gives one of them another name"
            raise _refused(correlated[id(select)], f"and needs two columns named {one.column.name}", instead)
