"""Waiting on the Clock port, so that a simulator's clock decides, and a wake-up that many may wait for."""

import asyncio
from collections.abc import Awaitable
from typing import Any, TypeVar

from groundwork.core.ports import Clock

T = TypeVar("T")


class Changed:
    """Something changed: everybody who waits looks again.

    Each waiter has its own future, because asyncio goes through all callbacks of a shared one to remove one.
    """

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Future[None], None] = {}  # in the order of the calls

    def notify(self) -> None:
        """Wake all."""
        for woken in self._waiting:
            if not woken.done():
                woken.set_result(None)
        self._waiting.clear()

    async def wait(self) -> None:
        """Until the next notify(). Whoever is cancelled here leaves the others waiting."""
        woken = self._join()
        try:
            await woken
        finally:
            self._waiting.pop(woken, None)

    async def within(self, clock: Clock, ms: float) -> bool:
        """Wait at most `ms` for notify(), and return whether it came."""
        woken = self._join()
        try:
            return await within(clock, woken, ms)
        finally:
            self._waiting.pop(woken, None)

    def _join(self) -> "asyncio.Future[None]":
        woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[woken] = None
        return woken


async def within(clock: Clock, awaitable: Awaitable[Any], ms: float) -> bool:
    """Wait for something, at most so long; whether it happened. It is not cancelled when time runs out."""
    if ms <= 0:
        return False
    timer = asyncio.ensure_future(clock.sleep(ms))
    target = asyncio.ensure_future(awaitable)
    try:
        await asyncio.wait([timer, target], return_when=asyncio.FIRST_COMPLETED)
    finally:
        timer.cancel()
    return target.done()
