"""A network between simulated processes that carries the real stubs and servicers, as serialised messages.

A connection (connections.py) breaks when it is kept back for longer than the keep-alive time, or when its process is
gone: at once where its machine says so, after the keep-alive time where the machine is gone as well.
"""

import asyncio
import random
from collections.abc import Sequence
from typing import Any

import grpc

from groundwork.core.check import require
from groundwork.core.errors import BadInput
from groundwork.runtime.streams import Accept, Receive
from tests.sim.calls import Metadata, MultiCallable, ServerCall
from tests.sim.connections import KEEPALIVE_S, Connection
from tests.sim.processes import PAUSED, ClusterLoop, SimProcess, current_process
from tests.sim.streams import SimStream, dial

CONNECT_S = 0.5
LATE = 0.5  # the share of connections that break at the client first


class Fabric:
    """All hosts, links and connections. Delays are drawn from `chance`; faults are set from outside."""

    def __init__(self, loop: ClusterLoop, chance: random.Random, delay_s: tuple[float, float]) -> None:
        self.loop = loop
        self.delay_s = delay_s
        self.slow_s: dict[str, float] = {}  # host -> what every packet to or from it takes more
        self.servers: dict[str, SimServer] = {}
        self.packets = 0
        self._chance = chance
        self._blocked: set[tuple[str, str]] = set()
        self._connections: list[Connection] = []
        self._silent: set[str] = set()

    def host(self, process: SimProcess) -> "Host":
        """The Transport of one process (groundwork.runtime.rpc.use_transport)."""
        process.on_crash.append(lambda: self._gone(process))
        return Host(self, process)

    def block(self, source: str, target: str) -> None:
        """Nothing from `source` reaches `target` any more."""
        self._blocked.add((source, target))

    def unblock(self, source: str, target: str) -> None:
        """Heal one direction of one link; what was kept back arrives."""
        self._blocked.discard((source, target))
        for connection in list(self._connections):
            connection.release()

    def unblock_all(self) -> None:
        """Heal every link; what was kept back arrives."""
        self._blocked.clear()
        for connection in list(self._connections):
            connection.release()

    def is_blocked(self, source: str, target: str) -> bool:
        """Whether packets are kept back in that direction."""
        return (source, target) in self._blocked

    def links(self) -> set[tuple[str, str]]:
        """Who has a connection to whom."""
        return {(c.client.name, c.server.process.name) for c in self._connections if not c.broken}

    def blocked_links(self) -> frozenset[tuple[str, str]]:
        """Every (source, target) whose packets are kept back."""
        return frozenset(self._blocked)

    def vanish(self, host: str) -> None:
        """The machine is gone with its processes: nobody is told, keep-alives will notice."""
        self._silent.add(host)

    def break_some(self, share: float) -> int:
        """Break so many of the connections; how many."""
        broken = [c for c in self._connections if not c.broken and self._chance.random() < share]
        for connection in broken:
            connection.break_now("the connection was reset")
        return len(broken)

    def delay(self, source: str, target: str) -> float:
        """Seconds that a packet takes."""
        return self._chance.uniform(*self.delay_s) + self.slow_s.get(source, 0.0) + self.slow_s.get(target, 0.0)

    def breaks_late(self) -> bool:
        """Whether the server of a connection that breaks still gets what was sent to it."""
        return self._chance.random() < LATE

    def opened(self, connection: "Connection") -> None:
        """Remember it."""
        self._connections.append(connection)

    def closed(self, connection: "Connection") -> None:
        """Forget it."""
        if connection in self._connections:
            self._connections.remove(connection)

    def hangs(self, process: SimProcess) -> None:
        """A paused process answers no keep-alives: its peers give its connections up."""
        for connection in [c for c in self._connections if process in (c.client, c.server.process)]:
            self.loop.call_later(KEEPALIVE_S, connection.give_up_on, process)

    def _gone(self, process: SimProcess) -> None:
        for address in [a for a, s in self.servers.items() if s.process is process]:
            del self.servers[address]
        silent = process.name in self._silent
        self._silent.discard(process.name)
        for connection in [c for c in self._connections if process in (c.client, c.server.process)]:
            if connection.broken and process is connection.server.process:
                self.closed(connection)
            elif silent:
                self.loop.call_later(KEEPALIVE_S, connection.break_now, "keep-alives were not answered")
            else:
                connection.break_now("the connection was reset by its peer")


class Host:
    """One process on the network: the Transport of groundwork.runtime.rpc."""

    def __init__(self, fabric: Fabric, process: SimProcess) -> None:
        self._fabric, self._process = fabric, process

    def channel(self, address: str) -> Any:
        """A channel to an address."""
        return SimChannel(self._fabric, self._process, address)

    def server(self, interceptors: Sequence[Any]) -> Any:
        """A server that is not bound yet."""
        return SimServer(self._fabric, self._process, interceptors)

    def bind(self, server: Any, address: str) -> int:
        """Bind it; the port. Raises BadInput when the address is in use."""
        if address in self._fabric.servers:
            raise BadInput("listen", f"cannot listen on {address}: the port is in use")
        server.address = address
        return int(address.rpartition(":")[2])

    async def connect(self, address: str, purpose: str, receive: Receive) -> SimStream:
        """A plain stream. Raises OSError."""
        found = SimChannel(self._fabric, self._process, address).connect()
        if isinstance(found, float):
            await asyncio.sleep(found)
            raise ConnectionRefusedError(f"nobody listens on {address}")
        return await dial(found, found.server.streams.get(purpose), receive)


class SimChannel:
    """Behaves as a grpc.aio.Channel. It connects when it is first used, and again after its connection broke."""

    def __init__(self, fabric: Fabric, process: SimProcess, address: str) -> None:
        self.fabric, self.process, self.address = fabric, process, address
        self._connection: Connection | None = None
        self._closed = self._connects = False

    def connect(self) -> Connection | float:
        """The connection, or after how many seconds the attempt to make one fails."""
        if self._closed:
            raise ValueError("the channel is closed")
        connection = self._connection
        if connection is not None and not connection.broken:
            return connection
        host = self.address.rpartition(":")[0]
        server = self.fabric.servers.get(self.address)
        blocked = self.fabric.is_blocked(self.process.name, host) or self.fabric.is_blocked(host, self.process.name)
        if blocked:
            return CONNECT_S
        if server is None or not server.process.alive:
            return 2 * self.fabric.delay(self.process.name, host)
        self._connection = Connection(self.fabric, self.process, server)
        return self._connection

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Whether there is a connection; else one is made meanwhile, where that is wanted."""
        if self._connection is not None and not self._connection.broken:
            return grpc.ChannelConnectivity.READY
        if try_to_connect and not self._connects:
            self._connects = True
            host = self.address.rpartition(":")[0]
            self.fabric.loop.call_later(2 * self.fabric.delay(self.process.name, host), self._connected)
        return grpc.ChannelConnectivity.CONNECTING if self._connects else grpc.ChannelConnectivity.IDLE

    def _connected(self) -> None:
        self._connects = False
        server = self.fabric.servers.get(self.address)
        if not self._closed and server is not None and server.process.state != PAUSED:
            self.connect()

    def unary_unary(self, method: str, request_serializer: Any, response_deserializer: Any, **_: Any) -> MultiCallable:
        """A stub's method."""
        return MultiCallable(self, method, request_serializer, response_deserializer, False, False)

    def unary_stream(self, method: str, request_serializer: Any, response_deserializer: Any, **_: Any) -> MultiCallable:
        """A stub's method."""
        return MultiCallable(self, method, request_serializer, response_deserializer, False, True)

    def stream_stream(
        self, method: str, request_serializer: Any, response_deserializer: Any, **_: Any
    ) -> MultiCallable:
        """A stub's method."""
        return MultiCallable(self, method, request_serializer, response_deserializer, True, True)

    async def close(self, grace: float | None = None) -> None:
        """End every call on it."""
        self._closed = True
        connection, self._connection = self._connection, None
        if connection is not None:
            for call in list(connection.calls.values()):
                call.cancel()

    async def __aenter__(self) -> "SimChannel":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class SimServer:
    """Behaves as a grpc.aio.Server with the program's own interceptors and servicers."""

    def __init__(self, fabric: Fabric, process: SimProcess, interceptors: Sequence[Any]) -> None:
        self.fabric, self.process = fabric, process
        self.address = ""
        self.streams: dict[str, Accept] = {}
        self._interceptors = list(interceptors)
        self._methods: dict[str, Any] = {}
        self._guarded: dict[str, Any] = {}
        self._calls: list[ServerCall] = []

    def add_streams(self, purpose: str, accept: Accept) -> None:
        """Whom plain streams of one purpose are for."""
        self.streams[purpose] = accept

    def add_generic_rpc_handlers(self, handlers: Any) -> None:
        """Registered handlers are the ones that count."""

    def add_registered_method_handlers(self, service: str, handlers: dict[str, Any]) -> None:
        """What a generated add_...Servicer_to_server calls."""
        for name, handler in handlers.items():
            self._methods[f"/{service}/{name}"] = handler

    async def start(self) -> None:
        """Listen."""
        self.fabric.servers[self.address] = self

    async def stop(self, grace: float | None) -> None:
        """Stop listening; what is open is ended."""
        if self.fabric.servers.get(self.address) is self:
            del self.fabric.servers[self.address]
        for call in self._calls:
            call.abandon(grpc.StatusCode.UNAVAILABLE, "the server is shutting down")
        await asyncio.sleep(0)

    async def wait_for_termination(self) -> None:
        """Returns never: this server does not end by itself."""
        await asyncio.Event().wait()

    async def handler(self, method: str, metadata: Metadata) -> Any:
        """The handler of a method behind all interceptors, or None."""
        if method not in self._guarded:
            details = _Details(method, metadata)

            async def innermost(_: Any) -> Any:
                return self._methods.get(method)

            chain = innermost
            for interceptor in reversed(self._interceptors):
                chain = _intercepted(interceptor, chain)
            self._guarded[method] = await chain(details)
        return self._guarded[method]

    def accept(self, call: ServerCall) -> None:
        """A call has arrived: run its handler as a task of this process."""
        require(current_process() is self.process, "a call is handled in the process that serves it")
        self._calls = [c for c in self._calls if not c.done]
        self._calls.append(call)
        call.start(self.process, self.handler)


class _Details:
    """grpc.HandlerCallDetails."""

    def __init__(self, method: str, metadata: Metadata) -> None:
        self.method = method
        self.invocation_metadata = metadata


def _intercepted(interceptor: Any, inner: Any) -> Any:
    async def chain(details: Any) -> Any:
        return await interceptor.intercept_service(inner, details)

    return chain
