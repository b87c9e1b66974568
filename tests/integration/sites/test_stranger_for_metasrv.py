"""Another cluster's store answers at the first address of metasrv, and of whoever takes a backup."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.objects import generations
from groundwork.runtime.config import ObjectStoreConfig
from metactl.backups import World
from metactl.context import Settings
from metasrv.main import Replica
from tests.integration.metasrv.world import configs, eventually
from tests.stores import Stores


@pytest.mark.slow
async def test_both_work_with_the_stores_of_their_own_cluster(tmp_path: Path) -> None:
    """The cluster began in the stores of the other one, which then could never begin. Later it ended at each start."""
    ours, theirs = Stores(tmp_path / "ours"), Stores(tmp_path / "theirs")
    await asyncio.gather(ours.start(), theirs.start())
    own, clients = ours.configs["store-2"], (ours.client(), theirs.client())
    sites = (theirs.configs["store-1"].listen, own.listen, ours.configs["store-3"].listen)
    config = replace(configs(tmp_path, 1)[0], cluster_id=own.cluster_id, object_store=ObjectStoreConfig(sites=sites))
    (tmp_path / "dn.toml").write_text(f'cluster_id = "{own.cluster_id}"\nobject_store.sites = {list(sites)}')
    replica, world = Replica(config), World()
    running = asyncio.create_task(replica.run())

    async def begun() -> list[list[str]] | None:
        found = [await client.list(generations.PREFIX) for client in clients]
        return found if any(found) else None

    try:
        assert await eventually(begun) == [[generations.key_of(1)], []]
        settings = Settings(config.listen, own.cluster_id, "table", 20, None)
        async with world.cluster(settings, tmp_path / "dn.toml") as there:
            assert await there.store.list(generations.PREFIX) == [generations.key_of(1)]
    finally:
        replica.stop()
        await running
        world.workers.close()
        await asyncio.gather(ours.hang_up(), theirs.hang_up())
        await asyncio.gather(ours.stop(), theirs.stop())
