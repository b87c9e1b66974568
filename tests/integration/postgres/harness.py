"""A cluster with a little data, and clients of it that speak PostgreSQL's protocol."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import psycopg

from tests.integration.frontend.harness import Cluster, cluster
from tests.ports import free_ports

Connection = psycopg.AsyncConnection[tuple[object, ...]]
LINES = b"cpu,host=a usage=1.5,cores=4i 1700000000000000000\ncpu,host=b usage=2.5 1700000060000000000"


@asynccontextmanager
async def connected(folder: Path, **settings: Any) -> AsyncIterator[tuple[Cluster, Connection, str]]:
    """A cluster with two rows in a table, a client of it, and how another one may connect."""
    port = free_ports(1)[0]
    address = f"host=127.0.0.1 port={port} user=ann"
    async with cluster(folder, postgres_listen=f"127.0.0.1:{port}", **settings) as found:
        assert (await found.world.write(LINES)).status_code == 204
        async with await psycopg.AsyncConnection.connect(address, autocommit=True) as client:
            yield found, client, address


async def rows(client: Connection, sql: str, *values: object, **options: bool) -> list[tuple[object, ...]]:
    """What a query finds."""
    return await (await client.execute(sql, values or None, **options)).fetchall()


def said(kind: bytes, body: bytes) -> bytes:
    """A message of the protocol."""
    return kind + (len(body) + 4).to_bytes(4) + body


async def kinds(reader: asyncio.StreamReader) -> list[bytes]:
    """What answers come until the next statement may: D is a row, C the end of all of them, E an error."""
    found = [b""]
    while found[-1] != b"Z":
        found.append(await reader.readexactly(1))
        await reader.readexactly(int.from_bytes(await reader.readexactly(4)) - 4)
    return found
