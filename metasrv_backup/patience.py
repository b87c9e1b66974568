"""An object store as a command uses it: what passes is waited for, and what does not ends the command with a reason."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from groundwork.core.errors import AlreadyExists, Refused, StoreRefused, StoreUnavailable, Unreadable
from groundwork.core.ports import Clock, ObjectStore, Workers
from groundwork.objects.copying import copy_object
from groundwork.runtime.retry import while_unavailable

T = TypeVar("T")
PATIENCE_MS = 300_000.0
SILENT_S, SILENT_AGAIN_S = 120.0, 5.0  # when a request without an answer is mentioned, and how often from then on
SILENT_S_MAX = 3_600.0  # one request may carry a large file over a slow line
PAUSE_MS, PAUSE_MS_MAX = 100.0, 5_000.0


class Hangs(StoreUnavailable):
    """A request has had no answer for SILENT_S_MAX."""


async def unless_it_hangs(request: Awaitable[T], note: Callable[[str], None]) -> T:
    """Its answer. `note` is told while that is late. Raises Hangs after SILENT_S_MAX."""
    timer: asyncio.TimerHandle

    def silent() -> None:
        nonlocal timer
        note("a request has had no answer for more than two minutes; a disk or a mount may hang, or a line is thin")
        timer = asyncio.get_running_loop().call_later(SILENT_AGAIN_S, silent)

    timer = asyncio.get_running_loop().call_later(SILENT_S, silent)
    try:
        async with asyncio.timeout(SILENT_S_MAX) as limit:
            return await request
    except TimeoutError as error:
        if not limit.expired():
            raise
        raise Hangs(
            "a request has had no answer for an hour, and was given up; a disk or a mount may hang. Look at those of"
            " the backups and of the cluster's object store"
        ) from error
    finally:
        timer.cancel()


class PatientStore:
    """Raises Refused where the store does not let us in, StoreUnavailable where it did not answer for PATIENCE_MS."""

    def __init__(self, store: ObjectStore, clock: Clock, note: Callable[[str], None], waits: bool = True) -> None:
        """`note` is told why something is waited for."""
        self._store, self._clock, self.note, self._waits = store, clock, note, waits
        self._hasty = False

    def once(self) -> "PatientStore":
        """The same store, for a request that is not to be repeated."""
        return PatientStore(self._store, self._clock, self.note, waits=False)

    def hasty(self) -> "PatientStore":
        """The same store, for requests that wait for all but a bad sector."""
        other = PatientStore(self._store, self._clock, self.note, self._waits)
        other._hasty = True
        return other

    async def get(self, key: str) -> bytes:
        """Raises NotFound."""
        return await self._while_away(lambda: self._store.get(key))

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        """Raises NotFound."""
        return await self._while_away(lambda: self._store.get_part(key, start, end))

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        """None where there is no such object."""
        return await self._while_away(lambda: self._store.get_many(keys))

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        """Sorted."""
        return await self._while_away(lambda: self._store.list(prefix, start_after))

    async def delete(self, keys: Sequence[str]) -> None:
        """An absent key is fine."""
        await self._while_away(lambda: self._store.delete(keys))

    async def put(self, key: str, body: bytes | memoryview) -> None:
        """For a name that is only ever given to these very bytes: whoever put them there, they are there."""

        await self._put(lambda: self._store.create(key, body))

    async def put_in_place_of(self, spare: Sequence[str], key: str, body: bytes) -> None:
        """The same, and each time that it fails one of these is deleted. It tries at once: others wait for room too."""

        async def create() -> None:
            for one in spare:
                try:
                    return await self._store.create(key, body)
                except StoreUnavailable:
                    await self._store.delete([one])
            return await self._store.create(key, body)

        await self._put(create)

    async def copy(self, key: str, source: "PatientStore", source_key: str, crc: int, workers: Workers) -> None:
        """The same with what another store has. Raises NotFound, Damaged where it has another CRC-32."""
        await self._put(lambda: copy_object(source._store, source_key, self._store, key, crc, workers))

    async def _put(self, create: Callable[[], Awaitable[None]]) -> None:
        async def attempt() -> None:
            try:
                await create()
            except AlreadyExists:
                return

        await self._while_away(attempt)

    async def settle(self, key: str, body: bytes) -> bytes:
        """What has this name in the end: these bytes, or those of who was first."""
        await self.put(key, body)
        return await self.get(key)

    async def _while_away(self, attempt: Callable[[], Awaitable[T]]) -> T:
        async def ask() -> T:
            try:
                return await unless_it_hangs(attempt(), self.note)
            except StoreRefused as error:
                raise Refused("store", str(error)) from error

        began_ms = self._clock.now_ms()
        try:
            return await ask()
        except StoreUnavailable as error:  # patience begins now: a large put may have had more time than all of it
            if not self._waits or self._clock.now_ms() - began_ms >= 1_000 * SILENT_S_MAX:
                raise
            if self._hasty and isinstance(error, Unreadable):
                raise
            self.note(str(error))
        until_ms = self._clock.now_ms() + PATIENCE_MS
        await self._clock.sleep(PAUSE_MS)
        return await while_unavailable(self._clock, PAUSE_MS, PAUSE_MS_MAX, ask, self.note, until_ms)
