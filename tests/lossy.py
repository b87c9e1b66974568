"""A line to a server that breaks after a request was carried out, and before its answer has come."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass


async def _nothing() -> None:
    """Nobody acts in between."""


@dataclass
class LossyLine:
    """Of the requests that have the bytes `of`, it passes `after` and then loses the answers to the next `times`.

    `meanwhile` runs between such an answer and the end of its connection.
    """

    to: str
    of: bytes
    after: int = 0
    times: int = 1
    meanwhile: Callable[[], Awaitable[object]] = _nothing
    address: str = ""
    lost: int = 0

    async def carry(self, asked: asyncio.StreamReader, caller: asyncio.StreamWriter) -> None:
        """One connection, until either side ends it."""
        host, _, port = self.to.rpartition(":")
        answers, server = await asyncio.open_connection(host, int(port))
        is_doomed = False

        async def there() -> None:
            nonlocal is_doomed
            while piece := await asked.read(1 << 16):
                if self.of in piece:
                    self.after -= 1
                    is_doomed = self.after < 0 and self.lost < self.times
                server.write(piece)

        async def back() -> None:
            while (piece := await answers.read(1 << 16)) and not is_doomed:
                caller.write(piece)
            if piece:
                self.lost += 1
                await self.meanwhile()

        ways = [asyncio.create_task(there()), asyncio.create_task(back())]
        try:
            await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for way in ways:
                way.cancel()
            caller.close()
            server.close()
            await asyncio.gather(*ways, return_exceptions=True)


@contextlib.asynccontextmanager
async def laid(line: LossyLine) -> AsyncIterator[LossyLine]:
    """While it takes connections at its `address`."""
    server = await asyncio.start_server(line.carry, "127.0.0.1", 0)
    line.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    try:
        yield line
    finally:
        server.close()
