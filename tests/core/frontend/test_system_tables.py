"""PostgreSQL's system tables answer in the ways in which DBeaver and the driver of Java look around."""

import cProfile
import pstats

import pytest
from msgspec.structs import replace

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core.postgres.settings import Settings
from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.query_engine.system_tables import SystemTables
from metasrv_frontend.query_engine.wire import SystemQuestion

COLUMNS = (
    Column("host", "string", ColumnRole.TAG),
    Column("ts", "timestamp_ns", ColumnRole.TIME),
    Column("usage", "float64", ColumnRole.FIELD, comment="of one core"),
)
OTHER = Table(table_id=2, name="cpu", schema=Schema(1, COLUMNS), partition_columns=(), database="other")
CPU = Table(table_id=1, name="cpu", schema=Schema(1, COLUMNS), partition_columns=())
KEYS = """SELECT (pair).n, a.attname FROM (SELECT indrelid, information_schema._pg_expandarray(indkey) AS pair
    FROM pg_catalog.pg_index WHERE indisprimary) keys
    JOIN pg_attribute a ON attrelid = indrelid AND attnum = (pair).x"""


def test_what_tools_ask() -> None:
    """Stars, functions that give several rows, lists as text, descriptions; and nothing outside of these tables."""
    tables = SystemTables(64 << 20)
    settings = Settings("ann", "public", {})

    def ask(sql: str) -> list[tuple[object, ...]]:
        found = tables.run(SystemQuestion(sql, [CPU, OTHER], [], ["public", "other"], settings.session, settings.all()))
        return [tuple(row.values()) for row in found.to_pylist()]

    assert sorted(set(ask(KEYS))) == [(1, "host"), (2, "ts")]
    seen = "SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE pg_table_is_visible(c.oid)"
    assert set(ask(seen)) == {("public",)}
    settings.set("search_path", '"$user", other')
    assert set(ask(seen)) == {("other",)}
    settings.reset("all")
    assert ask("SELECT count(*) > 50 FROM pg_get_keywords() WHERE word <> ALL ('{select,from}'::text[])") == [(True,)]
    assert ask("SELECT col_description('cpu'::regclass, 3), current_schemas(false) IS NOT NULL") == [
        ("of one core", True)
    ]
    like = r"SELECT nspname FROM pg_namespace WHERE nspname LIKE 'pg\_c%' OR nspname ILIKE ('o\_her')"
    assert ask(like) == [("pg_catalog",)]  # JDBC escapes each underscore of a name
    assert ask("SELECT * FROM unnest(current_schemas(true))") == [("pg_catalog",), ("public",)]  # as pgcli asks
    assert ask("SELECT typname FROM pg_type WHERE oid::regtype = 'text'::regtype") == [("text",)]
    assert ask("SELECT coalesce(proallargtypes::regtype[], proargtypes::regtype[]) FROM pg_proc WHERE false") == []
    assert ask("SELECT * FROM pg_catalog.pg_available_extensions() ae(name, default_version, comment)") == []
    assert ask("SELECT current_setting(s.name) FROM pg_settings s WHERE s.name = 'TimeZone'") == [("UTC",)]
    bare = "SELECT oid::regclass, pg_get_indexdef(oid), col_description(oid, 3) FROM pg_class WHERE relnamespace = 2200"
    assert [(name, bool(key), said) for name, key, said in ask(f"{bare} ORDER BY oid")] == [
        ("cpu", False, "of one core"),
        ("cpu_pkey", True, None),
    ]  # each row had the answer of the first, since `oid` meant a column within the function
    assert ask("SELECT format_type(oid, NULL) FROM pg_type WHERE typname = 'int8'") == [("bigint",)]
    assert len(ask("SELECT c.oid, c.* FROM pg_class c WHERE c.relkind = 'r'")[0]) > 30
    for wrong in ("SELECT * FROM read_csv('/etc/passwd')", "DROP TABLE pg_class", "SELECT * FROM weather", "SELECT ("):
        with pytest.raises(QueryFailed):
            ask(wrong)
    with pytest.raises(QueryFailed, match="can only be read"):  # it would be there for the next user, too
        ask("SELECT 666 AS v INTO weather FROM pg_class")
    for keeps in (
        "register_external_resource_type('t', kind => 'catalog', create_function => 'range')",
        'pg_class, LATERAL system.main."ENABLE_LOGGING"()',
        "query('SELECT * FROM enable' || '_logging()')",
    ):
        with pytest.raises(QueryFailed, match="can only be read"):
            ask(f"SELECT * FROM {keeps}")


def test_they_are_filled_only_after_a_change() -> None:
    """A tool asks about each table, and each question made the rows of all tables anew."""
    tables = SystemTables(64 << 20)
    renamed = replace(CPU, name="load")
    with cProfile.Profile() as profile:
        for table, user in ((CPU, "ann"), (renamed, "ann"), (renamed, "bob")):
            settings = Settings(user, "public", {})
            for column, value in (("tablename", table.name), ("tableowner", user)):
                sql = f"SELECT {column} FROM pg_tables"
                found = tables.run(SystemQuestion(sql, [table], [], ["public"], settings.session, settings.all()))
                assert found.column(0).to_pylist() == [value]
    assert pstats.Stats(profile).get_stats_profile().func_profiles["system_tables"].ncalls == "3"


def test_each_of_the_most_databases_has_a_number_of_its_own() -> None:
    """The 3,384th had that of information_schema, so its tables were listed in both."""
    settings, names = Settings("ann", "public", {}), [f"d{n:04}" for n in range(9_999)] + ["public"]
    sql = "SELECT count(*) AS schemas, count(DISTINCT oid) AS numbers FROM pg_namespace"
    found = SystemTables(64 << 20).run(SystemQuestion(sql, [], [], names, settings.session, settings.all()))
    assert found.to_pylist() == [{"schemas": 10_002, "numbers": 10_002}]
