"""Whom calls over plain streams are for, and how they begin and end: for all kinds of them (calls.py, uploads.py)."""

from collections.abc import Callable
from typing import Any

import grpc
import grpc.aio
import msgspec
from google.protobuf.message import DecodeError

from groundwork.core.errors import ForeignCluster, MetasrvError
from groundwork.runtime.certificates import why_refused
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import MESSAGE_BYTES_MAX
from groundwork.runtime.rpc_errors import typed
from groundwork.runtime.served_calls import ANSWER, FOR_EVER_MS, HEAD, Failure, Metadata
from groundwork.runtime.streams import Receive, Stream, connect

_STATUS = {code.value[0]: code for code in grpc.StatusCode}


class CalledServer:
    """One address, and what its certificate must say."""

    def __init__(self, address: str, tls: TlsConfig | None, server_name: str | None) -> None:
        self._address, self._tls, self._server_name = address, tls, server_name
        self._trouble = ""  # why it was not connected the last time

    async def connect(self, method: str, receive: Receive) -> Stream:
        """A stream for one method. Raises ConnectionError."""
        try:
            stream = await connect(self._address, self._tls, self._server_name, method, receive)
        except (OSError, MetasrvError) as error:  # also where a certificate is just being replaced
            self._trouble = f"not connected: {str(error) or 'no answer'}"
            raise ConnectionError(self._trouble) from error
        self._trouble = ""
        stream.message_bytes_max = MESSAGE_BYTES_MAX
        return stream

    def failed(self, error: TimeoutError | ConnectionError) -> grpc.aio.AioRpcError:
        """As gRPC has it."""
        if isinstance(error, TimeoutError):
            return error_of(grpc.StatusCode.DEADLINE_EXCEEDED, self._trouble or "no answer in time")
        refused = why_refused(self._tls) if self._tls else ""
        return error_of(grpc.StatusCode.UNAVAILABLE, f"{error}; {refused}" if refused else str(error))

    def broke(self) -> grpc.aio.AioRpcError:
        """The connection has ended without an answer."""
        return self.failed(ConnectionResetError("the connection broke"))


def head_of(number: int, timeout_s: float | None, metadata: Metadata = ()) -> bytes:
    """What a call begins with."""
    told = msgspec.msgpack.encode(metadata) if metadata else b""
    return HEAD.pack(number, FOR_EVER_MS if timeout_s is None else max(1, int(timeout_s * 1_000)), len(told)) + told


def read(answer: bytes, deserialize: Callable[[Any], Any]) -> Any:
    """What a call was answered. Raises AioRpcError."""
    try:
        if HEAD.unpack_from(answer)[1] == ANSWER:
            return deserialize(memoryview(answer)[HEAD.size :])
        failure = msgspec.msgpack.decode(answer[HEAD.size :], type=Failure)
    except (DecodeError, msgspec.DecodeError) as error:  # whoever asks lives on: it is no defect of his
        raise error_of(grpc.StatusCode.INTERNAL, f"the answer is not one of this release: {error}") from error
    raise error_of(_STATUS[failure.code], failure.details, failure.trailing)


def is_denied(error: grpc.aio.AioRpcError) -> bool:
    """Its connection is to be given up then: only a new one shows a certificate, or a name, that was put right."""
    return error.code() is grpc.StatusCode.PERMISSION_DENIED or isinstance(typed(error), ForeignCluster)


def error_of(code: grpc.StatusCode, details: str, trailing: Metadata = ()) -> grpc.aio.AioRpcError:
    """What callers of gRPC expect."""
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing), details)
