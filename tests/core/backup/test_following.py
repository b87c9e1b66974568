"""One backup after the other: what a round costs, what stays, and who was too slow."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.errors import Refused, StoreUnavailable
from groundwork.lanes.objects import ObjectsLog
from metasrv_backup.archive import Archive
from metasrv_backup.core.behind import behind_files
from metasrv_backup.core.documents import CONTENTS, FILES, MOVES, RECORDS, Record, Sum
from metasrv_backup.core.keeping import Rule
from metasrv_backup.following import Following
from metasrv_backup.patience import PATIENCE_MS, PatientStore
from metasrv_backup.pruning import prune
from metasrv_backup.traffic import Traffic
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.objects import Gate
from tests.sim.workers import InlineWorkers

EVERY_MS = 600_000
FILES_MAX = 36  # of one every two minutes: room for an hour of them, and not for ten minutes more


def test_a_round_costs_what_changed() -> None:
    """Of 40 regions that nobody writes to none is flushed, and one small record is all that is stored."""

    async def main() -> None:
        world = World(1, regions=20)
        for region in world.regions.values():
            await region.move()
            region.write()
        await world.take()
        follower = world.shelf()
        await world.take(follower)  # the first one could not name what it flushed
        live, kept = set(world.live.objects), set(world.backups.objects)
        await world.take(follower)
        (record,) = world.backups.objects.keys() - kept
        assert record.startswith(RECORDS) and len(world.backups.objects[record]) < 500
        assert set(world.live.objects) == live

        next(iter(world.regions.values())).write()
        kept = set(world.backups.objects)
        await world.take(follower)
        new = sorted(world.backups.objects.keys() - kept)
        assert [key.partition("/")[0] for key in new] == ["backups", "contents", "files"]
        whole = max(len(body) for key, body in world.backups.objects.items() if key.startswith(CONTENTS))
        assert len(world.backups.objects[new[1]]) < whole / 10
        assert await world.check() == 4

    run_sim(main())


def _follow(
    world: World, told: list[Record | str], gate: Gate | None = None, on_a_disk: bool = False, every_ms: int = EVERY_MS
) -> "asyncio.Task[None]":
    """One follower, until it is cancelled."""
    shelf = world.shelf(gate=gate, on_a_disk=on_a_disk)
    source, logs = PatientStore(world.store, world.clock, print), ObjectsLog(world.store, world.clock, InlineWorkers())
    archive = Archive(world, source, logs, shelf, Traffic(world.clock), world.clock)
    following = Following(lambda first: world.taking(shelf, not first), shelf, archive, world, world.clock, told.append)
    return asyncio.create_task(following.run(Rule(1, recent=True), every_ms))


def test_a_new_owner_is_not_waited_for() -> None:
    """A region that is new is in no backup: so the next comes within seconds. Where one went is kept for an hour."""

    async def main() -> None:
        world, told = World(4), list[Record | str]()
        regions = list(world.regions.values())
        for region in regions:
            await region.move()
        work = _follow(world, told)
        await asyncio.sleep(10)
        assert len(told) == 1
        await regions[0].move()
        await asyncio.sleep(2)
        assert len(told) == 2
        await asyncio.sleep(60)
        assert len(told) == 2
        assert len([key for key in world.backups.objects if key.startswith(MOVES)]) == 1
        work.cancel()
        await world.take()  # the last hour will build on this one
        await asyncio.sleep(4_000)
        now_ms = world.clock.wall_ms()
        await asyncio.sleep(1)
        await world.take()
        await prune(world.shelf(), (), now_ms)  # the clock was set back: nobody knows when the last one was taken
        assert len([key for key in world.backups.objects if key.startswith(MOVES)]) == 1
        await prune(world.shelf(), (), world.clock.wall_ms())
        assert not [key for key in world.backups.objects if key.startswith(MOVES)]

    run_sim(main())


@pytest.mark.slow
def test_old_backups_go_where_there_is_no_room_for_a_new_one() -> None:
    """So backups go on by themselves when some of them are old enough, and nobody has to wake up."""

    async def main() -> None:
        world, told = World(5), list[Record | str]()
        region = next(iter(world.regions.values()))
        for one in world.regions.values():
            await one.move()

        async def full(operation: str, key: str, when: str) -> None:
            """A small document finds room where a file finds none."""
            files = [known for known in world.backups.objects if known.startswith(FILES)]
            if (operation, when) == ("create", "before") and key.startswith(FILES) and len(files) >= FILES_MAX:
                raise StoreUnavailable("No space left on device")

        work = _follow(world, told, full, every_ms=120_000)
        for _ in range(50):
            region.write()
            await region.flush()
            await region.merge()
            await asyncio.sleep(120)
        work.cancel()
        failed = [n for n, line in enumerate(told) if isinstance(line, str) and "No space left on device" in line]
        assert failed and isinstance(told[-1], Record), told

    run_sim(main())


def _full(world: World, stolen: int = 0) -> Gate:
    """A disk that has no more room than is used now. So many times another writer is first when some becomes free."""
    size = sum(map(len, world.backups.objects.values()))

    async def gate(operation: str, key: str, when: str) -> None:
        nonlocal size, stolen
        if (operation, when) == ("create", "before"):
            used = sum(map(len, world.backups.objects.values()))
            if stolen and used < size:
                size, stolen = used, stolen - 1
            if used >= size:
                raise StoreUnavailable("No space left on device")

    return gate


async def _two_old_ones(world: World) -> None:
    """And a new one, on a disk."""
    for region in world.regions.values():
        await region.move()
    for _ in range(3):
        await asyncio.sleep(2 * 24 * 3600)
        await world.take(world.shelf(on_a_disk=True))


@pytest.mark.parametrize("stolen", [0, 3])
def test_old_backups_go_where_no_byte_is_free(stolen: int) -> None:
    """Also where another writer takes the room that was made, and however often nothing was to go before."""

    async def main() -> None:
        world = World(6)
        await _two_old_ones(world)
        for _ in range(5):
            await prune(world.shelf(gate=_full(world), on_a_disk=True), (), world.clock.wall_ms())
        shelf = world.shelf(gate=_full(world, stolen), on_a_disk=True)
        await prune(shelf, (await shelf.records())[:2], world.clock.wall_ms())
        assert await world.check() == 1

    run_sim(main())


def test_a_follower_that_starts_on_a_full_disk_makes_room() -> None:
    """It ends, since its first backup fails. The next one that is started must not find the same."""

    async def main() -> None:
        world = World(7)
        await _two_old_ones(world)
        with pytest.raises(StoreUnavailable, match="No space left"):
            await _follow(world, [], _full(world), on_a_disk=True)
        assert await world.check() == 1

    run_sim(main())


def test_a_follower_gives_up_nothing_in_a_place_that_it_could_not_read() -> None:
    """The backups there may be those of another cluster."""

    async def main() -> None:
        world = World(8)
        await _two_old_ones(world)

        async def away(operation: str, key: str, when: str) -> None:
            if key == f"{RECORDS}0000000003" and world.clock.now_ms() < back_ms:
                raise StoreUnavailable("no answer")

        back_ms = world.clock.now_ms() + PATIENCE_MS + 60_000
        with pytest.raises(StoreUnavailable, match="no answer"):
            await _follow(world, [], away)
        assert await world.check() == 3

    run_sim(main())


@pytest.mark.slow
def test_nothing_piles_up() -> None:
    """Two followers in one place for three hours: every backup that stays is whole, and the others leave nothing."""

    async def main() -> None:
        world, told = World(2), list[Record | str]()
        for region in world.regions.values():
            await region.move()

        async def write() -> None:
            while True:
                next(iter(world.regions.values())).write()
                await asyncio.sleep(100)

        work = [asyncio.create_task(write()), _follow(world, told), _follow(world, told)]
        await asyncio.sleep(3 * 3600)
        assert not any(task.done() for task in work), work
        for task in work:
            task.cancel()
        lines = [line.partition(":")[0] for line in told if isinstance(line, str)]
        assert lines == ["somebody else follows in backups, too"] * 2 and len(told) >= 2 * 18
        left = await world.check()
        assert 2 * 6 <= left <= 2 * (6 + 1) + 4  # what came since it was last looked may stay for ten minutes
        assert len([key for key in world.backups.objects if not key.startswith("files/")]) <= 2 * left + 3

    run_sim(main())


def test_who_was_too_slow_does_not_count() -> None:
    """A backup that ends when its number was given, and given up again, would name files that are gone."""

    async def main() -> None:
        world = World(3)
        for region in world.regions.values():
            await region.move()
        first = await world.take()
        shelf = world.shelf()
        contents = await shelf.contents(first)
        for _ in range(2):
            last = await world.take()
        await prune(world.shelf(), [one for one in await shelf.records() if one != last], world.clock.wall_ms())
        late = replace(first, number=2, contents="0000000002-late")
        with pytest.raises(Refused, match="another process finished backup 2"):
            await shelf.finish(late, contents, first)
        assert await shelf.records() == [last]

    run_sim(main())


class Large(World):
    """An owner takes longer to read a region than a follower takes for a round, once it is large."""

    large = False

    async def sum(self, region: int) -> tuple[int, Sum] | None:
        """The Cluster port."""
        await asyncio.sleep(1.5 * EVERY_MS / 1000 if self.large else 0)
        return await super().sum(region)


@pytest.mark.slow
def test_a_backup_with_checksums_is_done_beside_a_follower() -> None:
    """A region that is written to all the time is never read fast enough: it has no checksum, and the others have."""

    async def main() -> None:
        world = Large(1)
        for region in world.regions.values():
            await region.move()
            region.write()

        async def write() -> None:
            while True:
                next(iter(world.regions.values())).write()
                await asyncio.sleep(5)

        work = [asyncio.create_task(write()), _follow(world, [])]
        await asyncio.sleep(10)
        world.large = True
        for region in world.regions.values():
            region.write()
        contents = await world.shelf().contents(await world.take())
        for task in work:
            task.cancel()
        assert [region.sum is not None for region in contents.regions] == [False, True, True, True]

    run_sim(main())


def test_a_new_column_is_not_waited_for() -> None:
    """P1: the log behind a backup comes back only up to a column that it does not know: so the next comes soon."""

    async def main() -> None:
        world, told = World(4), list[Record | str]()
        for region in world.regions.values():
            await region.move()
        work = _follow(world, told)
        await asyncio.sleep(10)
        world.widen()
        await asyncio.sleep(2)
        assert len(told) == 2
        await asyncio.sleep(10)
        assert len(told) == 2
        work.cancel()

    run_sim(main())


def test_a_nightly_backup_of_many_idle_regions_ends_beside_a_follower() -> None:
    """Reading all their manifests takes longer than a round of the follower, so it must not be done at each attempt."""

    async def main() -> None:
        world = World(1, regions=40)
        for region in world.regions.values():
            await region.move()
        following = _follow(world, [], every_ms=10_000)
        await asyncio.sleep(10)
        world.faults.latency_ms = (1_000.0, 1_000.0)
        assert (await world.take()).regions == 80
        following.cancel()

    run_sim(main())


class Moving(World):
    """Each region takes a write and moves, after its flush and before its owner is asked for a checksum."""

    async def sum(self, region: int) -> tuple[int, Sum] | None:
        """The Cluster port."""
        if self.regions[region].epoch == 1:
            self.regions[region].write()
            await self.regions[region].move()
        return await super().sum(region)


def test_p1_a_move_before_the_checksum_leaves_no_hole() -> None:
    """P1: the log went on in the lane of the new owner, and the last rows of the former one were in no file."""

    async def main() -> None:
        world = Moving(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        record = await world.take()
        for kept in (await world.shelf().contents(record)).regions:
            behind = behind_files(kept.manifest, record.log, ())
            assert behind is not None
            assert behind.stays[0].covered == sum(sst.rows for sst in kept.manifest.ssts) + 1  # a position is a row

    run_sim(main())


def test_a_follower_deletes_only_backups_of_its_own_kind() -> None:
    """Whoever keeps daily ones for months must not lose them by trying it out."""

    async def main() -> None:
        world, told = World(1), list[Record | str]()
        for region in world.regions.values():
            await region.move()
        for again in (False, True, False):
            await world.taking(world.shelf(), again).run()
            await asyncio.sleep(2 * 86_400)
        work = _follow(world, told)
        await asyncio.sleep(60)
        work.cancel()
        assert [record.number for record in await world.shelf().records()] == [1, 3, 4]

    run_sim(main())


@pytest.mark.slow
def test_a_follower_copies_anew_what_somebody_has_deleted() -> None:
    """Each backup builds on the one before it, so none of them could be restored any more."""

    async def main() -> None:
        world, told = World(2), list[Record | str]()
        for region in world.regions.values():
            await region.move()
            region.write()
        work = _follow(world, told, every_ms=60_000)
        await asyncio.sleep(90)
        del world.backups.objects[next(key for key in world.backups.objects if key.startswith(FILES))]
        await asyncio.sleep(1_500)
        work.cancel()
        lines = [line for line in told if isinstance(line, str)]
        assert lines == ["the newest backup lacks 1 of its files in backups: the next copies them anew"]
        contents = await world.shelf().contents(await world.shelf().record())
        assert all(world.rows(contents, region) for region in world.regions)
        assert sum(isinstance(record, Record) and record.summed for record in told) == 2  # only these read everything

    run_sim(main())
