"""A backup has a database for each customer."""

import asyncio

from groundwork.core.database import Database
from metasrv_backup.databases import add_databases
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim


class Far(Target):
    """A commit takes a second."""

    asked = 0

    async def add_database(self, database: Database) -> int:
        """After that."""
        self.asked += 1
        await asyncio.sleep(1)
        return await super().add_database(database)


def test_databases_are_made_side_by_side_and_only_once() -> None:
    """Each waited for the one before it, and a restore that went on asked for all empty ones again."""

    async def main() -> None:
        target, databases = Far(World(3)), [Database(f"d{n}") for n in range(160)]
        began_ms = target.world.clock.now_ms()
        for _ in range(2):
            await add_databases(target, await target.catalog(), databases)
        assert target.asked == len(databases)
        assert target.world.clock.now_ms() - began_ms < 20_000

    run_sim(main())
