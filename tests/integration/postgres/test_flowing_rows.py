"""Rows reach a client of PostgreSQL while their query runs, and all of them may be larger than a query may hold."""

import asyncio
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import asyncpg
import psycopg
import pytest

from groundwork.runtime.clock import SystemClock
from metasrv_frontend.core.results import PIECE_BYTES
from metasrv_frontend.flow import WAITING_BYTES
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import World, world
from tests.integration.postgres.harness import Connection, kinds, said
from tests.ports import free_ports

ROWS = 20_000
WIDE = "SELECT value, repeat('x', 1000) AS text FROM generate_series(1, {})"
ENDLESS = WIDE.format(2_000_000_000_000)
FAILING = f"SELECT 1 / (value - 30000) AS v, text FROM ({ENDLESS})"


@asynccontextmanager
async def connected() -> AsyncIterator[tuple[World, Connection, int]]:
    """A frontend whose queries may hold a fifth of what is asked for, a client, and the port for others."""
    port = free_ports(1)[0]
    async with (
        world(query_bytes_max=4 << 20, postgres_listen=f"127.0.0.1:{port}") as w,
        await psycopg.AsyncConnection.connect(f"host=127.0.0.1 port={port} user=ann", autocommit=True) as client,
    ):
        yield w, client, port


def check_memory(w: World) -> None:
    """However long an answer is, a little of it is here."""
    assert w.frontend._queries.memory.held <= WAITING_BYTES + 2 * PIECE_BYTES


async def test_all_rows_arrive() -> None:
    """One by one, and as a COPY. They were refused."""
    async with connected() as (w, client, _):
        async with client.cursor() as cursor:
            found = []
            async for value, text in cursor.stream(WIDE.format(ROWS)):
                assert len(str(text)) == 1000
                found.append(value)
                check_memory(w)
            assert sorted(found) == list(range(1, ROWS + 1))  # type: ignore[type-var]
            size = 0
            async with cursor.copy(f"COPY ({WIDE.format(ROWS)}) TO STDOUT") as copy:
                async for part in copy:
                    size += len(part)
                    check_memory(w)
            assert size == sum(len(f"{value}\t\n") + 1000 for value in range(1, ROWS + 1))
        assert not w.frontend._queries.memory.held


@pytest.mark.slow
async def test_half_of_the_rows_are_an_error() -> None:
    """A query that fails at a row behind many others says so, and the connection goes on."""
    async with connected() as (w, client, _):
        for sql in (FAILING, f"COPY ({FAILING}) TO STDOUT"):
            async with client.cursor() as cursor:
                with pytest.raises(psycopg.Error, match="Divide by zero"):
                    if sql.startswith("COPY"):
                        async with cursor.copy(sql) as copy:
                            assert [len(part) async for part in copy]
                    else:
                        assert [row async for row in cursor.stream(sql)]
            assert await (await client.execute("SELECT 1")).fetchone() == (1,)
        assert not w.frontend._queries.running


async def test_half_of_the_rows_are_not_all_when_they_are_asked_for_again() -> None:
    """The portal is still there in a block that has failed, and was said to have come to its end."""
    async with connected() as (_, _, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(said(b"", (3 << 16).to_bytes(4) + b"user\0ann\0\0"))
        await kinds(reader)
        writer.write(said(b"Q", b"BEGIN\0"))
        await kinds(reader)
        execute = said(b"E", b"rows\0" + bytes(4)) + said(b"S", b"")
        prepare = said(b"P", b"\0" + FAILING.encode() + bytes(3)) + said(b"B", b"rows\0" + bytes(7))
        for asked in (prepare + execute, execute):
            writer.write(asked)
            found = await kinds(reader)
            assert b"E" in found and b"C" not in found
        writer.write(execute[:-5] + said(b"Q", b"ROLLBACK\0") + said(b"S", b""))  # all is left out up to the Sync
        assert await kinds(reader) == [b"", b"E", b"Z"]
        writer.close()


async def test_a_client_that_cancels_or_leaves_ends_its_query() -> None:
    """In the middle of its rows."""
    async with connected() as (w, client, port):
        queries, clock = w.frontend._queries, SystemClock()
        rows = client.cursor().stream(ENDLESS)
        await anext(rows)
        await client.cancel_safe()
        with pytest.raises(psycopg.errors.QueryCanceled):
            assert [row async for row in rows]
        await until(lambda: not (queries.running or queries.memory.held), clock, "the first is over")
        other = await psycopg.AsyncConnection.connect(f"host=127.0.0.1 port={port} user=ann", autocommit=True)
        rows = other.cursor().stream(ENDLESS)
        await anext(rows)
        assert queries.running == 1
        other.pgconn.finish()
        await until(lambda: not (queries.running or queries.memory.held), clock, "the second is over")


async def test_rows_in_steps_are_held_for_the_client() -> None:
    """It may take its time between two steps, so they take no place from others; and no more than a query may hold."""
    async with connected() as (w, _, port):
        client = await asyncpg.connect(f"postgresql://ann@127.0.0.1:{port}/public")
        async with client.transaction():
            steps = await client.cursor(WIDE.format(1000))
            assert len(await steps.fetch(10)) == 10
            assert w.frontend._queries.memory.held > 900 * 1000
            assert not w.frontend._queries.running
            assert len(await steps.fetch(1000)) == 990
        with pytest.raises(asyncpg.PostgresError, match="query_bytes_max"):
            async with client.transaction():
                await (await client.cursor(WIDE.format(ROWS))).fetch(10)
        await client.close()


async def test_answers_do_not_pile_up_for_a_client_that_does_not_read() -> None:
    """Each of its messages has seven bytes, and an answer of 100 kB. They held the event loop and filled the memory."""
    async with connected() as (_, client, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        hello = (3 << 16).to_bytes(4) + b"user\0ann\0\0"
        writer.write((len(hello) + 4).to_bytes(4) + hello)
        await kinds(reader)
        made = said(b"P", b'\0SELECT 1 AS "%b"\0\0\0' % (b"x" * 100_000)) + said(b"B", bytes(8))
        writer.write(made + said(b"E", b"\0\0\0\0\1") + said(b"D", b"P\0") + said(b"H", b""))
        await reader.readexactly(100_000)
        tracemalloc.start()
        try:
            writer.write(said(b"D", b"P\0") * 500)
            await client.execute("SELECT 1")  # they have arrived
            for _ in range(1_000):  # more turns of the event loop than it takes to answer all
                await asyncio.sleep(0)
            assert tracemalloc.get_traced_memory()[1] < 25 << 20
        finally:
            tracemalloc.stop()
            writer.transport.abort()
