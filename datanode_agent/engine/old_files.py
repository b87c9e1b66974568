"""The files that a merge replaces, read part by part: they may be larger than the memory that there is for them."""

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from datanode_agent.engine.context import Context
from groundwork.core.errors import StoreUnavailable, Unreadable
from groundwork.objects import generations

log = structlog.get_logger()
TRIES_MAX, AGAIN_MS = 6, 200.0  # for one part, while the store gives other objects: all other merges wait meanwhile
Patiently = Callable[[Callable[[], Awaitable[bytes]], Callable[[str], None]], Awaitable[bytes]]


class OldFiles:
    """Of one merge. One part is read at a time, so that what all took says how fast the store is."""

    def __init__(self, context: Context, patiently: Patiently) -> None:
        """`patiently` repeats a read while the store is unavailable."""
        self._context, self._patiently = context, patiently
        self._turn = asyncio.Lock()
        self._parts = self._bytes = 0
        self._took_ms = 0.0

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        """As an ObjectStore does. Raises NotFound, StoreUnavailable; Unreadable where the store fails only for this."""
        clock = self._context.clock

        async def get() -> bytes:
            began_ms = clock.now_ms()
            body = await self._context.store.get_part(key, start, end)
            self._took_ms += clock.now_ms() - began_ms
            self._parts += 1
            self._bytes += len(body)
            return body

        async def get_another() -> bytes:
            return (await self._context.store.get_many([generations.key_of(1)]))[0] or b""

        def note(why: str) -> None:
            log.warning("sst_read_waits", key=key, why=why)

        async with self._turn:
            for _ in range(TRIES_MAX - 1):
                try:
                    return await get()
                except StoreUnavailable as error:
                    note(str(error))
                await clock.sleep(AGAIN_MS)
                await self._patiently(get_another, note)  # an outage costs only one try
            try:
                return await get()
            except StoreUnavailable as error:
                raise Unreadable(str(error)) from error

    def measured(self) -> None:
        """All have been read: a replay would be as fast."""
        pace = self._context.pace
        pace.fetched(self._bytes, self._took_ms - (self._parts - 1) * pace.request_ms)
