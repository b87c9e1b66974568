"""What protects data in PostgreSQL does so here, too, or is refused."""

from pathlib import Path

import psycopg
import pytest

from tests.integration.postgres.harness import connected, rows

COUNT = "SELECT count(*) FROM public.cpu"


@pytest.mark.slow
async def test_a_client_of_another_database_changes_nothing_in_public(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, address):
        await client.execute("CREATE DATABASE lab")
        async with await psycopg.AsyncConnection.connect(address, dbname="lab", autocommit=True) as other:
            await other.execute("CREATE TABLE cpu AS SELECT * FROM public.cpu")
            for sql in (
                "DROP TABLE IF EXISTS public.cpu",
                'INSERT INTO "public".cpu SELECT * FROM cpu',
                "COPY public.cpu FROM STDIN",
                "ALTER SCHEMA public SET 'ttl' = '1h'",
                "SET search_path TO public; TRUNCATE cpu",
            ):
                with pytest.raises(psycopg.DataError, match="no schema of 'lab'"):
                    await other.execute(sql.encode())
        assert await rows(client, COUNT) == [(2,)]


@pytest.mark.slow
async def test_who_says_that_he_only_reads_changes_nothing(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, address):
        for begin, end in (
            ("BEGIN ISOLATION LEVEL READ COMMITTED, READ ONLY", "ROLLBACK"),
            ("BEGIN; SET TRANSACTION READ ONLY", "COMMIT"),
            ("BEGIN /* READ WRITE */ READ ONLY; RESET ALL", "ROLLBACK"),
            ("SET default_transaction_read_only = y; BEGIN; SET default_transaction_read_only = off", "ROLLBACK"),
            ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", "RESET ALL"),
            ("SET default_transaction_read_only = true", "RESET ALL"),
            ("SELECT set_config('default_transaction_read_only', 'on', false)", "RESET ALL"),
            ("BEGIN; SELECT set_config('transaction_read_only', 'on', true)", "ROLLBACK"),
        ):
            await client.execute(begin.encode())
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                await client.execute("TRUNCATE cpu")
            await client.execute(end.encode())
            await client.execute("DELETE FROM cpu WHERE host = 'nobody'")
        with pytest.raises(psycopg.DataError, match="neither on nor off"):
            await client.execute("SET default_transaction_read_only = enabled")
        options = "-c default_transaction_read_only=true"
        with pytest.raises(psycopg.OperationalError, match="read-only"):
            await psycopg.AsyncConnection.connect(address, options=options, target_session_attrs="read-write")
        async with await psycopg.AsyncConnection.connect(address, autocommit=True, options=options) as other:
            async with other.cursor().copy("COPY cpu TO STDOUT") as copy:
                assert len([row async for row in copy]) == 2
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                await other.execute("DROP TABLE cpu")
            await other.execute("BEGIN READ WRITE; DELETE FROM cpu WHERE host = 'a'; COMMIT")
        assert await rows(client, COUNT) == [(1,)]


async def test_a_time_as_sqlalchemy_declares_it_keeps_its_microseconds(tmp_path: Path) -> None:
    """Else the rows of one millisecond replace one another."""
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE t (ts TIMESTAMP WITHOUT TIME ZONE NOT NULL, PRIMARY KEY (ts))")
        for time in ("2024-01-01 00:00:00.000100", "2024-01-01 00:00:00.000200"):
            await client.execute("INSERT INTO t VALUES (%s::TIMESTAMP WITHOUT TIME ZONE)", [time])
        assert await rows(client, "SELECT count(*) FROM t") == [(2,)]


async def test_a_time_as_peewee_declares_it_keeps_its_microseconds(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, _):
        await client.execute('CREATE TABLE "t" ("ts" TIMESTAMP NOT NULL PRIMARY KEY)')
        for time in ("2024-01-01 00:00:00.000100", "2024-01-01 00:00:00.000200"):
            await client.execute(f"INSERT INTO t VALUES ('{time}'::timestamp)")
        assert await rows(client, "SELECT count(*) FROM t") == [(2,)]


async def test_a_database_may_be_named_default(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, _):
        await client.execute('CREATE DATABASE "default"; CREATE TABLE "default".cpu LIKE cpu')
        await client.execute('SET search_path TO "default"; TRUNCATE cpu; SET search_path TO default')
        assert await rows(client, "SELECT count(*) FROM cpu") == [(2,)]


@pytest.mark.slow
async def test_a_name_beyond_ascii_means_one_table_to_all_statements(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, _):
        await client.execute('CREATE TABLE "Öl" AS SELECT * FROM cpu; CREATE TABLE "öl" AS SELECT * FROM cpu')
        await client.execute("DELETE FROM Öl")
        assert [await rows(client, f"SELECT count(*) FROM {name}") for name in ("Öl", "öl")] == [[(0,)], [(2,)]]


async def test_nothing_is_deleted_by_a_text_that_says_something_else(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, _):
        for sql, why in (
            ("SELECT * INTO kept FROM cpu UNION ALL SELECT * FROM cpu; DROP TABLE cpu", "INTO within a query"),
            ("DELETE FROM cpu; WHERE host = 'a'", "semicolon before WHERE"),
            ("DELETE FROM cpu WHERE usage > 0; AND host = 'a'", "semicolon before AND"),
            ("DELETE FROM cpu; LIMIT 1", "semicolon before LIMIT"),
            ("DELETE FROM cpu WHERE greptime_timestamp < now(); - INTERVAL '100 years'", "semicolon before -"),
            ("DROP TABLE cpu;_old", "semicolon before _old"),
            ("DROP TABLE IF EXISTS .cpu", "is empty"),
            ("TRUNCATE public..cpu", "is empty"),
            ("BEGIN; COMMIT AND CHAIN", "AND CHAIN"),
            ("DROP TABLE cpu", "a statement before this one failed"),
        ):
            with pytest.raises(psycopg.Error, match=why):
                await client.execute(sql.encode())
        await client.execute("ROLLBACK")
        assert await rows(client, "SELECT t.into FROM (SELECT 1 AS into) t") == [(1,)]
        assert await rows(client, COUNT) == [(2,)]


async def test_a_statement_behind_a_missing_semicolon_is_not_passed_over(tmp_path: Path) -> None:
    """It would be acknowledged, and never run."""
    async with connected(tmp_path) as (_, client, _):
        for first in (
            "BEGIN", "START TRANSACTION", "COMMIT", "ROLLBACK", "SAVEPOINT a", "RELEASE a", "ROLLBACK TO a",
            "SET TRANSACTION READ WRITE", "SET application_name = 'a'", "SET search_path TO public",
        ):  # fmt: skip
            with pytest.raises(psycopg.errors.SyntaxError, match="semicolon"):
                await client.execute(f"{first}\nINSERT INTO cpu (host) VALUES ('c')".encode())
        await client.execute("BEGIN WORK ISOLATION LEVEL REPEATABLE READ, READ WRITE NOT DEFERRABLE")
        await client.execute('SAVEPOINT "a b"; ROLLBACK /* only */ TO SAVEPOINT "a b"; RELEASE SAVEPOINT "a b"')
        assert client.info.transaction_status.name == "INTRANS"
        await client.execute("SET search_path TO /* not */ public; END TRANSACTION AND NO CHAIN")
        assert await rows(client, "SELECT count(*) FROM cpu") == [(2,)]


async def test_a_change_that_was_meant_for_another_database_is_none_of_public(tmp_path: Path) -> None:
    async with connected(tmp_path) as (found, client, _):
        for parameters in ({"db": ""}, {"database": "lab"}, {"bucket": "lab"}):
            assert (await found.world.sql("TRUNCATE cpu", **parameters)).status_code == 400
        assert "same request" in (await found.world.sql("USE public")).text
        assert await rows(client, COUNT) == [(2,)]


async def test_psql_comes_in_from_a_terminal_without_a_locale(tmp_path: Path) -> None:
    """As in most containers. SQL_ASCII asks for the bytes as the server has them."""
    async with (
        connected(tmp_path) as (_, _, address),
        await psycopg.AsyncConnection.connect(address, client_encoding="SQL_ASCII") as client,
    ):
        assert client.info.parameter_status("client_encoding") == "UTF8"


@pytest.mark.slow
async def test_search_path_has_names_as_statements_have_them(tmp_path: Path) -> None:
    """Lower case unless quoted; and Grafana looks there for a name in its quotes."""
    async with connected(tmp_path) as (_, client, address):
        for name in ("lab", "Lab", "lab,2"):
            await client.execute(f'CREATE DATABASE "{name}"'.encode())
            async with await psycopg.AsyncConnection.connect(address, dbname=name, autocommit=True) as other:
                asked = "SELECT current_schema(), current_setting('search_path') = quote_ident(%s)"
                assert await rows(other, asked, name) == [(name, True)]
        for sql, name in (
            ("SET search_path TO Lab", "lab"),
            ('SET search_path TO "Lab", public', "Lab"),
            ("SET search_path TO 'Lab'", "Lab"),
            ("SELECT set_config('search_path', 'Lab', false)", "lab"),
            ('USE "Lab"', "Lab"),
        ):
            await client.execute(sql.encode())
            assert await rows(client, "SELECT current_schema()") == [(name,)], sql


async def test_a_float_as_sqlalchemy_declares_it_keeps_its_digits(tmp_path: Path) -> None:
    """Else each value is rounded to seven digits, and rows whose tags differ behind those replace one another."""
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE t (lat FLOAT, ts TIMESTAMPTZ, v FLOAT, r REAL, PRIMARY KEY (lat, ts))")
        await client.execute("INSERT INTO t VALUES (52.5200001, 0, 16777217, 16777217), (52.5200002, 0, 0.5, 0.5)")
        found = await rows(client, "SELECT lat, v, r::int FROM t ORDER BY lat")
        assert found == [(52.5200001, 16777217, 16777216), (52.5200002, 0.5, 0)]
