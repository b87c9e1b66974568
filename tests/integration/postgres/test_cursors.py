"""Rows that a client takes in steps wait for it, but not for ever."""

import asyncio
from contextlib import closing

import asyncpg
import pyarrow as pa
import pytest

from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.protocols.postgres_outcomes import Outcome
from tests.integration.frontend.harness import world
from tests.integration.postgres.harness import kinds, said
from tests.integration.raft.cluster import until
from tests.ports import free_ports
from tests.sim.clock import run_sim

NINE = "SELECT * FROM generate_series(1, 9)"


@pytest.mark.slow
async def test_a_cursor_that_rests_for_too_long_loses_its_rows() -> None:
    """Its client gets an error, and not an early end of the rows. The connection stays."""
    [port] = free_ports(1)
    async with world(postgres_listen=f"127.0.0.1:{port}", postgres_cursor_rest_ms_max=50) as w:
        client = await asyncpg.connect(f"postgresql://ann@127.0.0.1:{port}/public")
        await (block := client.transaction()).start()
        steps = await client.cursor(NINE)
        assert len(await steps.fetch(2)) == 2
        await until(lambda: not w.frontend._queries.memory.held, "its rows are let go")
        with pytest.raises(asyncpg.InsufficientResourcesError, match="postgres_cursor_rest_ms_max"):
            await steps.fetch(2)
        await block.rollback()
        assert len(await client.fetch(NINE)) == 9
        await client.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sql", "then", "rest_ms"),
    [
        pytest.param("SELECT * FROM pg_catalog.pg_type", said(b"D", b"P\0"), 50, id="only described"),
        pytest.param(NINE, said(b"E", b"\0" + (1).to_bytes(4)) + said(b"B", bytes(8)), 3_600_000, id="replaced"),
    ],
)
async def test_a_portal_that_is_never_closed_keeps_no_rows(sql: str, then: bytes, rest_ms: int) -> None:
    """Some run when they are described, and rest from then on. One that is replaced lets go at once."""
    [port] = free_ports(1)
    async with world(postgres_listen=f"127.0.0.1:{port}", postgres_cursor_rest_ms_max=rest_ms) as w:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            portal = said(b"P", b"\0" + sql.encode() + bytes(3)) + said(b"B", bytes(8)) + then + said(b"S", b"")
            for message in (said(b"", (3 << 16).to_bytes(4) + b"user\0ann\0\0"), said(b"Q", b"BEGIN\0"), portal):
                writer.write(message)
                assert b"E" not in await kinds(reader)
            await until(lambda: not w.frontend._queries.memory.held, "its rows are let go")


def test_each_rest_has_the_whole_time() -> None:
    """Neither the rests before it count, nor the time in which rows are sent."""

    async def story() -> None:
        outcome = Outcome("SELECT", pa.table({"n": range(9)}))
        for _ in range(3):
            outcome.rest(1_000)
            await asyncio.sleep(0.9)
            assert await outcome.next(1)
            await asyncio.sleep(5)
        outcome.rest(1_000)
        await asyncio.sleep(1.1)
        with pytest.raises(QueryFailed, match="rested for 1000 ms"):
            await outcome.next(1)

    run_sim(story())


async def test_a_cursor_that_has_failed_does_not_go_on() -> None:
    """Its block went back to a savepoint. Then it gave the rows behind those that it could not send."""
    [port] = free_ports(1)
    far = "arrow_cast((value = 3)::bigint * 1700000000000000, 'Timestamp(Second, None)')"
    async with world(postgres_listen=f"127.0.0.1:{port}"):
        client = await asyncpg.connect(f"postgresql://ann@127.0.0.1:{port}/public")
        async with client.transaction():
            steps = await client.cursor(f"SELECT value, {far} AS ts FROM generate_series(1, 6)")
            for why in ("too far from 1970", "there is no portal"):
                with pytest.raises(asyncpg.PostgresError, match=why):
                    async with client.transaction():
                        await steps.fetch(4)
        await client.close()
