"""Fragments that add up rows by their tags and steps of time, read off their plan (groundwork/core/fragments.py).

Rows come sorted by their tags, then time. So those of such a group lie side by side, and datanode_agent/engine/runs.py
finds it without a table of groups. None is always right: then the engine computes the fragment.
"""

from collections.abc import Mapping
from typing import NamedTuple

from datanode_agent.core.deciding import column_of
from groundwork.core.fragments import Json, arguments_of, functions_of

_STEPS_NS = {"second": 10**9, "minute": 60 * 10**9, "hour": 3_600 * 10**9, "day": 86_400 * 10**9}
_FUNCTIONS = ("count", "sum", "min", "max")


class Key(NamedTuple):
    """What rows of a group have in common."""

    column: str
    step_ns: int = 0  # the column is a time, and cut to so many ns; 0: the value itself


class Measure(NamedTuple):
    """What is told of a group."""

    function: str
    column: str  # none where rows are counted


class Grouping(NamedTuple):
    """A fragment's answer: a row for each group, first its keys."""

    keys: tuple[Key, ...]
    measures: tuple[Measure, ...]


def grouping_of(plan: Json, integers: frozenset[str]) -> Grouping | None:
    """What a checked fragment adds up, where `integers` are the columns of whole numbers, by its names for them."""
    [(kind, body)] = plan["relations"][0]["root"]["input"].items()
    if kind != "aggregate" or len(body.get("groupings", [])) != 1 or not _reads_all(body["input"]):
        return None
    functions = functions_of(plan)
    keys = [_key(expression, body["input"], functions) for expression in _expressions(body)]
    measures = [_measure(measure, body["input"], functions, integers) for measure in body.get("measures", [])]
    known_keys, known = [key for key in keys if key], [measure for measure in measures if measure]
    if not keys or len(known_keys) < len(keys) or len(known) < len(measures):
        return None
    return Grouping(tuple(known_keys), tuple(known))


def takes_all(plan: Json) -> bool:
    """Whether every row comes to the last step of a checked fragment."""
    [body] = plan["relations"][0]["root"]["input"].values()
    return _reads_all(body["input"])


def _expressions(aggregate: Json) -> list[Json]:
    [grouping] = aggregate["groupings"]
    found: list[Json] = grouping.get("groupingExpressions") or aggregate.get("groupingExpressions", [])
    return found


def _reads_all(relation: Json) -> bool:
    """Whether no row is left out."""
    [(kind, body)] = relation.items()
    if kind == "read":
        return "filter" not in body and "bestEffortFilter" not in body
    return kind == "project" and _reads_all(body["input"])


def _key(expression: Json, below: Json, functions: Mapping[int, str]) -> Key | None:
    column = column_of(expression, below)
    if column is not None:
        return Key(column)
    function = expression.get("scalarFunction", {})
    name = functions.get(function.get("functionReference", 0)) if function else None
    if name not in ("date_trunc", "date_bin") or len(function["arguments"]) != 2:
        return None
    step, time = arguments_of(function)
    literal, column = step.get("literal", {}), column_of(time, below)
    step_ns = _STEPS_NS.get(literal.get("string", "").lower(), 0) if name == "date_trunc" else _length_ns(literal)
    return Key(column, step_ns) if column and step_ns > 0 else None


def _length_ns(interval: Json) -> int:
    """0: months are not all of one length."""
    told = interval.get("intervalCompound", interval)
    months, days = told.get("intervalYearToMonth", {}), told.get("intervalDayToSecond", {})
    if months.get("years") or months.get("months"):
        return 0
    left, precision = int(days.get("subseconds", 0)), int(days.get("precision", 9))
    seconds = 86_400 * int(days.get("days", 0)) + int(days.get("seconds", 0))
    return seconds * 10**9 + int(left * 10**9 // 10**precision)


def _measure(measure: Json, below: Json, functions: Mapping[int, str], integers: frozenset[str]) -> Measure | None:
    body = measure["measure"]
    name = functions[body.get("functionReference", 0)]
    if name not in _FUNCTIONS or "filter" in measure or body.get("sorts") or len(body["arguments"]) != 1:
        return None
    [argument] = arguments_of(body)
    if "literal" in argument:
        return Measure(name, "") if name == "count" and "null" not in argument["literal"] else None
    column = column_of(argument, below)
    if column is None and "cast" in argument and name in ("sum", "count"):
        # Whole numbers are added up as floating-point ones, so that their mean has no overflow.
        column = column_of(argument["cast"]["input"], below)
        column = column if "fp64" in argument["cast"]["type"] and column in integers else None
    return Measure(name, column) if column else None
