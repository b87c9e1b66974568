"""Which rows decide a fragment's answer: of the newest or the oldest times, where it takes first or last ones.

It is read off the fragment's plan (groundwork/core/fragments.py). None is always right: then all rows are read.
"""

from typing import NamedTuple

from groundwork.core.fragments import Json, functions_of

_NEWEST = {("last_value", True), ("first_value", False)}  # by the function, and whether times ascend


class Decisive(NamedTuple):
    """Rows of the newest times, or of the oldest, decide the answer."""

    newest: bool
    time: str | None  # the column by which it chooses; None: it takes any rows
    keys: tuple[str, ...] = ()  # a result for one value of each of them needs no rows of later turns
    enough: int = 0  # so many results, where there are no keys


def decisive(plan: Json) -> Decisive | None:
    """What a checked fragment says of itself. Columns have the names that its rows have."""
    [(kind, body)] = plan["relations"][0]["root"]["input"].items()
    if kind == "fetch":
        return _first_rows(body)
    return _of_each_key(body, functions_of(plan)) if kind == "aggregate" else None


def _first_rows(fetch: Json) -> Decisive | None:
    count = int(fetch.get("countExpr", {}).get("literal", {}).get("i64", 0))
    [(kind, body)] = fetch["input"].items()
    offset = fetch.get("offsetExpr", {"literal": {"i64": "0"}})
    if offset != {"literal": {"i64": "0"}} or not count:
        return None
    if kind != "sort":
        return Decisive(newest=True, time=None, enough=count) if _is_of_rows(fetch["input"]) else None
    key = body["sorts"][0]
    column = column_of(key["expr"], body["input"])
    return Decisive("_DESC_" in key["direction"], column, enough=count) if column else None


def _of_each_key(aggregate: Json, functions: dict[int, str]) -> Decisive | None:
    below = aggregate["input"]
    expressions = [
        one for grouping in aggregate.get("groupings", []) for one in grouping.get("groupingExpressions", [])
    ]
    keys = [column_of(expression, below) for expression in expressions]
    found: set[tuple[bool, str | None]] = set()
    for measure in aggregate.get("measures", []):
        function = measure["measure"]
        name = functions[function.get("functionReference", 0)]
        # Rows of a group do not differ in its keys, by which DISTINCT ON sorts first.
        sorts = [key for key in function.get("sorts", []) if column_of(key["expr"], below) not in keys]
        if "filter" in measure or name not in ("min", "max", "first_value", "last_value"):
            return None
        if name in ("min", "max"):
            argument = function["arguments"][0]["value"]
            if "literal" not in argument:  # that is the same whatever is read
                found.add((name == "max", column_of(argument, below)))
        elif not sorts:
            return None
        else:
            found.add(((name, "_ASC_" in sorts[0]["direction"]) in _NEWEST, column_of(sorts[0]["expr"], below)))
    if len(found) != 1 or not keys or None in keys or len(aggregate["groupings"]) != 1:
        return None
    [(newest, time)] = found
    return Decisive(newest, time, tuple(key for key in keys if key)) if time else None


def column_of(expression: Json, relation: Json) -> str | None:
    """The column of the rows that an expression over a relation is; None: it is another value."""
    if "selection" not in expression:
        return None
    place = expression["selection"]["directReference"].get("structField", {}).get("field", 0)
    [(kind, body)] = relation.items()
    if kind == "read":
        chosen = body["projection"]["select"]["structItems"][place].get("field", 0)
        name: str = body["baseSchema"]["names"][chosen]
        return name
    if kind == "filter":
        return column_of(expression, body["input"])
    if kind != "project" or "emit" not in body.get("common", {}):
        return None
    behind = body["common"]["emit"]["outputMapping"][place] - _width(body["input"])
    return column_of(body["expressions"][behind], body["input"]) if behind >= 0 else None


def _is_of_rows(relation: Json) -> bool:
    """Whether it looks at one row after the other."""
    [(kind, body)] = relation.items()
    return kind == "read" or (kind in ("filter", "project") and _is_of_rows(body["input"]))


def _width(relation: Json) -> int:
    """How many columns come out of it."""
    [(kind, body)] = relation.items()
    if kind == "read":
        return len(body["projection"]["select"].get("structItems", []))
    if kind == "project" and "emit" in body.get("common", {}):
        return len(body["common"]["emit"].get("outputMapping", []))  # JSON leaves out a list that is empty
    return _width(body["input"]) + len(body.get("expressions", []))
