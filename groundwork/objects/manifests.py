"""Finding the newest manifest of a region."""

from collections.abc import Sequence
from typing import Protocol

from groundwork.core.errors import NotFound
from groundwork.core.manifest import (
    Manifest,
    decode_manifest,
    manifest_folder,
    manifest_key,
    manifests_among,
    version_of,
)


class Readable(Protocol):
    """What it takes of an object store."""

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        """As ObjectStore.list."""
        ...

    async def get(self, key: str) -> bytes:
        """As ObjectStore.get."""
        ...

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        """As ObjectStore.get_many."""
        ...


async def last_manifests(store: Readable, region_id: int, count: int) -> list[Manifest]:
    """So many of the last versions, oldest first, as far as they are there. Raises as newest_manifest() does."""
    while True:
        keys = manifests_among(await store.list(manifest_folder(region_id)))[-count:]
        bodies = await store.get_many(keys)
        if None not in bodies:  # else clean-up went by
            found = zip(keys, bodies, strict=True)
            return [decode_manifest(body or b"", region_id, version_of(key)) for key, body in found]


async def newest_manifest(store: Readable, region_id: int, at_least: int = 0) -> Manifest | None:
    """The newest version, or None before the first.

    `at_least` is a version known to exist: the listing then begins behind it. Raises Damaged, NewerFormat, and as the
    store does.
    """
    after = manifest_key(region_id, at_least - 1) if at_least else ""
    while True:
        keys = manifests_among(await store.list(manifest_folder(region_id), after))
        if not keys:
            return None
        version = version_of(keys[-1])
        try:
            body = await store.get(keys[-1])
        except NotFound:
            continue  # clean-up went by: there is a newer one
        return decode_manifest(body, region_id, version)
