"""Queries that the engine by itself answers otherwise than PostgreSQL. What is expected here, PostgreSQL 15 answers."""

from typing import Any

import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.postgres.parameters import bound, literal
from metasrv_frontend.core.postgres.rows import TEXT, title
from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql.column_names import with_unique_names
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.meanings import with_usual_meanings
from metasrv_frontend.core.sql.spellings import with_engine_names
from metasrv_frontend.core.sql.text import statements
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from metasrv_frontend.query_engine.wire import Query
from tests.core.frontend.test_query_engine import ask, query

DAYS = Table(
    1, "t", Schema(1, (Column("ts", "timestamp_ns", ColumnRole.TIME), Column("d", "date", ColumnRole.FIELD))), (), 1
)
GAP = "(SELECT TIMESTAMP '2024-01-03 00:00:00.5' - TIMESTAMP '2024-01-01' AS gap) AS t"
Z, A = "(SELECT 1 AS k, 2 AS x) AS z", "(SELECT 3 AS k, 4 AS y) AS a"
SORTED = "(SELECT * FROM (VALUES (1), (3), (2)) AS v (n) ORDER BY n DESC) AS t"


def first_row(sql: str) -> list[Any]:
    """Of a query as the frontend gives it to the engine."""
    text = with_usual_meanings(with_engine_names(statements(sql)[0]), [DAYS])
    return [column[0].as_py() for column in QueryEngine(1 << 26).run(query(text), {}).columns]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (f"SELECT gap > INTERVAL '1 day', '3 days'::interval <= gap FROM {GAP}", [True, False]),
        (f"SELECT gap NOT BETWEEN INTERVAL '1' DAY AND INTERVAL '1 month' FROM {GAP}", [False]),
        ("SELECT INTERVAL '1 day' = INTERVAL '24 hours'", [True]),
        ("SELECT '60' AS interval, extract(epoch FROM CAST('60' AS interval)) AS b", ["60", 60]),
        ("SELECT true AND CASE WHEN 1 IS NULL IS DISTINCT FROM true THEN true END", [True]),
        ("SELECT true IS DISTINCT FROM true AND 'b' ~ 'a', NULL = true IS NOT DISTINCT FROM NULL", [False, True]),
        ("SELECT 2 > 1 IS DISTINCT FROM true, 1 = 2 /*! OR true */ AND true AS b", [False, False]),
        (f"SELECT gap > INTERVAL '1 day' IS NOT TRUE FROM {GAP}", [False]),
        ("SELECT extract(epoch FROM '100'::interval), extract(epoch FROM (-INTERVAL '1 day 1 hour'))", [100, -90_000]),
        (r"SELECT E'a\'\t\x41', $$a ~ 'b'$$, $t$ first(a, b) $t$", ["a'\tA", "a ~ 'b'", " first(a, b) "]),
        ("SELECT to_char(TIMESTAMP '2024-07-03', 'YYYY-MM'::text)", ["2024-07"]),
        ("SELECT extract(day FROM time_bucket(INTERVAL '0 months 7 days', TIMESTAMP '2024-07-03'))", [1]),
        ("SELECT extract(day FROM time_bucket('1y', TIMESTAMP '2024-07-03'))", [1]),
        (f"SELECT extract(epoch FROM gap) AS a, date_part('epoch', gap) AS b FROM {GAP}", [172_800.5] * 2),
        (f"SELECT extract(epoch FROM ts) FROM {GAP.replace('gap', 'ts')}", [172_800.5]),
        ("SELECT extract(hour FROM current_date - INTERVAL '1 day' + INTERVAL '8 hours')", [8]),
        ("SELECT extract(minute FROM d + INTERVAL '5' MINUTE) FROM (SELECT DATE '2024-01-01' AS d) AS t", [5]),
        ("SELECT extract(hour FROM '2024-01-01'::date - '1h'::interval)", [23]),
        (f"SELECT * FROM {Z} LEFT JOIN {A} USING (k)", [1, 2, None]),
        (f"SELECT coalesce(z.k, a.k) AS k FROM {Z} FULL JOIN {A} USING (k) ORDER BY k DESC", [3]),
        (f"SELECT n FROM {SORTED} LIMIT 1", [3]),
        ("SELECT extract(epoch FROM INTERVAL '01:30'), extract(epoch FROM '-00:00:01.25'::interval)", [5_400, -1.25]),
        ("SELECT extract(epoch FROM CAST('-1 days +02:00:01' AS interval)), '12:30'", [-79_199, "12:30"]),
        ("SELECT extract(minute FROM time_bucket('00:15:00', TIMESTAMP '2024-07-03 00:20:00'))", [15]),
        ("SELECT sum(g), max(day) FROM generate_series(1, 3) g, generate_series(4, 4) AS day", [6, 4]),
        ("SELECT max(g.value) FROM generate_series(1, 3) g", [3]),
        ("SELECT 1 IS DISTINCT FROM 2 AS b, generate_series(1, 2) g ORDER BY g", [True, [1, 2]]),
        ("SELECT g, m.value FROM generate_series(1, 1) g, (SELECT 2 AS value) m", [1, 2]),
        ("SELECT max(value) FROM (SELECT * FROM generate_series(1, 3) g) AS t", [3]),
        ("SELECT count(d) FROM generate_series(DATE '2024-01-01', '2024-01-03', '1 day') d", [3]),
        ("SELECT cardinality(generate_series(DATE '2024-01-01', '2024-01-03', INTERVAL '1 day'))", [3]),
        ("SELECT count(t) FROM generate_series(now() - INTERVAL '1 hour', now(), '00:30:00') t", [3]),
        (
            "WITH totals AS (SELECT 1 AS prewhere, 'with (' AS sample) SELECT t.prewhere, sample FROM totals t",
            [1, "with ("],
        ),
        (
            f"WITH cube (n) AS (SELECT sum(n) FROM {SORTED} GROUP BY GROUPING SETS ((n), ())) SELECT max(n) FROM cube",
            [6],
        ),
        (f"SELECT sum(n) OVER w, sum(n) OVER (ORDER BY n) AS b FROM {SORTED} WINDOW w AS () ORDER BY n", [6, 1]),
        (f"SELECT n FROM {SORTED} WHERE n < 3", [2]),
        ("""SELECT to_char(DATE '2024-05-01', 'YYYY-"Q"Q "day" FMDD')""", ["2024-Q2 day 1"]),
    ],
)
def test_the_answer_is_that_of_postgresql(sql: str, expected: list[Any]) -> None:
    """Lengths of time, days with hours, the present in a zone, outer joins by names, and the order of a subquery."""
    assert first_row(sql) == expected


@pytest.mark.parametrize(
    ("ends", "count"),
    [
        ("'2024-03-31', '2024-03-31 04:00:00'", 4),  # the clocks skip an hour
        ("'2024-03-31'::timestamptz, '2024-03-31 04:00:00'", 4),
        ("'2024-03-31'::timestamp, '2024-03-31 04:00:00'", 5),
        ("'2024-03-31', TIMESTAMP WITH TIME ZONE '2024-03-31 04:00:00'", 4),
        ("'2024-01-01T00:00:00+02', '2024-01-01T00:00:00Z'", 3),
    ],
)
def test_both_ends_of_a_series_are_in_one_zone(ends: str, count: int) -> None:
    text = with_engine_names(statements(f"SELECT t FROM generate_series({ends}, '1 hour') t")[0])
    assert ask(text, Session(zone="Europe/Berlin")).num_rows == count


def test_the_epoch_of_a_stored_time_costs_no_more() -> None:
    """So Grafana asks. A dash in a text is no difference."""
    sql = "SELECT floor(extract(epoch FROM ts) / 60) * 60 AS ts, count(*) FROM t WHERE 'web-a' > '' GROUP BY 1"
    assert with_usual_meanings(sql, [DAYS]) == sql


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT 2 ^ 3",
        "SELECT 'abc' NOT SIMILAR TO 'a%'",
        "SELECT count(*) FROM cpu TABLESAMPLE BERNOULLI (1)",
        "SELECT host, sum(v) FROM cpu GROUP BY host WITH ROLLUP",
        "SELECT * FROM (SELECT host, sum(v) FROM cpu GROUP BY host with totals) AS t",
        "SELECT host, sum(v) FROM cpu GROUP BY host GROUPING SETS ((host), ())",
        "SELECT * FROM generate_series(5, 6) WITH ORDINALITY",
        "SELECT * FROM generate_series(5, 6) WITH ORDINALITY AS g",
        "SELECT * FROM cpu WITH (ttl = '1d')",
        "SELECT * FROM cpu PREWHERE host = 'a'",
        "SELECT * FROM cpu PARTITION (p0)",
        "SELECT * FROM cpu SAMPLE 0.1",
        "SELECT * FROM cpu START WITH v = 1 CONNECT BY v = 1",
        "SELECT * ILIKE 'v%' FROM cpu",
        "SELECT n FROM cpu EXCEPT ALL SELECT 1",
        "SELECT n FROM cpu INTERSECT ALL SELECT 1",
        f"SELECT k FROM {Z} FULL JOIN {A} USING (k)",
        f"SELECT y FROM {Z} RIGHT JOIN {A} USING (k) ORDER BY k",
        f"SELECT * FROM {Z} RIGHT JOIN {A} USING (k)",
        f"SELECT * FROM {Z} NATURAL LEFT JOIN {A}",
        "SELECT to_char(now(), 'WW')",
        "SELECT sum(v) OVER (w ORDER BY ts) FROM cpu WINDOW w AS (PARTITION BY host)",
        "SELECT sum(v) OVER u FROM cpu WINDOW w AS (PARTITION BY host), u AS (W ORDER BY ts)",
        "SELECT 1 FROM cpu WHERE v >= ALL (SELECT v FROM cpu) AND ARRAY[host] @> ARRAY['b']",
    ],
)
def test_what_would_be_answered_wrongly_is_refused(sql: str) -> None:
    """With what to write instead."""
    with pytest.raises(Unsupported, match=r"is not supported.*: (write|leave|say)"):
        first_row(sql)


@pytest.mark.parametrize(
    ("sql", "advice"),
    [
        ("SELECT INTERVAL '1 hour' / 2", "one number times"),
        ("SELECT now() + '1 hour'", "INTERVAL '1 hour'"),
        ("SELECT coalesce(now(), '2024-01-01')", "TIMESTAMP '2024-01-01'"),
        (f"SELECT * FROM {Z}, LATERAL (SELECT y FROM {A} WHERE a.k = z.k ORDER BY y LIMIT 1) AS l", "DISTINCT ON"),
    ],
)
def test_what_the_engine_refuses_says_what_to_write(sql: str, advice: str) -> None:
    with pytest.raises(QueryFailed, match=advice):
        first_row(sql)


GROUPS = "FROM (VALUES ('a', 9, 9.9), ('b', 100, 9.1), ('c', 10, 9.5)) AS t (k, n, v) GROUP BY k"


@pytest.mark.parametrize(
    ("columns", "keys", "order"),
    [
        ("sum(n)::text", "sum(n)", "acb"), ("sum(t.n)::text", "-sum(n)", "bca"), ("avg(v)::int", "avg(v)", "bca"),
        ("avg(v)::int + 1", "avg(v) + 1", "bca"), ("avg(v) + 1", "avg(v)::int + 1, k", "abc"),
        ("avg(v)::int, avg(v)", "avg(v)", "bca"), ("sum(n)::text", "CAST(sum(n) AS TEXT)", "cba"),
    ],
)  # fmt: skip
def test_a_cast_in_a_column_does_not_change_the_order(columns: str, keys: str, order: str) -> None:
    """Both had one name, so the rows were sorted by the column, and a LIMIT kept the wrong ones."""
    found = ask(with_usual_meanings(f"SELECT k, {columns} {GROUPS} ORDER BY {keys}", []))
    assert "".join(map(str, found["k"])) == order


def test_a_column_that_got_a_name_keeps_its_title_for_postgresql() -> None:
    """Clients read rows by it. To the engine, `count(1)` is `count(*)`."""
    sql = "SELECT count(1)::text FROM generate_series(1, 19) GROUP BY value > 9 ORDER BY count(*)"
    found = ask(with_usual_meanings(sql, []))
    assert (title(found.column_names[0]), found[0].to_pylist()) == ("count", ["9", "10"])


def test_a_column_that_is_its_own_key_keeps_its_name() -> None:
    """A dashboard may know it by that."""
    sql = f"SELECT k::text, 1, sum(n)::text, count(*) {GROUPS} ORDER BY sum(n)::text, count(*) + 1, k"
    assert with_usual_meanings(sql, []) == sql


def test_columns_of_one_name_get_names_of_their_own() -> None:
    """The first keeps its name, by which the rest of the query knows it."""
    found = ask(with_unique_names("SELECT n, 1, 1, CAST(n AS TEXT), (n) FROM (SELECT 7 AS n, 0, 0) AS t ORDER BY n"))
    assert found.to_pylist() == [{"n": 7, "Int64(1)": 1, "1:3": 1, "n:4": "7", "n:5": 7}]


@pytest.mark.parametrize(
    "condition",
    [
        r"p ~ '\\d$'", r"p~'^C:\\'", r"NOT p !~ '\x5cd'", r"p ~* '^c:[\\]D$'", r"NOT (p !~* 'x|\u005cD')",
        r"p ~ '\' || '\d'", r"p ~ '\'::text || '\d'", r"p ~ E'\\\\d'", "p ~ repeat(chr(92), 2)",
        r"REGEXP_LIKE(coalesce(p, [p, p][1]), '\\D', 'i')", "(p ~ '.*') = (p IS DISTINCT FROM 'c-d')",
        bound("p ~ $1", [literal(rb"\\d", TEXT, binary=False)]),
    ],
)  # fmt: skip
def test_a_backslash_in_a_regular_expression(condition: str) -> None:
    """However it is written. Null neither matches nor fails to."""
    values = r"(VALUES ('C:\d'), ('c-d'), (NULL)) AS v (p)"
    assert first_row(f"SELECT array_agg({condition}) FROM {values}") == [[True, False, None]]


def test_other_regular_expressions_cost_no_more() -> None:
    """The engine makes `=` of the values of a variable of Grafana, and regions are chosen by that."""
    sql = r"SELECT '~', 1 FROM t WHERE host ~ '^(web\-1|a\.b)$' AND regexp_like(host, '\d', 'i')"
    assert with_usual_meanings(sql, [DAYS]) == sql


@pytest.mark.parametrize(
    "condition",
    [
        "v >= ALL (SELECT v FROM t)",
        "v >= ALL(SELECT v AS v FROM t)",
        "v + 0 > ALL (SELECT t.v FROM t WHERE h = 'a')",
        "v = /* one */ SOME ((SELECT * FROM (SELECT v FROM t) WHERE v > 6))",
        "v = ANY (SELECT DISTINCT v FROM t ORDER BY v DESC LIMIT 1)",
        "v = -- one\n ANY (SELECT v FROM t WHERE v > 6 UNION SELECT 0)",
        "v = ANY (SELECT v FROM t WHERE v >= ALL (SELECT v FROM t))",
        "v = ANY (WITH u AS (SELECT v FROM t) SELECT v FROM u WHERE v > 6)",
        "h = 'b' AND v >= ALL (SELECT v FROM t AS u WHERE u.h = t.h)",
        "h = 'b' AND v >= ALL (SELECT v AS w FROM t AS u WHERE u.h = t.h) AND h = ANY (ARRAY['b'])",
        "true GROUP BY v HAVING max(v) >= ALL (SELECT max(v) FROM t GROUP BY h)",
    ],
)
def test_any_and_all_of_the_same_column(condition: str) -> None:
    """The engine compared the inner column with itself, and found all rows or none."""
    rows = "WITH t AS (SELECT * FROM (VALUES ('a', 1), ('a', 5), ('b', 3), ('b', 9)) AS r (h, v))"
    assert first_row(f"{rows} SELECT array_agg(v) FROM (SELECT v FROM t WHERE {condition})") == [[9]]


@pytest.mark.parametrize("step_ms", [1, 2, 5, 10, 20, 50, 100, 200, 500])
def test_grafanas_steps_below_a_second_each_have_their_row(step_ms: int) -> None:
    """As $__timeGroup writes them. Divided as floats, a time at the beginning of a step falls into the one before."""
    step = step_ms / 1000
    times = f"SELECT to_timestamp_millis(1700000000000 + n * {step_ms}) AS at FROM generate_series(1, 1000) AS s (n)"
    assert first_row(f"SELECT count(DISTINCT floor(extract(epoch from at)/{step})*{step}) FROM ({times})") == [1000]


@pytest.mark.slow
def test_long_chains_in_a_session_with_a_zone() -> None:
    """Both ended as an internal error."""

    def exact(condition: str) -> str:
        return for_the_engine(Query(f"SELECT 1 WHERE {condition}", (), Session(zone="Europe/Berlin"))).sql

    assert "TIMESTAMPTZ" in exact(f"now() IN ({' UNION ALL '.join(['SELECT current_date'] * 1_100)})")
    with pytest.raises(Unsupported, match="so long a chain"):
        exact(f"now() < current_date{' - 1' * 1_100}")
