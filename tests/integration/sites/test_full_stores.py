"""Stores that have reached their reserve."""

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.core.manifest import manifest_key
from groundwork.owned.log import LOG
from metasrv.core.stores import ANY_ONE, told
from tests.integration.raft.cluster import until
from tests.integration.small_disk import small_disk
from tests.stores import Stores


@pytest.mark.slow
@pytest.mark.parametrize(("reserve", "is_taken"), [(2, True), (8, False)])
async def test_manifests_may_use_a_part_of_the_reserve(tmp_path: Path, reserve: int, is_taken: bool) -> None:
    """So may a standalone's metadata. Without them nothing is dropped or expires. The rest is for the log."""
    stores = Stores(tmp_path, reserve_bytes=reserve * shutil.disk_usage(tmp_path).free)
    await stores.start()
    try:
        store, keys = stores.client(), [manifest_key(1 << 32, 1), f"{LOG}1"]
        with pytest.raises(StoreUnavailable, match="fewer than two sites have"):
            await store.create("rows", bytes(2_000))
        for key in keys:
            with suppress(StoreUnavailable):
                await store.create(key, bytes(2_000))
        assert await store.list("") == (sorted(keys) if is_taken else [])
    finally:
        await stores.stop()


@pytest.mark.slow
async def test_a_disk_without_inodes_has_no_room(tmp_path: Path) -> None:
    """Its store could keep no file, and the operator heard that any one site may be lost."""
    stores, disk = Stores(tmp_path, reserve_bytes=1 << 20), tmp_path / "store-1"

    def said() -> str:
        return told({name: store.status() for name, store in stores.running.items()})

    def is_seen_full() -> bool:
        """Filled anew each time: a store that replaces a file gives an inode back."""
        for number in range(100):
            with suppress(OSError):
                (disk / f"others-{number}").touch()
        return said().startswith("no other site may be lost now: store-1 has no room for new objects")

    with small_disk(disk, "size=64m,nr_inodes=100"):
        await stores.start()
        try:
            await until(is_seen_full, "store-1 is seen to have no room")
            for path in disk.glob("others-*"):
                path.unlink()
            await until(lambda: said().startswith(ANY_ONE), "it has room again")
        finally:
            await stores.stop()
