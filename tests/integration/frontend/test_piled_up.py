"""Requests that pile up in a frontend, as they do in a failover."""

import asyncio
import gc

from metasrv_frontend.service import MANY_REQUESTS
from tests.integration.frontend.harness import world
from tests.integration.raft.cluster import until

BODY_TO_COME = b"POST /write HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n"


async def test_the_collector_of_garbage_rests_for_a_moment() -> None:
    """It would look at all of them again and again. It is back even where they go on waiting."""
    usual = gc.get_threshold()
    async with world() as w:
        clients = []
        for _ in range(MANY_REQUESTS):
            assert gc.get_threshold() == usual
            _, client = await asyncio.open_connection(w.http.base_url.host, w.http.base_url.port)
            client.write(BODY_TO_COME)
            clients.append(client)
        await until(lambda: gc.get_threshold() > usual, "it rests")
        await until(lambda: gc.get_threshold() == usual, "it is back")
        for client in clients:
            client.close()
