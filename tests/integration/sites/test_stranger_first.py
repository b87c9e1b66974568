"""Another cluster's store answers at the address of the own site, already when a program starts."""

import asyncio
from contextlib import closing, suppress
from pathlib import Path

import pytest

from groundwork.core.errors import ForeignCluster, StoreUnavailable
from groundwork.objects import generations, open_object_store
from groundwork.objects.sites import SitesStore
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.workers import ThreadWorkers
from tests.stores import Stores


@pytest.mark.slow
async def test_a_program_begins_with_the_stores_of_its_own_cluster(tmp_path: Path) -> None:
    """A datanode took the first that answered for its own, and ended at each start, though two sites worked."""
    ours, theirs = Stores(tmp_path / "ours"), Stores(tmp_path / "theirs")
    await asyncio.gather(ours.start(), theirs.start())
    await ours.client().create("k", b"ours")
    own, keys = ours.configs["store-2"], None
    config = ObjectStoreConfig(sites=(theirs.configs["store-1"].listen, own.listen))
    with closing(ThreadWorkers("store", 1)) as workers:
        store = open_object_store(config, workers, cluster_id=own.cluster_id)
        assert isinstance(store, SitesStore)
        while keys is None:
            with suppress(StoreUnavailable):
                keys = await store.list("")
            await asyncio.sleep(0.01)
    await asyncio.gather(store.close(), ours.hang_up(), ours.stop(), theirs.stop())
    assert keys == ["k"]


@pytest.mark.slow
async def test_a_program_that_has_only_the_stores_of_another_cluster_is_told_so(tmp_path: Path) -> None:
    """A datanode waited for them for ever, as for stores that are away."""
    theirs = Stores(tmp_path)
    await theirs.start()
    await generations.begin(theirs.client(), "b" * 32, 1)
    store = SitesStore([config.listen for config in theirs.configs.values()], None, cluster_id="a" * 32)
    try:
        with pytest.raises(ForeignCluster, match="belongs to cluster bbbb"):
            for _ in range(500):
                with suppress(StoreUnavailable):
                    await generations.newest(store, "a" * 32)
                await asyncio.sleep(0.01)
    finally:
        await theirs.hang_up()
        await asyncio.gather(store.close(), theirs.stop())
