"""An answer on its way: a little of it waits here, and its query goes on when the client has taken that."""

import asyncio
from collections import deque
from typing import Any

from groundwork.runtime.outcomes import outcome_seen
from metasrv_frontend.core.budget import ByteBudget, Share

WAITING_BYTES = 4 << 20  # of one answer, from which its query waits
# Who takes so much is not slow: a query may take longer than its deadline for it.
BYTES_A_SECOND = 1 << 20


class Flow:
    """The messages of one Arrow stream, its schema first, as they come. To be closed, however that ends."""

    def __init__(self, memory: ByteBudget) -> None:
        self._schema = b""
        self._share = Share(memory, None)
        self._leaving = Share(memory, None)  # a large piece that was taken counts until the next one is asked for
        self._waiting: deque[bytes] = deque()
        self._moved = asyncio.Event()  # something came, was taken, or it is over
        self._query: asyncio.Task[Any] | None = None
        self._taken = 0

    def follow(self, query: "asyncio.Task[Any]") -> None:
        """It is over when the query is, and fails with it."""
        self._query = query
        query.add_done_callback(self._ended)

    def _ended(self, query: "asyncio.Task[Any]") -> None:
        self._moved.set()
        outcome_seen(query)

    async def put(self, piece: bytes) -> None:
        """From the query: the next piece, as soon as there is room for it. Raises Overloaded for a large one."""
        while self._leaving.held or (self._waiting and self._share.held + len(piece) > WAITING_BYTES):
            await self._next_move()
        if self._query is None:  # closed, and about to end the query
            return
        if piece == self._schema:  # again, where the answer has several parts
            return
        self._schema = self._schema or piece
        if len(piece) > WAITING_BYTES:  # it has at least one row, however wide that is
            self._share.take(len(piece))
        else:
            self._share.hold(len(piece))
        self._waiting.append(piece)
        self._moved.set()

    async def first(self) -> None:
        """Wait until there is something. Raises as its query does."""
        while not self._waiting and not self._is_over():
            await self._next_move()

    @property
    def begun(self) -> bool:
        """Whether something came."""
        return bool(self._schema)

    def longer_ms(self) -> float:
        """By how much its deadline is later for what the client has taken."""
        return self._taken * 1000 / BYTES_A_SECOND

    def __aiter__(self) -> "Flow":
        return self

    async def __anext__(self) -> bytes:
        """The next piece. Where its query fails, it raises as that does: what came before is no answer."""
        if self._leaving.held:
            self._leaving.give_back(self._leaving.held)
            self._moved.set()
        await self.first()
        if not self._waiting:
            raise StopAsyncIteration
        piece = self._waiting.popleft()
        self._share.give_back(len(piece))
        if len(piece) > WAITING_BYTES:
            self._leaving.hold(len(piece))
        self._taken += len(piece)
        self._moved.set()
        return piece

    def _is_over(self) -> bool:
        if self._query is None or not self._query.done():
            return False
        self._query.result()
        return True

    async def _next_move(self) -> None:
        self._moved.clear()
        await self._moved.wait()

    def close(self) -> None:
        """End the query, and let go of what was not taken."""
        if self._query is not None:
            self._query.cancel()
            self._query = None
        self._waiting.clear()
        self._share.give_back(self._share.held)
        self._leaving.give_back(self._leaving.held)
