"""What a follower leaves to others: the nightly backup, a proof, and a restore to a moment of the last hour."""

import asyncio

import pytest

from groundwork.core.errors import StoreUnavailable
from metasrv_backup import taking
from metasrv_backup.core.documents import CONTENTS, PINNED, RECORDS, Record
from metasrv_backup.core.keeping import HOUR_MS, to_prove
from metasrv_backup.following import THIN_MS
from metasrv_backup.patience import PATIENCE_MS
from metasrv_backup.pruning import prune
from tests.core.backup.test_following import _follow
from tests.core.backup.world import World
from tests.sim.clock import run_sim


async def _written(world: World) -> None:
    for region in world.regions.values():
        await region.move()
        region.write()


@pytest.mark.parametrize("seed", range(2))
def test_the_nightly_backup_finishes_beside_a_follower_that_is_late(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its rounds take longer than `--every`. It never rested then, and came first each time."""
    monkeypatch.setattr(taking, "REGIONS_AT_ONCE", taking.FOLLOWED_AT_ONCE)  # as where checksums hold it back

    async def main() -> None:
        world, told = World(seed, regions=20), list[Record | str]()
        await _written(world)

        async def write() -> None:
            while True:
                for region in world.regions.values():
                    region.write()
                await asyncio.sleep(1)

        world.faults.latency_ms = (100, 300)
        work = [asyncio.create_task(write()), _follow(world, told, every_ms=10_000)]
        await asyncio.sleep(60)
        assert (await world.taking(world.shelf()).run()).summed
        assert min(one.ended_ms - one.began_ms for one in told if isinstance(one, Record)) > 10_000
        for task in work:
            task.cancel()

    run_sim(main())


def test_a_follower_does_not_rest_after_it_has_waited_in_vain() -> None:
    """It took the wait for a full disk for work. Once there was room, it took no backup for five more minutes."""

    async def main() -> None:
        world, told = World(1), list[Record | str]()
        await _written(world)

        def failures() -> int:
            return sum("this backup failed" in one for one in told if isinstance(one, str))

        async def full(operation: str, key: str, when: str) -> None:
            if (operation, when) == ("create", "before") and key.startswith(RECORDS) and told and failures() < 2:
                raise StoreUnavailable("no space left on device")

        work = _follow(world, told, full, every_ms=10_000)
        await asyncio.sleep(2 * PATIENCE_MS / 1000 + 90)
        work.cancel()
        assert failures() == 2 and [type(one) for one in told[-2:]] == [Record, Record]

    run_sim(main())


@pytest.mark.parametrize("full_s", [280, 330], ids=["the backup waits", "the backup fails"])
def test_a_new_column_is_saved_soon_after_a_full_disk(full_s: int) -> None:
    """The follower rested as long as it had waited. After a failure it took the column for saved."""

    async def main() -> None:
        world, told, is_full = World(1), list[Record | str](), False
        await _written(world)

        async def full(operation: str, key: str, when: str) -> None:
            if (operation, when) == ("create", "before") and key.startswith(RECORDS) and is_full:
                raise StoreUnavailable("no space left on device")

        def widen() -> None:
            world.widen()
            world.stale = dict(world.tables)

        work = _follow(world, told, full, every_ms=HOUR_MS)
        await asyncio.sleep(100)
        is_full = True
        widen()
        await asyncio.sleep(full_s)
        is_full = False
        if waits := full_s < PATIENCE_MS / 1000:
            widen()  # the backup that waits knows only the first one
        await asyncio.sleep(30)
        work.cancel()
        assert sum(isinstance(one, Record) for one in told) == (3 if waits else 2)

    run_sim(main())


def test_a_backup_says_why_it_begins_again() -> None:
    """And from when on it does without checksums."""

    async def main() -> None:
        world, said = World(1), list[str]()
        await _written(world)

        async def overtake(operation: str, key: str, when: str) -> None:
            if (operation, when) == ("create", "before") and key.startswith(RECORDS) and len(said) < 2:
                await world.take(world.shelf())

        assert (await world.taking(world.shelf(gate=overtake)).run(said.append)).number == 3
        assert said == [
            "another process finished backup 1 first, so this one begins again",
            "another process finished backup 2 first, so this one begins again, and asks for no more checksums",
        ]

    run_sim(main())


@pytest.mark.slow
def test_the_backup_with_checksums_is_there_for_its_proof() -> None:
    """It went after an hour, like any other that is not the last one of its hour."""

    async def main() -> None:
        world = World(1)
        await _written(world)
        await asyncio.sleep((HOUR_MS - world.clock.wall_ms() % HOUR_MS) / 1000)
        work = _follow(world, [])
        await asyncio.sleep(60)
        nightly = await world.take()
        await asyncio.sleep(1.5 * HOUR_MS / 1000)
        work.cancel()
        assert to_prove(await world.shelf().records()) == nightly

    run_sim(main())


def test_a_backup_without_checksums_is_left_to_prune() -> None:
    """A follower took that of `backup create --no-sums` for one of its own, and deleted it after an hour."""

    async def main() -> None:
        world = World(1)
        await _written(world)
        await asyncio.sleep((HOUR_MS - world.clock.wall_ms() % HOUR_MS) / 1000)
        shelf = world.shelf()
        by_hand = await world.taking(shelf, no_sums=True).run()
        followed = [await world.take(shelf) for _ in range(2)]
        await asyncio.sleep(2 * HOUR_MS / 1000)
        work = _follow(world, [])
        await asyncio.sleep(5)
        work.cancel()
        assert (await shelf.records())[:2] == [by_hand, followed[1]]
        assert await shelf.keys(PINNED) == [by_hand.pin]
        await prune(shelf, [by_hand], world.clock.wall_ms())
        assert not await shelf.keys(PINNED)

    run_sim(main())


def test_nothing_is_built_for_ever_on_contents_that_are_damaged() -> None:
    """They were whole in its memory: it said of one backup after the other that it was done, and none could be read."""

    async def main() -> None:
        world = World(1, regions=4)
        await _written(world)
        for region in world.regions.values():
            await region.flush()
        work, one = _follow(world, [], every_ms=60_000), next(iter(world.regions.values()))
        await asyncio.sleep(5)
        world.backups.objects[min(key for key in world.backups.objects if key.startswith(CONTENTS))] = b"{}"
        for _ in range(THIN_MS // 60_000 + 3):
            one.write()
            await asyncio.sleep(60)
        work.cancel()
        shelf = world.shelf()
        assert (await shelf.contents(await shelf.record())).regions

    run_sim(main())


def test_the_log_stays_from_the_backup_on_which_the_last_hour_builds() -> None:
    """With a backup every two hours, a moment five minutes ago needs the log of all of them. Half of it was deleted."""

    async def main() -> None:
        world, pieces = World(1), list[str]()
        await _written(world)
        for _ in range(2):
            await world.take()
            pieces.append(f"log/dn-1/1/0/{len(pieces)}-{len(pieces) + 1}-{world.clock.wall_ms()}-1")
            world.backups.objects[pieces[-1]] = b""
            await asyncio.sleep(2 * HOUR_MS / 1000)
        await world.take()
        await prune(world.shelf(), (), world.clock.wall_ms())
        assert [key in world.backups.objects for key in pieces] == [False, True]

    run_sim(main())
