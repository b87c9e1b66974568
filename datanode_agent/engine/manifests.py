"""Manifest versions in the object store: finding the newest, and creating exactly the next.

A put whose outcome is not known is repeated with the very same bytes until it is: the nonce in the body tells one's
own from another's. A version counts only if none above it exists after the put: clean-up never deletes the newest, so
where a name had been freed there is a higher one. A predecessor would prove less: it may itself stand under a name that
had been freed, put there by another late owner.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from typing import TypeVar

import msgspec
import structlog

from datanode_agent.engine.context import Context
from datanode_agent.engine.slots import Slot
from groundwork.core.errors import AlreadyExists, MetasrvError, NotFound, StoreUnavailable
from groundwork.core.manifest import (
    Manifest,
    decode_manifest,
    encode_manifest,
    manifest_folder,
    manifest_key,
    manifests_among,
    version_of,
)
from groundwork.core.table import Table
from groundwork.objects import generations
from groundwork.objects.batches import BODY_BYTES_MAX
from groundwork.objects.manifests import newest_manifest
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
T = TypeVar("T")
MANIFESTS_KEPT_MIN = 2
LARGE_MAX = 4  # manifests of large tables that are read or put at once: each has the whole table, of up to megabytes


class Fenced(MetasrvError):
    """Somebody else made the next version: this owner is out."""


class Manifests:
    """See the module docstring."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._large = asyncio.Semaphore(LARGE_MAX)
        self._measured: tuple[Table | None, int] = None, 0  # the last table, and its bytes

    def _room(self, table: Table | None) -> AbstractAsyncContextManager[None]:
        """What is held while a manifest with this table is in memory."""
        if table is not self._measured[0]:
            self._measured = table, len(msgspec.json.encode(table))
        return self._large if self._measured[1] > BODY_BYTES_MAX else nullcontext()

    async def _read(self, region_id: int, at_least: int) -> Manifest | None:
        async with self._room(self._context.table(region_id)):
            return await newest_manifest(self._context.store, region_id, at_least)

    async def newest(self, region_id: int, at_least: int = 0) -> Manifest | None:
        """The newest version, or None before the first. Waits for as long as the store is unavailable.

        `at_least` is a version known to exist: the listing then begins behind it. Raises Damaged, NewerFormat.
        """
        look = partial(self._read, region_id, at_least)
        return await self._patiently(look, "manifest_read_waits", region_id, at_least)

    async def newest_in_turn(self, region_id: int, at_least: int, slots: asyncio.Semaphore) -> Manifest | None:
        """The same. Each attempt takes one of the `slots`, and the wait for the next takes none: it may never end."""

        async def look() -> Manifest | None:
            async with slots:
                return await self._read(region_id, at_least)

        return await self._patiently(look, "manifest_read_waits", region_id, at_least)

    async def newest_version(self, region_id: int) -> int:
        """Of a region that has manifests, without reading one. Waits for as long as the store is unavailable."""

        async def look() -> int:
            if not (keys := manifests_among(await self._context.store.list(manifest_folder(region_id)))):
                raise StoreUnavailable("the store lists no manifest, and had one a moment ago")
            return version_of(keys[-1])

        return await self._patiently(look, "manifest_read_waits", region_id, 0)

    async def is_in_place(self, region_id: int) -> bool:
        """Whether the store lists what it always has. A disk that is not mounted lists nothing, and that may pass."""
        look = partial(self._context.store.list, generations.PREFIX)
        return bool(await self._patiently(look, "manifest_read_waits", region_id, 0))

    async def put(self, manifest: Manifest, slot: Slot | None = None) -> Manifest | None:
        """Create this version; what stands there with our nonce (perhaps of an earlier attempt), or None: another's.

        Waits for as long as the store is unavailable.
        """

        async def create() -> Manifest | None:
            async with self._room(self._context.table(manifest.region) or manifest.table):
                return await self._create(manifest, encode_manifest(manifest))

        attempt = partial(slot.attempt, create) if slot else create
        return await self._patiently(attempt, "manifest_put_waits", manifest.region, manifest.version)

    async def _create(self, manifest: Manifest, body: bytes) -> Manifest | None:
        store, key = self._context.store, manifest_key(manifest.region, manifest.version)
        try:
            await store.create(key, body)
        except AlreadyExists:
            try:
                found = decode_manifest(await store.get(key), manifest.region, manifest.version)
            except NotFound:
                return None  # it was there and is cleaned up already: far behind
            return found if found.nonce == manifest.nonce else None
        return manifest

    async def counts(self, manifest: Manifest, slot: Slot | None = None) -> bool:
        """Whether a version that was just created counts. Waits for as long as the store is unavailable."""
        region_id, version = manifest.region, manifest.version

        async def is_newest() -> bool:
            listed = await self._context.store.list(manifest_folder(region_id), manifest_key(region_id, version - 1))
            if not (keys := manifests_among(listed)):  # the newest is never deleted, so this listing is wrong
                raise StoreUnavailable(f"the store does not list version {version} of the manifest, which it has taken")
            return version_of(keys[-1]) == version

        attempt: Callable[[], Awaitable[bool]] = partial(slot.attempt, is_newest) if slot else is_newest
        return await self._patiently(attempt, "manifest_check_waits", region_id, version)

    def _patiently(self, attempt: Callable[[], Awaitable[T]], event: str, region_id: int, version: int) -> Awaitable[T]:
        def note(why: str) -> None:
            self._context.hindered(why)
            log.warning(event, region_id=region_id, version=version, why=why)

        config = self._context.config
        return while_unavailable(self._context.clock, config.retry_ms, config.retry_ms_max, attempt, note)

    async def commit(self, manifest: Manifest) -> Manifest:
        """The owner's next version (flush, compaction). Raises Fenced; never looks for another number to use."""
        written = await self.put(manifest)
        if written is None:
            raise Fenced(
                f"version {manifest.version} of region {manifest.region} was made by another owner: this one, of epoch"
                f" {manifest.epoch}, is out"
            )
        if not await self.counts(written):
            raise Fenced(
                f"there are versions above {manifest.version} of region {manifest.region}: another owner claimed"
                f" it meanwhile, and this one, of epoch {manifest.epoch}, is out"
            )
        return written

    async def clean(self, region_id: int, newest: int, kept: int = 0) -> int:
        """Delete old versions, oldest first and one at a time, never the newest two; how many went."""
        kept = max(MANIFESTS_KEPT_MIN, kept or self._context.config.manifests_kept)
        keys = manifests_among(await self._context.store.list(manifest_folder(region_id)))
        old = [key for key in keys if version_of(key) <= newest - kept]
        for key in old:
            await self._context.store.delete([key])
        return len(old)
