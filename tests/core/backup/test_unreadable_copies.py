"""A working store of backups does not give one copy, as on a bad sector, or where it was moved to Glacier."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.errors import MetasrvError, StoreRefused, StoreUnavailable
from metasrv_backup.core.documents import FILES
from metasrv_backup.core.returning import returns
from metasrv_backup.patience import SILENT_S_MAX
from metasrv_backup.restoring import Restoring
from metasrv_backup.traffic import Traffic
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.workers import InlineWorkers


def test_the_other_tables_come_back() -> None:
    """None did, however often the command was typed."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        contents, target = await world.shelf().contents(record), Target(world)
        bad, other = returns(contents)

        async def gate(operation: str, key: str, _: str) -> None:
            if key == bad.files[0].key:
                raise StoreRefused(f"{operation} {key}: InvalidObjectState")

        shelf, traffic = world.shelf(gate=gate), Traffic(world.clock)
        restoring = Restoring(target, target.store, shelf, record, None, traffic, InlineWorkers(), lambda _: None)
        with pytest.raises(MetasrvError, match="InvalidObjectState"):
            await restoring.run([bad, other], contents.databases)
        assert [table.name for table in target.tables.values()] == [other.table.name]
        await target.restore(record, contents)
        assert len(target.tables) == 2

    run_sim(main())


@pytest.mark.parametrize("hangs", [False, True])
def test_many_copies_are_not_waited_for_one_by_one(hangs: bool) -> None:
    """For 200 tables it took 30 hours to say that it could not read them, and 24 days where the disk hung."""

    async def gate(_: str, key: str, __: str) -> None:
        if key.startswith(FILES):
            await (asyncio.Future() if hangs else asyncio.sleep(0))
            raise StoreUnavailable(f"get {key}: Input/output error")

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        contents, target = await world.shelf().contents(record), Target(world)
        one = returns(contents)[0]
        wanted = [one._replace(table=replace(one.table, name=f"t{n}")) for n in range(200)]
        shelf, traffic = world.shelf(gate=gate), Traffic(world.clock)
        restoring = Restoring(target, target.store, shelf, record, None, traffic, InlineWorkers(), lambda _: None)
        with pytest.raises(StoreUnavailable, match="is not finished"):
            async with asyncio.timeout(SILENT_S_MAX + 60):
                await restoring.run(wanted, contents.databases)

    run_sim(main())


def test_a_store_that_is_away_for_a_moment_is_still_waited_for() -> None:
    """Also after a copy that cannot be read."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        contents, target = await world.shelf().contents(record), Target(world)
        back_ms = world.clock.now_ms() + 60_000

        async def gate(operation: str, key: str, _: str) -> None:
            if world.clock.now_ms() < back_ms:
                raise StoreUnavailable(f"{operation} {key}: no route to host")

        shelf, traffic = world.shelf(gate=gate), Traffic(world.clock)
        shelf.has_unreadable = True
        restoring = Restoring(target, target.store, shelf, record, None, traffic, InlineWorkers(), lambda _: None)
        await restoring.run(returns(contents), contents.databases)
        assert len(target.tables) == 2

    run_sim(main())
