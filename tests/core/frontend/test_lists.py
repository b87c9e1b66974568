"""Two lists of IN for one column that has nulls: each query is answered as DuckDB answers it."""

import itertools
from collections.abc import Iterator

import pytest

from metasrv_frontend.core.sql.lists import with_lists_apart
from tests.core.frontend.test_subqueries import outcome

FIRST = ("v IN (1, 2)", "v NOT IN (1, 2)", "NOT v IN (1, 2, 8, 9)", "v IN (1, NULL)", "v NOT IN (1, 5, 6, 7, NULL)")
SECOND = ("v IN (3, 7)", 't."v" NOT IN (3, 7)', "V IN (2, 3, 4, 5, 6)", "(v) NOT IN (1, 2, NULL)", "(v = 3 OR v = 2)")
PLACES = (
    "SELECT h, ts FROM t WHERE {0}", "SELECT h, ts FROM t WHERE NOT ({0})", "SELECT h, ts, {0} AS b FROM t",
    "SELECT h, ts FROM t WHERE ({0}) IS NOT TRUE", "SELECT {0} AS b, count(*) FROM t GROUP BY {0}",
)  # fmt: skip


def queries() -> Iterator[str]:
    """Each pair in both orders, in each place."""
    for one, other, word, place in itertools.product(FIRST, SECOND, ("AND", "OR"), PLACES):
        yield from (place.format(f"{one} {word} {other}"), place.format(f"{other} {word} {one}"))


@pytest.mark.parametrize("one_of", [13, pytest.param(1, marks=pytest.mark.slow)])
def test_nulls_count_in_both_lists(one_of: int) -> None:
    """As the condition of a DELETE, merged lists would remove rows that they do not name."""
    assert [sql for sql in itertools.islice(queries(), 0, None, one_of) if outcome(sql) != "right"] == []


@pytest.mark.parametrize("condition", ["(h IN ('a') OR h IN ('b')) AND v > 1", "h NOT IN ('a') AND v NOT IN (1)"])
def test_other_lists_stay_as_they_are(condition: str) -> None:
    """They choose the regions and the files that are read."""
    sql = f"SELECT h FROM t WHERE {condition}"
    assert with_lists_apart(sql) == sql
