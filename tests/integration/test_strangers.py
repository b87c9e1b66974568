"""What somebody without a certificate can do to a server's port: one of gRPC alone, or one that plain streams share."""

import asyncio
import contextlib
import fcntl
import functools
import os
import resource
import select
import socket
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from starlette.applications import Starlette

from groundwork.runtime import handshakes, http, rpc, shared_port
from groundwork.runtime.certificates import Files, context, server_context
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc import listen
from groundwork.runtime.streams import connect
from metactl.local.ports import PortHolder
from tests.authority import Authority
from tests.integration.agent.replica import until

TLS_BEGINS = b"\x16\x03\x01"
CROWD = 5 * handshakes.IN_A_TURN


@asynccontextmanager
async def served(folder: Path, shared: bool = True) -> AsyncIterator[int]:
    """The port of a server with certificates."""
    tls = Authority(folder).issue("there")
    server = shared_port.shared_server((), tls) if shared else rpc.aio_server()
    port = listen(server, "127.0.0.1:0", tls)
    await server.start()
    try:
        yield port
    finally:
        await server.stop(None)


@pytest.mark.parametrize(
    ("shared", "first"), [(False, TLS_BEGINS), (True, b""), (True, TLS_BEGINS), (True, shared_port.MARK)]
)
async def test_who_does_not_go_on_is_cut_off(
    shared: bool, first: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever a connection began with, it is not kept for somebody who says no more."""
    monkeypatch.setattr(shared_port, "FIRST_BYTE_S", 0.5)
    monkeypatch.setattr(rpc, "PROVEN_S", 0.5)
    async with served(tmp_path, shared) as port, asyncio.timeout(30):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(first)
        assert await reader.read() in (b"", shared_port.MARK)
        writer.close()


@pytest.mark.slow
async def test_who_stops_in_the_middle_of_a_handshake_is_cut_off(tmp_path: Path) -> None:
    """That client has had its turn, so the limit of the queue no longer applies to it."""
    async with served(tmp_path) as port, asyncio.timeout(30):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(shared_port.MARK)
        assert await reader.read(1) == shared_port.MARK
        writer.write(TLS_BEGINS)
        with contextlib.closing(writer), contextlib.suppress(ConnectionResetError):
            assert not await reader.read()


async def test_strangers_leave_descriptors_for_the_disk(tmp_path: Path) -> None:
    """However many of them hold a connection, a log can open its next file."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    async with served(tmp_path) as port:
        taken = os.open(tmp_path, os.O_RDONLY)  # the lowest that was free
        os.close(taken)
        resource.setrlimit(resource.RLIMIT_NOFILE, (2 * taken + 200, before[1]))
        writers = list[asyncio.StreamWriter]()
        try:
            for _ in range(taken // 2 + 100):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writers.append(writer)
                writer.write(TLS_BEGINS)
            with contextlib.suppress(ConnectionError):
                assert not await reader.read(), "the last of them is refused"
            files = [os.open(tmp_path, os.O_RDONLY) for _ in range(20)]
            for file in files:
                os.close(file)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, before)
            for writer in writers:
                writer.close()


@contextlib.contextmanager
def _few_descriptors() -> Iterator[list[socket.socket]]:
    """Lower the limit of this process. As many sockets for strangers, which have descriptors above it."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = 2 * len(list(Path("/proc/self/fd").iterdir())) + 200
    with contextlib.ExitStack() as ends:
        strangers = []
        for _ in range(limit):
            with socket.socket() as low:
                strangers.append(ends.enter_context(socket.socket(fileno=fcntl.fcntl(low, fcntl.F_DUPFD, limit))))
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, before[1]))
        ends.callback(resource.setrlimit, resource.RLIMIT_NOFILE, before)
        yield strangers


def _is_answered(stranger: socket.socket) -> bool:
    """Or hung up on."""
    watch = select.poll()
    watch.register(stranger, select.POLLIN)
    return bool(watch.poll(0))


@pytest.mark.parametrize("shared", [True, False])
async def test_strangers_who_speak_late_leave_descriptors_too(
    shared: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each took two more with its first byte, and that ended a store. The port of a datanode had no limit at all."""
    monkeypatch.setattr(shared_port, "FIRST_BYTE_S", 600)
    monkeypatch.setattr(rpc, "PROVEN_S", 600)
    with _few_descriptors() as strangers:
        async with served(tmp_path, shared) as port:
            for stranger in strangers:
                stranger.connect(("127.0.0.1", port))
            await until(lambda: _is_answered(strangers[-1]), SystemClock(), "the last of them is refused")
            for stranger in strangers:
                with contextlib.suppress(ConnectionError):
                    stranger.send(_hello())
            async with asyncio.timeout(30):
                while True:  # the disk may need one at any moment
                    for file in [os.open(tmp_path, os.O_RDONLY) for _ in range(20)]:
                        os.close(file)
                    if all(map(_is_answered, strangers)):
                        break
                    await asyncio.sleep(0)


async def test_what_is_said_before_tls_is_not_heard(tmp_path: Path) -> None:
    """Somebody on the way to a server could else put words into its mouth: a lease, or that it is over."""
    authority = Authority(tmp_path)
    here, there = authority.issue("here"), authority.issue("there")
    forged = b"a lease"

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.readexactly(1) + len(forged).to_bytes(4, "little") + forged)
        with contextlib.suppress(OSError):
            await writer.start_tls(context(there, is_server=True))
        writer.close()

    heard = list[bytes | None]()
    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    with pytest.raises(ConnectionResetError, match="before it had proven"):
        await connect(f"127.0.0.1:{port}", here, "there", "test", heard.append)
    server.close()
    assert not heard


@pytest.mark.parametrize("first", [shared_port.MARK, TLS_BEGINS])
async def test_a_server_that_stops_closes_a_connection_that_has_just_begun(first: bytes) -> None:
    """It has said what it is for, and nobody has taken it yet."""
    server = shared_port.SharedServer((), None)
    port = listen(server, "127.0.0.1:0", None)
    await server.start()
    _, writer = await asyncio.open_connection("127.0.0.1", port)
    await until(lambda: bool(server.newcomers), SystemClock(), "the server has the connection")
    [transport] = server.newcomers
    server.begins(transport, first)
    await server.stop(None)
    writer.close()
    assert transport.is_closing()


@functools.cache
def _hello() -> bytes:
    """What a client begins its handshake with."""
    unsent = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), unsent, False, "there").do_handshake()
    return unsent.read()


async def _answered_in_turns(clients: list[socket.socket]) -> None:
    """All begin their handshakes at once."""
    answered = select.poll()
    for client in clients:
        client.send(_hello())
        answered.register(client, select.POLLIN)
    while (before := len(answered.poll(0))) < len(clients):
        await asyncio.sleep(0)
        assert len(answered.poll(0)) - before <= handshakes.IN_A_TURN
    assert {client.recv(2) for client in clients} == {TLS_BEGINS[:2]}


async def test_few_handshakes_are_answered_in_one_turn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All clients of a lost replica come at once. Those that say nothing yet keep nobody waiting."""
    monkeypatch.setattr(shared_port, "TURN_S_MAX", 600)
    async with served(tmp_path) as port, contextlib.AsyncExitStack() as ends:
        clients = [ends.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(2 * CROWD)]
        for client in clients:
            client.setblocking(False)
            client.send(shared_port.MARK)
            assert await asyncio.get_running_loop().sock_recv(client, 1) == shared_port.MARK
        await _answered_in_turns(clients[CROWD:])


@asynccontextmanager
async def _https(folder: Path) -> AsyncIterator[tuple[str, int]]:
    with contextlib.closing(PortHolder()) as ports:
        [port] = ports.take(1)
        tls = server_context(Files(Authority(folder).issue("there")))
        server = http.HttpServer(Starlette(), f"127.0.0.1:{port}", tls=tls)
        await server.start()
        try:
            yield "127.0.0.1", port
        finally:
            await server.stop()


async def test_handshakes_of_https_take_turns_too(tmp_path: Path) -> None:
    """That port shares the leader's event loop. The server stops although some clients are still silent."""
    async with contextlib.AsyncExitStack() as ends, _https(tmp_path) as address:
        *clients, last = [ends.enter_context(socket.create_connection(address)) for _ in range(2 * CROWD)]
        await _answered_in_turns([last])  # so all have been accepted
        await _answered_in_turns(clients[CROWD:])


async def test_a_silent_client_of_https_is_hung_up_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "KEEP_ALIVE_S", 0.05)
    async with _https(tmp_path) as address, asyncio.timeout(20):
        reader, writer = await asyncio.open_connection(*address)
        assert await reader.read() == b""
        writer.close()
