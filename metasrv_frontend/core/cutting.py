"""Cuts a plan in two: fragments that datanodes run over their regions, and the rest over what these send.

A plan is a tree of relations (Substrait, in its JSON form). Below each place where rows of one table meet others, or a
function that datanodes do not compute, everything goes into a fragment. Of an aggregation the regions send parts, a row
for each group: `merge` says how the parts become what the plan computes. Engines plan both, so a cut that has another
result type than the whole plan is noticed, and not used.
"""

from collections.abc import Callable
from typing import NamedTuple

from groundwork.core.fragments import ROWS, Json, all_plain, expressions_of, functions_of, read_below

Resolve = Callable[[list[str]], int | None]  # the id of a table that has regions, by its name in the plan
_BOUNDS: tuple[tuple[str, Json], ...] = (("countExpr", {}), ("offsetExpr", {"literal": {"i64": "0"}}))  # of a fetch
_PARTS = {"count": "coalesce(sum({}), 0)", "sum": "sum({})", "min": "min({})", "max": "max({})"}
_DIRECTIONS = {
    "SORT_DIRECTION_ASC_NULLS_FIRST": "ASC NULLS FIRST", "SORT_DIRECTION_ASC_NULLS_LAST": "ASC NULLS LAST",
    "SORT_DIRECTION_DESC_NULLS_FIRST": "DESC NULLS FIRST", "SORT_DIRECTION_DESC_NULLS_LAST": "DESC NULLS LAST",
}  # fmt: skip
_TURNED = dict(zip(_DIRECTIONS, reversed(_DIRECTIONS), strict=True))  # each direction's opposite
# Of the squares' sum {0} around the mean of {1} values.
_SPREADS = {
    "var": "{0} / nullif({1} - 1, 0)", "stddev": "sqrt({0} / nullif({1} - 1, 0))",
    "var_pop": "{0} / {1}", "stddev_pop": "sqrt({0} / {1})",
}  # fmt: skip


class Cut(NamedTuple):
    """What is read of one table, once."""

    table_id: int
    columns: list[str]  # in the order in which the fragment has them
    plan: Json | None  # the fragment; None: the rows as they are
    merge: str  # a query over `{table}`, what the regions send together; empty: that is it
    read: Json  # what the rest has in its place: it still lacks the columns


def cut(plan: Json, resolve: Resolve) -> tuple[Json, list[Cut]]:
    """The rest of a plan, which is taken apart, and its cuts: it reads the tables `cut_0`, `cut_1` and so on."""
    cutter = _Cutter(plan, resolve)
    [relation] = cutter.plan["relations"]
    relation["root"]["input"] = cutter.rest(relation["root"]["input"])
    return cutter.plan, cutter.cuts


class _Cutter:
    """The cuts of one plan."""

    def __init__(self, plan: Json, resolve: Resolve) -> None:
        self.plan = plan
        self.cuts: list[Cut] = []
        self._resolve = resolve
        self._functions = functions_of(plan)

    def rest(self, relation: Json) -> Json:
        """The relation, in which cuts are replaced by reads of what they send."""
        [(kind, body)] = relation.items()
        if kind == "aggregate" and self._is_local(rows := _unsorted(body["input"])):
            if parts := self._parts({**body, "input": rows}):
                return self._cut({kind: parts[0]}, *parts[1:])
            if self._repeats_nothing({**body, "input": rows}):
                return {kind: {**body, "input": self._cut(_without_repetition(rows))}}
        if kind == "fetch" and (sort := body["input"].get("sort")):
            sort["input"] = _unsorted(sort["input"])
        if kind == "fetch" and self._takes_first(body):
            # The first of all are among the first of each. Only sorted ones have to be sorted again.
            below = self._cut({kind: _from_start(body)})
            [(order, sort)] = body["input"].items()
            return {kind: {**body, "input": {order: {**sort, "input": below}} if order == "sort" else below}}
        if self._is_local(relation):
            return self._cut(relation)
        return self._below(relation)

    def _below(self, relation: Json) -> Json:
        [(kind, body)] = relation.items()
        for name in ("input", "left", "right"):
            if name in body:
                body[name] = self.rest(body[name])
        if "inputs" in body:
            body["inputs"] = [self.rest(one) for one in body["inputs"]]
        return {kind: body}

    def _takes_first(self, fetch: Json) -> bool:
        """Whether it takes the first rows of one of our tables, in any order or by what they are."""
        [(kind, body)] = fetch["input"].items()
        if any("i64" not in fetch.get(name, default).get("literal", {}) for name, default in _BOUNDS):
            return False
        if kind != "sort":
            return self._is_local(fetch["input"])
        return all_plain(expressions_of(body), self._functions) and self._is_local(body["input"])

    def _repeats_nothing(self, aggregate: Json) -> bool:
        """Whether its result is the same where each row comes once, however often it is there."""
        functions = [measure["measure"] for measure in aggregate.get("measures", [])]
        return _width(aggregate["input"]) > 0 and all(
            function.get("invocation") == "AGGREGATION_INVOCATION_DISTINCT"
            or self._functions[function.get("functionReference", 0)] in ("min", "max")
            for function in functions
        )

    def _is_local(self, relation: Json) -> bool:
        """Whether it looks at one row of one of our tables after the other."""
        [(kind, body)] = relation.items()
        if kind == "read":
            return "namedTable" in body and self._resolve(body["namedTable"]["names"]) is not None
        if kind not in ("filter", "project"):
            return False
        return all_plain(expressions_of(body), self._functions) and self._is_local(body["input"])

    def _cut(self, relation: Json, names: list[str] | None = None, merge: str = "") -> Json:
        """Take the relation out: what is read in its place."""
        read = read_below(relation)
        table_id = self._resolve(read["namedTable"]["names"])
        assert table_id is not None
        columns = _narrowed(read)
        replaced: Json = {"namedTable": {"names": [f"cut_{len(self.cuts)}"]}}
        if not names and not _width(relation):
            # Rows of which nobody needs a column, but how many there are: without one they would get lost on the way.
            emitted: Json = {"emit": {"outputMapping": [0]}}
            relation = {"project": {"common": emitted, "input": relation, "expressions": [{"literal": {"i64": "1"}}]}}
            replaced["projection"] = {"select": {}}
        plan = None
        if "read" not in relation:
            root = {"input": relation, "names": names or [f"column_{n}" for n in range(_width(relation))]}
            plan = {**self.plan, "relations": [{"root": root}]}
        self.cuts.append(Cut(table_id, columns, plan, merge, replaced))
        return {"read": replaced}

    # ---------------------------------------------------------------- aggregates

    def _parts(self, aggregate: Json) -> tuple[Json, list[str], str] | None:
        """What regions compute of an aggregation, its columns, and the query that merges them; None: they cannot."""
        groupings = aggregate.get("groupings", [{}])
        if len(groupings) != 1 or not all_plain(expressions_of(aggregate), self._functions):
            return None
        references = groupings[0].get("expressionReferences") or groupings[0].get("groupingExpressions", [])
        keys = [f'"key_{n}"' for n in range(len(references))]
        measures: list[Json] = []
        merged: list[str] = []
        spreads: list[int] = []  # the first columns of those that need a mean
        for measure in aggregate.get("measures", []):
            if self._functions[measure["measure"].get("functionReference", 0)] in _SPREADS:
                spreads.append(len(measures))
            found = self._measure(measure, len(measures))
            if found is None:
                return None
            measures += found[0]
            merged.append(found[1])
        names = [*(key.strip('"') for key in keys), *(f"part_{n}" for n in range(len(measures)))]
        columns = [*keys, *(f'{text} AS "value_{n}"' for n, text in enumerate(merged))]
        # Around the mean of all parts: squares that are only added up lose what is small beside the values.
        among = f"PARTITION BY {', '.join(keys)}" if keys else ""
        means = "".join(
            f', sum("part_{at + 1}") OVER ({among}) / sum("part_{at}") OVER ({among}) AS "mean_{at}"' for at in spreads
        )
        source = f"(SELECT *{means} FROM {{table}})" if means else "{table}"  # noqa: S608  all names are our own
        query = f"SELECT {', '.join(columns)} FROM {source}"  # noqa: S608
        query += f" GROUP BY {', '.join(keys)}" if keys else ""
        return {**aggregate, "measures": measures}, names, query

    def _measure(self, measure: Json, at: int) -> tuple[list[Json], str] | None:
        """The parts of one aggregate, of which the first is column `at`, and how they are merged."""
        function = measure["measure"]
        name = self._functions[function.get("functionReference", 0)]
        if function.get("invocation") != "AGGREGATION_INVOCATION_ALL":
            return None
        sorts = function.get("sorts", [])
        part = [f'"part_{at + n}"' for n in range(len(sorts) + 2)]
        if name in _PARTS and not sorts:
            return [measure], _PARTS[name].format(part[0])
        if name == "avg":
            return [self._as("sum", measure), self._as("count", measure)], f"sum({part[0]}) / sum({part[1]})"
        if name in _SPREADS:
            count, total, spread = part[0], f'"part_{at + 1}"', f'"part_{at + 2}"'
            squares = f'sum({count} * ({spread} + power({total} / {count} - "mean_{at}", 2)))'
            parts = [self._as(function, measure) for function in ("count", "sum", "var_pop")]
            return parts, _SPREADS[name].format(squares, f"sum({count})")
        if name not in ("first_value", "last_value") or not sorts:
            return None
        if name == "last_value":
            # Of rows that tie, the engine's last_value picks by the column's type, so an answer would mix several rows.
            turned = [{**key, "direction": _TURNED[key["direction"]]} for key in sorts]
            return self._measure(self._as("first_value", {**measure, "measure": {**function, "sorts": turned}}), at)
        # By what it is sorted, of the same row; a part without rows has nothing to say.
        places = [{**measure, "measure": {**function, "arguments": [{"value": key["expr"]}]}} for key in sorts]
        one = {**measure, "measure": {**function, "arguments": [{"value": {"literal": {"i64": "1"}}}], "sorts": []}}
        order = ", ".join(f"{of} {_DIRECTIONS[key['direction']]}" for of, key in zip(part[2:], sorts, strict=True))
        merge = f"{name}({part[0]} ORDER BY {order}) FILTER (WHERE {part[1]} = 1)"
        return [measure, self._as("max", one), *places], merge

    def _as(self, name: str, measure: Json) -> Json:
        """The same with another function."""
        number = next((n for n, known in self._functions.items() if known == name), None)
        if number is None:
            number = max(self._functions) + 1
            self._functions[number] = name
            [like, *_] = (told["extensionFunction"] for told in self.plan["extensions"] if "extensionFunction" in told)
            self.plan["extensions"].append({"extensionFunction": {**like, "functionAnchor": number, "name": name}})
        return {**measure, "measure": {**measure["measure"], "functionReference": number}}


def _unsorted(relation: Json) -> Json:
    """The same rows in any order, for what does not depend on that of a subquery or a view."""
    [(kind, body)] = relation.items()
    if kind == "sort":
        return _unsorted(body["input"])
    return {kind: {**body, "input": _unsorted(body["input"])}} if kind in ("filter", "project") else relation


def _from_start(fetch: Json) -> Json:
    """The same rows, and with them those that it leaves out before them."""
    count, offset = (int(fetch.get(name, default)["literal"]["i64"]) for name, default in _BOUNDS)
    kept = {name: value for name, value in fetch.items() if name != "offsetExpr"}
    return {**kept, "countExpr": {"literal": {"i64": str(count + offset)}}}


def _without_repetition(relation: Json) -> Json:
    """The same rows, each of them once."""
    columns = range(_width(relation))
    keys: list[Json] = [
        {"selection": {"directReference": {"structField": {"field": n} if n else {}}, "rootReference": {}}}
        for n in columns
    ]
    grouping: Json = {"groupingExpressions": keys, "expressionReferences": list(columns)}
    return {"aggregate": {"input": relation, "groupings": [grouping], "groupingExpressions": keys}}


def _width(relation: Json) -> int:
    """How many columns come out of a relation that has no aggregates."""
    [(kind, body)] = relation.items()
    if kind == "read":
        return len(body["projection"]["select"].get("structItems", []))
    if kind == "project" and "emit" in body.get("common", {}):
        return len(body["common"]["emit"].get("outputMapping", []))  # JSON leaves out a list that is empty
    return _width(body["input"]) + len(body.get("expressions", []))


def _narrowed(read: Json) -> list[str]:
    """Let a read name the columns that it uses and no others; it has the first where it needs but to count."""
    schema = read["baseSchema"]
    chosen = [item.get("field", 0) for item in read["projection"]["select"].get("structItems", [])]
    kept = chosen or [0]
    names = [schema["names"][n] for n in kept]
    types = [schema["struct"]["types"][n] for n in kept]
    read["baseSchema"] = {"names": names, "struct": {**schema["struct"], "types": types}}
    items: list[Json] = [{"field": n} if n else {} for n in range(len(chosen))]
    read["projection"]["select"] = {"structItems": items} if items else {}
    read["namedTable"]["names"] = [ROWS]
    return names
