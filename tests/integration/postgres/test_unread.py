"""What a client has not read is counted, or is let go."""

import asyncio
import socket
from contextlib import closing

import pytest

from metasrv_frontend.core.budget import ByteBudget, Overloaded
from metasrv_frontend.flow import WAITING_BYTES, Flow
from metasrv_frontend.protocols.postgres_stream import Stream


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
