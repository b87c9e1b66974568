"""Programs take their connections from pools, which clean each one before they lend it again."""

import asyncio
import struct
from pathlib import Path

import asyncpg
import pytest

from tests.integration.postgres.harness import connected, kinds, said


async def test_a_pool_of_asyncpg_lends_a_clean_connection_again(tmp_path: Path) -> None:
    """It could not clean one. So each call failed, also a write that had been made."""
    async with (
        connected(tmp_path) as (_, client, _),
        asyncpg.create_pool(host="127.0.0.1", port=client.info.port, user="ann", min_size=1, max_size=1) as pool,
    ):
        async with pool.acquire() as first:
            process = first.get_server_pid()
            await first.execute("SET TIME ZONE 'Asia/Tokyo'")
        assert await pool.execute("DELETE FROM cpu WHERE host = $1", "a") == "DELETE 1"
        async with pool.acquire() as again:
            assert (again.get_server_pid(), await again.fetchval("SHOW TimeZone")) == (process, "UTC")


async def test_the_steps_of_cleaning_can_be_prepared_and_end_cursors(tmp_path: Path) -> None:
    async with connected(tmp_path) as (_, client, _):
        other = await asyncpg.connect(host="127.0.0.1", port=client.info.port, user="ann")
        try:
            await other.execute("BEGIN")
            cursor = await other.cursor("SELECT * FROM cpu")
            assert len(await cursor.fetch(1)) == 1
            for step in ("SET SESSION AUTHORIZATION DEFAULT", "CLOSE ALL", "UNLISTEN *"):
                assert await other.fetch(step) == []
            assert len(await other.fetch("SELECT pg_advisory_unlock_all()")) == 1
            with pytest.raises(asyncpg.PostgresError, match="there is no portal"):
                await cursor.fetch(1)
        finally:
            await other.close()


async def test_a_value_that_is_a_column_is_described_with_its_type(tmp_path: Path) -> None:
    """The first example of sqlx is SELECT $1, and it was told of a text."""
    async with connected(tmp_path) as (_, client, _):
        reader, writer = await asyncio.open_connection("127.0.0.1", client.info.port)
        try:
            writer.write(said(b"", b"\0\3\0\0user\0ann\0\0"))
            await kinds(reader)
            writer.write(said(b"P", b"\0SELECT $1 AS mine\0" + struct.pack(">hi", 1, 20)))
            writer.write(said(b"D", b"S\0") + said(b"S", b""))
            await reader.readuntil(b"mine\0")
            assert struct.unpack(">ihi", await reader.readexactly(10)) == (0, 0, 20)
        finally:
            writer.close()
