"""Two lists of IN for one column that has nulls: each query is answered as DuckDB answers it."""

import itertools
from collections.abc import Iterator

import pytest

from tests.core.frontend.test_subqueries import outcome

FIRST = ("v IN (1, 2)", "v NOT IN (1, 2)", "NOT v IN (1, 2, 8, 9)", "v IN (1, NULL)", "v NOT IN (1, 5, 6, 7, NULL)")
SECOND = ("v IN (3, 7)", 't."v" NOT IN (3, 7)', "V IN (2, 3, 4, 5, 6)", "(v) NOT IN (1, 2, NULL)", "(v = 3 OR v = 2)")
PLACES = (
    "SELECT h, ts FROM t WHERE {0}", "SELECT h, ts FROM t WHERE NOT ({0})", "SELECT h, ts, {0} AS b FROM t",
    "SELECT h, ts FROM t WHERE ({0}) IS NOT TRUE", "SELECT {0} AS b, count(*) FROM t GROUP BY {0}",
    "SELECT v FROM t GROUP BY v HAVING {0}", "SELECT h, ts, one FROM t LEFT JOIN (SELECT 1 AS one) x ON {0}",
)  # fmt: skip


def queries() -> Iterator[str]:
    """Each pair in both orders, in each place."""
    for one, other, word, place in itertools.product(FIRST, SECOND, ("AND", "OR"), PLACES):
        yield from (place.format(f"{one} {word} {other}"), place.format(f"{other} {word} {one}"))


@pytest.mark.parametrize("one_of", [13, pytest.param(3, marks=pytest.mark.slow)])
def test_nulls_count_in_both_lists(one_of: int) -> None:
    """As the condition of a DELETE, the lists that DataFusion 55 merged removed rows that they did not name."""
    assert [sql for sql in itertools.islice(queries(), 0, None, one_of) if outcome(sql) != "right"] == []


@pytest.mark.parametrize(
    "rest",
    [
        "t WHERE v IN (1, 3, 5, 7) AND v IN (length(h), 2, 8, 9)",
        "t WHERE 1 IN (v, 9) AND 1 IN (length(h), 8)",
        "(SELECT * FROM t WHERE v IN (1, 3, 5, 7)) x WHERE v IN (length(h), 2, 8, 9)",
        "t WHERE v /* one */ NOT IN (1, 2) OR v -- two\n NOT IN (3, 4)",
        "t WHERE NOT (v IN (1, 2) AND (3 = t.v OR (4 = v)))",
        "t WHERE v + 1 NOT IN (1, 2) OR (t.v+1) NOT IN (3, 4)",
        '(SELECT h, ts, v AS "my v.2" FROM t) x WHERE "my v.2" NOT IN (1, 2) OR x."my v.2"NOT IN (3, 4)',
    ],
)
def test_other_spellings_and_lists_with_columns(rest: str) -> None:
    """Each of these was answered wrongly."""
    assert outcome(f"SELECT h, ts FROM {rest}") == "right"


def test_having() -> None:
    """It may have an aggregate in a list, or repeat a list of the result."""
    assert outcome("SELECT v FROM t GROUP BY v HAVING v IN (1, 3) AND v IN (count(*), 2)") == "right"
    assert outcome("SELECT v IN (1, 3) OR n > 5 AS b FROM t GROUP BY 1 HAVING v IN (1, 3) OR n > 5") == "right"
