"""A large body on its way to this site's disk, from where the other sites get it at the same time."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator

from sitestore.core.body import PIECE_BYTES, Body

PIECES_HELD = 4  # of each, until another site has them, too


class Arriving:
    """A large body that comes to this site. The others get it meanwhile: one that is slow reads back what it missed."""

    def __init__(self, size: int) -> None:
        self.size, self.pieces = size, -(-size // PIECE_BYTES)
        self.body: Body | None = None  # when it is durable here
        self.news = asyncio.Event()
        self.taken = 0  # how often another site has asked for a piece
        self._came = 0
        self._held = deque[bytes](maxlen=PIECES_HELD)  # the last ones of those

    async def passed_on(self, pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """The same pieces, for this site's disk."""
        async for piece in pieces:
            self._came += 1
            self._held.append(piece)
            self.news.set()
            yield piece

    async def piece(self, number: int) -> bytes | None:
        """One of them as soon as it is there; None where it is on the disk only."""
        self.taken += 1
        while True:
            self.news.clear()
            ago = self._came - number
            if 0 < ago <= len(self._held):
                return self._held[-ago]
            if self.body is not None:
                return None
            await self.news.wait()

    def let_go(self) -> None:
        """Nobody waits for the others any more."""
        self._held.clear()
