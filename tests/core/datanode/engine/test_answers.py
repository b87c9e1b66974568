"""What a fragment may do at a datanode: look at rows, in memory that has a bound."""

import json

import pyarrow as pa
import pytest
from datafusion import SessionContext
from datafusion.substrait import Plan, Producer

from datanode_agent.engine.answers import NotComputed
from datanode_agent.engine.scanning import answer_of
from groundwork.core.errors import BadInput
from groundwork.core.fragments import ROWS, Json, values_of

NUMBERS = pa.table({"n": range(500_000)})


def plan_of(sql: str, rows: pa.Table = NUMBERS) -> Json:
    """A query of the rows as it travels."""
    session = SessionContext()
    session.register_record_batches(ROWS, [rows.slice(0, 1).to_batches()])
    plan: Json = json.loads(Producer.to_substrait_plan(session.sql(sql).optimized_logical_plan(), session).to_json())
    return plan


def encoded(plan: Json) -> bytes:
    """The fragment."""
    return Plan.from_json(json.dumps(plan)).encode()


def test_results_larger_than_the_rows_are_not_kept() -> None:
    """Many expressions make gigabytes of some megabytes: the rows travel instead, and whoever asked pays."""
    answer = answer_of(
        encoded(plan_of(f"SELECT {', '.join(f'n + {k} AS c{k}' for k in range(40))} FROM rows")), NUMBERS.schema
    )
    with pytest.raises(NotComputed, match="more than"):
        [*answer.take(NUMBERS), *answer.rest()]


@pytest.mark.parametrize("where", ["filter", "bestEffortFilter"])
def test_functions_are_looked_for_everywhere(where: str) -> None:
    """Also where a plan of our own frontends never has one."""
    plan = plan_of("SELECT n FROM rows WHERE repeat('x', n) = 'x'")
    relation = plan["relations"][0]["root"]
    while "filter" not in relation["input"]:
        [relation] = relation["input"].values()
    filtered = relation["input"].pop("filter")
    relation["input"] = filtered["input"]
    relation["input"]["read"][where] = filtered["condition"]
    with pytest.raises(BadInput, match="do not compute"):
        answer_of(encoded(plan), NUMBERS.schema)


@pytest.mark.parametrize(("sql", "values"), [
    ("SELECT sum(n), count(n), max(n) FROM rows", 0),
    ("SELECT sum(abs(n)), avg(n) FROM rows WHERE n > 3", 4),
])  # fmt: skip
def test_only_what_is_made_of_a_row_takes_memory_beside_it(sql: str, values: int) -> None:
    """So many rows are handled at once as their memory allows: fields that are added up as they are take none."""
    assert values_of(plan_of(sql)["relations"]) == values


def test_a_panic_of_the_engine_is_a_refusal() -> None:
    """Else the frontend asks again until its deadline. DataFusion 55 panics at an order that has a column twice."""
    rows = pa.table({"host": ["a", "a"], "n": [1, 2]})
    plan = plan_of("SELECT host, first_value(n ORDER BY n, n DESC) FROM rows GROUP BY host", rows)
    answer = answer_of(encoded(plan), rows.schema)
    with pytest.raises(NotComputed, match="assertion"):
        [*answer.take(rows), *answer.rest()]
