"""A server whose methods answer what they are told to: for the tests of calls, over gRPC and over plain streams."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio
import pytest

from groundwork.core.errors import NotLeader, PermissionDenied
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import aio_channel, listen
from groundwork.runtime.rpc_checks import CheckedCalls, certificate_names
from groundwork.runtime.shared_port import SharedServer, shared_server

MUCH = 8 << 20  # more than sockets hold
LARGE = 1 << 20
homes = pytest.mark.parametrize("home", [aio_channel, plain_calls])


class Checks(CheckedCalls):
    """Lets everybody in, and knows the leader."""

    def check(self, method: str, request: Any, context: Any) -> None:
        """Nobody is refused."""

    def leader_address(self, error: Any) -> str:
        """Where to ask instead."""
        return "there:1"


class Served:
    """One method, that answers what it is told to."""

    def __init__(self) -> None:
        self.given_up = asyncio.Event()
        self.asked = asyncio.Event()
        self.may_answer = asyncio.Event()
        self.told = 0

    async def answer(self, request: bytes, context: Any) -> bytes:
        """The request, or what it asks for."""
        self.asked.set()
        if request == b"refuse":
            raise NotLeader("b")
        if request == b"only new" and "new" not in (certificate_names(context.auth_context()) or ()):
            raise PermissionDenied("it has another name")
        if request == b"fail":
            raise TimeoutError("of its disk")
        if request == b"wait":
            await self.may_answer.wait()
        if request == b"much":
            return bytes(MUCH)
        if request == b"hang":
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self.given_up.set()
        return request

    async def many(self, request: bytes, context: Any) -> AsyncIterator[bytes]:
        """So many answers, and then what the request says."""
        count, _, then = request.partition(b" ")
        for number in range(int(count)):
            self.told = number
            yield b"%d" % number if then != b"large" else bytes(LARGE)
        if then not in (b"", b"large"):
            yield await self.answer(then, context)

    async def put(self, requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
        """How many came, and of how many bytes; or what one of them asks for."""
        count = size = 0
        async for request in requests:
            await self.answer(request, context)
            count, size = count + 1, size + len(request)
        yield b"%d of %d" % (count, size)

    @asynccontextmanager
    async def serve(
        self, address: str = "127.0.0.1:0", tls: TlsConfig | None = None
    ) -> AsyncIterator[tuple[str, SharedServer]]:
        """On a port."""
        server = shared_server([Checks()], tls)
        handlers = {
            "Ask": grpc.unary_unary_rpc_method_handler(self.answer, bytes, bytes),
            "Many": grpc.unary_stream_rpc_method_handler(self.many, bytes, bytes),
            "Put": grpc.stream_stream_rpc_method_handler(self.put, bytes, bytes),
        }
        by_grpc_only = handlers | {"Old": handlers["Put"]}
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Test", by_grpc_only)])
        server.add_registered_method_handlers("Test", handlers)
        port = listen(server, address, tls)
        await server.start()
        try:
            yield f"127.0.0.1:{port}", server
        finally:
            await server.stop(None)
