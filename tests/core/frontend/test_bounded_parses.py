"""Queries that the frontend reads itself, and on which sqlglot would fail, or take twice as long with each bracket."""

import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.postgres.catalog_sql import rewritten
from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.core.sql.decimal_bounds import with_exact_numbers
from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.rewrites import tree_of
from metasrv_frontend.core.sql.views import with_databases

COLUMNS = Column("ts", "timestamp_s", ColumnRole.TIME), Column("price", "decimal(9,2)", ColumnRole.FIELD)
PRICES = Table(1, "t", Schema(1, COLUMNS), (), 1)
NESTED = f"SELECT {'date(' * 12}ts{')' * 12} FROM t WHERE ts < now()"


def test_the_query_of_a_view() -> None:
    """It is refused."""
    with pytest.raises(SqlSyntax, match="too many ways"):
        with_databases(NESTED, "public")


def test_a_query_that_would_be_rewritten() -> None:
    """It goes to the engine as it is."""
    assert tree_of(NESTED) is None


def test_a_limit_behind_a_pipe() -> None:
    """It changes nothing of how the rest is read. Of the system tables it is refused."""
    sql, limit = "SELECT ts FROM t WHERE price < 0.1", " |> LIMIT 1 OFFSET 1"
    assert with_exact_numbers(sql + limit, [PRICES]) == with_exact_numbers(sql, [PRICES]) + limit != sql + limit
    assert with_databases(sql + limit, "public") == with_databases(sql, "public") + limit
    with pytest.raises(QueryFailed):
        rewritten("SELECT relname FROM pg_class" + limit, {}, {})
