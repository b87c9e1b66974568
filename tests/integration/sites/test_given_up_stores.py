"""Stores of another generation answer at the addresses that a datanode uses."""

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.objects.site import BEGUN_AGAIN
from groundwork.objects.sites import SitesStore
from groundwork.runtime.config import ObjectStoreConfig
from metactl.drill.waiting import until
from metactl.local.cluster import is_ready
from tests.integration.cluster.standalones import prepared
from tests.stores import Stores


async def _begin_again(stores: Stores) -> None:
    await stores.stop()
    for name, config in stores.configs.items():
        stores.configs[name] = msgspec.structs.replace(config, generation=2, data_dir=f"{config.data_dir}-new")
    await stores.start()


@pytest.mark.slow
async def test_p1_the_stores_of_an_earlier_generation_take_no_write(tmp_path: Path) -> None:
    """P1: they work together, so they acknowledged rows that nobody would ever read."""
    old, new = Stores(tmp_path / "old"), Stores(tmp_path / "new", generation=2)
    for name, config in old.configs.items():
        old.configs[name] = msgspec.structs.replace(config, cluster_id=new.configs[name].cluster_id)
    await asyncio.gather(old.start(), new.start())
    there = old.configs["store-1"].listen
    store, other = SitesStore([new.configs["store-1"].listen, there], None), old.client()
    try:
        assert await store.list("") == []
        await new.stop("store-1")
        said = ""
        while there not in said:  # the first may still go to the store that has gone
            with pytest.raises(StoreUnavailable) as refused:
                await store.create("lane", b"rows")
            said = str(refused.value)
            await asyncio.sleep(0.01)
        assert await other.list("") == []
    finally:
        await asyncio.gather(store.close(), other.close(), old.stop(), new.stop())


@pytest.mark.slow
async def test_p1_who_appends_is_refused_by_stores_that_have_begun_again(tmp_path: Path) -> None:
    """P1: a datanode wrote on behind the objects that they lacked. After its next crash those rows were gone."""
    stores = Stores(tmp_path)
    addresses = [config.listen for config in stores.configs.values()]
    appender, other = SitesStore(addresses, None, appends=True), SitesStore(addresses, None)
    await stores.start()
    try:
        assert await appender.list("") == await other.list("") == []
        await _begin_again(stores)
        while not appender.have_begun_again():
            with pytest.raises(StoreUnavailable):
                await appender.create("lane", b"rows")
            await asyncio.sleep(0.01)
        while True:
            with suppress(StoreUnavailable):  # its connections may not be back yet
                assert await other.list("") == []
                break
            await asyncio.sleep(0.01)
    finally:
        await asyncio.gather(appender.close(), other.close(), stores.stop())


@pytest.mark.long
@pytest.mark.timeout(300)  # an idle one notices it after a minute
async def test_p1_a_standalone_ends_when_its_stores_have_begun_again(tmp_path: Path) -> None:
    """P1: its last line says why, and it has put nothing behind the hole in its log."""
    stores = Stores(tmp_path / "stores")
    sites = ObjectStoreConfig(sites=tuple(config.listen for config in stores.configs.values()))
    await stores.start()
    try:
        address, start = await asyncio.to_thread(prepared, tmp_path / "data", sites)
        with start() as standalone:
            await asyncio.to_thread(until, "it is ready", lambda: is_ready(address))
            await _begin_again(stores)
            _, said = await asyncio.to_thread(standalone.communicate)
        assert (standalone.returncode, BEGUN_AGAIN in said.splitlines()[-1]) == (2, True), said
        assert await stores.client().list("") == []
    finally:
        await stores.hang_up()
        await stores.stop()
