"""Subqueries of many shapes, each in many places: a query is answered as DuckDB answers it, or it is refused."""

import functools
import itertools
from collections import Counter
from collections.abc import Iterator
from typing import Any

import duckdb
import pyarrow as pa
import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql.correlated import PARTS_MAX, with_safe_subqueries
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.scopes import Readable
from metasrv_frontend.core.sql.text import statements
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from metasrv_frontend.query_engine.wire import Query, ViewText

SCHEMA = Schema(1, (
    Column("h", "string", ColumnRole.TAG), Column("ts", "timestamp_ns", ColumnRole.TIME),
    Column("v", "int64", ColumnRole.FIELD), Column("n", "int64", ColumnRole.FIELD),
))  # fmt: skip
ROWS = {
    "t": ("aaabbbcee", [1, 2, 4, 1, 3, 5, 2, 6, 7], [1, 5, 3, 7, None, 2, 5, 0, 2], [1, 1, 2, 2, 2, None, 3, 4, 0]),
    "u": ("aaabbde", [0, 2, 3, 2, 4, 1, 6], [1, 3, 3, 7, 5, 3, 2], [1, 1, 2, 2, None, 4, 0]),
}
TABLES = tuple(Table(number, name, SCHEMA, (), 1) for number, name in enumerate(ROWS, 1))
BATCHES = {
    name: pa.record_batch([list(h), pa.array(ts, pa.timestamp("ns")), v, n], ["h", "ts", "v", "n"])
    for name, (h, ts, v, n) in ROWS.items()
}
VIEWS = (
    ViewText("public", "keys", "SELECT h AS k, v FROM u"), ViewText("public", "again", "SELECT * FROM keys"),
)  # fmt: skip
# The inner table is w, and the outer one t.
CONDITIONS = (
    "w.v > 1", "w.h = t.h", "w.ts < t.ts", "w.h = t.h AND w.ts <= t.ts", "(w.h = t.h OR w.v = t.n)", "t.v > 2",
    "w.n = t.n + 1",
)  # fmt: skip
SOURCES = (
    "u AS w WHERE {0}", "t AS w WHERE {0}", "(SELECT * FROM u AS w WHERE {0}) AS w",
    "u JOIN t AS w ON w.n = u.n AND {0}", "u JOIN t AS w ON w.n = u.n WHERE {0}",
    "u AS w JOIN u ON w.h = u.h WHERE {0} AND u.ts > t.ts AND u.v <> t.n",
    "u LEFT JOIN (SELECT * FROM u AS w WHERE {0}) AS w ON w.n = u.n", "u LEFT JOIN u AS w ON w.v = u.n WHERE {0}",
    "u AS w WHERE EXISTS (SELECT 1 FROM u WHERE u.n = w.n AND {0})",
)  # fmt: skip
SUBQUERIES = (
    "w.v AS x FROM {0}", "w.n AS x FROM {0}", "DISTINCT w.n AS x FROM {0}", "max(w.v) AS x FROM {0}",
    "count(*) AS x FROM {0}", "coalesce(sum(w.v), 0) AS x FROM {0}", "count(*) AS x FROM {0} HAVING count(*) < 2",
    "max(w.v) AS x FROM {0} HAVING max(w.v) > 2", "count(*) AS x FROM {0} GROUP BY w.n",
    "max(w.v) AS x FROM {0} GROUP BY w.h HAVING count(*) > 1", "rank() OVER (ORDER BY w.ts) AS x FROM {0}",
    "w.v AS x FROM {0} ORDER BY 1 DESC NULLS LAST LIMIT 1", "w.v AS x FROM {0} UNION SELECT 2",
    "x FROM (SELECT count(*) AS x FROM {0}) AS y", "count(DISTINCT w.v) AS x FROM {0}",
)  # fmt: skip
CONDITIONS_WITH = (
    "t.v IN ({0})", "t.n NOT IN ({0})", "0 IN ({0})", "3 NOT IN ({0})", "EXISTS ({0})", "NOT EXISTS ({0})",
    "t.v >= ALL ({0})", "t.n <> ALL ({0})", "t.v = ANY ({0})", "t.v >= ({0})", "({0}) IS NULL",
    "(t.h = 'c' OR t.v IN ({0}))", "(t.h = 'c' OR NOT EXISTS ({0}))",
)  # fmt: skip
QUERIES = (
    *(f"SELECT h, ts FROM t WHERE {condition}" for condition in CONDITIONS_WITH),
    "SELECT h, ts, ({0}) AS x FROM t", "SELECT t.h, t.ts, x FROM t, LATERAL ({0}) AS l",
    "SELECT t.h, t.ts, x FROM t LEFT JOIN LATERAL ({0}) AS l ON true",
    "SELECT t.h, t.ts FROM u AS o JOIN t ON o.h = t.h AND NOT EXISTS ({0})",
    "SELECT t.h, t.ts FROM u AS o JOIN t ON o.h = t.h AND t.v >= ALL ({0})",
    "SELECT t.h, t.ts FROM u AS o LEFT JOIN t ON o.h = t.h AND t.v IN ({0})",
)  # fmt: skip


def queries() -> Iterator[str]:
    """Each with each."""
    for query, subquery, source, condition in itertools.product(QUERIES, SUBQUERIES, SOURCES, CONDITIONS):
        yield query.format("SELECT " + subquery.format(source.format(condition)))


@functools.cache
def _duckdb() -> duckdb.DuckDBPyConnection:
    connection = duckdb.connect(config={"threads": 1})
    for name, batch in BATCHES.items():
        connection.from_arrow(pa.Table.from_batches([batch])).create(name)
    for view in VIEWS:
        connection.sql(view.sql).create_view(view.name)
    return connection


def duckdbs_answer(sql: str) -> pa.Table | None:
    """None where a subquery for one value has several rows."""
    with _duckdb().cursor() as connection:
        try:
            return connection.sql(sql).to_arrow_table()
        except duckdb.InvalidInputException:
            return None


def rows(table: pa.Table) -> Counter[tuple[Any, ...]]:
    """In no order."""
    return Counter(zip(*(column.cast(pa.string()).to_pylist() for column in table.columns), strict=True))


def outcome(sql: str) -> str:
    """Right, wrong or refused."""
    try:
        query = for_the_engine(Query(sql, TABLES, Session(), views=VIEWS))
        ours = QueryEngine(1 << 26).run(query, {table.table_id: [[BATCHES[table.name]]] for table in TABLES})
    except (Unsupported, QueryFailed):
        return "refused"
    theirs = duckdbs_answer(sql)
    return "right" if theirs is not None and rows(ours) == rows(theirs) else "wrong"


@pytest.mark.parametrize("one_of", [199, pytest.param(1, marks=[pytest.mark.long, pytest.mark.timeout(1_200)])])
def test_none_is_answered_wrongly(one_of: int) -> None:
    """The engine by itself gets some of them wrong. To refuse all would be no cure."""
    found = {sql: outcome(sql) for sql in itertools.islice(queries(), 0, None, one_of)}
    assert [sql for sql, how in found.items() if how == "wrong"] == []
    assert Counter(found.values())["right"] > len(found) / 10


@pytest.mark.parametrize(
    "condition",
    [
        "ts = (SELECT max(ts) FROM t AS w WHERE w.h = t.h)",
        "ts IN (SELECT max(ts) FROM t AS w WHERE w.h = t.h)",
        "v > (SELECT avg(v) FROM t AS w WHERE w.h = t.h)",
        "v >= ALL (SELECT w.v AS v FROM t AS w WHERE w.h = t.h)",
        "v = ANY (SELECT n + 1 AS k FROM t GROUP BY k)",
        "NOT EXISTS (SELECT 1 FROM t AS w WHERE w.h = t.h AND w.ts > t.ts)",
        "h NOT IN (SELECT h FROM u)",
        "v IN (SELECT drop + insert FROM u AS x (alter, rollback, drop, insert) WHERE (alter > '') ORDER BY rollback)",
        "v NOT IN (SELECT v FROM again) AND v < (SELECT max(v) FROM again WHERE k = h)",
        "v NOT IN (SELECT v FROM generate_series(1, 3) AS x (v))",
        "v NOT IN (SELECT x.v FROM (SELECT * EXCLUDE (n) FROM u) AS x)",
        "[v] @> [1] AND h <> '(select' UNION ALL (SELECT h, ts FROM (SELECT * FROM u) AS x)",
        "v NOT IN (WITH u AS (SELECT v AS k FROM u WHERE n > 1) SELECT k FROM u)",
        "v IN (SELECT n AS V FROM (SELECT n FROM u) AS x GROUP BY n ORDER BY v)",
        "v NOT IN (SELECT v FROM (SELECT (v) FROM u) AS x)",
        "v NOT IN (SELECT v FROM (SELECT * FROM (SELECT * FROM u) AS y) AS x)",
        "v NOT IN (SELECT n FROM (VALUES (1), (2)) AS x (n))",
        "v NOT IN (WITH RECURSIVE r (n) AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r WHERE n < 3) SELECT n FROM r)",
        "v = ANY (SELECT DISTINCT ON (k) v AS k FROM u)",
        "EXISTS ((SELECT v FROM u)) AND v = (SELECT 5 UNION (SELECT 5))",
        "EXISTS (SELECT 1 FROM (SELECT h AS k, rank() OVER (ORDER BY ts) AS r FROM u) AS y WHERE k = h AND r = 1)",
        "v IN (SELECT count(*) FROM (SELECT h FROM u WHERE v > 1) AS y GROUP BY h)",
        "ts > (SELECT ts FROM u ORDER BY ts LIMIT 1 OFFSET 2) AND h > (SELECT h FROM u WHERE v = 1)",
        "(SELECT v > 0 FROM u WHERE v = 7) AND array_has((SELECT [v, 2] FROM u WHERE v = 7), v)",
        "ts - (SELECT INTERVAL '1 day') < ts AND v = (SELECT NULL) IS NULL",
        "(SELECT c FROM (SELECT h, count(*) AS c FROM u GROUP BY h) AS y WHERE h = 'z') IS NULL",
        "(SELECT count(*) OVER () FROM u WHERE v > 100) IS NULL",
        "(SELECT 1 FROM u WHERE v > 100) + 1 IS NULL",
        "(SELECT count(*) FROM u WHERE u.h = t.h GROUP BY u.h) IS NULL",
        "coalesce((SELECT count(*) FROM u WHERE u.h = t.h GROUP BY u.h), 5) = 5",
        "(SELECT 1 FROM u WHERE v > 100) IN (1, 2) IS NULL",
    ],
)
def test_what_people_often_write_is_answered(condition: str) -> None:
    """The last row of each host, rows without a partner, and a value of no row."""
    assert outcome(f"SELECT h, ts FROM t WHERE {condition}") == "right"


@pytest.mark.parametrize(
    ("condition", "why"),
    [
        ("v IN (SELECT rank() OVER (ORDER BY ts) FROM u WHERE u.h = t.h)", "has a window"),
        ("v IN (SELECT rank() OVER (ORDER BY at) FROM (SELECT h AS k, ts AS at FROM u) AS y WHERE k = h)", "a window"),
        ("EXISTS (SELECT 1 FROM u JOIN t AS w ON w.n = u.n AND w.h = t.h WHERE u.h = 'd')", "in or below ON"),
        ("EXISTS (SELECT 1 FROM u LEFT JOIN (SELECT * FROM u WHERE h = t.h) AS w ON w.n = u.n)", "an outer join"),
        ("EXISTS (SELECT 1 FROM u, u AS w WHERE u.ts < t.ts AND w.ts > t.ts)", "two columns named ts"),
        ("v IN (SELECT u.v FROM u JOIN u AS w ON w.h = u.h WHERE w.v > t.v)", "two columns named v"),
        ("n NOT IN (SELECT n FROM u WHERE u.ts > t.ts)", "behind NOT IN"),
        ("0 IN (SELECT count(*) FROM (VALUES ('a')) AS x (k) WHERE k = h)", "an aggregate"),
        ("0 IN (SELECT count(*) FROM (SELECT h AS k FROM u UNION SELECT 'z') AS x WHERE k = h)", "an aggregate"),
        ("0 IN (WITH y AS (SELECT h AS k FROM u) SELECT count(*) FROM (SELECT * FROM y) x WHERE k = h)", "aggregate"),
        ("3 NOT IN (SELECT n FROM u)", "a constant before NOT IN"),
        ("0 IN (SELECT count(*) FROM u WHERE u.h = t.h)", "an aggregate in this place"),
        ("EXISTS (SELECT 1 FROM u WHERE u.h = t.h HAVING count(*) < 2)", "an aggregate in this place"),
        ("2 IN (SELECT count(*) FROM u WHERE u.ts < t.ts GROUP BY h)", "other than by ="),
        ("h IN (SELECT u.h FROM u JOIN u AS w ON u.v >= ALL (SELECT v FROM u))", "of a subquery in ON"),
        ("v IN (SELECT (SELECT sum(1) OVER w WINDOW w AS ()) FROM u WINDOW w AS (ORDER BY v))", "has WINDOW itself"),
    ],
)
def test_a_refusal_says_what_is_in_the_way(condition: str, why: str) -> None:
    """P1: as the condition of a DELETE, such a subquery removed rows that it did not name."""
    with pytest.raises(Unsupported, match=f"{why}.* is not supported: write"):
        for_the_engine(Query(f"SELECT h, ts FROM t WHERE {condition}", TABLES, Session()))


@pytest.mark.parametrize(
    "source",
    [
        "again WHERE k = h",
        "unnest([1, 2]) AS x (k) WHERE k = v",
        "u AS x (a, b, c, d) WHERE a = h",
        "(SELECT * EXCLUDE (v) FROM u) AS x WHERE n = v",
        "(SELECT keys.* FROM keys, u) AS x WHERE k = h",
        "((SELECT h AS k FROM u) UNION (SELECT h FROM u)) AS x WHERE k = h",
        "keys AS t WHERE k = t.h",
        "(SELECT v AS k, h FROM u) AS x LEFT SEMI JOIN t AS y ON y.h = x.h WHERE k = n",
        "(WITH u AS (SELECT h AS k FROM u) SELECT * FROM u) AS x WHERE k = h",
        "u WHERE u.h = t.h AND [u.v] @> [1]",
        f"u WHERE u.h = t.h AND {'(' * 42}true{')' * 42}",
    ],
)
def test_no_outer_column_is_overlooked(source: str) -> None:
    """P1: also beside a source whose columns are not plain to see, and where only the engine can parse the query."""
    sql = f"SELECT h FROM t WHERE 0 IN (SELECT count(*) FROM {source})"
    with pytest.raises(Unsupported):  # by the frontend: the engine refuses these too, but not all of their kind
        for_the_engine(Query(sql, TABLES, Session(), views=VIEWS))


def test_a_table_of_another_database_hides_no_outer_one() -> None:
    """Both have one name, and the same columns."""
    sql = "SELECT h FROM public.t WHERE 0 IN (SELECT count(*) FROM lab.t WHERE lab.t.h = public.t.h)"
    with pytest.raises(Unsupported, match="names the outer column"):
        with_safe_subqueries(sql, Readable([*TABLES, Table(3, "t", SCHEMA, database="lab")]))


def test_a_comment_hides_no_subquery() -> None:
    """It passed for one that stands for a table."""
    assert outcome("SELECT h FROM t WHERE 0 IN -- from\n(SELECT count(*) FROM u WHERE u.h = t.h)") == "refused"


@pytest.mark.parametrize("condition", ["v = (SELECT 1) OR ", "u.h = t.h AND "])
def test_what_is_looked_at_has_a_limit(condition: str) -> None:
    """The time would grow with the square of their number."""
    sql = f"SELECT h FROM t WHERE EXISTS (SELECT 1 FROM u WHERE {condition * (PARTS_MAX + 1)} true)"
    with pytest.raises(Unsupported, match="split it"):
        with_safe_subqueries(sql, Readable(TABLES))


@pytest.mark.parametrize(
    ("options", "runs"),
    [("", False), ("ANALYZE", True), ("(ANALYZE)", True), ("(VERBOSE, ANALYZE on)", True), ("(ANALYZE false)", False)],
)
def test_the_options_of_explain_are_no_part_of_its_query(options: str, runs: bool) -> None:
    """It explains the query that would run without it, also where both are in brackets."""
    sql = "(SELECT h FROM t WHERE v >= ALL (SELECT v FROM t))"
    alone, explained = (for_the_engine(Query(one, TABLES, Session())) for one in (sql, f"EXPLAIN {options} {sql}"))
    assert explained.sql == f"EXPLAIN {options} {alone.sql}"
    assert statements(explained.sql)[0].analyzes == runs
