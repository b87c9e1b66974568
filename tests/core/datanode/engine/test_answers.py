"""What a fragment may do at a datanode: look at rows, in memory that has a bound."""

import itertools
import json
import re
import weakref
from importlib.metadata import version

import numpy as np
import pyarrow as pa
import pytest
from datafusion import SessionContext
from datafusion.substrait import Plan, Producer

from datanode_agent.engine.answers import POOL_BYTES, NotComputed
from datanode_agent.engine.computing import RUN_STEPS
from datanode_agent.engine.scanning import answer_of
from groundwork.core.errors import BadInput
from groundwork.core.fragments import ROWS, Json, read_below, values_of

NUMBERS = pa.table({"n": range(500_000)})


def plan_of(sql: str, rows: pa.Table = NUMBERS) -> Json:
    """A query of the rows as it travels."""
    session = SessionContext()
    session.register_record_batches(ROWS, [[pa.RecordBatch.from_pylist([], rows.schema)]])
    frame = session.sql(re.sub(r"\brows\b", ROWS, sql))
    plan: Json = json.loads(Producer.to_substrait_plan(frame.optimized_logical_plan(), session).to_json())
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


def test_rows_are_not_kept_behind_their_run() -> None:
    """A scan may wait for its next turn then, and no budget counts what it holds meanwhile."""
    answer = answer_of(encoded(plan_of("SELECT max(n * n) FROM rows")), NUMBERS.schema)
    values = np.arange(100_000)
    kept = weakref.ref(values)
    assert [*answer.take(pa.table({"n": values})), *answer.rest()]
    del values
    assert kept() is None


@pytest.mark.parametrize(("text", "size"), [("repeat('x', 1000)", 1), ("host", 1_000)])
def test_long_values_are_computed_of_few_rows_at_once(text: str, size: int) -> None:
    """Each row may get a text that is there once, in the plan or in a dictionary. A filter joins no batches again."""
    rows = pa.table({"n": range(4_000), "host": pa.array(["x" * size]).dictionary_encode().take([0] * 4_000)})
    plain = pa.schema({"n": pa.int64(), "host": pa.string()}).empty_table()
    made = ", ".join(f"starts_with(CASE WHEN n > {k} THEN {text} END, CAST(n AS TEXT)) AS c{k}" for k in range(20))
    answer = answer_of(encoded(plan_of(f"SELECT host IS NULL, {made} FROM rows WHERE n <> 7", plain)), plain.schema)
    batches = [pa.ipc.read_record_batch(pa.py_buffer(m), answer.schema) for m in [*answer.take(rows), *answer.rest()]]
    assert sum(map(len, batches)) == 3_999
    assert max(map(len, batches)) * 20 * 1_000 <= POOL_BYTES
    with pytest.raises(BadInput, match="a value of more than"):  # it would take minutes for a million rows
        answer_of(encoded(plan_of("SELECT CASE WHEN n > 0 THEN repeat('x', 2000) END FROM rows")), NUMBERS.schema)


@pytest.mark.parametrize(("text", "size"), [("repeat('x', 1000)", 1), ("host", 1_000)])
def test_what_computes_much_runs_over_few_rows(text: str, size: int) -> None:
    """Nothing interrupts a run, and over 8 MB of rows one took minutes."""
    rows = pa.table({"n": range(100_000), "host": pa.array(["x" * size]).dictionary_encode().take([0] * 100_000)})
    plain = pa.schema({"n": pa.int64(), "host": pa.string()}).empty_table()
    sql = f"SELECT max(host), count(CASE WHEN n >= 0 THEN {text} END ~ 'a.{{200}}b') FROM rows"
    answer = answer_of(encoded(plan_of(sql, plain)), plain.schema)
    portions = answer.portions(rows)
    assert sum(map(len, portions)) == len(rows)
    assert max(map(len, portions)) * 1_000 * 200 <= RUN_STEPS
    assert answer.take(portions[0]), "it does not wait for more"
    with pytest.raises(NotComputed, match="too long for a row"):
        answer.take(pa.table({"n": [0], "host": ["x" * (2 << 20)]}))


def test_one_long_text_makes_no_batch_of_each_row() -> None:
    """Each batch takes its time for each expression, however few rows it has."""
    rows = pa.table({"n": range(2_000), "s": ["x" * (3 << 20), *[""] * 1_999]})
    made = ", ".join(f"max(n + {k})" for k in range(1, 6))
    answer = answer_of(encoded(plan_of(f"SELECT count(s), {made} FROM rows", rows)), rows.schema)
    with pytest.raises(NotComputed, match="rows at a time"):
        [*answer.take(rows.set_column(1, "s", rows["s"].dictionary_encode())), *answer.rest()]


def test_a_column_that_is_named_many_times_is_copied_as_often() -> None:
    """By sorts and by groups, before the engine counts that."""
    rows = pa.table({"s": ["x" * (3 << 20)], **{name: [1] for name in "abcde"}})
    with pytest.raises(BadInput, match="repeats columns"):
        answer_of(encoded(plan_of(f"SELECT {', '.join(f's AS s{k}' for k in range(10))} FROM rows", rows)), rows.schema)
    firsts = ", ".join(f"first_value(s ORDER BY {', '.join(order)})" for order in itertools.permutations("abcde", 2))
    answer = answer_of(encoded(plan_of(f"SELECT {firsts} FROM rows", rows)), rows.schema)
    with pytest.raises(NotComputed, match="values of a row"):
        [*answer.take(rows), *answer.rest()]


@pytest.mark.parametrize("value", ["NULL", "arrow_cast(CAST(n AS TEXT), 'Binary')"])
def test_no_type_says_how_long_its_values_are(value: str) -> None:
    """Even a null of such a type takes that many bytes, in each row."""
    plan = plan_of(f"SELECT n, arrow_cast({value}, 'FixedSizeBinary(1000)') FROM rows")
    with pytest.raises(BadInput, match="do not compute"):
        answer_of(encoded(plan), NUMBERS.schema)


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


def test_a_plan_of_another_engine_is_refused() -> None:
    """It may mean something else here. Release 0.5 calls the table `rows`, and takes no other name."""
    assert f"rows_{version('datafusion').partition('.')[0]}" == ROWS
    plan = plan_of("SELECT max(n) FROM rows")
    read_below(plan["relations"][0]["root"]["input"])["namedTable"]["names"] = ["rows"]
    with pytest.raises(BadInput, match="another release"):
        answer_of(encoded(plan), NUMBERS.schema)
