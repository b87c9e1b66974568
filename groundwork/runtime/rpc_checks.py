"""One interceptor before every call of a server: who asks is checked, and typed errors become statuses."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, TypeAlias

import grpc
import grpc.aio
import structlog

from groundwork.core.errors import MetasrvError
from groundwork.runtime.certificates import check_resumed
from groundwork.runtime.rpc_errors import describe, trailing
from groundwork.runtime.token_names import check_not_ended

log = structlog.get_logger()
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"


class CheckedCalls(grpc.aio.ServerInterceptor):
    """A server says what it checks by overriding check()."""

    def check(self, method: str, request: Any, context: Any) -> None:
        """Raise a typed error for a request that must not be handled. Each message of a stream is asked for."""
        raise NotImplementedError

    def leader_address(self, error: MetasrvError) -> str:
        """Where the caller should ask instead, for NotLeader; empty where that is not known."""
        return ""

    async def intercept_service(
        self, continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler | None]], handler_call_details: Any
    ) -> Handler | None:
        """Wrap the handler of one call by its kind."""
        handler = await continuation(handler_call_details)
        if handler is None:
            return handler
        method = str(handler_call_details.method)
        if handler.unary_unary is not None:
            return grpc.unary_unary_rpc_method_handler(
                self._unary(method, handler.unary_unary), handler.request_deserializer, handler.response_serializer
            )
        if handler.unary_stream is not None:
            return grpc.unary_stream_rpc_method_handler(
                self._streaming(method, handler.unary_stream), handler.request_deserializer,
                _encoding(handler.response_serializer),
            )  # fmt: skip
        if handler.stream_stream is not None:
            return grpc.stream_stream_rpc_method_handler(
                self._duplex(method, handler.stream_stream), handler.request_deserializer, handler.response_serializer
            )
        raise TypeError(f"{method}: no request-streaming RPC is expected here")

    async def _abort(self, method: str, error: MetasrvError, context: Any) -> None:
        status, message, kind, _ = describe(error)
        passing = status is grpc.StatusCode.UNAVAILABLE  # the caller tries again: not worth a line each time
        (log.debug if passing else log.info)("request_refused", method=method, kind=kind, reason=message)
        await context.abort(status, message, trailing(error, self.leader_address(error)))

    def _unary(self, method: str, handle: Any) -> Any:
        async def guarded(request: Any, context: Any) -> Any:
            try:
                self.check(method, request, context)
                return await handle(request, context)
            except MetasrvError as error:
                await self._abort(method, error, context)

        return guarded

    def _streaming(self, method: str, handle: Any) -> Any:
        async def guarded(request: Any, context: Any) -> AsyncIterator[Any]:
            try:
                self.check(method, request, context)
                names = certificate_names(context.auth_context())
                async for reply in handle(request, context):
                    if names is not None:
                        check_not_ended(names)
                    yield reply
            except MetasrvError as error:
                await self._abort(method, error, context)

        return guarded

    def _duplex(self, method: str, handle: Any) -> Any:
        async def checked(requests: Any, context: Any) -> AsyncIterator[Any]:
            async for request in requests:
                self.check(method, request, context)
                yield request

        async def guarded(requests: Any, context: Any) -> AsyncIterator[Any]:
            try:
                async for reply in handle(checked(requests, context), context):
                    yield reply
            except MetasrvError as error:
                await self._abort(method, error, context)

        return guarded


def _encoding(serializer: Callable[[Any], bytes] | None) -> Callable[[Any], bytes]:
    """What is sent to many at once comes encoded already."""
    return lambda answer: answer if serializer is None or isinstance(answer, bytes) else serializer(answer)


def certificate_names(auth_context: Mapping[str, Any]) -> set[str] | None:
    """The names on the other side's certificate; None where the connection is plain text.

    Raises PermissionDenied where they are those of an access token that has ended, or of a resumed session whose
    certificate has.
    """
    if b"".join(auth_context.get("transport_security_type", [])) != b"ssl":
        return None
    if b"true" in auth_context.get("ssl_session_reused", []):
        check_resumed(b"".join(auth_context.get("x509_pem_cert", [])))
    found = [*auth_context.get("x509_subject_alternative_name", []), *auth_context.get("x509_common_name", [])]
    names = {name.decode(errors="replace") for name in found}
    check_not_ended(names)
    return names


def holder_of(auth_context: Mapping[str, Any]) -> str:
    """Whose certificate it is that the other side has: its common name."""
    return b"".join(auth_context.get("x509_common_name", [])).decode(errors="replace")
