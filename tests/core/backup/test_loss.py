"""Up to which moment everything comes back, as a proof and the plan of a restore say it."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput, StoreRefused
from groundwork.core.ids import Lane
from groundwork.lanes.format import NONCE_BYTES, ObjectKind, encode_object
from metactl.commands.restore import _as_of, _chosen
from metasrv_backup.core.behind import LOG
from metasrv_backup.core.documents import Clocks, Record, encode, record_key
from metasrv_backup.kept_log import all_kept_ms
from metasrv_backup.pruning import prune
from tests.core.backup.test_following import _follow
from tests.core.backup.world import World
from tests.sim.clock import run_sim
from tests.sim.workers import InlineWorkers

BUSY, OTHER = Lane("dn-1", 1, 0), Lane("dn-2", 2, 0)
HOUR_MS = 3_600_000
LATE_MS = 7_000  # a round of copying, and the time between two notes


class Lanes(World):
    """Two datanodes, whose lanes are in the object store."""

    def __init__(self) -> None:
        super().__init__(1, regions=1)
        self.workers, self.ends = InlineWorkers(), {BUSY: 1, OTHER: 1}
        self.told = list[Record | str]()

    async def start(self) -> "Lanes":
        """One region is in each lane."""
        first, second = self.regions.values()
        for region in (first, second, second):
            await region.move()
        return self

    async def follow(self, every_ms: int = HOUR_MS) -> "asyncio.Task[None]":
        """A follower, which has done its first backup."""
        work = _follow(self, self.told, every_ms=every_ms)
        await asyncio.sleep(10)
        return work

    async def append(self, lane: Lane, damaged: bool = False) -> None:
        """One commit, and then ten seconds pass."""
        at, self.ends[lane] = self.ends[lane], self.ends[lane] + 1
        body = encode_object(ObjectKind.DATA, lane, at, bytes(NONCE_BYTES), [b"row"], self.clock.wall_ms())
        await self.store.create(f"lanes/{lane}/{at:020d}", body[:-1] + b"!" if damaged else body)
        await asyncio.sleep(10)

    async def planned_ms(self, to_ms: int | None = None) -> int:
        """The moment that the plan of a restore names."""
        return (await _chosen(self, self.shelf(), None, to_ms))[1]

    async def lost_ms(self) -> int:
        """How long ago that is."""
        return self.clock.wall_ms() - await self.planned_ms()

    def notes(self) -> list[str]:
        """The keys of what followers have noted."""
        return [key for key in self.backups.objects if key.startswith("copied/")]


def test_p1_a_busy_lane_does_not_hide_one_that_is_not_copied() -> None:
    """P1: the plan named the newest write that was copied of any lane."""

    async def main() -> None:
        world = await Lanes().start()
        await world.follow()
        await world.append(OTHER)
        damaged_ms = world.clock.wall_ms()
        await world.append(OTHER, damaged=True)
        await world.append(OTHER)
        await world.append(BUSY)
        for to_ms in (None, world.clock.wall_ms()):
            assert damaged_ms - LATE_MS <= await world.planned_ms(to_ms) <= damaged_ms + 20  # the put takes that long

    run_sim(main())


def test_an_idle_cluster_loses_nothing_while_it_is_followed() -> None:
    """One object says so. It says no more than the follower knew when it ended."""

    async def main() -> None:
        world = await Lanes().start()
        work = await world.follow()
        await asyncio.sleep(100)
        assert await world.lost_ms() <= LATE_MS
        work.cancel()
        assert 1 <= len(world.notes()) <= 2  # it may have ended between a put and a deletion
        await asyncio.sleep(100)
        assert await world.lost_ms() >= 100_000

    run_sim(main())


def test_without_a_note_only_the_backup_is_sure() -> None:
    """As in a place that release 0.5 wrote, or where the note is damaged. The log comes back, and the plan says so."""

    async def main() -> None:
        world = await Lanes().start()
        work = await world.follow()
        await world.append(BUSY)
        work.cancel()
        world.backups.objects |= dict.fromkeys(world.notes(), b"altered")
        for _ in range(2):
            record, as_of_ms, newest_ms, logs, _ = await _chosen(world, world.shelf(), None, None)
            assert as_of_ms == record.began_ms < newest_ms and logs is not None
            assert "with some later rows up to" in _as_of(record, as_of_ms, newest_ms, None)
            for key in world.notes():
                del world.backups.objects[key]

    run_sim(main())


def test_p1_a_note_does_not_count_where_its_log_is_gone() -> None:
    """P1: release 0.5 prunes the log and leaves the notes."""

    async def main() -> None:
        world = await Lanes().start()
        await world.follow()
        await world.append(BUSY)
        assert await world.lost_ms() <= LATE_MS
        await world.shelf().store.delete(await world.shelf().keys(LOG))
        assert await world.planned_ms() == (await world.shelf().record()).began_ms

    run_sim(main())


def test_a_note_counts_for_other_backups_of_the_same_tables_and_owners() -> None:
    """Those that somebody else took, and older ones. One that lacks a column has only the note of its own time."""

    async def main() -> None:
        world = await Lanes().start()
        await world.follow()
        await world.take()
        await world.append(BUSY)
        assert await world.lost_ms() <= LATE_MS
        before_ms = world.clock.wall_ms()
        await asyncio.sleep(10)
        await world.take()
        await asyncio.sleep(10)
        altered_ms = world.clock.wall_ms()
        world.widen()
        next(iter(world.regions.values())).write()
        world.faults.latency_ms = (5_000.0, 5_000.0)  # so the next backup is slow
        await asyncio.sleep(3)
        between_ms = world.clock.wall_ms()
        world.faults.latency_ms = (0.0, 20.0)
        await asyncio.sleep(30)
        assert await world.planned_ms(before_ms) == before_ms
        assert altered_ms - LATE_MS <= await world.planned_ms(between_ms) <= altered_ms
        assert await world.lost_ms() <= LATE_MS

    run_sim(main())


def test_p1_nothing_is_noted_beyond_what_the_routes_are_known_for() -> None:
    """P1: a follower that does not hear metasrv knows of no new table, and of no move."""

    async def main() -> None:
        world = await Lanes().start()
        await world.follow()
        world.cut_off_ms = world.clock.now_ms()
        await asyncio.sleep(60)
        assert await world.lost_ms() >= 60_000

    run_sim(main())


def test_p1_nothing_is_noted_while_a_region_has_been_opening_since_before_the_backup() -> None:
    """P1: it takes writes before it counts as serving, in a lane that nobody may know."""

    async def main() -> None:
        world = await Lanes().start()
        opening = next(iter(world.regions.values()))
        opening.epoch, opening.reached = 0, False
        await world.follow()
        assert world.told and not world.notes()

    run_sim(main())


def test_p1_a_clock_that_is_ahead_promises_nothing() -> None:
    """P1: a note counts by the clocks of the datanodes where all were behind, and not before its time has come."""

    async def main() -> None:
        world = await Lanes().start()
        world.clocks = Clocks(-61_000, -60_000)
        await world.follow()
        await asyncio.sleep(100)
        assert 60_000 <= await world.lost_ms() <= 60_000 + LATE_MS
        world.clock.set_wall(world.clock.wall_ms() - int(world.clock.now_ms()) - 80_000)
        assert await world.planned_ms() == (await world.shelf().record()).began_ms

    run_sim(main())


def test_one_of_two_followers_is_enough() -> None:
    """Each has one note. That of the one which ended is in nobody's way, and goes with the log of its time."""

    async def main() -> None:
        world = await Lanes().start()
        first, second = await world.follow(), await world.follow()
        second.cancel()
        await asyncio.sleep(30)
        assert await world.lost_ms() <= LATE_MS
        first.cancel()
        assert 2 <= len(world.notes()) <= 4
        for _ in range(2):
            await asyncio.sleep(2 * 3600)
            await world.take()
        await prune(world.shelf(), (), world.clock.wall_ms())
        assert not world.notes()

    run_sim(main())


def test_a_note_that_is_refused_ends_nothing() -> None:
    """It is said once, and the log is copied all the same."""

    async def main() -> None:
        async def refuse(operation: str, key: str, when: str) -> None:
            if operation == "create" and key.startswith("copied/"):
                raise StoreRefused("access denied")

        world = await Lanes().start()
        work = _follow(world, world.told, refuse)
        await asyncio.sleep(20)
        await world.append(BUSY)
        assert not work.done() and await world.shelf().keys(LOG)
        assert ["access denied" in line for line in world.told if isinstance(line, str)] == [True]

    run_sim(main())


def test_p1_a_proof_counts_from_the_last_backup_that_lacks_nothing() -> None:
    """P1: the one that is proven may be whole, while the newest has only the beginning of a region."""

    async def main() -> None:
        world = await Lanes().start()
        whole = await world.take()
        await asyncio.sleep(60)
        newest = await world.take()
        assert await all_kept_ms(world.shelf(), world.clock) == newest.began_ms
        world.backups.objects[record_key(newest.number)] = encode(replace(newest, incomplete=1))
        assert await all_kept_ms(world.shelf(), world.clock) == whole.began_ms

    run_sim(main())


def test_a_follower_says_once_why_the_log_is_not_copied() -> None:
    """The error names another key each time, and it was printed every second."""

    async def refuse(operation: str, key: str, _: str) -> None:
        if operation == "create" and key.startswith(LOG):
            raise StoreRefused(f"create {key}: 403 AccessDenied")

    async def main() -> None:
        world = await Lanes().start()
        work = _follow(world, world.told, refuse, every_ms=HOUR_MS)
        await asyncio.sleep(10)
        await world.append(BUSY)
        work.cancel()
        assert len([line for line in world.told if "403 AccessDenied" in str(line)]) == 1

    run_sim(main())


def test_p1_the_log_comes_back_behind_an_older_backup() -> None:
    """P1: where the last record was damaged, the advice threw away all that the log had since the one before."""

    async def main() -> None:
        world = await Lanes().start()
        work = await world.follow(every_ms=300_000)
        await world.append(BUSY)
        await asyncio.sleep(300)
        await world.append(BUSY)
        work.cancel()
        now_ms, last = world.clock.wall_ms(), (await world.shelf().record()).number
        world.backups.objects[record_key(last)] = b""
        record, as_of_ms, _, logs, _ = await _chosen(world, world.shelf(), last - 1, now_ms)
        assert (record.number, logs is not None) == (last - 1, True)
        assert now_ms - as_of_ms < 10_000
        with pytest.raises(BadInput, match=f"backup {last - 1} was complete only at"):
            await _chosen(world, world.shelf(), last - 1, record.complete_ms - 1)

    run_sim(main())


def test_metasrv_hears_of_the_log_after_a_clock_was_set_back(monkeypatch: pytest.MonkeyPatch) -> None:
    """It heard nothing for as long as the clock had been ahead, and the alert said that the log was not copied."""

    async def main() -> None:
        world, noted = await Lanes().start(), list[int]()

        async def note_log(_: object, copied_ms: int) -> None:
            noted.append(copied_ms)

        monkeypatch.setattr(world, "note_log", note_log)
        work, right_ms = await world.follow(), world.clock.wall_ms()
        world.clock.set_wall(right_ms + 24 * HOUR_MS)
        await asyncio.sleep(20)
        world.clock.set_wall(right_ms)
        await asyncio.sleep(20)
        assert 0 <= world.clock.wall_ms() - noted[-1] < 10_000
        work.cancel()

    run_sim(main())
