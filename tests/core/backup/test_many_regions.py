"""What backups and restores cost where there are many regions and files."""

import asyncio

import pytest

from metasrv_backup.core.documents import Sum
from metasrv_backup.patience import PatientStore
from metasrv_backup.traffic import Traffic, together
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import Bucket, Faults, SimObjectStore

REGIONS = 100


class FarStore(SimObjectStore):
    """It counts the puts that began while no other one was on its way: each of them is a wait."""

    def __init__(self, bucket: Bucket) -> None:
        super().__init__(bucket, Faults(latency_ms=(20, 20)), 7)
        self.waits = self._on_their_way = 0

    async def create(self, key: str, body: bytes | memoryview) -> None:
        """As the port has it."""
        self.waits += not self._on_their_way
        self._on_their_way += 1
        try:
            await super().create(key, body)
        finally:
            self._on_their_way -= 1


def test_the_regions_of_a_table_come_back_side_by_side() -> None:
    """Each has a file that is made of the log, and a manifest. All their rows are there in the end."""

    async def main() -> None:
        world = World(1, REGIONS)
        del world.tables[2], world.stale[2]
        for region in world.regions.values():
            await region.move()
        record = await world.take()
        for region in world.regions.values():
            region.write()
        target = Target(world)
        far = FarStore(target.bucket)
        target.store = PatientStore(far, world.clock, lambda _: None)
        await target.restore(record, await world.shelf().contents(record), to_ms=5_000)
        assert far.waits < REGIONS / 5
        (table,) = target.tables.values()
        assert [await target.rows(region) for region in table.region_ids] == [[1]] * REGIONS

    run_sim(main())


class Overtaken(World):
    """Its owners always know their checksums."""

    async def sum(self, region: int) -> tuple[int, Sum] | None:
        """The Cluster port."""
        while (told := await super().sum(region)) == (1, Sum(0, 0)):
            continue
        return told


@pytest.mark.parametrize("changed", [0, 1])
def test_a_backup_that_begins_again_reads_only_what_changed(changed: int) -> None:
    """It read each manifest anew of which the follower's backup had no checksum, and so came second once more."""

    async def main() -> None:
        world, follower = Overtaken(1, regions=10), list[int]()
        for region in world.regions.values():
            await region.move()
            region.write()
            await region.flush()
        await world.take(world.shelf())

        async def overtake(operation: str, key: str, when: str) -> None:
            if operation == "create" and key.startswith("contents/") and not follower:
                for region in list(world.regions.values())[:changed]:
                    region.write()
                    await region.flush()
                await world.take(world.shelf())
                follower.append(world.live.lists)

        record = await world.taking(world.shelf(gate=overtake)).run()
        assert (record.number, world.live.lists - follower[0]) == (3, changed)
        sums = [kept.sum for kept in (await world.shelf().contents(record)).regions]
        assert sums == [Sum(2, 3)] * changed + [Sum(1, 1)] * (20 - changed)

    run_sim(main())


class CountingTraffic(Traffic):
    """It counts how often somebody looks for room."""

    looks = 0

    def _has_room(self, size: int) -> bool:
        self.looks += 1
        return super()._has_room(size)


def test_a_file_that_has_arrived_does_not_wake_all_that_wait() -> None:
    """With twice as many files, that took four times as much processor time."""

    async def main() -> None:
        traffic = CountingTraffic(SimClock())

        async def send(number: int) -> None:
            async with traffic.room_for(1_000):
                await asyncio.sleep(0.02 + number / 10_000)

        await together(map(send, range(500)))
        assert traffic.looks < 3 * 500

    run_sim(main())
