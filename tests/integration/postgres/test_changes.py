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
