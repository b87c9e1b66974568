"""A restore does not wait for the store once for each region of a table."""

from metasrv_backup.patience import PatientStore
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import World
from tests.sim.clock import run_sim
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
