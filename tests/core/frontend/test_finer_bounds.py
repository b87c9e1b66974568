"""A time that is compared with one of a coarser unit."""

import pytest

from tests.core.frontend.test_query_engine import ask


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="DataFusion 55 cuts the finer time to the other's unit")
def test_a_bound_finer_than_its_column() -> None:
    """The engine's own fault, told in docs/frontend.md: half a second is later than none."""
    rows = "(VALUES (to_timestamp_seconds(0))) AS t (ts)"
    assert ask(f"SELECT ts FROM {rows} WHERE ts < '1970-01-01 00:00:00.5'").num_rows == 1
