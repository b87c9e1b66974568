"""Random queries within each other have DuckDB's answer or are refused, over the rows and in parts."""

import itertools
import random
import re
from typing import Any

import duckdb
import pyarrow as pa
import pytest

from groundwork.core.arrow import arrow_schema
from metasrv_frontend.core.results import QueryFailed, sent_schema
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from tests.core.frontend.test_query_engine import CPU, ROWS, SECOND_NS, START_NS, query, results_of_parts, scan
from tests.dashboard_queries import DashboardQueries
from tests.nested_queries import NestedQueries
from tests.questions import Answer, plain

QUERIES = 250  # in one test: twice as many took longer than a test may, where workers share slow cores
_SORTED = re.compile(r"ORDER BY [^()]*$")
_FIRST_OR_LAST = re.compile(r"\b(first|last)_value(?=\([\w.]+ ORDER BY)")  # as aggregates
FIELDS: dict[str, list[Any]] = {
    "v": [0.5, 1.0, 2.0, -1.5], "n": [0, 1, 2, 3, -1], "big": [0], "ok": [True, False], "msg": ["a", "b", "x"]
}  # fmt: skip


def few_rows() -> pa.RecordBatch:
    """Few enough for three joins. Nulls and ties are everywhere, also in the tags."""
    chance = random.Random(7)
    times = range(START_NS, START_NS + 6 * SECOND_NS, SECOND_NS)
    keys = chance.sample([*itertools.product(["a", "b", "c", "", None], ["a", "x", None], times)], 30)
    columns = dict(zip(("host", "dc", "ts"), map(list, zip(*keys, strict=True)), strict=True))
    columns |= {name: chance.choices([None, *values], k=len(keys)) for name, values in FIELDS.items()}
    rows = pa.RecordBatch.from_pydict(columns, schema=arrow_schema(CPU.schema))
    return rows.sort_by([(name, "ascending") for name in ("host", "dc", "ts")])


def rows_of(table: pa.Table, sql: str) -> Answer:
    """In their order where the query has one."""
    if not _SORTED.search(sql):
        return plain(table)
    return plain(table.append_column("place", pa.array(range(table.num_rows), pa.int64())))


def for_duckdb(sql: str) -> str:
    """With its names for some functions."""
    return _FIRST_OR_LAST.sub(r"\1", sql).replace("date_bin", "time_bucket")


def answers(sql: str) -> list[Answer]:
    """Over the rows that its plan needs, and in parts where it has those. Raises QueryFailed, Unsupported."""
    engine, asked = QueryEngine(256 << 20), for_the_engine(query(sql))
    needs, split, schema = engine.plan(asked)
    found = [engine.run(asked, {table_id: scan(CPU, need) for table_id, need in needs.items()})]
    if split.parts:
        found.append(engine.run(asked, results_of_parts(asked, needs, split), split))
    assert all(sent_schema(one.schema).equals(sent_schema(schema)) for one in found), sql
    return [rows_of(one, sql) for one in found]


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 8 * QUERIES, QUERIES))
@pytest.mark.parametrize("queries", [NestedQueries, DashboardQueries])
def test_any_nested_query(queries: type[NestedQueries], first: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such queries showed that the engine kept totals which a condition left out, and lost pairs of nulls in joins."""
    monkeypatch.setitem(ROWS, "cpu", few_rows())
    answered, wrong = 0, []
    with duckdb.connect(config={"threads": 1}) as other:
        other.from_arrow(pa.Table.from_batches([ROWS["cpu"]])).create("cpu")
        other.execute("PRAGMA disable_optimizer")  # it would move the condition of a join below a LIMIT
        for seed in range(first, first + QUERIES):
            sql = queries(seed).one()
            try:
                found = answers(sql)
            except (QueryFailed, Unsupported):
                continue
            answered += 1
            right = rows_of(other.sql(for_duckdb(sql)).to_arrow_table(), sql)
            wrong += [(seed, sql)] if any(one != right for one in found) else []
    assert not wrong
    assert answered > 0.9 * QUERIES
