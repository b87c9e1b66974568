"""A fragment: the part of a query's plan that each datanode runs over its own region, so that answers travel, not rows.

It is a Substrait plan in its JSON form: a chain of relations over one table, ROWS. Behind that name is the zone of its
times, where it is not UTC. What may be in a fragment costs no more than
to look at each row once or twice, whatever the values are, or for patterns a bounded number of times. No function of
text makes it much longer. Frontends cut it out of a plan (metasrv_frontend/core/cutting.py), and datanodes take nothing
else.
"""

import math
from collections.abc import Iterable
from typing import Any

from groundwork.core.errors import BadInput
from groundwork.core.patterns import steps_of_pattern

Json = dict[str, Any]
# The number is DataFusion's major release. Another one may misread a plan, as 55 would take the ILIKE of 56 for LIKE.
# So a datanode with another engine refuses the table, and sends its rows.
ROWS = "rows_56"
FRAGMENT_BYTES_MAX = 64 << 10  # about a thousand expressions; the more it has, the fewer rows it is given at once
LITERAL_BYTES_MAX = 1 << 10  # of one value in it: each row may get it, and functions then look at all of it
REPEATS_MAX = 8  # columns that it has once more under another name: a sort copies each of them, all rows at once
_CONDITIONS = ("condition", "filter", "bestEffortFilter", "countExpr", "offsetExpr")
SCALARS = frozenset((
    "equal", "not_equal", "lt", "lte", "gt", "gte", "and", "or", "not", "is_null", "is_not_null", "is_true", "is_false",
    "is_distinct_from", "is_not_distinct_from", "add", "subtract", "multiply", "divide", "modulus", "negate", "abs",
    "round", "floor", "ceil", "lower", "upper", "nullif", "date_trunc", "date_bin", "date_part",
    "sqrt", "power", "exp", "ln", "log10", "log2", "signum", "trunc", "is_nan", "character_length",
    "substring", "left", "right", "split_part", "starts_with", "ends_with", "contains", "reverse",
))  # fmt: skip
# What these cost for a byte of text depends on their second argument, so that must be written in the plan.
MATCHES = frozenset(("regex_match", "regex_not_match", "regex_imatch", "regex_not_imatch"))
LIKES = frozenset(("like",))  # ILIKE is the same function with an option
TRIMS = frozenset(("btrim", "ltrim", "rtrim"))
SEARCHES = frozenset(("strpos",))  # it compares all of its second argument at each byte
STEPS_MAX = 256  # of one of them (groundwork/core/patterns.py); a character of LIKE is a step
FRAGMENT_STEPS_MAX = 4 * STEPS_MAX  # of all together; a plan has the keys of its groups twice
_WALKS = TRIMS | {  # through a text, character by character
    "lower", "upper", "reverse", "substring", "left", "right", "split_part", "contains",
}  # fmt: skip
WALK_STEPS, LOOK_STEPS = 2, 1 / 8  # for a byte: of one of these, and of whatever else is done with a value
_LOOKS = frozenset(("selection", "cast", "then", "measure", "scalarFunction"))
AGGREGATES = frozenset(("count", "sum", "min", "max", "first_value", "last_value", "var_pop"))
_FIXED = "'fixedBinary':"  # no column has this type, of which each value takes as many bytes as it says, even a null
_MADE = frozenset(("literal", "cast", "singularOrList", "ifThen", "scalarFunction"))


def functions_of(plan: Json) -> dict[int, str]:
    """The names of a plan's functions, by the numbers that its expressions use."""
    declared = (extension.get("extensionFunction", {}) for extension in plan.get("extensions", []))
    return {told.get("functionAnchor", 0): told["name"] for told in declared if "name" in told}


def is_plain(expression: Json, functions: dict[int, str]) -> bool:
    """Whether a fragment may have it."""
    [(kind, body)] = expression.items()
    if kind == "literal":
        return _FIXED not in str(body)
    if kind == "selection":
        return "directReference" in body and "rootReference" in body
    if kind == "cast":
        return _FIXED not in str(body["type"]) and is_plain(body["input"], functions)
    if kind == "singularOrList":
        return all_plain([body["value"], *body["options"]], functions)
    if kind == "ifThen":
        cases = [case[part] for case in body["ifs"] for part in ("if", "then")]
        return all_plain([*cases, *([body["else"]] if "else" in body else [])], functions)
    known = kind == "scalarFunction" and _steps(body, functions) <= STEPS_MAX
    return known and all_plain(arguments_of(body), functions)


def _steps(function: Json, functions: dict[int, str]) -> float:
    """What it costs for a byte of text, beside a look at it; infinite where datanodes do not compute it."""
    name, arguments = functions[function.get("functionReference", 0)], arguments_of(function)
    if name in SCALARS or (name in TRIMS and len(arguments) == 1):
        return 0
    written = arguments[1].get("literal", {}).get("string") if len(arguments) == 2 else None
    if written is None:
        return math.inf
    if name in MATCHES:
        return steps_of_pattern(written)
    return len(written) if name in TRIMS | LIKES | SEARCHES else math.inf


def _all_steps(plan: Any, functions: dict[int, str]) -> float:
    """Of all functions in a plan, or in a part of one."""
    if isinstance(plan, dict):
        own = _steps(plan["scalarFunction"], functions) if "scalarFunction" in plan else 0
        return own + _all_steps([*plan.values()], functions)
    return sum(_all_steps(part, functions) for part in plan) if isinstance(plan, list) else 0


def all_plain(expressions: Iterable[Json], functions: dict[int, str]) -> bool:
    """Whether each of them is."""
    return all(is_plain(expression, functions) for expression in expressions)


def arguments_of(function: Json) -> list[Json]:
    """What a function is applied to."""
    return [argument["value"] for argument in function.get("arguments", [])]


def expressions_of(relation: Json) -> list[Json]:
    """All that a relation computes for each row, its aggregates' arguments included."""
    measures = [measure["measure"] for measure in relation.get("measures", [])]
    groupings = [relation, *relation.get("groupings", [])]
    return [
        *(relation[name] for name in _CONDITIONS if name in relation),
        *relation.get("expressions", []),
        *(key["expr"] for of in [relation, *measures] for key in of.get("sorts", [])),
        *(argument for measure in measures for argument in arguments_of(measure)),
        *(measure["filter"] for measure in relation.get("measures", []) if "filter" in measure),
        *(expression for grouping in groupings for expression in grouping.get("groupingExpressions", [])),
    ]


def values_of(plan: Any) -> int:
    """How many values a plan, or a part of one, makes of each row on the way to its answer."""
    if isinstance(plan, dict):
        return sum((name in _MADE) + values_of(part) for name, part in plan.items())
    return sum(map(values_of, plan)) if isinstance(plan, list) else 0


def uses_of(plan: Any) -> int:
    """How often a plan, or a part of one, names a column."""
    if isinstance(plan, dict):
        return ("selection" in plan) + uses_of([*plan.values()])
    return sum(map(uses_of, plan)) if isinstance(plan, list) else 0


def work_of(plan: Any, functions: dict[int, str]) -> float:
    """At most so many steps (groundwork/core/patterns.py) for a byte of a row: of a plan, or of a part of one."""
    if not isinstance(plan, dict):
        return sum(work_of(part, functions) for part in plan) if isinstance(plan, list) else 0
    own = LOOK_STEPS * len(_LOOKS & plan.keys())
    if call := plan.get("scalarFunction"):
        walks = functions[call.get("functionReference", 0)] in _WALKS or "options" in call
        own += _steps(call, functions) + WALK_STEPS * walks
    options = plan.get("singularOrList", {}).get("options", [])
    if not all("literal" in option for option in options):  # otherwise they are looked up
        own += LOOK_STEPS * len(options)
    return own + work_of([*plan.values()], functions)


def literal_bytes(plan: Any, functions: dict[int, str]) -> int:
    """Of the longest value in a plan, or in a part of one, that each row may get. No row gets a pattern."""
    if isinstance(plan, dict):
        if "literal" in plan:
            return len(str(plan["literal"]).encode())
        call = plan.get("scalarFunction")
        matches = call is not None and functions[call.get("functionReference", 0)] in MATCHES
        plan = arguments_of(plan["scalarFunction"])[:1] if matches else [*plan.values()]
    return max((literal_bytes(part, functions) for part in plan), default=0) if isinstance(plan, list) else 0


def read_below(relation: Json) -> Json:
    """What a chain of relations reads."""
    [(kind, body)] = relation.items()
    return body if kind == "read" else read_below(body["input"])


def take_zone(plan: Json) -> str:
    """Take the zone out of a checked fragment; none: UTC."""
    names: list[str] = read_below(plan["relations"][0]["root"]["input"])["namedTable"]["names"]
    return names.pop() if len(names) > 1 else ""


def check_fragment(plan: Json) -> bool:
    """Whether it only counts rows, without a look at them. Raises BadInput for a plan that no datanode runs."""
    functions = functions_of(plan)
    try:
        [relation] = plan["relations"]
        kind, body, repeats = "root", relation["root"], 0
        while kind != "read":
            [(kind, body)] = body["input"].items()
            if kind not in ("read", "filter", "project", "sort", "fetch", "aggregate"):
                raise BadInput("fragment", f"a relation of kind {kind} does not belong to one region")
            aggregates = {functions[m["measure"].get("functionReference", 0)] for m in body.get("measures", [])}
            if not aggregates <= AGGREGATES or not all_plain(expressions_of(body), functions):
                raise BadInput("fragment", "it has a function that datanodes do not compute")
            columns = [str(one) for one in body.get("expressions", []) if "selection" in one]
            repeats += len(columns) - len(set(columns))
        if repeats > REPEATS_MAX:
            raise BadInput("fragment", f"it repeats columns more than {REPEATS_MAX} times")
        if _all_steps(relation, functions) > FRAGMENT_STEPS_MAX:
            raise BadInput("fragment", "its patterns together may take too long")
        if literal_bytes(relation, functions) > LITERAL_BYTES_MAX:
            raise BadInput("fragment", f"it has a value of more than about {LITERAL_BYTES_MAX:,} bytes")
        name, *zone = body["namedTable"]["names"]
        if name != ROWS or len(zone) > 1:
            raise BadInput("fragment", f"it reads another table than {ROWS!r}, as a plan of another release does")
        return "projection" in body and not body["projection"]["select"].get("structItems")
    except (KeyError, TypeError, ValueError) as error:
        raise BadInput("fragment", f"it is no plan that datanodes know: {error!r}") from error
