"""Many clients connect at once to a program that runs on uvloop, as all of them do."""

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
import uvloop

from groundwork.runtime import listener
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.listener import Listener
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import shared_server
from tests.integration.agent.replica import until

CROWD = 100


@pytest.fixture
def run_async() -> Callable[[Coroutine[Any, Any, None]], None]:
    """The loop of asyncio accepts many in a turn by itself."""
    return uvloop.run


async def test_p3_a_crowd_is_accepted_in_a_few_turns_of_the_loop() -> None:
    """P3: a busy leader accepted one in a turn. New owners could not report, since their connections timed out."""
    server = shared_server((), None)
    port = listen(server, "127.0.0.1:0", None)
    await server.start()
    with contextlib.ExitStack() as ends:
        for _ in range(CROWD):
            ends.enter_context(socket.create_connection(("127.0.0.1", port)))
        counts = [0]
        async with asyncio.timeout(30):
            while counts[-1] < CROWD:
                await asyncio.sleep(0)
                counts.append(len(server.newcomers))
        assert len(set(counts)) < CROWD / 10
        assert all(
            one.get_extra_info("socket").getsockopt(socket.SOL_TCP, socket.TCP_NODELAY) for one in server.newcomers
        )
        await server.stop(None)


async def test_it_accepts_again_after_descriptors_ran_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """It rests meanwhile, or the connection that waits would keep the loop turning."""
    monkeypatch.setattr(listener, "ACCEPT_AGAIN_S", 0.02)
    failed_s: list[float] = []
    begun: list[socket.socket] = []

    class Full(socket.socket):
        def accept(self) -> tuple[socket.socket, Any]:
            if len(failed_s) < 2:
                failed_s.append(asyncio.get_running_loop().time())
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
            return super().accept()

    async def begin(connection: socket.socket) -> None:
        begun.append(connection)
        connection.close()

    bound = Full(fileno=socket.create_server(("127.0.0.1", 0)).detach())
    listening = Listener(bound, begin)
    with socket.create_connection(bound.getsockname()):
        await until(lambda: bool(begun), SystemClock(), "it is accepted")
    await listening.close()
    assert failed_s[1] - failed_s[0] >= listener.ACCEPT_AGAIN_S / 2


def test_small_pieces_are_sent_at_once_on_the_loop_of_asyncio_too() -> None:
    """`metactl dashboard` runs on that one. The body of each answer waited 40 ms until its head was acknowledged."""
    at_once: list[int] = []

    async def begin(connection: socket.socket) -> None:
        with connection:
            at_once.append(connection.getsockopt(socket.SOL_TCP, socket.TCP_NODELAY))

    async def main() -> None:
        bound = socket.create_server(("127.0.0.1", 0))
        listening = Listener(bound, begin)
        with socket.create_connection(bound.getsockname()):
            await until(lambda: bool(at_once), SystemClock(), "it is accepted")
        await listening.close()

    asyncio.run(main())
    assert all(at_once)
