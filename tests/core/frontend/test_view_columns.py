"""Which columns of a view's query are kept with the name of their table."""

import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.sql.views import with_databases

TABLES = [
    Table(number, name, Schema(1, tuple(Column(column, "int64", ColumnRole.FIELD) for column in columns)))
    for number, (name, columns) in enumerate({"a": "kx", "b": "ky"}.items(), start=1)
]


@pytest.mark.parametrize(
    ("inner", "kept"),
    [
        ("SELECT k FROM b WHERE y = x", 'SELECT "b".k FROM b WHERE "b".y = "a".x'),
        ('SELECT K FROM b "B 2" WHERE a.k = 1', 'SELECT "B 2".K FROM b "B 2" WHERE a.k = 1'),
        ("SELECT y FROM b UNION SELECT x ORDER BY y", 'SELECT "b".y FROM b UNION SELECT "a".x ORDER BY y'),
        ("SELECT z FROM (SELECT y AS z FROM b) s", 'SELECT z FROM (SELECT "b".y AS z FROM b) s'),
        ("SELECT y AS k FROM b ORDER BY k", 'SELECT "b".y AS k FROM b ORDER BY k'),
        ("SELECT k FROM b JOIN a o USING (k)", "SELECT k FROM b JOIN a o USING (k)"),
        ("SELECT x FROM b a", "SELECT x FROM b a"),
        ("SELECT x FROM a", 'SELECT "a".x FROM a'),
        ("SELECT * EXCEPT (y) FROM b", "SELECT * EXCEPT (y) FROM b"),
        ("SELECT k FROM b RIGHT SEMI JOIN a o ON y = x", "SELECT k FROM b RIGHT SEMI JOIN a o ON y = x"),
        ("SELECT y FROM (SELECT 1), (SELECT 2)", "SELECT y FROM (SELECT 1), (SELECT 2)"),
        ("SELECT y FROM b, other.b", "SELECT y FROM b, other.b"),
        ("SELECT x FROM unknown", "SELECT x FROM unknown"),
    ],
)
def test_a_column_in_a_subquery_names_its_table_where_that_is_sure(inner: str, kept: str) -> None:
    found = with_databases(f"SELECT x FROM a WHERE k IN ({inner})", "public", TABLES)
    assert found.replace('"public".', "") == f"SELECT x FROM a WHERE k IN ({kept})"
