"""Where the cluster's store is far away, a backup does not wait for it region by region."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator

import pytest

from metasrv_backup import taking
from metasrv_backup.core.documents import FILES, Sum
from metasrv_backup.owners import FLUSHES_AT_ONCE, SUMS_AT_ONCE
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


class Busy(World):
    """It counts the flushes, the checksums and the puts of copies that are under way together."""

    def __init__(self) -> None:
        super().__init__(1, REGIONS // 2)
        self.under_way, self.most = Counter[str](), Counter[str]()

    async def _work(self, kind: str, trips: int) -> None:
        self.under_way[kind] += 1
        self.most[kind] = max(self.most[kind], self.under_way[kind])
        await asyncio.sleep(0.08 * trips)
        self.under_way[kind] -= 1

    async def flush(self, region: int) -> int | None:
        """Its files are there already."""
        await self._work("flush", 1)
        return self.regions[region].epoch

    async def sum(self, region: int) -> tuple[int, Sum] | None:
        """It cannot say."""
        await self._work("sum", 2)
        return None

    async def _put(self, operation: str, key: str, when: str) -> None:
        if (operation, when) == ("create", "before") and key.startswith(FILES):
            await self._work("put", 3)

    async def trips_of_a_backup(self, again: bool = False) -> float:
        """Each region has a file, and a row in memory. Both stores are 80 ms away."""
        for region in self.regions.values():
            await region.move()
            region.write()
            await region.flush()
            region.write()
        self.faults.latency_ms = (40, 40)
        record = await self.taking(self.shelf(Faults(latency_ms=(40, 40)), self._put), again).run()
        assert (record.rows, record.incomplete) == (REGIONS, 0)
        return (record.ended_ms - record.began_ms) / 80


def test_small_regions_wait_side_by_side_and_their_owners_do_little_at_once() -> None:
    """Each takes ten round trips here, and eight at a time took over 200."""

    async def main() -> None:
        world = Busy()
        assert await world.trips_of_a_backup() < 100
        assert (world.most["flush"], world.most["sum"]) == (FLUSHES_AT_ONCE, SUMS_AT_ONCE)
        assert world.most["put"] > taking.LARGE_AT_ONCE

    run_sim(main())


def test_a_follower_leaves_time_for_a_backup_with_checksums() -> None:
    """That one has to fit into a round of the follower and its rest, which is as long."""

    async def main() -> None:
        assert await Busy().trips_of_a_backup() < await Busy().trips_of_a_backup(again=True)

    run_sim(main())


def test_few_large_regions_are_copied_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Files that wait behind those of many others may be merged and deleted meanwhile."""
    monkeypatch.setattr(taking, "SMALL_BYTES_MAX", 1)

    async def main() -> None:
        world = Busy()
        await world.trips_of_a_backup()
        assert world.most["put"] == taking.LARGE_AT_ONCE

    run_sim(main())
