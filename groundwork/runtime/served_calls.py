"""The side that answers calls over plain streams, with the servicers and interceptors that gRPC has.

See groundwork/runtime/calls.py. Each stream is for one method.
"""

import asyncio
import struct
from collections import OrderedDict
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import aclosing
from typing import Any, NamedTuple, NoReturn

import grpc
import msgspec
import structlog

from groundwork.runtime.crowds import Crowd
from groundwork.runtime.rpc import MESSAGE_BYTES_MAX
from groundwork.runtime.streams import Accept, Receive, Stream

log = structlog.get_logger()
CALLS_MAX = 10_000  # under way on one stream, or waiting for their turn
UNSENT_BYTES_MAX = 64 << 20  # of answers: then the next call waits, and is looked at again so much later
LOOK_AGAIN_S = 0.01
# The number of a call, how many ms it may take, and the length of its metadata, which follow.
# In an answer the second is one of these four.
HEAD = struct.Struct("<IIH")
ANSWER, FAILURE, END, TOOK = range(4)
END_AND_FREE = HEAD.pack(1, END, 0)  # the stream takes another call. Release 0.5.0 says 0, and takes none
FOR_EVER_MS = 0xFFFFFFFF
TAKEN = struct.Struct("<I")  # bytes of answers, or of requests behind TOOK, that were taken since it was last said
UNTAKEN_BYTES_MAX = 1 << 20  # of many answers to one call: then the next one waits
UPLOADED_BYTES_MAX = 2 << 20  # of many requests, too: the next ones travel while one is written
MORE, LAST = b"\1", b"\0"  # what each of many requests begins with, and what comes behind the last
Metadata = Sequence[tuple[str, str]]


class Failure(msgspec.Struct, array_like=True):
    """How a call ended that has no answer."""

    code: int
    details: str
    trailing: list[tuple[str, str]] = []


class _Aborted(Exception):
    def __init__(self, failure: Failure) -> None:
        self._failure = failure

    def told(self, number: int) -> bytes:
        """The answer to a call."""
        return HEAD.pack(number, FAILURE, 0) + msgspec.msgpack.encode(self._failure)


_LATE = _Aborted(Failure(grpc.StatusCode.DEADLINE_EXCEEDED.value[0], "no answer in time"))


def _unknown(error: Exception) -> _Aborted:
    """A defect: logged, and told as gRPC does it."""
    log.error("call_failed", exc_info=error)
    return _Aborted(Failure(grpc.StatusCode.UNKNOWN.value[0], f"{type(error).__name__}: {error}"))


class CallContext:
    """What handlers and interceptors ask of a grpc.aio.ServicerContext."""

    def __init__(self, stream: Stream, within_ms: int = FOR_EVER_MS, metadata: Metadata = ()) -> None:
        self._stream, self._metadata = stream, metadata
        self._until_s = None if within_ms == FOR_EVER_MS else asyncio.get_running_loop().time() + within_ms / 1_000

    def auth_context(self) -> Mapping[str, Sequence[bytes]]:
        if self._stream.names is None:
            return {}
        names, holder = [name.encode() for name in self._stream.names], [self._stream.holder.encode()]
        return {
            "transport_security_type": [b"ssl"], "x509_subject_alternative_name": names, "x509_common_name": holder
        }  # fmt: skip

    def time_remaining(self) -> float | None:
        return None if self._until_s is None else self._until_s - asyncio.get_running_loop().time()

    def invocation_metadata(self) -> Metadata:
        return self._metadata

    async def abort(self, code: grpc.StatusCode, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        raise _Aborted(Failure(code.value[0], details, list(trailing_metadata)))


class CallDetails(NamedTuple):
    """What an interceptor is told: a grpc.HandlerCallDetails."""

    method: str
    invocation_metadata: Metadata = ()


def _opened(stream: Stream, message: bytes) -> tuple[CallContext, bytes]:
    """What comes with a call, and its request."""
    _, within_ms, size = HEAD.unpack_from(message)
    begins = HEAD.size + size
    metadata = msgspec.msgpack.decode(message[HEAD.size : begins], type=list[tuple[str, str]]) if size else ()
    return CallContext(stream, within_ms, metadata), message[begins:]


def answers(handler: "grpc.RpcMethodHandler[Any, Any]", in_turns: bool = False) -> Accept:
    """Whom the streams of one method are for. Only calls with one answer can be made to take turns."""
    if handler.unary_unary is not None:
        crowd = Crowd() if in_turns else None
        return lambda stream: _OneEach(stream, handler, crowd).receive
    kind = _Many if handler.unary_stream is not None else _Uploads
    return lambda stream: kind(stream, handler).receive


def not_known(stream: Stream) -> Receive:
    """Whom the streams of a method are for that this release does not have: a newer one asks, and is told."""

    def receive(message: bytes | None) -> None:
        if message is not None:
            number, _, _ = HEAD.unpack_from(message)
            stream.send(_Aborted(Failure(grpc.StatusCode.UNIMPLEMENTED.value[0], "Method not found!")).told(number))
            stream.close()

    return receive


class _OneEach:
    """The calls that come over one stream, each with one answer."""

    def __init__(self, stream: Stream, handler: Any, crowd: Crowd | None) -> None:
        self._stream, self._handler, self._crowd = stream, handler, crowd
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._waiting: OrderedDict[int, tuple[CallContext, bytes]] = OrderedDict()  # for their turn, by number
        self._has_joined = False  # the crowd
        stream.message_bytes_max = MESSAGE_BYTES_MAX

    def receive(self, message: bytes | None) -> None:
        """One call, or the end of one."""
        if message is None:
            self._waiting.clear()
            for task in self._tasks.values():
                task.cancel()
            return
        number, within_ms, _ = HEAD.unpack_from(message)
        if not within_ms:
            self._waiting.pop(number, None)
            if number in self._tasks:
                self._tasks[number].cancel()
        elif number in self._tasks or len(self._tasks) + len(self._waiting) >= CALLS_MAX or number in self._waiting:
            self._stream.abort()
        elif self._crowd is None or self._crowd.admits():
            self._begin(number, *_opened(self._stream, message))
        else:
            self._waiting[number] = _opened(self._stream, message)
            if not self._has_joined:
                self._has_joined = True
                self._crowd.join(self._begin_next)

    def _begin_next(self) -> bool:
        if self._waiting:
            number, (context, request) = self._waiting.popitem(last=False)
            left_s = context.time_remaining()
            if left_s is None or left_s > 0:  # its timer would come too late: a change is proposed in its first step
                self._begin(number, context, request)
        self._has_joined = bool(self._waiting)
        return self._has_joined

    def _begin(self, number: int, context: CallContext, request: bytes) -> None:
        loop = asyncio.get_running_loop()
        self._tasks[number] = task = loop.create_task(self._answer(number, context, request))
        left_s = context.time_remaining()
        timer = None if left_s is None else loop.call_later(left_s, task.cancel)  # who asked has given up by then

        def done(_: Any) -> None:
            if timer is not None:
                timer.cancel()
            del self._tasks[number]

        task.add_done_callback(done)

    async def _answer(self, number: int, context: CallContext, request: bytes) -> None:
        while self._stream.waiting_bytes > UNSENT_BYTES_MAX:  # noqa: ASYNC110  a stream does not tell
            await asyncio.sleep(LOOK_AGAIN_S)
        handler = self._handler
        try:
            found = await handler.unary_unary(handler.request_deserializer(request), context)
            answer = HEAD.pack(number, ANSWER, 0) + handler.response_serializer(found)
        except _Aborted as aborted:
            answer = aborted.told(number)
        except Exception as error:  # noqa: BLE001  _unknown() logs it
            answer = _unknown(error).told(number)
        self._stream.send(answer)


class _Many:
    """Calls with many answers, one after the other."""

    def __init__(self, stream: Stream, handler: Any) -> None:
        self._stream, self._handler = stream, handler
        self._task: asyncio.Task[None] | None = None
        self._untaken_bytes = 0
        self._taken = asyncio.Event()
        stream.message_bytes_max = MESSAGE_BYTES_MAX

    def receive(self, message: bytes | None) -> None:
        """A call, how much of the answers was taken, or the end."""
        if message is None:
            if self._task is not None:
                self._task.cancel()
        elif len(message) == TAKEN.size:
            self._untaken_bytes -= TAKEN.unpack(message)[0]
            self._taken.set()
        elif self._task is None or self._task.done():
            self._task = asyncio.create_task(self._answer(*_opened(self._stream, message)))
        else:
            self._stream.abort()

    async def _answer(self, context: CallContext, request: bytes) -> None:
        handler, deadline = self._handler, asyncio.timeout(context.time_remaining())
        try:
            async with (
                deadline,
                aclosing(handler.unary_stream(handler.request_deserializer(request), context)) as found,
            ):
                async for one in found:
                    await self._send(handler.response_serializer(one))
            last = END_AND_FREE
        except asyncio.CancelledError:
            return  # its stream has ended. A cancelled task would keep its frames, in a cycle with them
        except _Aborted as aborted:
            last = aborted.told(0)
        except Exception as error:  # noqa: BLE001  _unknown() logs it
            last = (_LATE if deadline.expired() else _unknown(error)).told(0)
        self._stream.send(last)

    async def _send(self, answer: bytes) -> None:
        while max(self._untaken_bytes, self._stream.waiting_bytes) > UNTAKEN_BYTES_MAX:
            self._taken.clear()
            await self._taken.wait()
        self._untaken_bytes += HEAD.size + len(answer)
        self._stream.send(HEAD.pack(0, ANSWER, 0), answer)


class _Uploads:
    """Calls with many requests and one answer, one after the other (uploads.py)."""

    def __init__(self, stream: Stream, handler: Any) -> None:
        self._stream, self._handler = stream, handler
        self._task: asyncio.Task[None] | None = None
        self._requests: asyncio.Queue[bytes] | None = None  # while more of them may come
        self._untaken_bytes = 0
        stream.message_bytes_max = MESSAGE_BYTES_MAX

    def receive(self, message: bytes | None) -> None:
        """A call, its requests, and what comes behind the last."""
        if message is None:
            if self._task is not None:
                self._task.cancel()
        elif self._requests is not None:
            self._untaken_bytes += len(message) - len(MORE)
            self._requests.put_nowait(message)
            if message == LAST:
                self._requests = None
            elif self._untaken_bytes > UPLOADED_BYTES_MAX + MESSAGE_BYTES_MAX:
                self._stream.abort()  # it does not wait until they are taken
        elif self._task is None or self._task.done():
            self._requests, self._untaken_bytes = asyncio.Queue(), 0
            context, _ = _opened(self._stream, message)
            self._task = asyncio.create_task(self._answer(context, self._requests))
            self._took(0)
        else:
            self._stream.abort()

    def _took(self, size: int) -> None:
        self._untaken_bytes -= size
        self._stream.send(HEAD.pack(0, TOOK, 0), TAKEN.pack(size))

    async def _taken(self, requests: "asyncio.Queue[bytes]") -> AsyncIterator[Any]:
        while (message := await requests.get()) != LAST:
            self._took(len(message) - len(MORE))
            yield self._handler.request_deserializer(memoryview(message)[len(MORE) :])

    async def _answer(self, context: CallContext, requests: "asyncio.Queue[bytes]") -> None:
        handler, deadline = self._handler, asyncio.timeout(context.time_remaining())
        try:
            async with (
                deadline,
                aclosing(handler.stream_stream(self._taken(requests), context)) as found,
            ):
                answer = HEAD.pack(0, ANSWER, 0) + handler.response_serializer(await anext(found))
        except asyncio.CancelledError:
            return  # its stream has ended. A cancelled task would keep its frames, in a cycle with them
        except _Aborted as aborted:
            answer = aborted.told(0)
        except Exception as error:  # noqa: BLE001  _unknown() logs it
            answer = (_LATE if deadline.expired() else _unknown(error)).told(0)
        self._stream.send(answer)
