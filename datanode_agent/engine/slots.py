"""Few flushes and merges run at once, since each holds its files in memory. A region that is stuck gives way."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Self, TypeVar

from groundwork.core.errors import StoreUnavailable
from groundwork.core.ports import Clock

T = TypeVar("T")
MANIFEST_MS_MAX = 5_000.0


class Slot:
    """Of one flush, merge or claim: a place in each of these."""

    def __init__(self, clock: Clock, *limits: asyncio.Semaphore) -> None:
        self._clock, self._limits = clock, limits
        self._held: list[asyncio.Semaphore] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.give_back()

    async def take(self) -> None:
        """Wait for it, unless it is held."""
        for limit in self._limits[len(self._held) :]:
            await limit.acquire()
            self._held.append(limit)

    async def attempt(self, request: Callable[[], Awaitable[T]]) -> T:
        """Its answer. Where the store fails, the wait for the next attempt holds no slot: it may never end."""
        await self.take()
        try:
            return await request()
        except StoreUnavailable:
            self.give_back()
            raise

    @contextmanager
    def waiting_for_manifest(self) -> Iterator[None]:
        """The put of a manifest cannot be given up, since it may land. A long wait for one holds no slot."""

        async def give_way() -> None:
            await self._clock.sleep(MANIFEST_MS_MAX)
            self.give_back()

        timer = asyncio.create_task(give_way(), name="slot gives way")
        try:
            yield
        finally:
            timer.cancel()

    def give_back(self) -> None:
        """Unless it is not held."""
        while self._held:
            self._held.pop().release()
