"""Numbers in quotes, as node-postgres sends all of them. What is expected here, PostgreSQL answers."""

import datetime
from decimal import Decimal
from typing import Any

import pytest

from metasrv_frontend.core.sql.column_names import with_unique_names
from metasrv_frontend.query_engine.rewriting import for_the_engine
from tests.core.frontend.test_query_engine import ask, query

ROWS = "WITH m AS (SELECT * FROM (VALUES (2.5, 2, 'a'), (10.0, 10, 'b'), (NULL, NULL, 'c')) AS t (v, n, s))"
PRICE = "CAST('0.1' AS DECIMAL(10, 2))"


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("SELECT max(CASE WHEN v > 0 THEN v ELSE '0' END) FROM m", [10]),
        ("SELECT n FROM m WHERE (CASE WHEN n IS NULL THEN ('-1') ELSE n END) > '2'", [10]),
        ("SELECT sum(CASE s WHEN 'c' THEN '1e2' WHEN 'b' THEN '.5' ELSE abs(v) END) FROM m", [103]),
        ("SELECT CASE WHEN n > 2 THEN n ELSE '0' END AS k FROM m GROUP BY k ORDER BY k", [0, 10]),
        ("SELECT max(CASE WHEN v > 0 THEN v ELSE 'Infinity' END) > 1e300 FROM m", [True]),
        ("SELECT n FROM m WHERE n > 0 UNION ALL SELECT '3' ORDER BY 1", [2, 3, 10]),
        ("(SELECT '3' AS n, 'x' AS s) UNION SELECT 10, s FROM m ORDER BY 1 DESC LIMIT 1", [10]),
        ("SELECT * FROM m WHERE v > 0 UNION ALL SELECT '3', '3', '3' ORDER BY 1", [2.5, 3, 10]),
        ("SELECT max(CASE WHEN v > 2.5 THEN 10 * cos(v - 10) ELSE '2' END) FROM m", [10]),
        ("SELECT 10 * strpos(s, 'b') FROM m WHERE n = 10 UNION ALL SELECT '3' ORDER BY 1", [3, 10]),
        ("SELECT max(ifnull(n, '3')) FROM m", [10]),
        ("SELECT v*'-2' + round(v, '1') - '1' FROM m WHERE n / '3' = 0", [-3.5]),
        (f"SELECT {PRICE} * '0.3' + CASE WHEN n > 2 THEN {PRICE} ELSE '0.7' END FROM m WHERE n = 2", [Decimal("0.73")]),
        ("SELECT ifnull(CAST(123456789 AS BIGINT UNSIGNED), 0)", [123_456_789]),
        ("SELECT nvl(CAST('12345678901234567.89' AS DECIMAL(20, 2)), '0')", [Decimal("12345678901234567.89")]),
        ("SELECT ifnull(DATE '2024-01-02', DATE '2024-01-03')", [datetime.date(2024, 1, 2)]),
        # These are text.
        ("SELECT ifnull(n, 'none') FROM m WHERE s = 'c' UNION ALL SELECT '007' ORDER BY 1", ["007", "none"]),
        ("SELECT ifnull(upper(s), 0) FROM m WHERE n = 2", ["A"]),
        ("SELECT 1 UNION ALL (SELECT '007' UNION ALL SELECT 1) UNION SELECT 'a' ORDER BY 1", ["007", "1", "a"]),
        ("SELECT 1 UNION ALL SELECT '007' UNION ALL (SELECT 'a' EXCEPT SELECT 'b') ORDER BY 1", ["007", "1", "a"]),
        ("SELECT CASE WHEN n = 2 THEN '007' ELSE '1' END FROM m WHERE n = 2", ["007"]),
        ("SELECT CASE WHEN n = 2 THEN '007' ELSE s END FROM m WHERE n = 2", ["007"]),
        ("SELECT CASE WHEN n = 2 THEN '007' ELSE upper(s) END FROM m WHERE n = 2", ["007"]),
        ("SELECT s FROM m WHERE n = 2 UNION ALL SELECT '007' ORDER BY 1", ["007", "a"]),
        ("SELECT s FROM (SELECT * FROM m WHERE false UNION ALL SELECT '1', '2', '007') AS t", ["007"]),
    ],
)  # fmt: skip
def test_a_number_in_quotes_takes_the_type_of_what_is_beside_it(sql: str, expected: list[Any]) -> None:
    assert ask(for_the_engine(query(f"{ROWS} {sql}")).sql).column(0).to_pylist() == expected


def test_a_choice_that_has_words_stays_text() -> None:
    """PostgreSQL refuses such a mix, and the engine makes text of it."""
    sql = f"{ROWS} SELECT CASE WHEN n = 2 THEN '007' WHEN n = 10 THEN n ELSE 'none' END FROM m"
    assert for_the_engine(query(sql)).sql == sql


def test_columns_that_become_alike_get_names_of_their_own() -> None:
    sql = f"{ROWS} SELECT '0', 0, nvl(n, '0'), coalesce(n, 0) FROM m UNION ALL SELECT n, 0, 1, 2 FROM m"
    assert ask(for_the_engine(query(with_unique_names(sql))).sql).num_rows == 6
