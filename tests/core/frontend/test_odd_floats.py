"""A float has two zeros, which are one number, and it may be infinite, or no number at all."""

import math

import pytest

from tests.core.frontend.test_query_engine import ask


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="DataFusion 56 tells the two zeros apart in nullif()")
def test_nullif_of_the_other_zero() -> None:
    """The engine's own fault, told in docs/frontend.md: they are equal, as `=` and GROUP BY have it."""
    assert ask("SELECT nullif(v, 0.0) AS v FROM (VALUES (0.0), (-0.0)) AS t (v)")["v"].null_count == 2


def test_nan_in_a_group() -> None:
    """NaN is greater than all others. DataFusion 55 forgot what came before it."""
    rows = "(VALUES ('a', 5.0), ('a', -7.0), ('a', CAST('nan' AS DOUBLE)), ('a', 1.0)) AS t (host, v)"
    [found] = ask(f"SELECT min(v) AS low, max(v) AS high FROM {rows} GROUP BY host").to_pylist()
    assert found["low"] == -7 and math.isnan(found["high"])


def test_a_group_that_has_only_infinity() -> None:
    """DataFusion 55 gave the greatest finite float."""
    rows = "(VALUES ('a', CAST('inf' AS DOUBLE)), ('b', 1.0)) AS t (host, v)"
    assert max(ask(f"SELECT min(v) AS low FROM {rows} GROUP BY host")["low"].to_pylist()) == math.inf
