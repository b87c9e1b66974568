"""A follower lets `backup create` finish first, for as long as the copied log has all rows."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from metasrv_backup.core.documents import FILES, PINNED, Record, Sum
from metasrv_backup.following import BEHIND_MS_MAX, GIVES_WAY_MS_MAX, OTHERS_MAX
from tests.core.backup.test_loss import BUSY, OTHER, Lanes
from tests.sim.clock import run_sim
from tests.sim.objects import Gate

EVERY_S, SUM_S = 10, 120


class Slow(Lanes):
    """Its regions are written to all the time, and a checksum takes as long as a dozen backups of the follower."""

    sum_s = 0

    async def begin(self) -> None:
        """The writer and the follower."""
        await self.start()
        self.work = asyncio.create_task(self._write()), await self.follow(1000 * EVERY_S)
        self.sum_s = SUM_S

    async def _write(self) -> None:
        while True:
            for region in self.regions.values():
                region.write()
            await asyncio.sleep(1)

    async def sum(self, region: int) -> tuple[int, Sum] | None:
        """Of the files that it has when it is asked."""
        found = None
        while found is None or not found[1].rows:  # else a former owner has answered
            found = await super().sum(region)
        await asyncio.sleep(self.sum_s)
        return found

    def create(self, said: list[str], gate: Gate | None = None) -> "asyncio.Task[Record]":
        """As `backup create` does it."""
        return asyncio.create_task(self.taking(self.shelf(gate=gate), pinned=True).run(said.append))

    async def has_all_sums(self, record: Record) -> bool:
        """Whether a proof can compare each region."""
        return all(region.sum for region in (await self.shelf().contents(record)).regions)

    def followed(self) -> list[Record]:
        """The backups of the follower."""
        return [one for one in self.told if isinstance(one, Record)]


def test_a_slow_backup_takes_one_attempt_and_has_all_checksums() -> None:
    """It took three attempts, and had none. The log is copied meanwhile, and then the follower goes on at once."""

    async def main() -> None:
        world, said = Slow(), list[str]()
        await world.begin()
        for _ in range(2):
            await asyncio.sleep(EVERY_S / 2)
            create = world.create(said)
            await asyncio.sleep(SUM_S / 2)
            await world.append(BUSY)
            assert await world.lost_ms() < EVERY_S * 1000
            record = await create
            assert not said and await world.has_all_sums(record)
            await asyncio.sleep(3)
            assert world.followed()[-1].number == record.number + 1
        await asyncio.sleep(EVERY_S)
        assert world.followed()[-1].number == record.number + 2
        assert f"waits for `backup create` to finish backup {record.number}, and copies the log meanwhile" in world.told
        await world.check()

    run_sim(main())


def test_backups_that_were_waited_for_are_not_taken_for_those_of_a_second_follower() -> None:
    """Where one came soon after the other, the follower said that somebody else follows."""

    async def main() -> None:
        world = Slow()
        await world.begin()
        for _ in range(OTHERS_MAX):
            await world.create([])
            await asyncio.sleep(EVERY_S / 2)
        assert len(world.followed()) == 1 + OTHERS_MAX
        assert not [said for said in world.told if isinstance(said, str) and "somebody else" in said]

    run_sim(main())


def test_a_pin_that_comes_too_late_costs_no_checksums() -> None:
    """The follower has taken the number by then. That is seen before any region is read."""

    async def main() -> None:
        world, said = Slow(), list[str]()
        await world.begin()

        async def late(operation: str, key: str, when: str) -> None:
            if (operation, when) == ("create", "before") and key.startswith(PINNED) and not said:
                await asyncio.sleep(1.5 * EVERY_S)

        async with asyncio.timeout(2 * SUM_S + 3 * EVERY_S):
            record = await world.create(said, late)
        assert len(said) == 1 and await world.has_all_sums(record)

    run_sim(main())


def test_the_follower_waits_while_all_copies_are_listed() -> None:
    """With many of them that takes longer than `--every`, so a pin behind it would always come too late."""

    async def main() -> None:
        world, said = Slow(), list[str]()
        await world.begin()
        await asyncio.sleep(EVERY_S / 2)

        async def slow(operation: str, key: str, when: str) -> None:
            if (operation, key, when) == ("list", FILES, "before"):
                await asyncio.sleep(2 * EVERY_S)

        assert await world.has_all_sums(await world.create(said, slow)) and not said

    run_sim(main())


def test_a_backup_that_was_killed_is_waited_for_once() -> None:
    """Its pin stays, and pins none of the follower's backups."""

    async def main() -> None:
        world = Slow()
        await world.begin()
        await asyncio.sleep(EVERY_S / 2)
        create = world.create([])
        await asyncio.sleep(2 * EVERY_S)
        create.cancel()
        before = len(world.followed())
        await asyncio.sleep(GIVES_WAY_MS_MAX / 1000 + 3 * EVERY_S)
        assert len(world.followed()) >= before + 4
        (pin,) = await world.shelf().keys(PINNED)
        assert pin not in {record.pin for record in world.followed()}
        await world.check()

    run_sim(main())


async def _altered(world: Slow) -> None:
    world.widen()


async def _moved(world: Slow) -> None:
    await next(iter(world.regions.values())).move()


async def _damaged(world: Slow) -> None:
    for record in world.followed():  # what the files of the last one cover is passed over
        world.ends[OTHER] = dict(record.log)[OTHER]
        await world.append(OTHER, damaged=True)


async def _cut_off(world: Slow) -> None:
    world.cut_off_ms = world.clock.now_ms() - BEHIND_MS_MAX


@pytest.mark.parametrize("mishap", [_altered, _moved, _damaged, _cut_off])
def test_p1_it_waits_no_longer_where_the_log_lacks_rows(mishap: Callable[[Slow], Awaitable[None]]) -> None:
    """P1: only a backup has them then, and the wait does not count as a long backup after which it rests."""

    async def main() -> None:
        world = Slow()
        await world.begin()
        await world.create([])
        await asyncio.sleep(EVERY_S / 2)
        world.create([])
        await asyncio.sleep(SUM_S / 2)
        since_ms = world.clock.wall_ms()
        await mishap(world)
        await asyncio.sleep(EVERY_S + 3)
        assert world.followed()[-1].began_ms > since_ms

    run_sim(main())


def test_p1_it_does_not_wait_while_a_region_is_incomplete() -> None:
    """P1: the log may not come back behind such a region."""

    async def main() -> None:
        world = Slow()
        await world.begin()
        region = next(iter(world.regions.values()))
        region.reached, region.damaged = False, region.acknowledged + 1
        await asyncio.sleep(2 * EVERY_S)
        world.create([])
        await asyncio.sleep(SUM_S / 2)
        last = world.followed()[-1]
        assert last.incomplete and world.clock.wall_ms() - last.began_ms < 2000 * EVERY_S

    run_sim(main())
