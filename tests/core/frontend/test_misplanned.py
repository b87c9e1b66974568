"""Queries that the engine would get wrong by itself, or once did. They have DuckDB's answer, whoever computes."""

import pytest
from msgspec.structs import replace

from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.rewriting import for_the_engine
from metasrv_frontend.query_engine.wire import ViewText
from tests.core.frontend.test_query_engine import ask, in_parts, oracle, query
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


def test_a_page_that_is_sorted_further() -> None:
    """DataFusion 55 lost as many rows as the OFFSET says."""
    check("SELECT * FROM (SELECT ts, n FROM cpu ORDER BY ts LIMIT 10 OFFSET 3) ORDER BY ts, n")
