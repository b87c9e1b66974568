"""The store that the settings name first is lost, and a program starts that has never spoken to the two others."""

import asyncio
from pathlib import Path

import pytest

from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import ObjectStoreConfig
from metactl.drill.waiting import until
from metactl.local.cluster import is_ready
from metasrv_frontend.copies import Copies
from tests.authority import Authority
from tests.integration.cluster.standalones import prepared
from tests.integration.raft.cluster import until as soon
from tests.stores import Stores


@pytest.mark.slow
async def test_a_standalone_starts_on_the_two_others(tmp_path: Path) -> None:
    """Each of its starts asked that store once, and ended."""
    stores = Stores(tmp_path / "stores")
    sites = ObjectStoreConfig(sites=tuple(config.listen for config in stores.configs.values()))
    await stores.start()
    try:
        address, start = await asyncio.to_thread(prepared, tmp_path / "data", sites)
        await stores.stop("store-1")
        await soon(lambda: not any(one.waits_for() for one in stores.running.values()), "the others go on")
        with start() as one:
            await asyncio.to_thread(until, "it is ready, or ends", lambda: is_ready(address) or one.poll() is not None)
            assert one.poll() is None, one.communicate()[1]
    finally:
        await stores.stop()


@pytest.mark.slow
async def test_the_first_copy_of_a_frontend(tmp_path: Path) -> None:
    """It got a 503, however long the frontend had run. It has no right to anything but the files of COPY."""
    authority, clock = Authority(tmp_path), SystemClock()
    stores = Stores(tmp_path / "stores", tls=authority.issue)
    await stores.start()
    try:
        await stores.stop("store-1")
        await soon(lambda: not any(one.waits_for() for one in stores.running.values()), "the others go on")
        one, other = (Copies(stores.client(tls=authority.issue("fe-1", "frontend")), clock, 100) for _ in range(2))
        await one.save("a.csv", b"rows", clock.now_ms() + 30_000)
        assert await other.load("a.csv", clock.now_ms() + 30_000) == b"rows"
    finally:
        await stores.hang_up()
        await stores.stop()
