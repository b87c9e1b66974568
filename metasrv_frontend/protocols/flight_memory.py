"""What a call of Flight SQL has taken in leaves the memory when the call ends.

gRPC would keep it in cycles of references. The collector of garbage counts objects and not bytes, so it may stay away
for gigabytes.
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
    """As context.abort(). The call keeps that error, and the error keeps all frames that it has passed."""
    try:
        await context.abort(status, why)
    except grpc.aio.AbortError as error:
        aborted = error

        def forget(_: object) -> None:
            aborted.__traceback__ = aborted.__context__ = None

        context.add_done_callback(forget)  # type: ignore[arg-type]  # the stub's own class
        raise
