"""What a pair does with its files while too few sites are there."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest

from groundwork.core.errors import StoreUnavailable
from tests.integration.raft.cluster import until
from tests.integration.sites.test_healing import BODIES, gauges, is_whole
from tests.stores import Stores

LARGE = BODIES["large"]


@asynccontextmanager
async def pair(folder: Path) -> AsyncIterator[Stores]:
    """Both sites have one file."""
    stores = Stores(folder, witness="store-3")
    await stores.start()
    try:
        await stores.client().create("first", LARGE)
        sites = [stores.running[name] for name in ("store-1", "store-2")]
        await until(lambda: all(one.status().objects and not one.status().lacking for one in sites), "copies")
        yield stores
    finally:
        await stores.hang_up()
        await stores.stop()


@pytest.mark.slow
async def test_a_put_that_fails_leaves_no_file(tmp_path: Path) -> None:
    """Nothing is swept without a majority, and each attempt left one: the last site filled up by 13 GiB an hour."""
    async with pair(tmp_path) as stores:
        shown = partial(gauges, stores.running["store-1"], "sites_away", "one_copy_objects")
        await until(lambda: shown() == [0, 0], "no alert would come")
        await stores.stop("store-2", "store-3")
        with pytest.raises(StoreUnavailable):
            await stores.client().create("second", LARGE)
        await until(lambda: len(stores.running["store-1"]._bodies.files()) == 1, "only the first is there")
        await until(lambda: not stores.running["store-1"].status().leader_id, "nobody leads")
        with pytest.raises(StoreUnavailable) as refused:
            await stores.client().create("third", LARGE)
        assert "took a copy" not in str(refused.value), "it was written, although it could get no name"
        await until(lambda: shown() == [2, 1], "the alerts would come")


@pytest.mark.slow
async def test_p1_damage_is_known_after_a_restart(tmp_path: Path) -> None:
    """P1: the file counted by its size again, and it was said that the site with the only whole copy may be lost."""
    async with pair(tmp_path) as stores:
        await stores.stop("store-2")
        (file,) = (tmp_path / "store-1" / "bodies" / "large").iterdir()
        file.write_bytes(b"?" + LARGE[1:])
        with pytest.raises(StoreUnavailable):
            await stores.client().get("first")
        await stores.stop("store-1")
        await stores.start("store-1", "store-2")
        await until(lambda: is_whole(stores.running["store-1"]), "it is copied anew")
        await until(lambda: list(file.parent.iterdir()) == [file], "the note of the damage is gone")
