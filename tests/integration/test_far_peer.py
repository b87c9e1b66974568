"""A peer that is far away, or on a busy machine, is connected to all the same; one that vanished is noticed."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import grpc
import pytest

from groundwork.core.entry import ENTRY_BYTES_MAX
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.runtime.rpc import aio_channel, aio_server, sync_channel
from groundwork.runtime.shared_port import shared_server
from groundwork.runtime.streams import Receive, Stream, connect
from tests.integration.test_replica_calls import Replica, served

AWAY_S = 0.7  # from the connection to the first frame: three round trips between continents
PATIENCE_S = 25  # two keep-alive times are four seconds


@contextlib.asynccontextmanager
async def relayed(address: str, there: asyncio.Event, first_after_s: float = 0.0) -> AsyncIterator[str]:
    """An address from where the first frame of that one takes so long. Nothing passes while nobody is `there`."""
    host, _, port = address.rpartition(":")
    tasks: set[asyncio.Task[None]] = set()

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, after_s: float) -> None:
        try:
            while piece := await reader.read(65_536):
                await asyncio.sleep(after_s)
                await there.wait()
                after_s = 0.0
                writer.write(piece)
        finally:
            writer.transport.abort()

    async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        theirs, ours = await asyncio.open_connection(host, int(port))
        for task in (carry(reader, ours, 0.0), carry(theirs, writer, first_after_s)):
            tasks.add(asyncio.create_task(task))

    there.set()
    server = await asyncio.start_server(connected, "127.0.0.1", 0)
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def test_a_far_peer_is_connected_to() -> None:
    """The first frame may take longer than any pause between attempts; each attempt has the time that it needs."""
    async with (
        served(Replica("far")) as address,
        relayed(address, asyncio.Event(), AWAY_S) as proxy,
        aio_channel(proxy, None) as channel,
    ):
        reply = await AdminStub(channel).Status(admin_pb2.StatusRequest(), timeout=30, wait_for_ready=True)
        assert reply.cluster_id == "far"


async def test_the_largest_entry_passes() -> None:
    """A write of one region may be as long as an entry, which is more than the library lets through by itself."""

    async def echo(request: bytes, _context: Any) -> bytes:
        return request

    server = aio_server()
    handler = grpc.unary_unary_rpc_method_handler(echo)
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Test", {"Echo": handler})])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with aio_channel(f"127.0.0.1:{port}", None) as channel:
        assert len(await channel.unary_unary("/Test/Echo")(bytes(ENTRY_BYTES_MAX))) == ENTRY_BYTES_MAX
    await server.stop(None)


@pytest.mark.slow
async def test_t21_both_ends_notice_that_the_other_vanished() -> None:
    """T21: a host that is gone without a FIN: heartbeats, the loop's channels, plain streams and the server hang up."""
    ended, taken = asyncio.Queue[bool](), asyncio.Event()
    over = threading.Event()

    async def hold(requests: AsyncIterator[bytes], _context: Any) -> AsyncIterator[bytes]:
        try:
            yield b"here"
            async for _ in requests:
                pass
        finally:
            ended.put_nowait(True)

    def take(_stream: Stream) -> Receive:
        taken.set()
        return lambda message: ended.put_nowait(message is None)

    def nothing_to_say() -> Iterator[bytes]:
        over.wait()
        yield from ()

    async def story(port: int) -> None:
        there = asyncio.Event()
        async with relayed(f"127.0.0.1:{port}", there) as address, aio_channel(address, None) as channel:
            with sync_channel(address, None) as beats:
                on_thread = beats.stream_stream("/Test/Hold")(nothing_to_say())
                on_loop = channel.stream_stream("/Test/Hold")()
                assert await asyncio.to_thread(next, on_thread) == b"here"
                assert await on_loop.read() == b"here"
                told = asyncio.Queue[bytes | None]()
                await connect(address, None, "", "test", told.put_nowait)
                await taken.wait()
                there.clear()
                with pytest.raises(grpc.aio.AioRpcError):
                    await on_loop.read()
                with pytest.raises(grpc.RpcError):
                    await asyncio.to_thread(next, on_thread)
                assert await told.get() is None
                assert [await ended.get() for _ in range(3)] == [True] * 3

    server = shared_server((), None)
    server.add_streams("test", take)
    handler = grpc.stream_stream_rpc_method_handler(hold)
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Test", {"Hold": handler})])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with asyncio.timeout(PATIENCE_S):
            await story(port)
    finally:
        over.set()
        await server.stop(None)
