"""Stores that have reached their reserve."""

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.core.manifest import manifest_key
from tests.stores import Stores


@pytest.mark.slow
@pytest.mark.parametrize(("reserve", "is_taken"), [(2, True), (8, False)])
async def test_manifests_may_use_a_part_of_the_reserve(tmp_path: Path, reserve: int, is_taken: bool) -> None:
    """Without them nothing is dropped or expires, so the disks would stay full. The rest is for the log."""
    stores = Stores(tmp_path, reserve_bytes=reserve * shutil.disk_usage(tmp_path).free)
    await stores.start()
    try:
        store, key = stores.client(), manifest_key(1 << 32, 1)
        with pytest.raises(StoreUnavailable, match="fewer than two sites have"):
            await store.create("rows", bytes(2_000))
        with suppress(StoreUnavailable):
            await store.create(key, bytes(2_000))
        assert await store.list("") == ([key] if is_taken else [])
    finally:
        await stores.stop()
