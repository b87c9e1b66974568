"""The port for clients of PostgreSQL, while its frontend stops."""

import asyncio
import socket
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.service import Frontend
from tests.integration.postgres.harness import connected
from tests.ports import free_ports


@pytest.mark.parametrize("turns", range(1, 6))
async def test_who_connects_while_it_stops_is_hung_up_on(turns: int) -> None:
    """In whichever turn of the loop that is."""
    (port,), nobody = free_ports(1), "127.0.0.1:1"
    config = FrontendConfig("c" * 32, "fe-1", "site-1/zone-a", nobody, [nobody], postgres_listen=f"127.0.0.1:{port}")
    frontend = Frontend(config)
    await frontend._postgres.start()
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=5) as client, suppress(ConnectionResetError):
            for _ in range(turns):
                await asyncio.sleep(0)
            await frontend._postgres.stop()
            assert await asyncio.to_thread(client.recv, 1) == b""
    finally:
        await frontend.stop()


async def test_what_has_begun_is_finished_and_nothing_new_is_begun(tmp_path: Path) -> None:
    """The clients of a pool kept it busy for all of its time, and then their statements were cut in the middle."""
    async with (
        connected(tmp_path) as (found, client, address),
        await psycopg.AsyncConnection.connect(address) as in_block,
    ):
        await in_block.execute("DELETE FROM cpu WHERE host = 'a'")
        stop = asyncio.create_task(found.world.frontend.stop())
        try:
            await asyncio.sleep(0)
            with pytest.raises(psycopg.errors.AdminShutdown):
                await client.execute("DELETE FROM cpu")
            with pytest.raises(psycopg.OperationalError, match="refused"):
                await psycopg.AsyncConnection.connect(address)
            assert (await in_block.execute("DELETE FROM cpu WHERE host = 'b'")).rowcount == 1
            await in_block.commit()
        finally:
            await stop
