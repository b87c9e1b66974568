"""What tools and drivers ask by themselves. What is expected here, PostgreSQL 15 answers."""

from collections.abc import Callable
from typing import Any

import pyarrow as pa
import pytest
from msgspec.structs import replace

from groundwork.core.table import Column, ColumnRole, Schema
from metasrv_frontend.core.postgres.catalog_sql import is_of_system
from metasrv_frontend.core.postgres.rows import columns_of
from metasrv_frontend.core.postgres.settings import Settings
from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql.catalogs import without_catalogs
from metasrv_frontend.core.sql.spellings import with_engine_names
from metasrv_frontend.core.sql.text import statements
from metasrv_frontend.core.sql.typed_texts import with_typed_texts
from metasrv_frontend.query_engine.engine import QueryEngine
from metasrv_frontend.query_engine.system_tables import SystemTables
from metasrv_frontend.query_engine.wire import Query, SystemQuestion
from tests.core.frontend.test_meanings import first_row
from tests.core.frontend.test_query_engine import query
from tests.core.frontend.test_system_tables import CPU

Ask = Callable[[str], list[tuple[Any, ...]]]


@pytest.fixture(scope="module")
def ask() -> Ask:
    """Answers a query of the system tables, which know the table `cpu`."""
    tables, settings = SystemTables(64 << 20), Settings("ann", "public", {})

    def rows(sql: str) -> list[tuple[Any, ...]]:
        assert is_of_system(sql)
        found = tables.run(SystemQuestion(sql, [CPU], [], ["public"], settings.session, settings.all()))
        return list(zip(*(column.to_pylist() for column in found.columns), strict=True))

    return rows


@pytest.mark.parametrize(("zone", "hour"), [("UTC", 22), ("Europe/Berlin", 23)])
def test_superset_bounds_a_chart_by_times_with_a_pattern(zone: str, hour: int) -> None:
    """Each chart with a range of time was refused."""
    bound = f"TO_TIMESTAMP('2023-11-14 {hour}:13:20.000001', 'YYYY-MM-DD HH24:MI:SS.US')"
    sql = with_engine_names(statements(f"SELECT CAST({bound} AS BIGINT)")[0])
    found = QueryEngine(1 << 26).run(replace(query(sql), session=Session(zone=zone)), {})
    assert found.column(0).to_pylist() == [1_700_000_000_000_001_000]
    assert first_row("SELECT TO_DATE('2023-11-14', 'YYYY-MM-DD') = DATE '2023-11-14'") == [True]
    with pytest.raises(QueryFailed):  # the engine would pass over the zone
        first_row("SELECT to_timestamp('2023-11-14 22:00:00 EST', 'YYYY-MM-DD HH24:MI:SS TZ')")


def test_superset_describes_a_table(ask: Ask) -> None:
    """It asks for the indexes as SQLAlchemy 1.4 does."""
    indexed = """SELECT a.attname FROM pg_class t JOIN pg_index ix ON t.oid = ix.indrelid
        LEFT OUTER JOIN pg_attribute a ON t.oid = a.attrelid AND a.attnum = ANY(ix.indkey) ORDER BY a.attnum"""
    assert ask(indexed) == [("host",), ("ts",)]


def test_metabase_finds_tables_and_their_columns(ask: Ask) -> None:
    """Each step of its search was refused."""
    allowed = """SELECT tablename as table, pg_catalog.has_any_column_privilege(current_user, tablename, 'select')
        as select, 'as select,' as delete FROM pg_catalog.pg_tables"""
    assert ask(allowed) == [("cpu", True, "as select,")]
    assert ask("""SELECT "c"."relname" FROM "pg_catalog"."pg_class" AS "c" WHERE c.relkind in ('r')""") == [("cpu",)]
    columns = """SELECT FORMAT('%s', "udt_name"), FORMAT('"%s"."%s"', "udt_schema", "udt_name"), COL_DESCRIPTION(
            CAST(CAST(FORMAT('%I.%I', CAST("table_schema" AS TEXT), "table_name") AS REGCLASS) AS OID),
            "ordinal_position")
        FROM "information_schema"."columns" WHERE "column_name" = 'usage' """
    assert ask(columns) == [("float8", '"pg_catalog"."float8"', "of one core")]
    assert ask("""SELECT FORMAT('%I%%I%s', 'A b', 1) FROM "pg_constraint" AS "c" """) == [('"A b"%I1',)]


@pytest.mark.parametrize("table", ['"pg_locks"', '"public"."pg_class"', "cpu WHERE host = '\"pg_class\"'"])
def test_a_table_of_people_may_have_the_name_of_a_system_table(table: str) -> None:
    """Agents that watch a PostgreSQL name their measurements so."""
    assert not is_of_system(f"SELECT * FROM {table}")


def test_power_bi_asks_for_the_character_set_and_for_foreign_keys(ask: Ask) -> None:
    """Neither table was there."""
    assert ask("select character_set_name from INFORMATION_SCHEMA.character_sets") == [("UTF8",)]
    assert ask("select distinct unique_constraint_name from INFORMATION_SCHEMA.REFERENTIAL_CONSTRAINTS") == []


def test_odbc_and_perl_find_the_key_of_a_table(ask: Ask) -> None:
    """SQLPrimaryKeys found none, and SQLStatistics crashed the program that called it."""
    key = """select ta.attname, ia.attnum from pg_catalog.pg_attribute ta, pg_catalog.pg_attribute ia,
        pg_catalog.pg_index i where ia.attrelid = i.indexrelid AND ta.attrelid = i.indrelid
        AND ta.attnum = i.indkey[ia.attnum-1] order by ia.attnum"""
    assert ask(key) == [("host", 1), ("ts", 2)]
    assert ask("select i.indkey, i.indoption AS o, indkey[0] from pg_catalog.pg_index i") == [("1 2", "0 0", 1)]
    placed = "SELECT indkey[n] FROM (SELECT indkey, generate_subscripts(indkey, 1) n FROM pg_index) i ORDER BY n"
    assert ask(placed) == [(1,), (2,)]  # as Active Record asks
    asked = [(name, pa.string()) for name in ("indkey", "indoption", "amname", "relhasrules")]
    assert [column.type for column in columns_of(pa.schema(asked))] == [22, 22, 25, 25]
    assert [column.type for column in columns_of(pa.schema(asked[:2]))] == [25, 25]  # asyncpg reads no other
    listed = """SELECT c.relname, d.description FROM pg_catalog.pg_class AS c
        JOIN pg_catalog.pg_description AS d ON (c.oid = d.objoid AND c.tableoid = d.classoid)"""
    assert ask(listed) == [("cpu", "of one core")]


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT i.indkey[s] FROM pg_index i, generate_subscripts(i.indkey, 1) s ORDER BY 1",
        "SELECT k[n] FROM (SELECT indkey k, generate_subscripts(indkey, 1) n FROM pg_index) i ORDER BY 1",
        "SELECT k[n] FROM (SELECT indkey, generate_subscripts(indkey, 1) FROM pg_index) i(k, n) ORDER BY n",
        "WITH i(k, n) AS (SELECT indkey, generate_subscripts(indkey, 1) FROM pg_index) SELECT k[n] FROM i ORDER BY n",
        "SELECT coalesce(indkey, NULL)[n] FROM pg_index, generate_subscripts(indkey, 1) n ORDER BY n",
        "SELECT indkey[array_position(indkey, n)] FROM pg_index, (VALUES (1), (2)) v(n) ORDER BY 1",
        "SELECT indkey[n] FROM pg_index, generate_series(0, 1) n ORDER BY n",
        "SELECT indkey[n + 1] FROM pg_index, generate_series(-1, 0) n ORDER BY n",
        "SELECT k[n] FROM (SELECT indkey k FROM pg_index) i, generate_series(0, 1) n ORDER BY n",
        "SELECT (indkey::int2[])[n] FROM pg_index, generate_series(0, 1) n ORDER BY n",
        "SELECT unnest(indkey[0:1]) FROM pg_index",
        "SELECT n + 1 FROM pg_index, generate_series(0, 2) n WHERE indclass[n] IS NOT NULL ORDER BY n",
        "SELECT s + 1 FROM pg_index, generate_subscripts(indkey, 1) s ORDER BY 1",
        "SELECT array_position(indkey, n::int2) + 1 FROM pg_index, generate_series(1, 2) n ORDER BY 1",
        "SELECT n + 1 FROM pg_index, generate_series(array_lower(indkey, 1), array_upper(indkey, 1)) n ORDER BY 1",
        "SELECT conkey[s] FROM pg_constraint, generate_subscripts(conkey, 1) s ORDER BY 1",
    ],
)
def test_a_place_in_a_key_may_come_from_a_function(ask: Ask, sql: str) -> None:
    """Those of an index count from 0, wherever they come from. Those of a constraint count from 1."""
    assert ask(sql) == [(1,), (2,)]
    assert len(ask("SELECT indkey FROM pg_index UNION ALL SELECT indkey FROM pg_index")) == 2


@pytest.mark.parametrize(("zone", "oid"), [("UTC", 1114), ("Etc/UTC", 1184), ("Europe/Berlin", 1184)])
def test_a_time_is_listed_with_the_type_that_it_has_in_an_answer(zone: str, oid: int) -> None:
    """JDBC sets the zone of its host. Trino then failed to read any column of times."""
    settings = Settings("ann", "public", {})
    settings.set("TimeZone", zone)
    sql = """SELECT DISTINCT atttypid FROM pg_attribute WHERE attname = 'ts'
        UNION SELECT to_regtype(udt_name) FROM information_schema.columns WHERE column_name = 'ts' """
    listed = SystemTables(64 << 20).run(SystemQuestion(sql, [CPU], [], ["public"], settings.session, settings.all()))
    answer = QueryEngine(1 << 26).run(Query("SELECT ts FROM cpu", (CPU,), Session(zone=zone)), {CPU.table_id: [[]]})
    assert listed.column(0).to_pylist() == [column.type for column in columns_of(answer.schema)] == [oid]


def test_trino_sorts_and_searches_text() -> None:
    """Both clauses were refused."""
    rows = "FROM (VALUES ('a_', 1), ('B_', 2), ('A', 3)) t (s, n)"
    assert first_row(f"""SELECT s {rows} ORDER BY "s" COLLATE "C" DESC NULLS LAST LIMIT 1""") == ["a_"]
    assert first_row(rf"SELECT sum(n) {rows} WHERE (s) LIKE ('%\_') ESCAPE ('\')") == [3]
    assert first_row("SELECT a FROM (VALUES (1)) AS escape (a)") == [1], "as a name it keeps its brackets"


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select 1 from lab.lab.cpu, lab.?.cpu", "select 1 from  lab.cpu, lab.?.cpu"),
        ("select 1 from cpu, lab.lab.cpu", "select 1 from cpu,  lab.cpu"),
        ('select 1 from "lab"."lab"."cpu" join postgres.a.b on true', 'select 1 from  "lab"."cpu" join  a.b on true'),
        ('select extract(hour from "lab"."cpu"."ts") from "lab"."cpu"', None),
        ("select 'from lab.lab.cpu' from other.lab.cpu", None),
        ("select 1 from lab.lab.f(1), lab..cpu, lab.a.b.c", "select 1 from  lab.f(1), lab..cpu, lab.a.b.c"),
    ],
)
def test_a_name_of_three_parts_may_begin_with_the_database(sql: str, expected: str | None) -> None:
    """A column of three parts stays, and so does a table of another catalog."""
    assert without_catalogs(sql, "lab") == (expected or sql)
    assert without_catalogs("SELECT 1 FROM stored.stored.cpu", "stored") == "SELECT 1 FROM stored.stored.cpu"


def test_ruby_learns_the_types(ask: Ask) -> None:
    """The gem pg found none, and gave each value as text. Active Record could not connect."""
    known = "SELECT t.typname, ti.proname FROM pg_type as t JOIN pg_proc as ti ON ti.oid = t.typinput"
    assert {("int8", "int8in"), ("inet", "inet_in"), ("_int8", "array_in")} <= set(ask(known))
    lists = "SELECT t.typname FROM pg_type as t WHERE t.typinput = 'array_in(cstring,oid,integer)'::regprocedure"
    assert ask(f"{lists} AND t.oid IN (20, 1016)") == [("_int8",)]


def test_php_sends_a_boolean_as_a_digit() -> None:
    """Beside any other column the digit stays."""
    table = replace(CPU, schema=Schema(1, (*CPU.schema.columns, Column("ok", "bool", ColumnRole.FIELD))))
    sql = with_typed_texts("SELECT 1 FROM cpu WHERE ok = '1' OR ok <> '0' OR host = '1'", [table], False)
    assert " ".join(sql.split()) == "SELECT 1 FROM cpu WHERE ok = TRUE OR ok <> FALSE OR host = '1'"


def test_hibernate_looks_for_sequences_before_it_validates_tables(ask: Ask) -> None:
    """It could not start."""
    assert ask("select * from information_schema.sequences") == []


def test_the_number_of_the_backend_is_a_number(ask: Ask) -> None:
    """It was a text."""
    assert ask("SELECT pg_backend_pid()") == [(0,)]
