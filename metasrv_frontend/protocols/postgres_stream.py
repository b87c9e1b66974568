"""The bytes of one PostgreSQL connection: whole messages in, and out no faster than the client takes them."""

import asyncio
import ssl
from collections.abc import Callable

from groundwork.runtime.http import UNREAD_S
from metasrv_frontend.core.postgres.messages import BadMessage, CopyPart, Message, read_message

MESSAGE_BYTES_MAX = 8 << 20  # a statement of 1 MiB, and its values
MESSAGES_A_TURN = 64
UNSENT_BYTES = 256 << 10  # from which a writer waits
LINGER_S = 30.0  # for so long a client may read what it was sent, after its connection has ended


class Left(Exception):  # no error: clients go
    """The client has gone."""


class _Protocol(asyncio.StreamReaderProtocol):
    """Tells at once when the other end has gone, also while nobody reads."""

    def __init__(self, accept: "Callable[[Stream], None]") -> None:
        loop = asyncio.get_running_loop()
        super().__init__(asyncio.StreamReader(loop=loop), lambda r, w: accept(Stream(self, r, w)), loop)
        self.gone: asyncio.Future[None] = loop.create_future()
        self.received = 0

    def data_received(self, data: bytes) -> None:
        self.received += len(data)
        super().data_received(data)

    def eof_received(self) -> bool | None:
        self._left()
        return super().eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._left()
        super().connection_lost(exc)

    def _left(self) -> None:
        if not self.gone.done():
            self.gone.set_result(None)


class Stream:
    """See the module docstring."""

    def __init__(self, protocol: _Protocol, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._protocol = protocol
        self._reader = reader
        self._writer = writer
        self._taken = 0
        self._ahead: list[Message] = []  # at most one
        self._unsent = self._messages = 0
        self._copy_bytes = 0  # that are still to come of a large message with rows
        self.gone = protocol.gone  # done when the client has gone
        self.address = str((writer.get_extra_info("peername") or [""])[0])
        self.encrypted = self.let_in = False

    @staticmethod
    def protocol(accept: "Callable[[Stream], None]") -> asyncio.BaseProtocol:
        """For a server: each connection is given to `accept`."""
        return _Protocol(accept)

    async def first(self, bytes_max: int) -> bytes:
        """The first message, which has no letter. Raises Left, BadMessage."""
        return await self._body(await self._size(), bytes_max)

    async def next(self, bytes_max: int = MESSAGE_BYTES_MAX) -> Message:
        """The next message. Raises Left, BadMessage.

        A client may send thousands without reading. Then others get their turn, and its answers do not pile up.
        """
        if self._ahead:
            return self._ahead.pop()
        self._messages += 1
        if self._unsent >= UNSENT_BYTES or self._messages % MESSAGES_A_TURN == 0:
            await self.pace()
            await asyncio.sleep(0)
        if not self._copy_bytes:
            kind, size = await self._exactly(1), await self._size()
            if size <= bytes_max or kind != b"d" or not self.let_in:
                return read_message(kind, await self._body(size, bytes_max))
            self._copy_bytes = size  # asyncpg sends a whole buffer as one
        size = min(self._copy_bytes, bytes_max)
        self._copy_bytes -= size
        return CopyPart("d", await self._exactly(size))

    async def peek(self) -> Message:
        """What next() will return. Raises as it does."""
        self._ahead.append(await self.next())
        return self._ahead[0]

    async def encrypt(self, context: ssl.SSLContext) -> None:
        """Go on with TLS. Raises Left where that does not come about, BadMessage for what was sent too early."""
        if self._protocol.received != self._taken:
            raise BadMessage("bytes came before the encryption that the client asked for")
        self.write(b"S")
        try:
            await self._writer.start_tls(context)
        except OSError as error:  # ssl.SSLError too
            raise Left from error
        self.encrypted = True

    def write(self, message: bytes | memoryview) -> None:
        """Send, sooner or later."""
        self._writer.write(message)
        self._unsent += len(message)

    async def send(self, rows: bytes | memoryview) -> None:
        """Write in pieces, so that a slow client has the whole time limit for each. Raises Left."""
        for at in range(0, len(rows), UNSENT_BYTES):
            self.write(memoryview(rows)[at : at + UNSENT_BYTES])
            await self.pace()

    async def pace(self) -> None:
        """Wait, where much was written, until the client has taken the most of it. Raises Left."""
        if self._unsent >= UNSENT_BYTES:
            await self.flush()

    async def flush(self) -> None:
        """Wait until the client has taken the most of it. Raises Left, also if it does not read in time."""
        self._unsent = 0
        try:
            async with asyncio.timeout(UNREAD_S):
                await self._writer.drain()
        except (ConnectionError, TimeoutError) as error:
            raise Left from error

    def close(self) -> None:
        """Send what was written, and end it."""
        self._writer.close()
        if not self.let_in:  # TLS would wait 30 s for his goodbye, and strangers could take all descriptors
            self._writer.transport.abort()
        elif not self.encrypted and self._writer.transport.get_write_buffer_size():
            asyncio.get_running_loop().call_later(LINGER_S, self._drop_unread)

    def _drop_unread(self) -> None:
        if self._writer.transport.get_write_buffer_size():
            self._writer.transport.abort()

    async def _size(self) -> int:
        return int.from_bytes(await self._exactly(4), "big") - 4

    async def _body(self, size: int, bytes_max: int) -> bytes:
        if not 0 <= size <= bytes_max:
            raise BadMessage(f"a message of {size} bytes, of at most {bytes_max}")
        return await self._exactly(size)

    async def _exactly(self, size: int) -> bytes:
        try:
            found = await self._reader.readexactly(size)
        except (asyncio.IncompleteReadError, ConnectionError) as error:
            raise Left from error
        self._taken += size
        return found
