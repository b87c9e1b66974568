"""Comparisons with ANY, SOME or ALL of a subquery, written so that the engine gets them right.

Where both sides have one name, as in `max(v) >= ALL (SELECT max(v) FROM t)` over t, it may not tell them apart. So the
column of the subquery gets a name that nothing else has.
"""

import re
from collections.abc import Iterator

from sqlglot import TokenType, exp

from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.rewrites import Change, changed, tree_of
from metasrv_frontend.core.sql.scopes import AFTER_RESULT
from metasrv_frontend.core.sql.text import statements

_MAY_HAVE_ONE = re.compile(r"(?:[<>=\r\n]|\*/)[^\S\r\n]*+(?:any|some|all)\b", re.IGNORECASE)
_QUANTIFIERS = (TokenType.ANY, TokenType.SOME, TokenType.ALL)
_OPERATORS = (TokenType.EQ, TokenType.NEQ, TokenType.LT, TokenType.LTE, TokenType.GT, TokenType.GTE)


def with_subqueries_apart(sql: str) -> str:
    """The same query. Raises Unsupported where it has such a comparison, and cannot be parsed here."""
    if not _MAY_HAVE_ONE.search(sql) or not _has_one(sql):
        return sql
    tree = tree_of(sql)
    if tree is None:
        raise Unsupported("ANY or ALL of a subquery is not supported in this query: write IN, EXISTS, min() or max()")
    found = enumerate(filter(is_quantifier, tree.walk()))
    return changed(sql, [change for number, one in found for change in _renamed(sql, one, f'"compared:{number}"')])


def _has_one(sql: str) -> bool:
    kinds = [word.token_type for word in statements(sql)[0].words if word.token_type is not TokenType.L_PAREN]
    return any(
        operator in _OPERATORS and word in _QUANTIFIERS and first in (TokenType.SELECT, TokenType.WITH)
        for operator, word, first in zip(kinds, kinds[1:], kinds[2:], strict=False)
    )


def is_quantifier(node: exp.Expr) -> bool:
    """Before two brackets, the parser takes ALL and SOME for the names of functions."""
    is_call = isinstance(node, exp.Anonymous) and node.name.lower() in ("all", "some") and len(node.expressions) == 1
    return is_call or isinstance(node, exp.Any | exp.All)


def _renamed(sql: str, quantified: exp.Expr, name: str) -> Iterator[Change]:
    """By AS where that is enough. Otherwise by a query around it, which fails if it names columns of the outer one."""
    query = (quantified.expressions or [quantified.this])[0].unnest()
    if not isinstance(query, exp.Query) or "place" not in quantified.meta:
        return
    column = query.expressions[0] if isinstance(query, exp.Select) and len(query.expressions) == 1 else None
    if column is not None and not column.is_star and not _may_be_named(query, column):
        end = column.meta["end of column"]
        yield (column.args["alias"].meta["start"], end, f" {name} ") if column.alias else (end, end, f" AS {name} ")
        return
    start, stop = quantified.meta["place"]
    start += len("some" if sql[start].lower() == "s" else "any")
    yield from ((start, start, " (SELECT * FROM "), (stop, stop, f" AS {name} ({name})) "))


def _may_be_named(query: exp.Expr, column: exp.Expr) -> bool:
    """Whether a clause of the query may count on the name that its column has."""
    clauses = filter(None, map(query.args.get, AFTER_RESULT if column.alias else ()))
    names = {one.name.lower() for clause in clauses for one in clause.find_all(exp.Column) if not one.table}
    return bool(query.args.get("order")) or column.alias.lower() in names
