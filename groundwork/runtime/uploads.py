"""Calls with many requests and one answer, over plain streams: bodies that are too large for one message.

The other side says what it has taken, and gets little more than that. It is in groundwork/runtime/served_calls.py.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any, NamedTuple

import grpc
import grpc.aio

from groundwork.runtime.called_server import CalledServer, head_of, is_denied, read
from groundwork.runtime.served_calls import HEAD, LAST, MORE, TAKEN, TOOK, UPLOADED_BYTES_MAX
from groundwork.runtime.streams import Stream

UNUSED_S = 10.0  # a stream that waits for the next upload is given up then
_BYTES_FIELD = 2  # the wire type of protobuf for a field that has its length before it


class WithPiece(NamedTuple):
    """A request, and beside it the value of its field `piece`. Put into the request, that would be copied three times.

    Protobuf takes the fields of a message in any order, so the other side reads it like any other request.
    """

    request: Any
    piece: bytes | memoryview

    def whole(self) -> Any:
        """The request with the piece in it."""
        self.request.piece = bytes(self.piece)
        return self.request

    def parts(self) -> tuple[bytes, bytes | memoryview]:
        """The bytes of that request: all that comes before the piece, and the piece where it lies."""
        field = self.request.DESCRIPTOR.fields_by_name["piece"].number
        return self.request.SerializeToString() + field_head(field, len(self.piece)), self.piece


def field_head(number: int, size: int) -> bytes:
    """What protobuf puts before so many bytes in the field of that number."""
    return _varint(number << 3 | _BYTES_FIELD) + _varint(size)


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)


async def upload(method: Any, requests: AsyncIterator[Any], timeout_s: float | None = None) -> Any:
    """Send all requests of a call, and return its answer. Raises AioRpcError, and what `requests` raises.

    `method` is what a stub has for it, over plain streams or over gRPC.
    """
    if isinstance(method, Uploads):
        return await method.upload(requests, timeout_s)
    # grpc.aio takes an iterator, too, but turns what that raises into a cancellation.
    call = method(timeout=timeout_s)
    try:
        async for request in requests:
            try:
                await call.write(request.whole() if isinstance(request, WithPiece) else request)
            except asyncio.InvalidStateError:
                break  # the other side has ended the call: read() says why
        else:
            await call.done_writing()
        answer = await call.read()
        assert answer is not grpc.aio.EOF, "the other side ended the call in order, and without an answer"
        await call.code()
        return answer
    finally:
        call.cancel()


class _Line:
    """A stream for uploads, one after the other."""

    def __init__(self, server: CalledServer) -> None:
        self._server = server
        self.stream: Stream
        self.is_over = False
        self.is_known = False  # the other side has such calls
        self.untaken_bytes = 0
        self._answer: bytes | None = None
        self._news = asyncio.Event()
        self._unused: asyncio.TimerHandle | None = None

    @property
    def rests(self) -> bool:
        """Whether it waits for the next upload."""
        return self._unused is not None and not self.is_over

    def heard(self, message: bytes | None) -> None:
        """How much was taken, the answer, or the end."""
        if message is None:
            self.is_over = True
        elif HEAD.unpack_from(message)[1] == TOOK:
            self.is_known = True
            self.untaken_bytes -= TAKEN.unpack_from(message, HEAD.size)[0]
        else:
            self._answer = message
        self._news.set()

    def begin(self, head: bytes) -> None:
        """The next upload."""
        if self._unused is not None:
            self._unused.cancel()
        self._unused, self._answer, self.untaken_bytes = None, None, 0
        self.stream.send(head)

    def end(self, may_rest: bool) -> None:
        """It was answered, or given up."""
        if may_rest:
            self._unused = asyncio.get_running_loop().call_later(UNUSED_S, self.give_up)
        else:
            self.stream.abort()

    def give_up(self) -> None:
        """It takes no more uploads."""
        self.is_over = True  # now: with certificates it takes a way there and back until both ends have closed it
        self.stream.close()

    async def answer(self, enough: Callable[[], bool] = lambda: False) -> bytes:
        """Wait for the answer, or until that is so: then it is empty. Raises AioRpcError."""
        while self._answer is None and not enough():
            if self.is_over:
                raise self._server.broke()
            self._news.clear()
            await self._news.wait()
        return self._answer or b""


class Uploads:
    """Those of one method. Far sites take long to connect, so a stream is kept for the next one."""

    def __init__(
        self,
        server: CalledServer,
        method: str,
        serialize: Callable[[Any], bytes],
        deserialize: Callable[[bytes], Any],
        over_grpc: Callable[[], Any],
    ) -> None:
        self._server, self._method, self._serialize, self._deserialize = server, method, serialize, deserialize
        self._over_grpc = over_grpc
        self._lines: list[_Line] = []

    async def upload(self, requests: AsyncIterator[Any], timeout_s: float | None) -> Any:
        """See upload()."""
        limit = asyncio.timeout(timeout_s)
        try:
            async with limit:
                line = await self._line()
                line.begin(head_of(0, timeout_s))
                answer = await self._send(line, requests)
        except TimeoutError as error:
            if limit.expired():
                raise self._server.failed(error) from error
            raise
        if not answer:  # release 0.1.0 takes them over gRPC only, and sites are upgraded one after the other
            return await upload(self._over_grpc(), requests, timeout_s)
        try:
            return read(answer, self._deserialize)
        except grpc.aio.AioRpcError as error:
            if is_denied(error):
                line.give_up()
            raise

    async def _line(self) -> _Line:
        """One that rests, or else a new one."""
        self._lines = [line for line in self._lines if not line.is_over]
        for line in self._lines:
            if line.rests:
                return line
        line = _Line(self._server)
        try:
            line.stream = await self._server.connect(self._method, line.heard)
        except ConnectionError as error:
            raise self._server.failed(error) from error
        self._lines.append(line)
        return line

    async def _send(self, line: _Line, requests: AsyncIterator[Any]) -> bytes:
        """The answer; empty where the other side does not have the method, and nothing was sent."""
        all_sent = False
        try:
            if await line.answer(lambda: line.is_known) and not line.is_known:
                return b""
            async for request in requests:
                parts = request.parts() if isinstance(request, WithPiece) else (self._serialize(request),)
                if await line.answer(lambda: line.untaken_bytes < UPLOADED_BYTES_MAX):
                    break
                line.untaken_bytes += sum(map(len, parts))
                line.stream.send(MORE, *parts)
            else:
                line.stream.send(LAST)
                all_sent = True
            answer = await line.answer()
        except BaseException:
            all_sent = False
            raise
        finally:
            line.end(may_rest=all_sent)
        return answer

    def close(self) -> None:
        """Give up all that is under way."""
        for line in self._lines:
            line.stream.abort()
