"""Rules of the engine's optimizer that change the answers of some queries. Which ones is read off the text of a plan.

The first moves a condition without columns, such as `'total' = 'a'`, below a total. A total is an aggregate without
groups: it has one row, also where there are no rows to count. So that row stays, though the condition is false.

The second drops sort keys that it thinks the earlier ones decide. It thinks so wrongly where grouped rows are joined,
and then grouped by one more key. But the rule must stay where GROUP BY names a key twice: else columns are mixed up.

The third puts joins into another order. It may lose a key that is computed from two tables, as in
`b.ts = a.ts - p.back`. Other queries need this rule for tables between commas.
"""

import re
from collections.abc import Callable, Iterator

MOVES_CONDITIONS, DROPS_KEYS, ORDERS_JOINS = "push_down_filter", "eliminate_duplicated_expr", "eliminate_cross_join"
_GROUPS = ("Aggregate:", "Distinct:", "DistinctOn:")
_SORTS = re.compile(r"Sort:|DistinctOn:")
_REPEATS_ROWS = re.compile(r"\w+ Join:|Unnest:")
_TOTAL = re.compile(r"Aggregate: groupBy=\[\[(?:\]|ROLLUP|CUBE|GROUPING SETS)")
_CONDITION = re.compile(r"Filter:|\w+ Join:")
_WITHOUT_COLUMNS = re.compile(r"EmptyRelation: rows=0|<subquery>")  # what is left of such a condition
_INNER_JOIN = ("Inner Join:", "Cross Join:")
_EQUAL = re.compile(r" = | IS NOT DISTINCT FROM ")
_TEXT = re.compile(r'"[^"]*"(?=\))')
_NO_NAME = re.compile(r"\w+\(|\bAS \w+|\b(?:AND|OR|NOT|IS|DISTINCT|FROM|NULL|IN|CASE|WHEN|THEN|ELSE|END)\b")
_NAME = re.compile(r"\b[^\W\d][\w.]*")
_NEXT_STEP = re.compile(r"\n(?=(?:  )+[A-Z])")  # a text or a name may have several lines, too


def harmful_rules(written: str, optimized: Callable[[], str | None]) -> list[str]:
    """Those that a plan must do without.

    `optimized` takes time, and is seldom called. It keeps the totals whose values nobody reads; None where it fails.
    """
    steps = list(_steps(written))
    groupings = [(step, above) for step, above in steps if step.startswith(_GROUPS)]
    may_move = any(_TOTAL.match(step) and any(map(_CONDITION.match, above)) for step, above in groupings)
    may_drop = _SORTS.search(written) and any(_is_joined_and_grouped(above) for _, above in groupings)
    harms = {
        MOVES_CONDITIONS: may_move and _may_have_moved(optimized()),
        DROPS_KEYS: may_drop and not any(_has_a_key_twice(step) for step, _ in groupings),
        ORDERS_JOINS: any(step.startswith(_INNER_JOIN) and _has_computed_key(above) for step, above in steps),
    }
    return [rule for rule, is_harmful in harms.items() if is_harmful]


def _may_have_moved(optimized: str | None) -> bool:
    if optimized is None:
        return True
    total = _TOTAL.search(optimized)
    return bool(total and _WITHOUT_COLUMNS.search(optimized, total.end()))


def _has_a_key_twice(grouping: str) -> bool:
    keys, depth = list[str](), 0
    for part in grouping.partition("groupBy=[[")[2].partition("]], aggr=")[0].split(", "):
        keys.append(keys.pop() + part if depth else part)  # within brackets, a comma parts arguments
        depth += part.count("(") - part.count(")")
    return len(set(keys)) < len(keys)


def _is_joined_and_grouped(above: list[str]) -> bool:
    topmost = next((at for at, step in enumerate(above) if step.startswith(_GROUPS)), len(above))
    return any(map(_REPEATS_ROWS.match, above[topmost:]))


def _has_computed_key(steps: list[str]) -> bool:
    joins = (step.partition("Filter: ")[2] for step in steps if step.startswith(_INNER_JOIN))
    return any(_EQUAL.search(part) and len(_tables(part)) > 2 for join in joins for part in _conditions(join))


def _conditions(join: str) -> list[str]:
    """Those between its outermost ANDs; all in one where these cannot be told from others."""
    parts = _TEXT.sub("", join).split(" AND ")
    is_plain = not re.search(r"\b(?:CASE|BETWEEN) ", join) and all(p.count("(") == p.count(")") for p in parts)
    return parts if is_plain else [" AND ".join(parts)]


def _tables(condition: str) -> set[str]:
    """Those that it names. A column without a table's name counts as a table of its own."""
    names = _NAME.findall(_NO_NAME.sub(" ", condition))
    return {name.rpartition(".")[0] or name for name in names}


def _steps(plan: str) -> Iterator[tuple[str, list[str]]]:
    """Each line, and those of the steps above it. The subquery of an expression is a plan of its own."""
    paths: list[list[str]] = [[]]  # by depth
    for line in _NEXT_STEP.split(plan):
        step = line.lstrip()
        depth = min((len(line) - len(step)) // 2, len(paths) - 1)
        yield step, paths[depth]
        paths[depth + 1 :] = [[] if step.startswith("Subquery:") else [*paths[depth], step]]
