"""Many tables of a restore wait for a far cluster side by side. Few of them copy, and few are wide."""

import asyncio
from collections import Counter

from msgspec.structs import replace

from groundwork.core.table import Table
from metasrv_backup.core.documents import Contents, Record
from metasrv_backup.restoring import COPYING_AT_ONCE, NARROW_REGIONS_MAX, TABLES_AT_ONCE, WIDE_AT_ONCE
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.objects import Faults, Gate

TABLES, OPEN_S = 96, 10


class SlowToOpen(Target):
    """It counts the tables that it opens at once."""

    opening = most = 0

    async def restore_table(self, table: Table) -> None:
        """The Cluster port."""
        self.opening += 1
        self.most = max(self.most, self.opening)
        await asyncio.sleep(OPEN_S)
        await super().restore_table(table)
        self.opening -= 1


async def _backup(world: World) -> tuple[Record, Contents]:
    """It has one table under many names, the most wanted first. Each region has a file."""
    for region in world.regions.values():
        await region.move()
        region.write()
    record = await world.take()
    kept = await world.shelf().contents(record)
    tables = (replace(kept.tables[0], name=f"t{n}", priority=TABLES - n) for n in range(TABLES))
    return record, replace(kept, tables=tuple(tables))


def test_small_tables_wait_for_the_cluster_side_by_side() -> None:
    """Eight at a time took twelve rounds."""

    async def main() -> None:
        world = World(1, regions=1)
        target, backup, began_ms = SlowToOpen(world), await _backup(world), world.clock.now_ms()
        await target.restore(*backup)
        assert (len(target.tables), target.most) == (TABLES, TABLES_AT_ONCE)
        assert world.clock.now_ms() - began_ms < 4 * 1000 * OPEN_S

    run_sim(main())


def test_few_wide_tables_are_opened_at_once() -> None:
    """All their regions have to serve within a limit of time."""

    async def main() -> None:
        world = World(1, regions=NARROW_REGIONS_MAX + 1)
        target = SlowToOpen(world)
        await target.restore(*await _backup(world))
        assert (len(target.tables), target.most) == (TABLES, WIDE_AT_ONCE)

    run_sim(main())


def _holding_files(asked: Counter[int]) -> Gate:
    """No file arrives. They are counted by the id of their table."""

    async def gate(operation: str, key: str, _when: str) -> None:
        if operation == "create" and "/sst/" in key:
            asked[int(key.split("/")[1])] += 1
            await asyncio.Event().wait()

    return gate


def test_only_the_most_wanted_tables_copy() -> None:
    """Others are ready before them, and would take the line from them."""

    async def main() -> None:
        world, asked = World(1, regions=1), Counter[int]()
        target, backup = Target(world, Faults(latency_ms=(0, 200)), _holding_files(asked)), await _backup(world)
        attempt = asyncio.create_task(target.restore(*backup))
        await asyncio.sleep(30)
        attempt.cancel()
        await asyncio.gather(attempt, return_exceptions=True)
        assert (len(asked), target.ids - 1) == (COPYING_AT_ONCE, TABLES_AT_ONCE)
        again, wanted = Target(world), {f"t{n}" for n in range(COPYING_AT_ONCE)}
        again.bucket.objects.update(target.bucket.objects)
        again.ids = target.ids
        await again.restore(*backup)
        assert {again.tables[table_id].name for table_id in asked} == wanted

    run_sim(main())
