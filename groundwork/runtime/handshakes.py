"""Clients that want a handshake of TLS take turns, once their first message has arrived.

A handshake costs some milliseconds of the event loop. When a replica is lost, all its clients come to the others at
once. A leader that answered a thousand of them in one turn would be silent until another one is elected.

Only the first bytes wait. This spreads a crowd of honest clients, and is no defence against an attacker.
"""

import asyncio
import select

IN_A_TURN = 8


class Handshakes:
    """The queue of one server. It has its own epoll, since the event loop does not watch a paused connection."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[int, asyncio.Event] = {}  # by descriptor
        self._poll = select.epoll()
        self._loop.add_reader(self._poll.fileno(), self._admit)

    async def take_turn(self, descriptor: int) -> None:
        """Wait until this connection has something to read, or has ended, and may be read."""
        self._poll.register(descriptor, select.EPOLLIN | select.EPOLLONESHOT)  # until the socket is closed
        turn = self._waiting[descriptor] = asyncio.Event()
        try:
            await turn.wait()
        finally:
            if self._waiting.get(descriptor) is turn:  # a newer connection may have the number of one that broke
                del self._waiting[descriptor]

    def _admit(self) -> None:
        for descriptor, _ in self._poll.poll(0, IN_A_TURN):
            if turn := self._waiting.get(descriptor):
                turn.set()

    def close(self) -> None:
        """Admit nobody any more."""
        if not self._poll.closed:
            self._loop.remove_reader(self._poll.fileno())
            self._poll.close()
