"""What a client has not read is counted, or is let go."""

import asyncio
import socket
from contextlib import closing

import asyncpg
import pytest

from metasrv_frontend.core.budget import ByteBudget, Overloaded
from metasrv_frontend.flow import WAITING_BYTES, Flow
from metasrv_frontend.protocols.postgres_stream import UNSENT_BYTES, Stream
from tests.integration.frontend.harness import world
from tests.integration.postgres.harness import kinds, said
from tests.integration.raft.cluster import until
from tests.ports import free_ports


def _wide_rows(memory: ByteBudget) -> Flow:
    async def query() -> None:
        for piece in (b"schema", *[bytes(WAITING_BYTES + 1)] * 2):
            await flow.put(piece)

    flow = Flow(memory)
    flow.follow(asyncio.create_task(query()))
    return flow


async def test_a_very_wide_row_counts_until_it_is_sent() -> None:
    """Each connection could hold one, of any size. An answer is not refused for its own rows."""
    memory = ByteBudget(WAITING_BYTES, "queries_bytes_max")
    with closing(_wide_rows(memory)) as slow:
        await anext(slow)
        for _ in range(2):
            assert len(await anext(slow)) == memory.held
            with closing(_wide_rows(memory)) as other, pytest.raises(Overloaded):
                _ = [piece async for piece in other]
    assert not memory.held


async def test_an_ended_connection_does_not_wait_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    """It no longer counts among the connections, so there could be any number of them."""
    monkeypatch.setattr("metasrv_frontend.protocols.postgres_stream.LINGER_S", 0.01)
    (ours, theirs), streams = socket.socketpair(), list[Stream]()
    with theirs:
        await asyncio.get_running_loop().connect_accepted_socket(lambda: Stream.protocol(streams.append), ours)
        [stream] = streams
        stream.let_in = True
        stream.write(bytes(16 << 20))
        stream.close()
        async with asyncio.timeout(20):
            await stream.gone


async def test_a_client_that_stops_reading_loses_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another client, which rests for even longer between two steps of a cursor, keeps its own."""
    monkeypatch.setattr("metasrv_frontend.protocols.postgres_stream.UNREAD_S", 0.05)
    [port] = free_ports(1)
    async with world(postgres_listen=f"127.0.0.1:{port}") as w:
        resting = await asyncpg.connect(f"postgresql://ann@127.0.0.1:{port}/public")
        await resting.transaction().start()
        steps = await resting.cursor("SELECT * FROM generate_series(1, 9)")
        assert len(await steps.fetch(2)) == 2
        memory, held = w.frontend._queries.memory, w.frontend._queries.memory.held
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            writer.write(said(b"", (3 << 16).to_bytes(4) + b"user\0ann\0\0"))
            await kinds(reader)
            writer.write(said(b"Q", b"SELECT repeat('x', 1000) FROM generate_series(1, 2000000000)\0"))
            await until(lambda: len(w.frontend._postgres._sessions) == 1, "its place is free")
            await until(lambda: not w.frontend.running_queries and memory.held == held, "its rows are let go")
            with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
                await kinds(reader)
        assert len(await steps.fetch(9)) == 7
        await resting.close()


async def test_a_slow_client_has_the_time_limit_for_each_piece() -> None:
    """However wide the rows are, the frontend never waits for it to take more than a little."""
    (ours, theirs), streams, loop = socket.socketpair(), list[Stream](), asyncio.get_running_loop()
    with theirs:
        theirs.setblocking(False)
        transport, _ = await loop.connect_accepted_socket(lambda: Stream.protocol(streams.append), ours)
        rows, came = bytes(range(251)) * 20_000, bytearray()
        sending = asyncio.create_task(streams[0].send(rows))
        while len(came) < len(rows):
            came += await loop.sock_recv(theirs, 1 << 16)
            assert transport.get_write_buffer_size() <= 2 * UNSENT_BYTES
        await sending
        streams[0].close()
        assert came == rows
