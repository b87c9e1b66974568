"""Accepting connections, many in each turn of the event loop.

A server of uvloop accepts one in a turn. A busy program then falls behind until it accepts only connections whose
clients have given up, and these try again.
"""

import asyncio
import socket
from collections.abc import Callable, Coroutine

import structlog

log = structlog.get_logger()
ACCEPTED_IN_A_TURN = 256  # a full backlog must be accepted well before its clients give up
ACCEPT_AGAIN_S = 0.1
Begin = Callable[[socket.socket], Coroutine[None, None, None]]


class Listener:
    """Accepts on a socket that listens, from now on until close(). `begin` gets each connection, in a task."""

    def __init__(self, bound: socket.socket, begin: Begin, in_a_turn: int = ACCEPTED_IN_A_TURN) -> None:
        self._loop, self._bound, self._begin, self._in_a_turn = asyncio.get_running_loop(), bound, begin, in_a_turn
        self.beginning: dict[asyncio.Task[None], socket.socket] = {}
        self._is_closed = False
        bound.setblocking(False)
        # Each connection inherits this. uvloop sets it anyway, but on Python's own loop an answer would wait 40 ms.
        bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._listen()

    def _listen(self) -> None:
        if not self._is_closed:
            self._loop.add_reader(self._bound.fileno(), self._accept)

    def _accept(self) -> None:
        for _ in range(self._in_a_turn):
            try:
                connection, _ = self._bound.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as error:  # as where no descriptor is left
                log.warning("connection_not_accepted", reason=str(error))
                self._loop.remove_reader(self._bound.fileno())
                self._loop.call_later(ACCEPT_AGAIN_S, self._listen)
                return
            task = self._loop.create_task(self._begin(connection))
            self.beginning[task] = connection
            task.add_done_callback(self.beginning.pop)

    async def close(self) -> None:
        """Accept no more, and wait until those that were accepted have begun."""
        if not self._is_closed:
            self._is_closed = True
            self._loop.remove_reader(self._bound.fileno())
            self._bound.close()
        await asyncio.gather(*self.beginning)


def with_protocol(protocol: Callable[[], asyncio.BaseProtocol]) -> Begin:
    """For a Listener: each connection is given to a new protocol."""

    async def begin(connection: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(protocol, connection)
        except OSError as error:
            log.debug("connection_not_begun", reason=str(error))
            connection.close()

    return begin
