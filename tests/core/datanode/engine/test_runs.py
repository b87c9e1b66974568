"""Rows that lie side by side are added up without the engine, where a question allows it."""

import datetime

import pyarrow as pa
import pytest

from datanode_agent.core.grouping import Grouping, Key, Measure, grouping_of
from datanode_agent.engine.runs import Runs
from tests.core.datanode.engine.test_answers import plan_of

HOUR_NS = 3_600 * 10**9
ROWS = pa.table({
    "host": ["a"] * 6 + [None] * 6,
    "ts": pa.array([*range(6), *range(6)]).cast(pa.timestamp("ns")),
    "v": [1.5, None, 3.0, 0.5, 2.0, -1.0, *[None] * 6],
    "n": [*range(12)],
})  # fmt: skip
HOURS = Key("ts", HOUR_NS)


@pytest.mark.parametrize(
    ("keys", "measures", "told"),
    [
        ("host", "count(*), max(v)", Grouping((Key("host"),), (Measure("count", ""), Measure("max", "v")))),
        (
            "date_trunc('hour', ts)",
            "sum(n), count(v)",
            Grouping((HOURS,), (Measure("sum", "n"), Measure("count", "v"))),
        ),
        ("date_bin(INTERVAL '1 hour', ts)", "min(v)", Grouping((HOURS,), (Measure("min", "v"),))),
        ("host", "sum(CAST(n AS DOUBLE))", Grouping((Key("host"),), (Measure("sum", "n"),))),
        ("host", "sum(CAST(v AS BIGINT))", None),
        ("host", "max(CAST(n AS DOUBLE))", None),
        ("host", "count(*) FILTER (WHERE v > 1)", None),
        ("host", "max(v + 1)", None),
        ("upper(host)", "max(v)", None),
        ("date_bin(INTERVAL '1 month', ts)", "max(v)", None),
        ("date_trunc('month', ts)", "max(v)", None),
    ],
)
def test_what_is_added_up(keys: str, measures: str, told: Grouping | None) -> None:
    """Read off the plan, unless that leaves out rows."""
    assert grouping(f"SELECT {keys}, {measures} FROM rows GROUP BY {keys}") == told
    assert grouping(f"SELECT {keys}, {measures} FROM rows WHERE v > 1 GROUP BY {keys}") is None


def grouping(sql: str) -> Grouping | None:
    """Of a question."""
    plan = plan_of(sql, ROWS)
    relation = plan["relations"][0]["root"]
    while "project" in relation["input"]:  # datanodes get what is below the last names
        relation["input"] = relation["input"]["project"]["input"]
    return grouping_of(plan, frozenset(["n"]))


def test_nulls_are_left_out() -> None:
    """Of a value: a key may be null, and one without any value has none."""
    all_of_v = Grouping((Key("host"), HOURS), tuple(Measure(name, "v") for name in ("sum", "count", "min", "max")))
    number = pa.float64()
    kinds = {
        "h": pa.string(),
        "t": pa.timestamp("ns"),
        "sum": number,
        "count": pa.int64(),
        "min": number,
        "max": number,
    }
    results = pa.schema([pa.field(name, kind) for name, kind in kinds.items()])
    runs = Runs(all_of_v, ROWS.schema, results)
    assert runs.possible
    found = runs.of(ROWS)
    assert found is not None
    zero = datetime.datetime(1970, 1, 1)  # noqa: DTZ001  as columns have it
    expected = [("a", zero, 12.0, 10, -1.0, 3.0), (None, zero, None, 0, None, None)]
    assert list(zip(*(column.to_pylist() for column in runs.joined([found, found]).columns), strict=True)) == expected


def test_a_step_that_no_time_can_have_is_left_to_the_engine() -> None:
    """It overflowed here, and the client waited until its deadline."""
    results = pa.schema([("t", pa.timestamp("ns")), ("count", pa.int64())])
    for step_ns, possible in ((2**63 - 1, True), (2**63, False)):
        assert Runs(Grouping((Key("ts", step_ns),), (Measure("count", ""),)), ROWS.schema, results).possible is possible
