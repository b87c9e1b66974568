"""One long word of a client takes little time. While Python matches a pattern, no other thread runs."""

import time
from collections.abc import Iterator

import pytest

from metasrv_frontend.core.line_values import BadLine, bare_value
from metasrv_frontend.core.postgres.rows import title
from metasrv_frontend.core.sql.rewrites import tree_of

LONG = 50_000


@pytest.fixture(autouse=True)
def _quick() -> Iterator[None]:
    start_s = time.process_time()
    yield
    assert time.process_time() - start_s < 2


def test_digits_that_are_no_number() -> None:
    """The line is refused."""
    with pytest.raises(BadLine, match="is none"):
        bare_value(b"1" * LONG + b"x", 1, b"v")


def test_capitals_in_the_name_of_a_column() -> None:
    """As in `SELECT upper('AAA')`."""
    assert title(f'upper(Utf8("{"A" * LONG}"))') == "upper"
    assert title(name := "f(" + "A" * LONG) == name


def test_the_text_of_an_interval() -> None:
    """It goes to the engine as it is."""
    sql = f"SELECT 2 * INTERVAL '{'1' * LONG}' FROM t"
    assert tree_of(sql) is None
