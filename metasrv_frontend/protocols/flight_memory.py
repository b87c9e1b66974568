"""What a call of Flight SQL has taken in leaves the memory when the call ends.

gRPC would keep it in reference cycles. The garbage collector counts objects and not bytes, so gigabytes may pile up
before it runs.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Any, TypeVar, cast

import grpc.aio

T = TypeVar("T")


def received(requests: AsyncIterator[T]) -> aclosing[AsyncGenerator[T]]:
    """The messages of a call. The generator behind them keeps its last one until it is closed."""
    return aclosing(cast(AsyncGenerator[T], aiter(requests)))


async def abort(context: "grpc.aio.ServicerContext[Any, Any]", status: grpc.StatusCode, why: str) -> None:
    """End the call as context.abort() does. Then clear the traceback of that error, whose frames hold the request."""
    try:
        await context.abort(status, why)
    except grpc.aio.AbortError as error:
        aborted = error

        def forget(_: object) -> None:
            aborted.__traceback__ = aborted.__context__ = None

        context.add_done_callback(forget)  # type: ignore[arg-type]  # the stub's own class
        raise
