"""A standalone grows while something happens to the stores that it grows into."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.owned.waiting import COME
from metactl.local.growing import grow, settings_of
from sitestore.core.body import LOGGED_BYTES
from tests.integration.cluster.standalones import prepared
from tests.stores import Stores


@pytest.mark.long
async def test_p1_the_first_store_loses_its_disk_before_the_others_have_copied(tmp_path: Path) -> None:
    """The name of a large file is still in the stores, and only the standalone has its bytes."""
    await asyncio.to_thread(prepared, tmp_path / "data")
    (tmp_path / "data/metasrv").mkdir()
    (tmp_path / "data/objects/large").write_bytes(body := bytes(LOGGED_BYTES + 1))
    (tmp_path / "data/objects/small").write_bytes(b"it comes later in the same folder, and is whole")
    stores, cluster_id = Stores(tmp_path / "sites"), settings_of(tmp_path / "data").cluster_id
    stores.configs = {name: replace(config, cluster_id=cluster_id) for name, config in stores.configs.items()}
    loop = asyncio.get_running_loop()

    async def meanwhile() -> None:
        await stores.client().create(f"{COME}metasrv-1", b"metasrv-1")
        await stores.stop()
        shutil.rmtree(tmp_path / "sites/store-1")
        for copy in await asyncio.to_thread(list, stores.folder.glob("*/bodies/large/*")):  # as if they had been slower
            copy.unlink()
        await stores.start()

    def may_start() -> None:
        asyncio.run_coroutine_threadsafe(meanwhile(), loop).result()

    await stores.start()
    try:
        await asyncio.to_thread(grow, tmp_path / "data", stores.configs["store-1"], print, may_start)
        assert await stores.client().get("large") == body
    finally:
        await stores.hang_up()
        await stores.stop()
