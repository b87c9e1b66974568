"""Where the cluster's store is far away, a backup does not wait for it region by region."""

import asyncio
from collections.abc import AsyncIterator

from metasrv_backup.traffic import in_batches
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.objects import Bucket, Faults, SimObjectStore

REGIONS = 160


class Trips:
    """A gate that counts round trips: requests that leave at the same moment of virtual time share one."""

    def __init__(self) -> None:
        self._left_s = set[float]()

    def store(self, bucket: Bucket) -> SimObjectStore:
        """One that is 80 ms away."""
        return SimObjectStore(bucket, Faults(latency_ms=(40, 40)), gate=self._gate)

    async def _gate(self, operation: str, key: str, when: str) -> None:
        if when == "before" and ("/manifest/" in key or "/sst/" in key):
            self._left_s.add(asyncio.get_running_loop().time())

    def __len__(self) -> int:
        return len(self._left_s)


def test_regions_without_an_owner_share_round_trips() -> None:
    """They were read one after the other, and just while a site is lost."""

    async def main() -> None:
        world, trips = World(1, REGIONS // 2), Trips()
        for region in world.regions.values():
            await region.move()
            region.write()
            await region.flush()
            region.write()
            region.reached = False
        world.store = trips.store(world.live)
        record = await world.taking(world.shelf(Faults())).run()
        assert (record.rows, record.incomplete) == (2 * REGIONS, 0)
        assert len(trips) <= 3 * REGIONS / 32

    run_sim(main())


async def test_large_ones_do_not_wait_in_memory_for_each_other() -> None:
    """A large one ends its group."""

    async def sizes() -> AsyncIterator[int]:
        for size in (1, 1, 1 << 30, 1 << 30, 1):
            yield size

    assert [len(some) async for some in in_batches(sizes(), int)] == [3, 1, 1]
