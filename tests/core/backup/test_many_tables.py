"""What a restore asks for does not grow with the square of its tables."""

import asyncio
from collections.abc import AsyncGenerator, Sequence

import pytest
from msgspec.structs import replace

from groundwork.core.manifest import Manifest
from metasrv_backup import table_logs
from metasrv_backup.core.documents import Contents, Record
from metasrv_backup.core.ports import Catalog, Logged
from metasrv_backup.core.returning import returns
from metasrv_backup.restoring import COPYING_AT_ONCE, TABLES_AT_ONCE
from metasrv_backup.table_logs import TableLogs
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import Region, World, table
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


class Passing(World):
    """A cluster of many tables, which counts the passes over its log and the regions that they gave."""

    def __init__(self) -> None:
        super().__init__(1)
        self.passes = self.given = 0
        self.tables = self.stale = {n: table(n, f"t{n}") for n in range(1, TABLES + 1)}
        self.regions = {region: Region(self, region, one) for one in self.tables.values() for region in one.region_ids}

    async def flushed(self, manifests: Sequence[Manifest]) -> AsyncGenerator[Logged, None]:
        """The Logs port."""
        self.passes += 1
        async for logged in super().flushed(manifests):
            self.given += 1
            yield logged

    async def backup_with_log(self) -> tuple[Record, Contents]:
        """The log has one to three rows of each region behind it."""
        await asyncio.gather(*(region.move() for region in self.regions.values()))
        record = await self.take()
        for number, region in enumerate(self.regions.values()):
            for _ in range(1 + number % 3):
                region.write()
        return record, await self.shelf().contents(record)


@pytest.mark.parametrize(("room", "passes_max"), [(table_logs.AHEAD_BYTES_MAX, COPYING_AT_ONCE), (1, TABLES)])
def test_p1_the_log_is_read_for_many_tables_at_once(
    room: int, passes_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: each region has all of its rows, also where there is room for only a part of the next table."""
    monkeypatch.setattr(table_logs, "AHEAD_BYTES_MAX", room)

    async def main() -> None:
        world = Passing()
        target = Target(world)
        await target.restore(*await world.backup_with_log(), to_ms=5_000)
        assert world.passes <= passes_max
        assert world.given == len(world.regions), "no file is made twice"
        back = {one.name: one for one in target.tables.values()}
        for old in world.tables.values():
            for region, before in zip(back[old.name].region_ids, old.region_ids, strict=True):
                assert await target.rows(region) == world.regions[before].memory

    run_sim(main())


def test_little_is_read_ahead_and_only_for_later_tables(monkeypatch: pytest.MonkeyPatch) -> None:
    """What was read waits in memory."""
    monkeypatch.setattr(table_logs, "AHEAD_BYTES_MAX", 1)

    async def main() -> None:
        world = Passing()
        record, contents = await world.backup_with_log()
        logs, wanted, taken = TableLogs(world, record), returns(contents), asyncio.Queue[Logged]()
        logs.expect(wanted)
        await logs.read(wanted[-1], taken.put)
        assert world.given == taken.qsize()
        for one in (wanted[1], wanted[0]):
            await logs.read(one, taken.put)
            assert world.given == taken.qsize() + 1

    run_sim(main())
