"""How much a backup holds in memory, how fast it may copy, and how what runs side by side ends."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager
from typing import Any, TypeVar

from groundwork.core.ports import Clock
from groundwork.lanes.flight import Flight
from groundwork.objects.copying import PART_BYTES

T = TypeVar("T")
BYTES_MAX, BODIES_MAX = 256 << 20, 32  # on their way at once: what is not in memory is in files for so long
HELD_BYTES_MAX = 64 << 20
FLIGHT_MS = 60_000.0  # no more is on its way than has lately arrived in so long: what is cut off is sent anew


class Traffic:
    """Few bodies are on their way at once. One that is larger than all of them may be is alone."""

    def __init__(self, clock: Clock, bytes_a_second: int = 0) -> None:
        """0: as fast as it goes."""
        self._clock, self._speed = clock, bytes_a_second
        self._bytes = self._held_bytes = self._bodies = 0
        self._free_ms = 0.0  # when the bytes so far have been paid for
        self._left = asyncio.Condition()
        self._queues = asyncio.Lock(), asyncio.Lock()  # only the first of each is woken: thousands may wait
        self._flights = Flight(FLIGHT_MS), Flight(FLIGHT_MS)

    @asynccontextmanager
    async def room_for(self, size: int, of_log: bool = False) -> AsyncIterator[None]:
        """Wait until a body of this size may be on its way. On a thin line the log does not wait for files."""
        flight = self._flights[of_log]
        async with self._queues[of_log], self._left:
            await self._left.wait_for(lambda: self._has_room(size) and flight.room(1))
            with_it, since_ms = flight.began(size), self._clock.now_ms()
            self._bytes += size
            self._held_bytes += min(size, PART_BYTES)
            self._bodies += 1
        try:
            await self.pace(size)
            yield
        finally:
            async with self._left:
                flight.landed(size, with_it, self._clock.now_ms() - since_ms)
                self._bytes -= size
                self._held_bytes -= min(size, PART_BYTES)
                self._bodies -= 1
                self._left.notify_all()

    async def pace(self, size: int) -> None:
        """Wait until the rate has let all bytes so far pass. Who comes next waits for these, too."""
        if self._speed:
            began_ms = max(self._free_ms, self._clock.now_ms())
            self._free_ms = began_ms + 1000 * size / self._speed
            await self._clock.sleep(began_ms - self._clock.now_ms())

    def _has_room(self, size: int) -> bool:
        return not self._bodies or (
            self._bodies < BODIES_MAX
            and self._bytes + size <= BYTES_MAX
            and self._held_bytes + min(size, PART_BYTES) <= HELD_BYTES_MAX
        )


async def in_batches(items: AsyncIterator[T], size: Callable[[T], int]) -> AsyncIterator[list[T]]:
    """Small ones in groups, which can wait for a far store side by side. A large one ends its group."""
    batch = list[T]()
    async for item in items:
        batch.append(item)
        if len(batch) == BODIES_MAX or sum(map(size, batch)) >= PART_BYTES:
            yield batch
            batch = []
    if batch:
        yield batch


async def together(work: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """What all of them give. The first error ends the others, and is raised."""
    tasks = [asyncio.create_task(one) for one in work]
    try:
        return list(await asyncio.gather(*tasks))
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
