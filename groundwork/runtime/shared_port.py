"""One port for gRPC and for plain streams: the first byte of a connection says which it is.

gRPC's own server listens on a socket that only this machine sees. What is for it is carried there as it comes, so TLS
is between the client and gRPC, as on a port of its own. It is started for the first who speaks gRPC: its threads wake
up several times a second.
"""

import asyncio
import secrets
import socket
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from typing import Any

import grpc
import grpc.aio
import structlog

from groundwork.runtime import rpc
from groundwork.runtime.certificates import Files, server_context
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.handshakes import Handshakes
from groundwork.runtime.listener import Listener, with_protocol
from groundwork.runtime.outcomes import outcome_of
from groundwork.runtime.served_calls import CallDetails, answers, not_known
from groundwork.runtime.streams import CONNECT_S, MARK, Accept, Receive, Stream, TcpStream, encrypted

log = structlog.get_logger()
FIRST_BYTE_S = 10.0
UNACKNOWLEDGED_MS_MAX = 10_000  # what a host that vanished was sent is given up then
BACKLOG = 1024
TURN_S_MAX = CONNECT_S - 0.5  # otherwise a long queue of handshakes would serve only clients that are about to give up


def shared_server(
    interceptors: Sequence[grpc.aio.ServerInterceptor], tls: TlsConfig | None, in_turns: Collection[str] = ()
) -> Any:
    """A server of gRPC, on the running event loop, that also has add_streams().

    Calls are answered over plain streams, too (groundwork/runtime/calls.py and uploads.py). `in_turns` names the
    methods that a crowd may call (crowds.py). gRPC begins its calls one by one anyway.
    """
    transport = rpc.transport_in_use()
    return SharedServer(interceptors, tls, in_turns) if transport is None else transport.server(interceptors)


async def _take_turn(handshakes: Handshakes, transport: asyncio.Transport) -> None:
    """Wait until this paused connection may be read. It is aborted where that takes too long."""
    if transport.is_closing():
        return
    try:
        async with asyncio.timeout(TURN_S_MAX):
            await handshakes.take_turn(transport.get_extra_info("socket").fileno())
    except TimeoutError:
        transport.abort()


def _check_room(descriptor: int) -> None:
    """Raise OSError where half of the descriptors are in use. A new one is the lowest free one, so its number tells.

    The others are for the disk: a log that cannot open its next file ends the process.
    """
    if descriptor > rpc.connections_max():
        raise OSError("half of the descriptors that this process may have are in use")


class SharedServer(grpc.aio.Server):
    """Listens when it is bound, and answers from start() to stop()."""

    def __init__(
        self, interceptors: Sequence[grpc.aio.ServerInterceptor], tls: TlsConfig | None, in_turns: Collection[str] = ()
    ) -> None:
        self._grpc: asyncio.Task[grpc.aio.Server] | None = None  # once somebody speaks it
        self._told: list[Callable[[grpc.aio.Server], object]] = []  # what that server is to know then
        self._behind = f"metasrv-{secrets.token_hex(16)}"
        self._tls = None if tls is None else server_context(Files(tls))
        self._handshakes: Handshakes | None = None  # once it listens with TLS
        self._interceptors, self._in_turns = interceptors, in_turns
        self._calls: dict[str, Any] = {}
        self._accept: dict[bytes, Accept] = {}
        self._bound: socket.socket | None = None
        self._listening: Listener | None = None
        self._beginning: dict[asyncio.Task[None], asyncio.Transport] = {}  # connections that nobody has taken yet
        self._streams: set[Stream] = set()
        self._carried: set[asyncio.Transport] = set()  # both ends of each connection to gRPC's server
        self._stopped = False
        self.newcomers: set[asyncio.Transport] = set()  # connections that have not said yet what they are

    def add_streams(self, purpose: str, accept: Accept) -> None:
        """Whom plain streams of one purpose are for."""
        self._accept[purpose.encode()] = accept

    # ---------------------------------------------------------------- grpc.aio.Server

    def add_generic_rpc_handlers(self, generic_rpc_handlers: Iterable[grpc.GenericRpcHandler]) -> None:
        handlers = tuple(generic_rpc_handlers)
        self._told.append(lambda server: server.add_generic_rpc_handlers(handlers))

    def add_registered_method_handlers(self, service_name: str, method_handlers: Any) -> None:
        self._told.append(lambda server: server.add_registered_method_handlers(service_name, method_handlers))
        for name, handler in method_handlers.items():
            self._calls[f"/{service_name}/{name}"] = handler

    def add_insecure_port(self, address: str) -> int:
        """Bind it; the port. Raises RuntimeError where it is in use, as gRPC does."""
        self._told.append(lambda server: server.add_insecure_port(f"unix-abstract:{self._behind}"))
        return self._bind(address)

    def add_secure_port(self, address: str, server_credentials: grpc.ServerCredentials) -> int:
        """As add_insecure_port()."""
        self._told.append(lambda server: server.add_secure_port(f"unix-abstract:{self._behind}", server_credentials))
        return self._bind(address)

    def _bind(self, address: str) -> int:
        host, _, port = address.rpartition(":")
        host = host.strip("[]")
        try:
            if host in ("0.0.0.0", "::") and socket.has_dualstack_ipv6():  # noqa: S104  the operator wrote it
                wide, family = ("", int(port)), socket.AF_INET6
                self._bound = socket.create_server(wide, family=family, dualstack_ipv6=True, backlog=BACKLOG)
            else:
                family = socket.AF_INET6 if ":" in host else socket.AF_INET
                self._bound = socket.create_server((host, int(port)), family=family, backlog=BACKLOG)
        except OSError as error:
            raise RuntimeError(f"cannot listen on {address}: {error.strerror}") from error
        # Connections have it from here.
        self._bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS_MAX)
        return int(self._bound.getsockname()[1])

    async def start(self) -> None:
        for method, handler in self._calls.items():
            self.add_streams(method, answers(await self._guarded(method, handler), method in self._in_turns))
        if self._bound is not None:
            self._handshakes = None if self._tls is None else Handshakes()
            self._listening = Listener(self._bound, with_protocol(lambda: _Newcomer(self)))

    async def _guarded(self, method: str, handler: "grpc.RpcMethodHandler[Any, Any]") -> Any:
        """Behind all interceptors, as gRPC puts it there."""

        async def innermost(_: Any) -> Any:
            return handler

        chain: Any = innermost
        for interceptor in reversed(self._interceptors):
            chain = partial(interceptor.intercept_service, chain)
        return await chain(CallDetails(method))

    async def stop(self, grace: float | None) -> None:
        """Stop listening; calls under way get a moment to end."""
        self._stopped = True
        if self._listening is not None:
            await self._listening.close()
        elif self._bound is not None:
            self._bound.close()
        if self._grpc is not None:
            await (await self._grpc).stop(grace)
        for task, transport in self._beginning.items():
            task.cancel()
            transport.abort()
        for stream in self._streams:
            stream.abort()
        for transport in self._carried | self.newcomers:
            transport.abort()
        if self._handshakes is not None:
            self._handshakes.close()
        await asyncio.sleep(0)  # they are closed then

    async def wait_for_termination(self, timeout: float | None = None) -> bool:
        return await (await self._speaks_grpc()).wait_for_termination(timeout)

    def _speaks_grpc(self) -> "asyncio.Task[grpc.aio.Server]":
        if self._grpc is None:
            self._grpc = asyncio.create_task(self._start_grpc())
        return self._grpc

    async def _start_grpc(self) -> grpc.aio.Server:
        server = rpc.aio_server(self._interceptors)
        try:
            for tell in self._told:
                tell(server)
        except RuntimeError:  # it cannot be bound, as where no descriptors are left: the next connection tries again
            self._grpc = None
            raise
        await server.start()
        return server

    # ---------------------------------------------------------------- connections

    def comes(self, transport: asyncio.Transport) -> None:
        """A connection was made; perhaps in the moment in which this server stopped."""
        if self._stopped:
            transport.abort()
        else:
            self.newcomers.add(transport)

    def begins(self, transport: asyncio.Transport, first: bytes) -> None:
        """A connection has said what it is."""
        self.newcomers.discard(transport)
        task = asyncio.create_task(self._open(transport) if first == MARK else self._carry(transport, first))
        self._beginning[task] = transport
        task.add_done_callback(self._beginning.pop)

    async def _open(self, transport: asyncio.Transport) -> None:
        stream = TcpStream()
        stream.connection_made(transport)
        transport.set_protocol(stream)
        transport.write(MARK)
        if self._handshakes is not None:
            await _take_turn(self._handshakes, transport)
            if transport.is_closing():
                log.debug("stream_refused", reason="the client was silent, or too many connect at once")
                return
        transport.resume_reading()
        if self._tls is not None:
            try:
                transport = await encrypted(transport, stream, self._tls, server_side=True)
            except OSError as error:
                log.debug("stream_refused", reason=str(error))
                return
        stream.begin(transport, self._first)

    def _first(self, stream: Stream) -> Receive:
        """The first message says what a stream is for."""
        receive: Receive | None = None
        self._streams.add(stream)

        def heard(message: bytes | None) -> None:
            nonlocal receive
            if message is None:
                self._streams.discard(stream)
            if receive is not None:
                receive(message)
            elif message in self._accept:
                receive = self._accept[message](stream)
            elif message is not None and message.startswith(b"/"):
                receive = not_known(stream)
            elif message is not None:
                stream.abort()

        return heard

    async def _carry(self, transport: asyncio.Transport, first: bytes) -> None:
        """Pass a connection on to gRPC. That takes two more descriptors, so the room is checked again."""
        behind: socket.socket | None = None
        try:
            await outcome_of(self._speaks_grpc())
            behind = socket.socket(socket.AF_UNIX)
            behind.setblocking(False)
            _check_room(behind.fileno())
            behind.connect(f"\0{self._behind}")
            inner, _ = await asyncio.get_running_loop().create_unix_connection(
                lambda: _Half(transport, self._carried), sock=behind
            )
        except (OSError, RuntimeError) as error:
            log.warning("connection_dropped", reason=str(error), means="gRPC's server takes no more, or has stopped")
            if behind is not None:
                behind.close()
            transport.abort()
            return
        if transport.is_closing():
            inner.abort()
            return
        self._carried.update((transport, inner))
        inner.write(first)
        transport.set_protocol(_Half(inner, self._carried))
        transport.resume_reading()


class _Newcomer(asyncio.Protocol):
    """A connection that has not said yet what it is."""

    def __init__(self, server: SharedServer) -> None:
        self._server = server
        self._transport: asyncio.Transport
        self._timer: asyncio.TimerHandle

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self._transport = transport
        self._timer = asyncio.get_running_loop().call_later(FIRST_BYTE_S, transport.abort)
        self._server.comes(transport)
        try:
            _check_room(transport.get_extra_info("socket").fileno())
        except OSError as error:
            log.warning("connection_refused", reason=str(error))
            transport.abort()

    def data_received(self, data: bytes) -> None:
        """The first bytes; the others wait until somebody takes them."""
        self._timer.cancel()
        self._transport.pause_reading()
        self._server.begins(self._transport, data)

    def connection_lost(self, error: Exception | None) -> None:
        self._timer.cancel()
        self._server.newcomers.discard(self._transport)


class _Half(asyncio.Protocol):
    """One end of a connection to gRPC's server: what comes here goes on to the other."""

    def __init__(self, other: asyncio.Transport, carried: set[asyncio.Transport]) -> None:
        self._other, self._carried = other, carried

    def data_received(self, data: bytes) -> None:
        self._other.write(data)

    def pause_writing(self) -> None:
        """This end takes too little."""
        self._other.pause_reading()

    def resume_writing(self) -> None:
        self._other.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        self._other.close()
        self._carried.discard(self._other)
