"""COPY: rows go into a file in the object store, and come from one."""

import asyncio

from groundwork.core.errors import AlreadyExists, Lost, NotFound, StoreError
from groundwork.core.ports import Clock, ObjectStore
from groundwork.objects import reach
from metasrv_frontend.core.copying import key_of
from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.sql.errors import BadValue


class Copies:
    """See the module docstring. Without a store both say which setting names one."""

    def __init__(self, store: ObjectStore | None, clock: Clock, bytes_max: int) -> None:
        self._store = store
        self._clock = clock
        self.bytes_max = bytes_max

    async def save(self, place: str, body: bytes, until_ms: float) -> None:
        """Write a file that is not there yet. Raises BadValue, QueryFailed."""
        key, store = key_of(place), self._there()
        try:
            async with self._until(until_ms):
                await reach(store)
                await store.create(key, body)
        except AlreadyExists as error:
            raise BadValue(f"there is a file {key} already: COPY replaces none") from error
        except (StoreError, TimeoutError) as error:
            raise _unavailable(error, f"{key} may or may not be written") from error

    async def load(self, place: str, until_ms: float) -> bytes:
        """A whole file. Raises BadValue, QueryFailed."""
        key, store = key_of(place), self._there()
        try:
            async with self._until(until_ms):
                await reach(store)
                body = await store.get_part(key, 0, self.bytes_max + 1)
        except (NotFound, Lost) as error:
            raise BadValue(f"there is no file {key} in the object store") from error
        except (StoreError, TimeoutError) as error:
            raise _unavailable(error, f"{key} could not be read") from error
        if len(body) > self.bytes_max:
            raise QueryFailed(
                Code.RESOURCES_EXHAUSTED, f"{key} has more than {self.bytes_max} bytes (query_bytes_max): split it"
            )
        return body

    def _there(self) -> ObjectStore:
        if self._store is None:
            raise BadValue("COPY needs a store for its files: name the cluster's as [object_store] in frontend.toml")
        return self._store

    def _until(self, until_ms: float) -> asyncio.Timeout:
        return asyncio.timeout(max(0.001, (until_ms - self._clock.now_ms()) / 1000))


def _unavailable(error: Exception, what: str) -> QueryFailed:
    return QueryFailed(Code.STORAGE_UNAVAILABLE, f"{what}: {str(error) or 'the object store gave no answer in time'}")
