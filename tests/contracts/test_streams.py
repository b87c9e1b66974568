"""What every plain stream does, by the same tests: over TCP, over TLS, and on the simulated network."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from groundwork.core.errors import PermissionDenied
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc import listen, use_transport
from groundwork.runtime.shared_port import shared_server
from groundwork.runtime.streams import STRANGER_BYTES_MAX, Accept, Receive, Stream, connect
from tests.authority import Authority
from tests.sim.network import Fabric
from tests.sim.processes import ClusterLoop, SimProcess

SIZES = (1, 300, STRANGER_BYTES_MAX)


class End:
    """One end, and what it heard."""

    def __init__(self) -> None:
        self.stream: Stream
        self.heard = asyncio.Queue[bytes | None]()

    def accept(self, stream: Stream) -> Receive:
        """Of the side that serves."""
        self.stream = stream
        return self.heard.put_nowait


Connect = Callable[[Receive], Awaitable[Stream]]
Story = Callable[[Connect, End], Awaitable[None]]


@asynccontextmanager
async def over_tcp(accept: Accept, folder: Path) -> AsyncIterator[Connect]:
    """On loopback."""
    server = shared_server((), None)
    server.add_streams("test", accept)
    port = listen(server, "127.0.0.1:0", None)
    await server.start()
    try:
        yield lambda receive: connect(f"127.0.0.1:{port}", None, "there", "test", receive)
    finally:
        await server.stop(None)


@asynccontextmanager
async def over_tls(accept: Accept, folder: Path) -> AsyncIterator[Connect]:
    """With certificates."""
    authority = Authority(folder)
    here, there = authority.issue("here"), authority.issue("there")
    server = shared_server((), there)
    server.add_streams("test", accept)
    port = listen(server, "127.0.0.1:0", there)
    await server.start()
    with pytest.raises(PermissionDenied):
        await connect(f"127.0.0.1:{port}", here, "elsewhere", "test", lambda _: None)
    try:
        yield lambda receive: connect(f"127.0.0.1:{port}", here, "there", "test", receive)
    finally:
        await server.stop(None)


def tell(home: str, folder: Path, story: Story) -> None:
    """Open a home and tell the story in it."""

    async def told() -> None:
        end = End()
        async with (over_tls if home == "tls" else over_tcp)(end.accept, folder) as connects:
            await story(connects, end)

    if home != "simulated":
        asyncio.run(told())
        return
    loop = ClusterLoop()
    asyncio.set_event_loop(loop)
    fabric = Fabric(loop, random.Random(1), (0.001, 0.002))
    here, there = (SimProcess(loop, name, SystemClock()) for name in ("here", "there"))
    for process in (here, there):
        process.call(use_transport, fabric.host(process))

    async def serve() -> End:
        end, server = End(), shared_server((), None)
        server.add_streams("test", end.accept)
        listen(server, "there:1", None)
        await server.start()
        return end

    async def simulated() -> None:
        end = await there.spawn(serve())
        await here.spawn(story(lambda receive: connect("there:1", None, "there", "test", receive), end))

    loop.run_until_complete(simulated())
    loop.close()
    asyncio.set_event_loop(None)


homes = pytest.mark.parametrize("home", ["tcp", "tls", "simulated"])


@homes
def test_messages_arrive_whole_and_in_order(home: str, tmp_path: Path) -> None:
    """Both ways, and whoever closes gets out what was sent before; then each end hears once that it is over."""

    async def story(connects: Connect, there: End) -> None:
        here = End()
        here.stream = await connects(here.heard.put_nowait)
        sent = [bytes([number]) * size for number, size in enumerate(SIZES)]
        for message in sent:
            here.stream.send(message)
        assert [await there.heard.get() for _ in sent] == sent
        assert "here" in (there.stream.names or ()) if home == "tls" else there.stream.names is None
        for message in sent:
            there.stream.send(message)
        there.stream.close()
        assert [await here.heard.get() for _ in (*sent, None)] == [*sent, None]
        assert await there.heard.get() is None
        here.stream.send(b"nobody hears it")
        assert here.heard.empty() and there.heard.empty()

    tell(home, tmp_path, story)


@homes
def test_a_message_that_is_too_long_ends_the_stream(home: str, tmp_path: Path) -> None:
    """A stranger may send little; who is known, as much as its host lets it."""

    async def story(connects: Connect, there: End) -> None:
        for allowed in (STRANGER_BYTES_MAX, 1 << 20):
            here = End()
            here.stream = await connects(here.heard.put_nowait)
            here.stream.send(b"first")
            assert await there.heard.get() == b"first"
            there.stream.message_bytes_max = allowed
            here.stream.send(bytes(allowed))
            here.stream.send(bytes(allowed + 1))
            assert await there.heard.get() == bytes(allowed)
            assert await there.heard.get() is None
            assert await here.heard.get() is None

    tell(home, tmp_path, story)


@homes
def test_much_may_be_said_at_once(home: str, tmp_path: Path) -> None:
    """A busy server reads the end of the handshake together with the first messages, and loses none of them."""

    async def story(connects: Connect, there: End) -> None:
        stream = await connects(lambda _: None)
        sent = [bytes([number]) * STRANGER_BYTES_MAX for number in range(50)]
        for message in sent:
            stream.send(message)
        assert [await there.heard.get() for _ in sent] == sent

    tell(home, tmp_path, story)


@homes
def test_nobody_is_there(home: str, tmp_path: Path) -> None:
    """An OSError, for whoever dials to try again."""

    async def story(connects: Connect, there: End) -> None:
        with pytest.raises(OSError):
            await connect("127.0.0.1:1", None, "there", "test", lambda _: None)

    tell(home, tmp_path, story)


@pytest.mark.parametrize("turns", range(1, 6))
async def test_who_connects_while_a_server_stops_is_hung_up_on(turns: int) -> None:
    """In whichever turn of the loop that is. A connection that stayed open failed some later test, with a warning."""
    server = shared_server((), None)
    port = listen(server, "127.0.0.1:0", None)
    await server.start()
    with socket.create_connection(("127.0.0.1", port), timeout=30) as client, suppress(ConnectionResetError):
        for _ in range(turns):
            await asyncio.sleep(0)
        await server.stop(None)
        assert await asyncio.to_thread(client.recv, 1) == b""
