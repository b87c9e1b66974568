"""Queries that the frontend reads itself, and that sqlglot would read in twice as many ways with each bracket."""

import pytest

from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.finer_bounds import with_exact_bounds
from metasrv_frontend.core.sql.views import with_databases
from tests.core.frontend.test_finer_bounds import TABLE

NESTED = f"SELECT {'date(' * 12}ts{')' * 12} FROM t WHERE ts < now()"


def test_the_query_of_a_view() -> None:
    """It is refused."""
    with pytest.raises(SqlSyntax, match="too many ways"):
        with_databases(NESTED, "public")


def test_a_query_whose_bounds_are_looked_for() -> None:
    """It goes to the engine as it is."""
    assert with_exact_bounds(NESTED, [TABLE]) == NESTED
