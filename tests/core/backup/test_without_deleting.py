"""Credentials that may add to a store of backups, and may delete nothing."""

import asyncio

import pytest

from groundwork.core.errors import Refused, StoreRefused, StoreUnavailable
from metasrv_backup.core.documents import FILES, MOVES, STAYING
from metasrv_backup.patience import SILENT_S_MAX
from metasrv_backup.pruning import prune
from tests.core.backup.world import World
from tests.sim.clock import run_sim


def test_a_prune_that_is_refused_gives_nothing_up() -> None:
    """Its exit code said that nothing was changed, and old backups could not be restored any more."""

    async def refuse(operation: str, key: str, _: str) -> None:
        if operation == "delete":
            raise StoreRefused(f"delete {key}: AccessDenied")

    async def main() -> None:
        world = World(1)
        records = [await world.take(), await world.take()]
        with pytest.raises(Refused):
            await prune(world.shelf(gate=refuse), records[:1], world.clock.wall_ms())
        assert await world.shelf().records() == records

    run_sim(main())


def test_a_file_that_cannot_be_deleted_keeps_nothing_else() -> None:
    """No record and nothing of the copied log was ever deleted again, until the disk of the backups was full."""

    async def keep(operation: str, key: str, _: str) -> None:
        if operation == "delete" and key.startswith(FILES):
            raise StoreUnavailable(f"delete {key}: Operation not permitted")

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
        region = next(iter(world.regions.values()))
        for _ in range(2):
            region.write()
            await world.take()
        await region.merge()
        await asyncio.sleep(100_000)
        await world.take()
        world.backups.put(f"{MOVES}1-ab", b"")
        with pytest.raises(StoreUnavailable, match="not permitted"):
            await prune(world.shelf(gate=keep), (await world.shelf().records())[:-1], world.clock.wall_ms())
        assert not await world.shelf().keys(MOVES)
        await world.take()
        with pytest.raises(StoreUnavailable, match="not permitted"):
            await prune(world.shelf(gate=keep), (await world.shelf().records())[:-1], world.clock.wall_ms())
        assert len(await world.shelf().keys(STAYING)) == 1, "each prune left one more, and each backup reads them all"
        assert await world.check() == 1

    run_sim(main())


def test_a_prune_on_a_disk_that_hangs_fails_after_an_hour() -> None:
    """It took an hour for each thousand objects, and one more."""

    async def hang(operation: str, key: str, _: str) -> None:
        if operation == "delete":
            await asyncio.Future()

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
        await asyncio.sleep(100_000)
        await world.take()
        world.backups.put(f"{MOVES}1-ab", b"")
        with pytest.raises(StoreUnavailable, match="no answer for an hour"):
            async with asyncio.timeout(SILENT_S_MAX + 60):
                await prune(world.shelf(gate=hang), (), world.clock.wall_ms())

    run_sim(main())
