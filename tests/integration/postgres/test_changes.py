"""What changes between two messages of a connection: the columns of a table, and the mind of its client."""

import asyncio
from pathlib import Path

import asyncpg
import psycopg
import pytest

from tests.integration.postgres.harness import connected, kinds, rows, said

BIND = said(b"P", b"\0SELECT * FROM cpu\0\0\0") + said(b"B", bytes(8)) + said(b"D", b"P\0")
EXECUTE = said(b"E", bytes(5)) + said(b"S", b"")


@pytest.mark.slow
async def test_rows_have_the_columns_that_their_portal_was_described_with(tmp_path: Path) -> None:
    """A statement was planned once for its columns, and again for its rows: values came under each other's names."""
    async with connected(tmp_path) as (_, client, address):
        reader, writer = await asyncio.open_connection("127.0.0.1", int(address.split("port=")[1].split()[0]))
        writer.write(said(b"", b"\0\3\0\0user\0ann\0\0"))
        await kinds(reader)
        writer.write(said(b"Q", b"BEGIN\0") + BIND + said(b"S", b""))
        await kinds(reader)
        assert b"T" in await kinds(reader)
        await client.execute("ALTER TABLE cpu ADD COLUMN more DOUBLE")
        writer.write(EXECUTE)
        assert await kinds(reader) == [b"", b"E", b"Z"]
        writer.write(said(b"Q", b"ROLLBACK\0") + BIND + EXECUTE)
        await kinds(reader)
        assert b"".join(await kinds(reader)) == b"12TDDCZ"
        writer.close()


@pytest.mark.slow
async def test_cancel_ends_a_script_between_two_writes(tmp_path: Path) -> None:
    """All of them were written, and it reported success."""
    async with connected(tmp_path) as (_, client, address):
        script = "".join(f"INSERT INTO cpu (host, greptime_timestamp) VALUES ('c', {n});" for n in range(10_000))
        async with await psycopg.AsyncConnection.connect(address, autocommit=True) as other:
            running = asyncio.create_task(other.execute(script.encode()))
            while await rows(client, "SELECT count(*) FROM cpu") == [(2,)]:
                assert not running.done()
            await other.cancel_safe()
            with pytest.raises(psycopg.errors.QueryCanceled):
                await running


@pytest.mark.slow
async def test_cancel_ends_the_writes_that_were_sent_together(tmp_path: Path) -> None:
    """An `executemany` went on to its end. A cancel that comes when all is answered ends nothing."""
    async with connected(tmp_path) as (_, client, address):
        insert = "INSERT INTO cpu (host, greptime_timestamp) VALUES ('c', %s)"
        async with await psycopg.AsyncConnection.connect(address, autocommit=True) as other:
            running = asyncio.create_task(other.cursor().executemany(insert, [(n,) for n in range(2_000)]))
            while await rows(client, "SELECT count(*) FROM cpu") == [(2,)]:
                assert not running.done()
            await other.cancel_safe()
            with pytest.raises(psycopg.errors.QueryCanceled):
                await running
            await other.cancel_safe()
            assert await rows(other, "SELECT count(*) < 2002 FROM cpu") == [(True,)]


async def test_an_insert_is_not_described_before_its_table_is_there(tmp_path: Path) -> None:
    """All its values were text. The client kept that, and refused its own numbers once the table was made."""
    async with connected(tmp_path) as (_, client, _):
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann")
        try:
            with pytest.raises(asyncpg.UndefinedTableError):
                await other.execute("INSERT INTO late VALUES (1, $1)", 1.5)
            await client.execute("CREATE TABLE late (ts TIMESTAMP TIME INDEX, v DOUBLE)")
            assert await other.execute("INSERT INTO late VALUES (1, $1)", 1.5) == "INSERT 0 1"
        finally:
            await other.close()


@pytest.mark.slow
async def test_a_choice_among_types_is_described_with_the_type_of_its_rows(tmp_path: Path) -> None:
    """It was described with the type of its first part, and 1.5 was no whole number."""
    async with connected(tmp_path) as (_, client, _):
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann")
        try:
            for sql in ("SELECT CASE WHEN usage > 2 THEN 0 ELSE usage END FROM cpu", "SELECT 0 UNION ALL SELECT 1.5"):
                assert sorted(row[0] for row in await other.fetch(sql)) == [0, 1.5]
        finally:
            await other.close()


@pytest.mark.slow
async def test_p1_no_value_is_cut_to_the_type_of_another_column(tmp_path: Path) -> None:
    """P1: both bounds were told to be whole numbers. asyncpg sent 1 for each, and the row between was deleted."""
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE small (ts TIMESTAMP TIME INDEX, usage INT, f FLOAT)")
        await client.execute("INSERT INTO small VALUES (1, 1, 2.5)")
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann")
        try:
            delete = "DELETE FROM cpu WHERE cores = $1 AND usage NOT BETWEEN $2 AND $3"
            assert await other.execute(delete, 4, 1.2, 1.7) == "DELETE 0"
            assert await other.fetchval("SELECT count(*) FROM cpu, small WHERE cpu.usage > $1", 1.7) == 1
            choice = "SELECT CASE WHEN usage = 1 THEN $1 ELSE f END::DOUBLE FROM small"
            assert await other.fetchval(choice, 0.75) == 0.75
            with pytest.raises(asyncpg.PostgresError, match="cast it to a wider one"):  # it came as infinity
                await other.fetch("SELECT f * $1 FROM small", 3e38)
            with pytest.raises(asyncpg.PostgresError, match="two columns named 'ts'"):  # it could never be read
                await other.execute("CREATE VIEW v AS SELECT a.ts, b.ts FROM small a, small b")
        finally:
            await other.close()


async def test_p1_a_binary_value_without_a_type_is_not_read_as_text(tmp_path: Path) -> None:
    """P1: asyncpg sends them so where it keeps no statements. The four bytes of this number were stored as 1234."""
    async with connected(tmp_path) as (_, client, _):
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, n INT)")
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann", statement_cache_size=0)
        try:
            await other.execute("INSERT INTO t (ts, n) VALUES (0, $1)", 825_373_492)
            assert await other.fetchval("SELECT n FROM t") == 825_373_492
        finally:
            await other.close()


async def test_a_client_is_warned_of_rows_that_replace_one_another(tmp_path: Path) -> None:
    """Their times were cut, or what tells them apart is no tag. PostgreSQL would keep them all, or refuse them."""
    async with connected(tmp_path) as (_, client, _):
        told: list[str] = []
        client.add_notice_handler(lambda notice: told.append(notice.message_primary or ""))
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, host TEXT)")
        await client.execute("INSERT INTO t VALUES (1, 'a'), (2, 'a')")
        assert not told
        await client.execute("INSERT INTO t VALUES ('2024-01-01 00:00:00.0001', 'a'), ('2024-01-01', 'a')")
        await client.execute("INSERT INTO t SELECT now(), 'a' FROM generate_series(1, 10)")
        async with client.cursor().copy("COPY t FROM STDIN CSV") as copy:
            await copy.write("5,a\n5,b\n5,c\n")
        assert [words.split()[0] for words in told] == ["1", "9", "2"]
        assert await rows(client, "SELECT count(*) FROM t") == [(5,)]


async def test_an_error_says_that_the_changes_before_it_stay(tmp_path: Path) -> None:
    """PostgreSQL takes back all of a text, and all of an `executemany`. Their clients were told only the error."""
    async with connected(tmp_path) as (_, client, address):
        with pytest.raises(psycopg.Error, match="before this statement stays"):
            await client.execute("DELETE FROM cpu; INSERT INTO nowhere VALUES (1)")
        await client.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, v INT NOT NULL)")
        with pytest.raises(psycopg.Error, match=r"nowhere$"):
            await client.execute("SELECT 1; INSERT INTO nowhere VALUES (1)")
        other = await asyncpg.connect(host="127.0.0.1", port=int(address.split("port=")[1].split()[0]), user="ann")
        try:
            with pytest.raises(asyncpg.PostgresError, match="before this statement stays"):
                await other.executemany("INSERT INTO t (v) VALUES ($1)", [(1,), (None,)])
        finally:
            await other.close()
        assert await rows(client, "SELECT v FROM t") == [(1,)]
