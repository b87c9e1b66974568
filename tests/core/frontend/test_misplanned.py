"""Queries that the engine would get wrong by itself, or once did. They have DuckDB's answer, whoever computes."""

import pytest
from msgspec.structs import replace

from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from metasrv_frontend.query_engine.wire import ViewText
from tests.core.frontend.test_query_engine import SECOND_NS, START_NS, ask, in_parts, need_of_cpu, oracle, query
from tests.questions import plain


def check(sql: str) -> None:
    """Over the rows, and in parts."""
    right, written = sorted(oracle(sql), key=repr), for_the_engine(query(sql)).sql
    for found in (ask(written), in_parts(written)):
        assert found is None or plain(found) == right


@pytest.mark.parametrize("clause", ["OFFSET 590", "LIMIT ALL OFFSET (590)", "OFFSET 590 LIMIT NULL"])
def test_an_offset_without_a_limit_keeps_the_order_of_its_subquery(clause: str) -> None:
    """With DataFusion 55, a DELETE of all but the newest rows took other ones."""
    check(f"SELECT n FROM cpu WHERE big IN (SELECT big FROM cpu ORDER BY ts DESC {clause})")


def test_an_offset_without_a_limit_keeps_the_order_of_its_view() -> None:
    """To the engine that is a subquery, too."""
    oldest = "SELECT value + 0 AS n FROM generate_series(1, 5) ORDER BY value DESC OFFSET 3"
    asked = replace(query("SELECT sum(n) FROM oldest"), views=(ViewText("public", "oldest", oldest),))
    assert plain(QueryEngine(1 << 26).run(for_the_engine(asked), {})) == [(3,)]


def test_ranks_are_whole_numbers_with_a_sign() -> None:
    """A rank that fell gave a number of twenty digits, and each row had a bucket of its own."""
    check("SELECT rank() OVER (ORDER BY n) - dense_rank() OVER w FROM cpu WINDOW w AS (ORDER BY ts)")
    halves = "SELECT (row_number() OVER () - 1) / 2 FROM generate_series(1, 3)"
    assert ask(for_the_engine(query(halves)).sql).column(0).to_pylist() == [0, 0, 1]


@pytest.mark.parametrize(
    "rest",
    [
        "FULL JOIN cpu b ON a.host = b.host AND a.ts = b.ts WHERE a.host IS NULL AND b.n > 0",
        "RIGHT JOIN cpu b ON a.ts = b.ts WHERE (upper(b.host) = 'H1' OR upper(b.host) > upper(a.host)) AND b.n > 0",
        "RIGHT JOIN cpu b ON a.level = b.n + 1 WHERE a.host IS NULL AND b.v > 0",
    ],
)
def test_a_condition_stays_on_its_side_of_a_right_join(rest: str) -> None:
    """Both sides have a column of that name, and DataFusion 55 took one for the other."""
    check(f'SELECT b.host, b.ts FROM "Odd events" a {rest}')


@pytest.mark.parametrize(
    "rest",
    [
        "ON a.ok IS NOT DISTINCT FROM b.ok JOIN few c ON c.msg = b.msg",
        "USING (ok) JOIN few c ON c.msg IS NOT DISTINCT FROM b.msg",
        "ON a.ok IS NOT DISTINCT FROM b.ok WHERE a.msg = b.msg",
    ],
)
def test_null_is_equal_to_null_only_in_the_key_that_says_so(rest: str) -> None:
    """The engine would treat it alike in all keys."""
    check(f"WITH few AS (SELECT ok, msg FROM cpu WHERE n > 30) SELECT count(*) FROM few a JOIN few b {rest}")


@pytest.mark.parametrize(
    "joined",
    [
        "{pairs} CROSS JOIN (SELECT max(n) AS most FROM few) c",
        "{pairs} JOIN few c ON b.n < c.n",
        "{pairs} JOIN few c ON (b.n IS NOT DISTINCT FROM c.n OR c.ok)",
        "{pairs} JOIN few c ON c.n IS NOT DISTINCT FROM 40",
        "{pairs} JOIN few c ON b.n IS NOT DISTINCT FROM c.n",
        "few c, {pairs}",
        "few c JOIN ({pairs}) ON b.n < c.n",
    ],
)
def test_null_stays_equal_to_null_beside_a_join_without_keys(joined: str) -> None:
    """The engine would lose the pairs in which both keys are null."""
    joined = joined.format(pairs="few a JOIN few b ON a.msg IS NOT DISTINCT FROM b.msg")
    check(f"WITH few AS (SELECT ok, msg, n FROM cpu WHERE n > 30) SELECT count(*) FROM {joined}")


def test_a_page_that_is_sorted_further() -> None:
    """DataFusion 55 lost as many rows as the OFFSET says."""
    check("SELECT * FROM (SELECT ts, n FROM cpu ORDER BY ts LIMIT 10 OFFSET 3) ORDER BY ts, n")


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM (SELECT 'a' AS kind, count(*) AS c FROM cpu) WHERE kind = 'b'",
        "SELECT * FROM (SELECT 'a' AS kind, count(*) FROM cpu UNION ALL SELECT 'b', max(n) FROM cpu) WHERE kind = 'b'",
        "SELECT * FROM (SELECT host, count(*) FROM cpu GROUP BY 1 UNION ALL SELECT 'all', count(*) FROM cpu) "
        "WHERE host = 'h1'",
        "SELECT * FROM (SELECT 'a' AS kind, host, count(*) FROM cpu GROUP BY ROLLUP (host)) WHERE kind = 'b'",
        "SELECT kind FROM (SELECT 'a' AS kind, count(*) FROM cpu) WHERE kind = 'b'",
        "SELECT b.m FROM (SELECT count(*) AS c FROM cpu) a "
        "FULL JOIN (SELECT min(host) AS m FROM cpu HAVING count(*) IS NULL) b ON a.c IS NULL WHERE b.m IS NOT NULL",
        "SELECT * FROM (SELECT host, count(*) FROM cpu WHERE msg <> 'two\nlines' GROUP BY 1 "
        "UNION ALL SELECT 'all', count(*) FROM cpu) WHERE host = 'h1'",
        "SELECT count(*) FROM cpu HAVING (SELECT max(n) FROM cpu) > 99",
        "SELECT count(*) FROM cpu WHERE 1 = 0",
    ],
)
def test_a_total_that_a_condition_leaves_out_is_gone(sql: str) -> None:
    """The engine would leave out the rows below it instead, and answer with a total of none."""
    check(sql)


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT count(*) FROM (SELECT * FROM cpu) WHERE host = 'h1' AND n > (SELECT avg(level) FROM \"Odd events\")",
        'SELECT * FROM (SELECT host, count(*) FROM cpu GROUP BY 1), (SELECT max(level) FROM "Odd events") '
        "WHERE host = 'h1'",
        """SELECT n FROM cpu, (SELECT avg(level) a FROM "Odd events"), (SELECT 2 k) WHERE host = 'h1' AND n > a * k""",
    ],
)
def test_other_conditions_beside_a_total_still_choose_what_is_read(sql: str) -> None:
    """Without the rule that moves them, all rows would be."""
    assert need_of_cpu(sql).tags


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT t.host, dc, sum(n) FROM cpu JOIN ({top}) t ON cpu.host = t.host GROUP BY 1, 2 ORDER BY 1, 2 {way}",
        "SELECT DISTINCT t.host, dc FROM ({top}) t, cpu ORDER BY 1, 2 {way}",
        "SELECT one.host, dc FROM (SELECT DISTINCT host FROM cpu) one, cpu GROUP BY 1, 2 ORDER BY 1, 2 {way}",
        "SELECT DISTINCT * FROM (SELECT host, unnest([2, 3, 1]) AS k FROM ({top})) ORDER BY 1, 2 {way}",
        "SELECT host, host AS again, dc, count(*) FROM cpu GROUP BY 1, 2, 3 ORDER BY 1, 2, 3 {way}",
    ],
)
@pytest.mark.parametrize("way", ["ASC", "DESC"])
def test_all_sort_keys_count_behind_a_join_with_grouped_rows(sql: str, way: str) -> None:
    """The engine would sort by the host alone. So the points of the busiest hosts came in any order."""
    check(sql.format(top="SELECT host FROM cpu GROUP BY host ORDER BY sum(n) LIMIT 3", way=f"{way} LIMIT 1"))


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT n FROM cpu WHERE {late} AND v > (SELECT avg(v) FROM cpu WHERE {late})",
        "SELECT host, sum(n) > (SELECT sum(n) AS total FROM cpu WHERE {late}) FROM cpu WHERE {late} GROUP BY 1",
        'SELECT n FROM cpu WHERE {late} AND host = (SELECT min(host) FROM "Odd events")',
    ],
)
def test_a_subquery_in_an_expression_reads_only_what_it_needs(sql: str) -> None:
    """It had all rows and columns of all tables read."""
    sql = sql.format(late="ts >= '2024-01-01 00:05:00'")
    need = need_of_cpu(sql)
    assert (need.from_ns, "msg" in need.columns) == (START_NS + 300 * SECOND_NS, False)
    check(sql)


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT n FROM cpu WHERE host = 'h1' AND n > (SELECT avg(n) FROM cpu WHERE host = 'h2')",
        "SELECT n FROM cpu WHERE host = 'h1' AND v > (SELECT avg(v) FROM cpu WHERE n > (SELECT avg(n) FROM cpu))",
        "SELECT sum(n) - (SELECT sum(n) FROM cpu) FROM cpu WHERE host = 'h1'",
        "SELECT n FROM cpu WHERE host = 'h1' ORDER BY abs(v - (SELECT avg(v) FROM cpu)) LIMIT 1",
        "SELECT (SELECT count(*) FROM cpu) AS rows FROM cpu LIMIT 1",
    ],
)
def test_a_subquery_in_an_expression_gets_its_own_rows(sql: str) -> None:
    """The query around it needs others."""
    check(sql)


@pytest.mark.parametrize(
    "sql",
    [
        """SELECT n FROM cpu WHERE (SELECT ts FROM "Odd events") = '2024-01-01 00:00:00'""",
        'SELECT (SELECT level FROM "Odd events") FROM cpu LIMIT 1',
    ],
)
def test_a_subquery_of_several_rows_is_no_value(sql: str) -> None:
    """No condition or limit of the query around it leaves it only one."""
    with pytest.raises(QueryFailed, match="more than one row"):
        ask(sql)


@pytest.mark.parametrize("key", ["t.host", "substr(t.host, 1, 2)"])
def test_a_key_may_be_named_twice_behind_a_join_with_grouped_rows(key: str) -> None:
    """Without the rule that drops one of them, the next column would get its values."""
    joined = "cpu JOIN (SELECT DISTINCT host FROM cpu) t ON cpu.host > t.host"
    check(f"SELECT {key} AS a, {key} AS b, cpu.host AS c FROM {joined} GROUP BY 1, 2, 3 ORDER BY 3, 1 LIMIT 3")
