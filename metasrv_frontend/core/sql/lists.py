"""The engine merges two lists of IN for one value as if they had only constants, and there were no nulls.

`n NOT IN (1, 2) OR n NOT IN (3, 4)` became true, also where `n` is null. `n IN (1) AND n IN (v, 2)` became false.
The engine makes a list of `n = 1 OR n = 2`, too. So such lists are kept apart.
"""

import re
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from sqlglot import exp

from metasrv_frontend.core.sql.rewrites import Change, changed, tree_of

_IN = re.compile(r"\bin\b", re.IGNORECASE)
_WORD = re.compile(r'\b\w++(?!["`]?\.)|=')  # of `t.n`, the last part


def with_lists_apart(sql: str) -> str:
    """The same query."""
    if not _IN.search(sql) or not _may_merge(sql) or (tree := tree_of(sql)) is None:
        return sql
    counts = Counter(_key(side) for side in _listed(tree))
    changes: list[Change] = []
    for one in _endangered(tree):
        if counts[_key(one.this)] > 1 and "place" in one.this.meta:
            start, stop = one.this.meta["place"][0], one.meta["stop"]
            changes += [(start, start, " nullif("), (stop, stop, ", NULL) ")]  # it changes no value
    return changed(sql, changes)


def _may_merge(sql: str) -> bool:
    """It spares the parser: a word must stand before a list, and before another one or beside `=`."""
    words = [word for word in _WORD.findall(sql.lower()) if word != "not"]
    pairs = list(pairwise(words))
    listed = [word for word, behind in pairs if behind == "in"]
    equal = {word for pair in pairs if "=" in pair for word in pair} if "or" in words else set()
    if "--" in sql or "/*" in sql:  # a comment may stand between them
        return len(listed) > 1 or bool(equal)
    return len(set(listed)) < len(listed) or not equal.isdisjoint(listed)


def _listed(tree: exp.Expr) -> Iterator[exp.Expr]:
    """Each value that has a list, or may get one."""
    for node in tree.find_all(exp.In, exp.EQ):
        if isinstance(node, exp.In):
            yield node.this
        elif isinstance(_around(node), exp.Or):
            yield from (node.this, node.expression)


def _around(node: exp.Expr) -> exp.Expr | None:
    while isinstance(node.parent, exp.Paren):
        node = node.parent
    return node.parent


def _key(value: exp.Expr) -> frozenset[str]:
    """The same for all ways to write one value."""
    parts = value.walk(prune=lambda part: isinstance(part, exp.In))  # else a chain of them takes quadratic time
    return frozenset(part.name.lower() for part in parts if isinstance(part, exp.Column))


def _endangered(tree: exp.Expr) -> Iterator[exp.In]:
    """Each list with a column in it. Others beside an AND or an OR, unless null does the same as false there."""
    left = [(tree, False, False)]
    while left:
        node, is_joined, is_plain = left.pop()
        is_plain |= node.arg_key == "on" or isinstance(node.parent, exp.Where)  # HAVING must repeat GROUP BY
        if isinstance(node, exp.In) and node.expressions and ((is_joined and not is_plain) or _has_column(node)):
            yield node
        is_joined = isinstance(node, exp.Connector) or (is_joined and isinstance(node, exp.Paren | exp.Not))
        is_plain &= isinstance(node, exp.Connector | exp.Paren)
        left += ((part, is_joined, is_plain) for part in node.iter_expressions())


def _has_column(listed: exp.In) -> bool:
    """Or a function, such as count(*)."""
    return any(one.find(exp.Column, exp.AggFunc, exp.Anonymous) for one in listed.expressions)
