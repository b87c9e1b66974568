"""The port for clients of PostgreSQL, while its frontend stops."""

import asyncio
import socket
from contextlib import suppress

import pytest

from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.service import Frontend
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
