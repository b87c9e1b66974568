"""The engine names a result column after its expression, without the casts. So two expressions may share a name."""

import re
from collections import Counter
from collections.abc import Iterator

from sqlglot import exp

from metasrv_frontend.core.sql.nodes import name_of
from metasrv_frontend.core.sql.quoting import quoted
from metasrv_frontend.core.sql.rewrites import Change, changed, tree_of

_CAST = re.compile(r"::|cast\b", re.IGNORECASE)
# Most queries are sorted by names and numbers alone, and need not be parsed.
_SORTED_BY_EXPRESSION = re.compile(r'\border\b(?!(?>(?!case\b)[\w\s,."]){0,500}+(?:$|[;)]))', re.IGNORECASE)
_ABOUT_NAMES = re.compile(
    "require unique expression names|^(?>.*?ORDER BY expressions ).* must appear|Column in ORDER BY must"
)
_PLAIN = re.compile(r"[\w.*]*")  # the name of a column, a number or a star


def is_about_names(refusal: str) -> bool:
    """Whether `with_unique_names` may help where the engine has said this."""
    return bool(_ABOUT_NAMES.search(refusal))


def with_unique_names(sql: str) -> str:
    """The same query, in which a column of a result has a name of its own where it shared one."""
    changes, tree = [], tree_of(sql)
    for select in tree.find_all(exp.Select) if tree else ():
        seen = set()
        for number, column in enumerate(select.expressions, 1):
            if column.alias or column.is_star:
                continue
            if (name := _engine_name(column)) in seen:
                changes.append(_named(column, f"{column.output_name or name}:{number}"))
            elif isinstance(column, exp.Cast):
                changes += _cast_of_a_column(select, column, number)
            seen.add(name)
    return changed(sql, changes)


def _cast_of_a_column(select: exp.Select, cast: exp.Cast, number: int) -> Iterator[Change]:
    """The engine cannot tell `ts::date` from the `ts` of a star or of ORDER BY.

    As in PostgreSQL, a key that is only `ts` means the result column. In any other key it is that of the table.
    """
    name, order = _column_name(cast), _order(select) or exp.Order()
    keys = [one.this for one in order.expressions if _is_only(one.this, name)]
    others = (one for one in select.expressions if one is not cast)
    if not name or (keys and (select.is_star or name in map(_column_name, others))):
        return  # such a key may mean two columns
    if select.is_star or name in map(_column_name, order.find_all(exp.Column)):
        yield _named(cast, f"{name}:{number}")
        yield from ((*key.meta["place"], f" {quoted(f'{name}:{number}')} ") for key in keys)


def _order(select: exp.Select) -> exp.Order | None:
    """None beside DISTINCT ON, whose keys must stay as they are. The engine tells those from the result by itself."""
    distinct = select.args.get("distinct")
    return None if distinct and distinct.args.get("on") else select.args.get("order")


def _column_name(part: exp.Expr) -> str:
    """That of an alias, or of the column within casts and brackets. Empty for anything else."""
    while isinstance(part, exp.Cast | exp.Paren):
        part = part.this
    name = part.args.get("alias") or (part.this if isinstance(part, exp.Column) else None)
    return name_of(name) if isinstance(name, exp.Identifier) else ""


def _is_only(key: exp.Expr, name: str) -> bool:
    inner = key.unnest()
    return isinstance(inner, exp.Column) and not inner.table and _column_name(inner) == name


def with_sort_keys_apart(sql: str) -> str:
    """The same query, with an alias for each result column that differs from a sort key only by a cast.

    Without it, the engine sorts `SELECT avg(v)::int ... ORDER BY avg(v)` by the whole numbers.
    """
    if not (_CAST.search(sql) and _SORTED_BY_EXPRESSION.search(sql) and (tree := tree_of(sql))):
        return sql
    return changed(sql, [change for select in tree.find_all(exp.Select) for change in _like_keys(select)])


def _like_keys(select: exp.Select) -> Iterator[Change]:
    """Give an alias to each column that shares its name with a different expression in ORDER BY."""
    order, distinct = select.args.get("order"), select.args.get("distinct")
    if not order or (distinct and not distinct.args.get("on")):  # with DISTINCT, each key is a result column anyway
        return
    computed = {
        number: (column, _unqualified(column))
        for number, column in enumerate(select.expressions, 1)
        if not column.alias and not _PLAIN.fullmatch(_engine_name(column))
    }
    # A key that is exactly one of the columns means that column, so it is left out of the search.
    times = Counter(name for _, name in computed.values())
    meant = {column.unnest() for column, name in computed.values() if times[name] == 1}
    others = order.copy()
    for part in [part for part in others.walk(prune=meant.__contains__) if part in meant]:
        part.replace(exp.Null())
    keys, casts = _unqualified(others), others.find(exp.Cast)
    for number, (column, name) in computed.items():
        if name in keys and (casts or column.find(exp.Cast)):
            yield _named(column, f"{_engine_name(column)}:{number}")


def _named(column: exp.Expr, name: str) -> Change:
    end = column.meta["end of column"]
    return end, end, f" AS {quoted(name)} "


def _unqualified(part: exp.Expr) -> str:
    """Its name without those of tables."""
    return re.sub(r"\b[^\W\d]\w*+\.", "", _engine_name(part)).replace("count(1)", "count(*)")


def _engine_name(column: exp.Expr) -> str:
    """Casts and brackets are no part of it. Nor are the quotes of a number, or which word it has for `coalesce`."""
    whole = exp.Tuple(expressions=[column.copy()])
    for part in list(whole.find_all(exp.Cast, exp.Paren, exp.AtTimeZone)):
        part.replace(part.this)
    return re.sub(r"\b(?:ifnull|nvl)\(", "coalesce(", re.sub("[\"']", "", whole.sql()[1:-1]).lower())
