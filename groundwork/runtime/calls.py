"""Calls over plain streams, for the stubs and servicers that gRPC has, at a fraction of its processor time.

A call with one answer shares a stream with others of its method, so that a long answer holds up only its like. One with
many answers has a stream to itself until it ends, and gets no more of them than it takes. Calls with many requests are
in uploads.py. Errors are those of gRPC, too. groundwork/runtime/served_calls.py is the other side.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import cached_property
from typing import Any

import grpc
import grpc.aio

from groundwork.runtime.called_server import CalledServer, head_of, is_denied, read
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.outcomes import outcome_of
from groundwork.runtime.rpc import aio_channel, transport_in_use
from groundwork.runtime.served_calls import ANSWER, END, END_AND_FREE, HEAD, TAKEN, UNTAKEN_BYTES_MAX, Metadata
from groundwork.runtime.streams import Stream
from groundwork.runtime.uploads import Uploads

UNUSED_S = 10.0  # a stream without calls is given up then
FREE_MAX = 64  # streams of one method that wait for the next call with many answers


def plain_calls(address: str, tls: TlsConfig | None, server_name: str | None = None) -> grpc.aio.Channel:
    """A channel for stubs, as aio_channel() makes them. The other side must be a SharedServer."""
    if transport_in_use() is not None:
        return aio_channel(address, tls, server_name)
    return _Channel(address, tls, server_name)  # type: ignore[return-value]  # it has what stubs ask for


def over_grpc(channel: grpc.aio.Channel) -> grpc.aio.Channel:
    """The connection of such a channel that get_state() tells of. It carries none of the channel's calls."""
    return channel._grpc if isinstance(channel, _Channel) else channel


class _Channel:
    def __init__(self, address: str, tls: TlsConfig | None, server_name: str | None) -> None:
        self._whom = (address, tls, server_name)
        self._server = CalledServer(*self._whom)
        self._methods: dict[str, _Method] = {}
        self._open: set[_Answers] = set()
        self._lines: dict[str, _Lines] = {}
        self._uploads: dict[str, Uploads] = {}

    @cached_property
    def _grpc(self) -> grpc.aio.Channel:
        return aio_channel(*self._whom)

    def unary_unary(self, method: str, request_serializer: Any, response_deserializer: Any, **_: Any) -> "_Method":
        """What a stub asks for."""
        if method not in self._methods:
            self._methods[method] = _Method(self._server, method, request_serializer, response_deserializer)
        return self._methods[method]

    def unary_stream(
        self, method: str, request_serializer: Any, response_deserializer: Any, **_: Any
    ) -> "Callable[..., _Answers]":
        """What a stub asks for."""
        lines = self._lines.setdefault(method, _Lines(self._server, method))

        def call(request: Any, *, timeout: float | None = None) -> _Answers:
            self._open = {answers for answers in self._open if not answers.is_over}
            answers = _Answers(lines, request_serializer(request), response_deserializer, timeout)
            self._open.add(answers)
            return answers

        return call

    def stream_stream(self, method: str, request_serializer: Any, response_deserializer: Any, **_: Any) -> Uploads:
        """What a stub asks for. It is for upload()."""
        if method not in self._uploads:
            self._uploads[method] = Uploads(
                self._server, method, request_serializer, response_deserializer,
                lambda: self._grpc.stream_stream(method, request_serializer, response_deserializer),
            )  # fmt: skip
        return self._uploads[method]

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """That of gRPC, which looks after its connection."""
        return self._grpc.get_state(try_to_connect)

    async def close(self) -> None:
        for method in self._methods.values():
            method.close()
        for answers in self._open:
            answers.cancel()
        for lines in self._lines.values():
            lines.close()
        for uploads in self._uploads.values():
            uploads.close()
        if "_grpc" in self.__dict__:
            await self._grpc.close()


class _Connection:
    """A stream for calls of one method, and who waits for an answer on it."""

    def __init__(self) -> None:
        self.waiting: dict[int, asyncio.Future[bytes]] = {}
        self.is_over = False
        self.is_used = True
        self.stream: Stream

    def begin(self, stream: Stream) -> None:
        """It is connected."""
        self.stream = stream
        self._look()

    def leave(self) -> None:
        """It gets no more calls, and is closed once none waits."""
        self.is_over = True
        if not self.waiting:
            self.stream.close()

    def _look(self) -> None:
        if self.is_over or not (self.is_used or self.waiting):
            self.leave()
        if not self.is_over or self.waiting:
            self.is_used = False
            asyncio.get_running_loop().call_later(UNUSED_S, self._look)

    def heard(self, answer: bytes | None) -> None:
        """One answer, or the end."""
        if answer is not None:
            number, _, _ = HEAD.unpack_from(answer)
            answered = self.waiting.pop(number, None)
            if answered is not None and not answered.done():
                answered.set_result(answer)
            return
        self.is_over = True
        waiting, self.waiting = self.waiting, {}
        for answered in waiting.values():
            if not answered.done():
                answered.set_exception(ConnectionResetError("the connection broke"))


class _Method:
    def __init__(
        self, server: CalledServer, method: str, serialize: Callable[[Any], bytes], deserialize: Callable[[bytes], Any]
    ) -> None:
        self._server, self._method, self._serialize, self._deserialize = server, method, serialize, deserialize
        self._connection: _Connection | None = None
        self._dialled: asyncio.Future[str] | None = None  # while one call connects: why that failed, if it did
        self._number = 0

    async def __call__(self, request: Any, *, timeout: float | None = None, metadata: Metadata = ()) -> Any:
        """Raises AioRpcError."""
        self._number = number = (self._number + 1) & 0xFFFFFFFF
        loop, connection = asyncio.get_running_loop(), self._connection
        answered: asyncio.Future[bytes] = loop.create_future()
        until_s = None if timeout is None else loop.time() + timeout
        timer: asyncio.TimerHandle | None = None
        try:
            if connection is None or connection.is_over:
                async with asyncio.timeout_at(until_s):
                    connection = await self._connected()
            if until_s is not None:
                timer = loop.call_at(until_s, _is_late, answered)
            connection.is_used = True
            connection.waiting[number] = answered
            connection.stream.send(head_of(number, timeout, metadata) + self._serialize(request))
            answer = await answered
        except (TimeoutError, ConnectionError) as error:
            raise self._server.failed(error) from error
        finally:
            if timer is not None:
                timer.cancel()
            if connection is not None and connection.waiting.pop(number, None) is not None:
                connection.stream.send(HEAD.pack(number, 0, 0))  # nobody waits for it any more
        try:
            return read(answer, self._deserialize)
        except grpc.aio.AioRpcError as error:
            if is_denied(error):
                connection.leave()
            raise

    def close(self) -> None:
        """Give up all that is under way."""
        if self._connection is not None:
            self._connection.stream.abort()

    async def _connected(self) -> _Connection:
        """One call connects, and all others share its outcome at once. A lock would let one go on in each turn."""
        while self._connection is None or self._connection.is_over:
            if self._dialled is None:
                return await self._dial()
            if why := await outcome_of(self._dialled):
                raise ConnectionError(why)
        return self._connection

    async def _dial(self) -> _Connection:
        dialled = self._dialled = asyncio.get_running_loop().create_future()
        made, why = _Connection(), ""
        try:
            made.begin(await self._server.connect(self._method, made.heard))
            self._connection = made
        except ConnectionError as error:
            why = str(error)
            raise
        finally:
            self._dialled = None
            dialled.set_result(why)
        return made


class _Line:
    """A stream for calls with many answers, one after the other."""

    def __init__(self) -> None:
        self.stream: Stream
        self.came = asyncio.Queue[bytes | None]()
        self._taken_bytes = 0

    def took(self, answer: bytes) -> None:
        """Tell the other side now and then that it may send more."""
        self._taken_bytes += len(answer)
        if self._taken_bytes > UNTAKEN_BYTES_MAX // 2:
            self.stream.send(TAKEN.pack(self._taken_bytes))
            self._taken_bytes = 0


class _Lines:
    """A pool of streams for one method. A TLS handshake costs much more than a small call, so streams are reused."""

    def __init__(self, server: CalledServer, method: str) -> None:
        self.server, self._method = server, method
        self._free: dict[_Line, asyncio.TimerHandle] = {}

    async def take(self) -> _Line:
        """Return the free stream that was used last, or open a new one. Raises ConnectionError."""
        while self._free:
            line, unused = self._free.popitem()
            unused.cancel()
            if line.came.empty():  # otherwise the connection has ended
                return line
        line = _Line()
        line.stream = await self.server.connect(self._method, line.came.put_nowait)
        return line

    def give_back(self, line: _Line) -> None:
        """Keep a stream for the next call. All answers of its last call must have been taken."""
        self._free[line] = asyncio.get_running_loop().call_later(UNUSED_S, self._give_up, line)
        if len(self._free) > FREE_MAX:
            self._give_up(next(iter(self._free)))

    def _give_up(self, line: _Line) -> None:
        self._free.pop(line).cancel()
        line.stream.abort()

    def close(self) -> None:
        """Close the free streams."""
        for line in list(self._free):
            self._give_up(line)


class _Answers:
    """A call with many answers: as much of a grpc.aio.UnaryStreamCall as is used."""

    def __init__(
        self, lines: _Lines, request: bytes, deserialize: Callable[[bytes], Any], timeout_s: float | None
    ) -> None:
        self._lines, self._request, self._deserialize = lines, request, deserialize
        self._until_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        self._line: _Line | None = None
        self.is_over = False

    def cancel(self) -> bool:
        """Whoever waits for the next answer gets an error."""
        was_over, self.is_over = self.is_over, True
        if self._line is not None:
            self._line.stream.abort()
            self._line.came.put_nowait(None)
        return not was_over

    async def read(self) -> Any:
        """The next answer, or EOF behind the last. Raises AioRpcError."""
        try:
            line, answer = await self._next()
        except BaseException:
            self.cancel()
            raise
        _, kind, _ = HEAD.unpack_from(answer)
        if answer == END_AND_FREE and not self.is_over:
            self._line = None
            self._lines.give_back(line)
        if kind == ANSWER:
            line.took(answer)
        else:
            self.cancel()
        return grpc.aio.EOF if kind == END else read(answer, self._deserialize)

    async def _next(self) -> tuple[_Line, bytes]:
        left_s = None if self._until_s is None else self._until_s - asyncio.get_running_loop().time()
        try:
            async with asyncio.timeout(left_s):
                if self._line is None and not self.is_over:
                    self._line = await self._lines.take()
                    self._line.stream.send(head_of(0, left_s) + self._request)
                line = None if self.is_over else self._line
                if line is not None and (answer := await line.came.get()) is not None:
                    return line, answer
        except (TimeoutError, ConnectionError) as error:
            raise self._lines.server.failed(error) from error
        raise self._lines.server.broke()

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (answer := await self.read()) is not grpc.aio.EOF:
            yield answer


def _is_late(answered: "asyncio.Future[bytes]") -> None:
    if not answered.done():
        answered.set_exception(TimeoutError())
