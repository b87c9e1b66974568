"""Queries that the frontend reads itself, and on which sqlglot would fail, or take twice as long with each bracket."""

import pytest

from metasrv_frontend.core.postgres.catalog_sql import rewritten
from metasrv_frontend.core.results import QueryFailed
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


def test_a_limit_behind_a_pipe() -> None:
    """It changes nothing of how the rest is read. Of the system tables it is refused."""
    sql, limit = "SELECT ts FROM t WHERE ts < now()", " |> LIMIT 1 OFFSET 1"
    assert with_exact_bounds(sql + limit, [TABLE]) == with_exact_bounds(sql, [TABLE]) + limit
    assert with_databases(sql + limit, "public") == with_databases(sql, "public") + limit
    with pytest.raises(QueryFailed):
        rewritten("SELECT relname FROM pg_class" + limit, {}, {})
