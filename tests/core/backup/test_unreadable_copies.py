"""A working store of backups does not give one copy, as on a bad sector, or where it was moved to Glacier."""

import pytest

from groundwork.core.errors import MetasrvError, StoreRefused
from metasrv_backup.core.returning import returns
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
