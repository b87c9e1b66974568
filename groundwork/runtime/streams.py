"""Plain streams between processes: whole messages, in order, for a tenth of the processor time that gRPC takes.

Each message has its length before it. Both ends say something every two seconds, so that a host that vanished without a
word is noticed. With certificates both sides prove who they are, as over gRPC. groundwork/runtime/shared_port.py lets
them in by the port that gRPC has.
"""

import asyncio
import math
import ssl
import struct
from collections.abc import Callable, Mapping
from typing import Any, Protocol, TypeAlias

from groundwork.core.errors import PermissionDenied
from groundwork.runtime import rpc
from groundwork.runtime.certificates import client_context
from groundwork.runtime.clock import rest
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.names import reach

MARK = b"\0"  # what a connection begins with, there and back: neither HTTP/2 nor TLS does
CONNECT_S = HANDSHAKE_S = 2.0
ALIVE_S = 2.0
SILENT_MAX = 2  # after so many times ALIVE_S without a word the other end is gone
AT_ONCE, PHASES = 128, 20  # streams that send their signs of life together, and such groups within ALIVE_S
STRANGER_BYTES_MAX = 4 << 10
EARLY_BYTES_MAX = 512 << 10  # more than one look at the socket brings, behind the last word of a handshake
COPIED_BYTES = 64 << 10  # to put a smaller message together costs less than to send its parts
_PART_BYTES_MIN = 1 << 10  # smaller parts are joined at once, since each part that is kept has a cost in memory
_LENGTH = struct.Struct("<I")

# Called on the loop with each message that arrives, and with None once, in the end.
Receive: TypeAlias = Callable[[bytes | None], None]


class Stream(Protocol):
    """One end. Whatever is on its way when a stream breaks is lost."""

    names: frozenset[str] | None
    """Those on the certificate of the other side; None where the connection is plain text."""
    holder: str
    """Whose certificate that is: its common name."""
    message_bytes_max: int
    """For what arrives. It is little until whoever serves the stream knows who sends, and raises it."""

    @property
    def waiting_bytes(self) -> int:
        """What was sent and has not left this process."""
        ...

    def send(self, *parts: bytes | memoryview) -> None:
        """Queue a message, which must not be empty. It may come in parts: who has a large one need not copy it."""
        ...

    def close(self) -> None:
        """End it when all that was sent has left."""
        ...

    def abort(self) -> None:
        """End it now."""
        ...


Accept: TypeAlias = Callable[[Stream], Receive]


class TcpStream(asyncio.Protocol):
    """A Stream over TCP, or over TLS on it, from begin() on. What comes before that waits."""

    def __init__(self) -> None:
        self.names: frozenset[str] | None = None
        self.holder = ""
        self.message_bytes_max = STRANGER_BYTES_MAX
        self._transport: asyncio.Transport
        self._receive: Receive | None = None
        self._buffer = bytearray()
        self._parts: list[bytearray | memoryview] = []  # of a large message, which is put together only once
        self._lacks_bytes = 0  # of that message
        self._news = asyncio.Event()
        self.is_over = False
        self._silent = 0
        self._loop = asyncio.get_running_loop()
        self._spoke_s = -math.inf
        self._phase_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    async def greeted(self, before_tls: bool) -> None:
        """Return when the other side has answered the mark. Raises ConnectionResetError where it hangs up.

        Also where it says more `before_tls`: anybody on the way to it could have added that.
        """
        await self._news.wait()
        if not self._buffer:
            raise ConnectionResetError("it hung up")
        del self._buffer[: len(MARK)]
        if before_tls and self._buffer:
            raise ConnectionResetError("it spoke before it had proven who it is")

    def begin(self, transport: asyncio.Transport, accept: Accept) -> None:
        """The connection is made, and both sides are proven where there are certificates."""
        self._transport = transport
        certificate = transport.get_extra_info("peercert")
        if certificate is not None:
            self.holder = _holder(certificate)
            self.names = names_on(certificate)
        self._receive = accept(self)
        if self.is_over:
            self._receive(None)
            return
        # A program with few streams wakes up once for all. Thousands at one instant would hold up its loop.
        if (connection := transport.get_extra_info("socket")) is not None:
            self._phase_s = connection.fileno() // AT_ONCE % PHASES * ALIVE_S / PHASES
        self._stay_alive()
        self.data_received(b"")

    # ---------------------------------------------------------------- asyncio.Protocol

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """What it runs on until begin()."""
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Pass on the messages that are whole."""
        self._silent = 0
        if self._receive is not None and self._lacks_bytes:
            data = self._gather(data, self._receive)
        if self._receive is not None and not self._buffer and len(data) > _LENGTH.size:
            (size,) = _LENGTH.unpack_from(data)
            if size == len(data) - _LENGTH.size <= self.message_bytes_max and not self._transport.is_closing():
                self._receive(data[_LENGTH.size :])  # mostly they come one at a time
                return
        self._buffer += data
        if self._receive is None:
            self._news.set()
            if len(self._buffer) > EARLY_BYTES_MAX:
                self.abort()
            return
        at = 0
        while len(self._buffer) >= at + _LENGTH.size and not self._transport.is_closing():
            (size,) = _LENGTH.unpack_from(self._buffer, at)
            end = at + _LENGTH.size + size
            if size > self.message_bytes_max:
                self.abort()
            elif end - len(self._buffer) >= COPIED_BYTES:
                self._lacks_bytes = end - len(self._buffer)
                self._parts, self._buffer = [memoryview(self._buffer)[at + _LENGTH.size :]], bytearray()
            elif len(self._buffer) < end:
                break
            elif size:
                self._receive(bytes(memoryview(self._buffer)[at + _LENGTH.size : end]))
            at = end
        del self._buffer[:at]

    def _gather(self, data: bytes, receive: Receive) -> bytes:
        """Add to the large message, and pass it on once it is whole. Return the bytes that follow it."""
        taken = min(len(data), self._lacks_bytes)
        if taken >= _PART_BYTES_MIN:
            self._parts.append(memoryview(data)[:taken])
        elif isinstance(last := self._parts[-1], bytearray):
            last += data[:taken]
        else:
            self._parts.append(bytearray(data[:taken]))
        self._lacks_bytes -= taken
        if not self._lacks_bytes:
            message, self._parts = b"".join(self._parts), []
            if not self._transport.is_closing():
                receive(message)
        return data[taken:]

    def connection_lost(self, error: Exception | None) -> None:
        """Tell it, once."""
        self.is_over = True
        self._news.set()
        if self._timer is not None:
            self._timer.cancel()
        if self._receive is not None:
            # Whoever serves it refers to it. In such a cycle, all that came would stay until the collector comes.
            receive, self._receive, self._parts = self._receive, None, []
            receive(None)

    # ---------------------------------------------------------------- Stream

    @property
    def waiting_bytes(self) -> int:
        return self._transport.get_write_buffer_size()

    def send(self, *parts: bytes | memoryview) -> None:
        self._spoke_s = self._loop.time()
        if self._transport.is_closing():
            return
        size = sum(map(len, parts))
        if size < COPIED_BYTES:
            self._transport.write(b"".join((_LENGTH.pack(size), *parts)))
        else:
            self._transport.writelines((_LENGTH.pack(size), *parts))

    def close(self) -> None:
        self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    def _stay_alive(self) -> None:
        if self._silent >= SILENT_MAX:
            self.abort()
            return
        self._silent += 1
        now_s = self._loop.time()
        if now_s - self._spoke_s > ALIVE_S / 2:  # by the next look it would be too close to the other end's limit
            self._transport.write(_LENGTH.pack(0))
        self._timer = self._loop.call_later(rest(ALIVE_S, now_s + self._phase_s), self._stay_alive)


async def connect(
    address: str, tls: TlsConfig | None, server_name: str | None, purpose: str, receive: Receive
) -> Stream:
    """Open a stream for that purpose to whoever serves it at an address.

    Its certificate must have `server_name`, by default that of the host.

    Raises OSError (TimeoutError is one) where nobody answers, and PermissionDenied for a certificate that is not good.
    """
    transport = rpc.transport_in_use()
    if transport is not None:
        simulated: Stream = await transport.connect(address, purpose, receive)
        return simulated
    host, _, port = address.rpartition(":")
    server_name = server_name or host.strip("[]")
    async with asyncio.timeout(CONNECT_S):
        reached = await reach(host.strip("[]"), int(port))
        connection, stream = await asyncio.get_running_loop().create_connection(TcpStream, sock=reached)
        try:
            connection.write(MARK)
            await stream.greeted(before_tls=tls is not None)
            if tls is not None:
                # Not before the answer: the first bytes of TLS would be read together with the mark.
                connection = await encrypted(connection, stream, client_context(tls), server_hostname=server_name)
        except ssl.SSLCertVerificationError as error:
            raise PermissionDenied(f"the certificate at {address} is not good: {error.verify_message}") from error
        except BaseException:
            connection.abort()
            raise
    stream.begin(connection, lambda _: receive)
    if stream.is_over:
        raise ConnectionResetError("it hung up")
    stream.send(purpose.encode())
    return stream


async def encrypted(
    connection: asyncio.Transport, stream: TcpStream, tls: ssl.SSLContext, **which_end: Any
) -> asyncio.Transport:
    """The same connection with TLS on it. Raises OSError."""
    made = await asyncio.get_running_loop().start_tls(
        connection, stream, tls, ssl_handshake_timeout=HANDSHAKE_S, **which_end
    )
    if made is None:
        raise ConnectionResetError("it hung up")
    return made


def names_on(certificate: Mapping[str, Any]) -> frozenset[str]:
    """All names on a certificate, as `ssl` gives it."""
    return frozenset((_holder(certificate), *(name for _, name in certificate.get("subjectAltName", ()))))


def _holder(certificate: Mapping[str, Any]) -> str:
    return "".join(name for part in certificate.get("subject", ()) for kind, name in part if kind == "commonName")
