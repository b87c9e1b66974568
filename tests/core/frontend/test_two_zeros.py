"""A float has two zeros, which are one number."""

import pytest

from tests.core.frontend.test_query_engine import ask


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="DataFusion 55 tells the two zeros apart in nullif()")
def test_nullif_of_the_other_zero() -> None:
    """The engine's own fault, told in docs/frontend.md: they are equal, as `=` and GROUP BY have it."""
    assert ask("SELECT nullif(v, 0.0) AS v FROM (VALUES (0.0), (-0.0)) AS t (v)")["v"].null_count == 2
