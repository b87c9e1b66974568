"""Plain streams on the simulated network: the twin of groundwork.runtime.streams."""

import asyncio
from typing import Any, Protocol

from groundwork.runtime.streams import CONNECT_S, STRANGER_BYTES_MAX, Accept, Receive


class Connection(Protocol):
    """What a stream asks of the connection that it is on (tests.sim.network)."""

    calls: dict[int, Any]
    handled: dict[int, Any]

    def number(self) -> int:
        """For the next call."""
        ...

    def send(self, forward: bool, arrive: Any, *args: Any) -> None:
        """Deliver in the other process, in order."""
        ...

    def forget(self) -> None:
        """It is over, and both ends know."""
        ...


class SimStream:
    """One end, from begin() on."""

    def __init__(self, connection: Connection, forward: bool) -> None:
        self.names: frozenset[str] | None = None
        self.holder = ""
        self.message_bytes_max = STRANGER_BYTES_MAX
        self.waiting_bytes = 0
        self.peer: SimStream
        self.greeted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._connection, self._forward = connection, forward
        self._receive: Receive | None = None
        self._over = False

    def begin(self, accept: Accept) -> None:
        """Whom it is for."""
        self._receive = accept(self)

    def send(self, *parts: bytes | memoryview) -> None:
        """See Stream."""
        message = b"".join(parts)
        assert message
        if not self._over:
            self._connection.send(self._forward, self.peer.arrived, message)

    def close(self) -> None:
        """See Stream."""
        if not self._over:
            self._connection.send(self._forward, self.peer.end)
            self.end()

    abort = close  # nothing that was sent waits here

    # ---------------------------------------------------------------- what arrives

    def knock(self, accept: Accept | None) -> None:
        """The other side has connected."""
        if accept is None:
            self.close()
            return
        self.begin(accept)
        self._connection.send(self._forward, self.peer.greet)

    def greet(self) -> None:
        """The other side has taken it."""
        if not self.greeted.done():
            self.greeted.set_result(None)

    def arrived(self, message: bytes) -> None:
        """One message."""
        if self._over or self._receive is None:
            return
        if len(message) > self.message_bytes_max:
            self.close()
        else:
            self._receive(message)

    def end(self, *_: object) -> None:
        """It is over; the connection says so, too, when it breaks."""
        if self._over:
            return
        self._over = True
        self.greet()
        if self.peer._over:
            self._connection.forget()
        if self._receive is not None:
            asyncio.get_running_loop().call_soon(self._receive, None)

    cancelled_by_peer = end


async def dial(connection: Connection, accept: Accept | None, receive: Receive) -> SimStream:
    """Open one. `accept` is whom the server has streams for. Raises OSError."""
    here, there = SimStream(connection, True), SimStream(connection, False)
    here.peer, there.peer = there, here
    number = connection.number()
    connection.calls[number], connection.handled[number] = here, there
    connection.send(True, there.knock, accept)
    try:
        async with asyncio.timeout(CONNECT_S):
            await here.greeted
    except BaseException:
        here.close()
        raise
    if here._over:
        raise ConnectionResetError("it hung up")
    here.begin(lambda _: receive)
    return here
