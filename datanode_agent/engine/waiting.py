"""Waiting on the Clock port, so that a simulator's clock decides, and a wake-up that many may wait for."""

import asyncio
from collections.abc import Awaitable
from typing import Any, Generic, TypeVar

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
        woken = self.join()
        try:
            await woken
        finally:
            self.leave(woken)

    async def within(self, clock: Clock, ms: float) -> bool:
        """Wait at most `ms` for notify(), and return whether it came."""
        woken = self.join()
        try:
            return await within(clock, woken, ms)
        finally:
            self.leave(woken)

    def join(self) -> "asyncio.Future[None]":
        """A future that the next notify() ends. Whoever does not wait until then has to call leave()."""
        woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[woken] = None
        return woken

    def leave(self, woken: "asyncio.Future[None]") -> None:
        """Nobody waits for this future any more."""
        self._waiting.pop(woken, None)


class Waits(Generic[T]):
    """Items of which each waits for a change of its own. One task waits for all of them, with one timer."""

    def __init__(self) -> None:
        self._items: dict[asyncio.Future[None], tuple[T, Changed]] = {}
        self._woken: list[asyncio.Future[None]] = []
        self._news = Changed()

    def __bool__(self) -> bool:
        return bool(self._items)

    def add(self, item: T, changed: Changed) -> None:
        """The item waits for the next notify() of `changed`."""
        woken = changed.join()
        self._items[woken] = item, changed
        woken.add_done_callback(self._wake)

    async def woken(self, clock: Clock, ms: float) -> list[T]:
        """Take out the items whose change has come. Waits at most `ms` for the first one, or until interrupt()."""
        if not self._woken:
            await self._news.within(clock, ms)
        woken, self._woken = self._woken, []
        return [self._items.pop(one)[0] for one in woken]

    def interrupt(self) -> None:
        """End the wait in woken() now."""
        self._news.notify()

    def end(self) -> list[T]:
        """Take out all items."""
        items, self._items, self._woken = self._items, {}, []
        for woken, (_, changed) in items.items():
            changed.leave(woken)
        return [item for item, _ in items.values()]

    def _wake(self, woken: "asyncio.Future[None]") -> None:
        if woken in self._items:
            self._woken.append(woken)
            self._news.notify()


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
