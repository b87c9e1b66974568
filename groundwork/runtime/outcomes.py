"""Work that several callers wait for, and that goes on when one of them gives up."""

import asyncio
from typing import Any, TypeVar

T = TypeVar("T")


async def outcome_of(task: "asyncio.Future[T]") -> T:
    """Wait for the task and return its result. Cancelling the caller does not cancel the task."""
    if not task.done():
        await asyncio.wait([task])
    try:
        return task.result()
    finally:
        del task  # else its error, this frame and the task would keep each other, and the requests of all callers


def outcome_seen(task: "asyncio.Future[Any]") -> None:
    """For tasks whose result several may ask for, or nobody any more: their failure is not a leak."""
    if not task.cancelled():
        task.exception()
