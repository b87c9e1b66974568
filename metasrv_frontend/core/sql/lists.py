"""The engine merges two lists of IN for one column as if there were no nulls. So they are kept apart.

`n NOT IN (1, 2) OR n NOT IN (3, 4)` became true, also where `n` is null.
The engine makes a list of `n = 1 OR n = 2`, too.
"""

import re
from collections import Counter

from sqlglot import exp

from metasrv_frontend.core.sql.finer_bounds import Change, changed, tree_of

_COMPARED = re.compile(r'\b(\w++)["\s)]*+(?:(?:not\s++)?(in)\s*+\(|=)')


def with_lists_apart(sql: str) -> str:
    """The same query. It is parsed only where a name stands before a list, and before another one or before `=`."""
    found = _COMPARED.findall(sql.lower())
    counts = Counter(name for name, _ in found)
    names = {name for name, is_list in found if is_list and counts[name] > 1}
    if not names or (tree := tree_of(sql)) is None:
        return sql
    changes: list[Change] = []
    for one, is_plain in _joined_lists(tree):
        if (
            not is_plain
            and "place" in one.this.meta
            and any(c.name.lower() in names for c in one.this.find_all(exp.Column))
        ):
            start, stop = one.this.meta["place"][0], one.meta["stop"]
            changes += [(start, start, " nullif("), (stop, stop, ", NULL) ")]  # it changes no value
    return changed(sql, changes)


def _joined_lists(tree: exp.Expr) -> list[tuple[exp.In, bool]]:
    """Each list beside an AND or an OR, and whether null does the same as false there, as in WHERE without a NOT."""
    found, left = [], [(tree, False, False)]
    while left:
        node, is_joined, is_plain = left.pop()
        if isinstance(node, exp.In) and node.expressions and is_joined:
            found.append((node, is_plain))
        is_joined = isinstance(node, exp.Connector) or (is_joined and isinstance(node, exp.Paren | exp.Not))
        is_plain = isinstance(node, exp.Where) or (is_plain and isinstance(node, exp.Connector | exp.Paren))
        left += ((part, is_joined, is_plain) for part in node.iter_expressions())
    return found
