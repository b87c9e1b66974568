"""What a restore asks for does not grow with the square of its tables."""

import asyncio

from msgspec.structs import replace

from metasrv_backup.core.documents import Contents, Record
from metasrv_backup.core.ports import Catalog
from metasrv_backup.restoring import TABLES_AT_ONCE
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim

TABLES = 100
LISTINGS = 2  # one for the plan, and one when it begins


class Counting(Target):
    """A cluster that counts how often it has listed all its tables."""

    listings = 0

    async def catalog(self) -> Catalog:
        """All tables."""
        self.listings += 1
        return await super().catalog()


async def many_tables(world: World) -> tuple[Record, Contents]:
    """A backup that has one table under many names."""
    for region in world.regions.values():
        await region.move()
    record = await world.take()
    kept = await world.shelf().contents(record)
    return record, replace(kept, tables=tuple(replace(kept.tables[0], name=f"t{n}") for n in range(TABLES)))


def test_the_tables_of_the_cluster_are_not_listed_for_each_that_comes_back() -> None:
    """Each list has all tables, and was most of the work where a thousand came back."""

    async def main() -> None:
        world = World(1)
        target = Counting(world)
        await target.restore(*await many_tables(world))
        assert len(target.tables) == TABLES
        assert target.listings == LISTINGS

    run_sim(main())


def test_nor_are_they_for_each_that_came_back_before_an_interruption() -> None:
    """Only those that were under way are looked for again."""

    async def main() -> None:
        world = World(1)
        target, backup = Counting(world), await many_tables(world)
        attempt = asyncio.create_task(target.restore(*backup))
        target.on_table = lambda: len(target.tables) == TABLES // 2 and attempt.cancel()
        await asyncio.gather(attempt, return_exceptions=True)
        assert len(target.tables) < TABLES
        target.listings = 0
        await target.restore(*backup)
        assert len(target.tables) == TABLES
        assert target.listings <= LISTINGS + TABLES_AT_ONCE

    run_sim(main())
