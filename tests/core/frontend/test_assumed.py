"""Queries in which the engine assumed what is not so. They have DuckDB's answer, whoever computes."""

import pytest

from metasrv_frontend.query_engine.rewriting import for_the_engine
from tests.core.frontend.test_misplanned import check
from tests.core.frontend.test_query_engine import START_NS, ask, need_of_cpu, query
from tests.questions import plain

BUSIEST = "busiest AS (SELECT host, sum(n) AS total FROM cpu GROUP BY 1 ORDER BY total DESC LIMIT 3)"
MOVING = "count(*) OVER (PARTITION BY host ORDER BY ts ROWS 3 PRECEDING)"


@pytest.mark.parametrize(
    "joined",
    [
        "CROSS JOIN (SELECT INTERVAL '7 seconds' AS back) p JOIN cpu b ON b.host = a.host AND b.ts = a.ts - p.back",
        "CROSS JOIN (SELECT max(n) AS most FROM cpu) p JOIN cpu b ON b.host = a.host AND b.n = p.most - a.n",
        "JOIN (VALUES (1), (2)) p(k) ON a.n > k JOIN cpu b ON b.host = a.host AND b.n = a.n - k",
        "CROSS JOIN (VALUES (1), (2)) p(k) JOIN cpu b ON b.n = a.n - k WHERE b.host = a.host",
        "CROSS JOIN (VALUES (1), (2)) p(k) JOIN cpu b ON b.host = a.host AND b.ok = (a.n > 0 AND k = 1)",
        ", (VALUES (1), (2)) p(k), cpu b WHERE b.host = a.host AND b.n = a.n - k",
    ],
)
def test_a_key_that_is_computed_from_two_tables_counts(joined: str) -> None:
    """The engine would join by the host alone."""
    check(f"SELECT count(*) FROM cpu a {joined}")


def test_tables_between_commas_are_still_joined_by_their_keys() -> None:
    """Also where the first two have none in common."""
    sql = "EXPLAIN SELECT 1 FROM cpu a, cpu b, cpu c WHERE a.ts = c.ts AND b.n = c.n + 1"
    assert "Cross" not in str(plain(ask(sql)))
    assert "Cross" in str(plain(ask(sql.partition(" WHERE")[0]))), "the plan has this word for a join without a key"


@pytest.mark.parametrize("cut", ["", "LIMIT 1000"])
def test_a_join_of_sorted_rows_is_sorted_anew(cut: str) -> None:
    """Within a minute, the hosts came in any order."""
    minutes = f"SELECT host, date_trunc('minute', ts) AS m FROM cpu GROUP BY 1, 2 ORDER BY m {cut}"
    joined = f"WITH {BUSIEST}, minutes AS ({minutes}) SELECT total FROM busiest JOIN minutes USING (host)"
    for place in range(6):
        check(f"{joined} ORDER BY m, total DESC LIMIT 1 OFFSET {place}")


@pytest.mark.parametrize("shown", ["m, total, count(*) FROM {} GROUP BY 1, 2", "DISTINCT m, total FROM {}"])
def test_a_join_of_sorted_rows_has_each_group_once(shown: str) -> None:
    """The engine would end a group wherever the host changes."""
    minutes = "SELECT host, date_trunc('minute', ts) AS m FROM cpu ORDER BY m"
    check(f"WITH {BUSIEST}, minutes AS ({minutes}) SELECT {shown.format('busiest JOIN minutes USING (host)')}")


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT sum(price) FROM cpu JOIN (SELECT 'h1' AS host, 2 AS price UNION ALL SELECT 'h2', 3) p USING (host)",
        "SELECT sum(price) FROM cpu LEFT JOIN (SELECT 'h1' AS host, 2.5::double AS price) p USING (host)",
        "SELECT sum(hit) FROM cpu a JOIN (SELECT ts, 1 AS hit FROM cpu) b ON b.ts = a.ts + INTERVAL '1 minute'",
        "SELECT sum(one) FROM (SELECT 1 AS one FROM cpu WHERE host = 'none')",
    ],
)
def test_a_constant_is_added_once_for_each_row(sql: str) -> None:
    """The engine would answer with its sum before the join, and with 0 for no rows."""
    check(sql)


@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT {MOVING} AS c FROM cpu ORDER BY c LIMIT 3",
        f"SELECT c, count(*) FROM (SELECT {MOVING} AS c FROM cpu) GROUP BY c",
        f"SELECT DISTINCT {MOVING} AS c FROM cpu",
        "SELECT max(v) OVER (ORDER BY ts) AS peak FROM cpu ORDER BY peak LIMIT 3",
        "SELECT max(v) FILTER (WHERE ok) OVER w AS c FROM cpu WINDOW w AS (ORDER BY ts) ORDER BY c LIMIT 3",
    ],
)
def test_results_of_a_window_are_not_taken_for_sorted(sql: str) -> None:
    """The engine would not sort them, and would end a group wherever the value changes."""
    check(sql)


def test_null_is_not_equal_to_null_in_a_condition_around_a_join() -> None:
    """The engine would make it one more key of that join."""
    pairs = "SELECT a.msg AS one, b.msg AS other FROM cpu a JOIN cpu b ON a.dc IS NOT DISTINCT FROM b.dc"
    check(f"SELECT count(*) FROM ({pairs}) p WHERE one = other")


@pytest.mark.parametrize("key", ["e.ts = date_trunc('minute', x.ts)", "e.n = x.n::int", "e.ts = x.ts + INTERVAL '1s'"])
def test_a_key_of_one_table_leaves_the_order_of_joins_to_the_engine(key: str) -> None:
    """Else tables between commas are a cross product, anywhere in the query."""
    three = "SELECT a.ts, a.n FROM cpu a, cpu b, cpu c WHERE a.ts = c.ts AND b.ts = c.ts"
    assert "Cross" not in str(plain(ask(f"EXPLAIN SELECT 1 FROM ({three}) x JOIN cpu e ON {key}")))


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT DISTINCT host, {0} AS c FROM cpu ORDER BY {0}, host",
        "SELECT DISTINCT ON ({0}) {0} AS c FROM cpu ORDER BY c",
    ],
)
def test_a_window_may_be_a_key_of_distinct(sql: str) -> None:
    """The engine must find it among the columns."""
    check(sql.format("sum(n) OVER (PARTITION BY host)"))


def test_a_constant_beside_other_columns_of_a_sum_narrows_what_is_read() -> None:
    """As a subquery, it would not."""
    rows = "SELECT *, TIMESTAMP '2024-01-01 00:09:00' AS since FROM cpu"
    sql = f"SELECT sum(extract(epoch FROM ts - since)) FROM ({rows}) WHERE ts > since"
    assert need_of_cpu(for_the_engine(query(sql)).sql).from_ns > START_NS


def test_a_condition_of_a_correlated_subquery_leaves_a_join_its_key() -> None:
    """Else each row is compared with each other one."""
    pairs = "SELECT a.ts FROM cpu a JOIN cpu b ON a.msg IS NOT DISTINCT FROM b.msg"
    sql = f"SELECT count(*) FROM ({pairs}) p WHERE EXISTS (SELECT 1 FROM cpu c WHERE c.ts = p.ts)"
    check(sql)
    assert "NestedLoop" not in str(plain(ask(f"EXPLAIN {for_the_engine(query(sql)).sql}")))
