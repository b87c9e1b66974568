"""The log behind a backup, copied while datanodes write it: what comes back is what they acknowledged."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.ids import Lane, region_id
from groundwork.core.manifest import Manifest
from groundwork.core.orders import OrderKind
from groundwork.objects.manifests import newest_manifest
from metactl.backups import KeptLogs, LanesHere
from metasrv_backup.archive import Archive, Placement
from metasrv_backup.core.documents import Record
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PatientStore
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import Traffic
from tests.integration.engine.cluster import TABLE, Node, R, order
from tests.sim.objects import Bucket, Faults, SimObjectStore
from tests.sim.workers import InlineWorkers
from tests.ssts import read_sst

S = region_id(TABLE, 1)


class Routes:
    """What a copy of the log asks metasrv: who owns what."""

    def __init__(self, epochs: dict[int, int]) -> None:
        self.epochs, self.version = epochs, 1

    def owners(self) -> dict[int, int]:
        """By region, the epoch."""
        return dict(self.epochs)

    def versions(self) -> dict[int, int]:
        """The table is there while it has regions."""
        return {TABLE: self.version} if self.epochs else {}

    def routes_age_ms(self) -> float:
        """They are current."""
        return 0.0


class Kept:
    """A backup of two regions of one datanode, and its log behind that."""

    def __init__(self, node: Node, place: Bucket) -> None:
        self.node, self.place = node, place
        store = SimObjectStore(place, Faults(), seed=9)
        self.shelf = Shelf(PatientStore(store, node.clock, lambda _: None), "kept")
        lanes = LanesHere(node.store, node.clock, InlineWorkers())
        source, traffic = PatientStore(node.store, node.clock, lambda _: None), Traffic(node.clock)
        self.routes = Routes({R: 5, S: 5})
        self.archive = Archive(self.routes, source, lanes, self.shelf, traffic, node.clock)
        self.manifests: list[Manifest] = []
        self.record = Record(0, "c", "x", 0, 0, 0, 0, 0, 0, 0, 0, 0)

    async def take(self) -> None:
        """What its datanode says first, and then the manifests of all that it flushed."""
        ends = {Lane.parse(region.lane): region.lane_end for region in self.node.engine.regions()}
        await self.node.engine.flush([R])  # S is settled: nobody has written to it since its last flush
        found = [await newest_manifest(self.node.store, region) for region in (R, S)]
        self.manifests = [manifest for manifest in found if manifest is not None]
        self.record = replace(self.record, number=self.record.number + 1, log=tuple(ends.items()))
        self.go_on_from(self.record)

    def go_on_from(self, record: Record) -> None:
        """That backup is finished, and knows the routes as they are now."""
        self.archive.go_on_from(record, Placement.of(self.routes))

    async def rows(self, to_ms: int | None = None, lacks: str = "") -> dict[int, list[float]]:
        """What each region has of the log behind that backup, and why there is no more."""
        logs = KeptLogs(KeptLog(self.shelf, to_ms), InlineWorkers())
        found = dict[int, list[float]]()
        async for region in logs.flushed(await logs.behind(self.record, self.manifests)):
            assert bool(region.lacks) is bool(lacks) and lacks in region.lacks
            tables = [read_sst(body, region.manifest.schema, ["value"]) for body in region.bodies.values()]
            found[region.manifest.region] = [value for one in tables for value in one.column("value").to_pylist()]
        return found


async def _kept(bucket: Bucket) -> Kept:
    """R has one row that is in no file when the backup begins; S has had none since its last flush."""
    node = await Node(bucket, "a", 1).start()
    for region in (R, S):
        await node.open(5, region)
        await node.put(5, [("h", 1, 1.0)], region)
    await node.engine.flush([S])
    await node.put(5, [("h", 2, 2.0)], R)
    kept = Kept(node, Bucket())
    await kept.take()
    return kept


async def test_what_came_behind_a_backup_comes_back(bucket: Bucket) -> None:
    """All of it, of regions that were flushed for the backup and of those that were not, and nothing twice."""
    kept = await _kept(bucket)
    await kept.archive.copy()
    await kept.node.put(5, [("h", 3, 3.0)], R)
    await kept.node.put(5, [("h", 4, 4.0)], S)
    await kept.archive.copy()
    moment_ms = kept.node.clock.wall_ms()
    await kept.node.clock.sleep(1_000)
    await kept.node.put(5, [("h", 5, 5.0)], S)
    await kept.archive.copy()
    await kept.node.put(5, [("h", 6, 6.0)], S)  # nobody copies it any more
    await kept.node.kill()
    assert await kept.rows() == {R: [3.0], S: [4.0, 5.0]}
    assert await kept.rows(to_ms=moment_ms) == {R: [3.0], S: [4.0]}


async def test_a_moment_is_the_writers(bucket: Bucket) -> None:
    """Each region returns to its last write at or before it. Where a clock was set back that is the beginning, too."""
    kept = await _kept(bucket)
    for value, wall_ms in ((3.0, 10_000), (4.0, 20_000), (5.0, 15_000), (6.0, 30_000)):
        kept.node.clock.set_wall(wall_ms - int(kept.node.clock.now_ms()))
        await kept.node.put(5, [("h", int(value), value)], S)
        if value != 4.0:  # 4.0 and 5.0 are copied together
            await kept.archive.copy()
    await kept.node.kill()
    for to_ms, expected in (
        (9_000, []), (10_500, [3.0]), (14_000, [3.0]), (16_000, [3.0, 4.0, 5.0]), (21_000, [3.0, 4.0, 5.0]),
        (31_000, [3.0, 4.0, 5.0, 6.0]),
    ):  # fmt: skip
        assert await kept.rows(to_ms) == {R: [], S: expected}, to_ms
        newest_ms = await KeptLog(kept.shelf, to_ms).newest_ms(kept.record)
        assert newest_ms <= to_ms and bool(newest_ms) is bool(expected)


async def test_a_moment_just_before_a_backup_comes_back(bucket: Bucket) -> None:
    """What came between the last copy of the log and the next backup is in the log, too, and not only in its files."""
    kept = await _kept(bucket)
    await kept.archive.copy()
    first = kept.record, kept.manifests
    await kept.node.put(5, [("h", 3, 3.0)], S)
    moment_ms = kept.node.clock.wall_ms()
    await kept.node.clock.sleep(10)
    await kept.node.put(5, [("h", 4, 4.0)], S)
    await kept.take()
    await kept.archive.copy()
    kept.record, kept.manifests = first
    assert (await kept.rows(moment_ms))[S] == [3.0]
    await kept.node.kill()


async def test_a_copy_that_was_altered_is_told(bucket: Bucket) -> None:
    """What comes before it is there, and whoever brings it back learns that there was more."""
    kept = await _kept(bucket)
    for value in (3.0, 4.0, 5.0):
        await kept.node.put(5, [("h", int(value), value)], S)
        await kept.archive.copy()
    await kept.node.kill()
    altered = sorted(key for key in kept.place.objects if key.startswith("log/"))[-2]
    kept.place.objects[altered] = kept.place.objects[altered][:-9] + b"\xff" * 9
    assert (await kept.rows(lacks="is gone from the backups, or was altered"))[S] == [3.0]
    del kept.place.objects[altered]
    assert (await kept.rows(lacks="is gone from the backups, or was altered"))[S] == [3.0]


async def test_a_moment_within_a_gap_is_told(bucket: Bucket) -> None:
    """P1: all that was copied behind the gap is later than the moment. One well before the gap lacks nothing."""
    kept, moments = await _kept(bucket), list[int]()
    for value in (3.0, 4.0, 5.0, 6.0):
        await kept.node.put(5, [("h", int(value), value)], S)
        await kept.archive.copy()
        moments.append(kept.node.clock.wall_ms())
        await kept.node.clock.sleep(10)
    await kept.node.kill()
    del kept.place.objects[sorted(key for key in kept.place.objects if key.startswith("log/"))[-2]]
    assert (await kept.rows(moments[0]))[S] == [3.0]
    assert (await kept.rows(moments[2], lacks="is gone from the backups"))[S] == [3.0, 4.0]


@pytest.mark.parametrize("fits", [False, True])
async def test_a_log_that_is_pruned_during_a_restore_is_told(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, fits: bool
) -> None:
    """P1: the plan named a moment behind the backup, and the log is read only when all files are copied.

    What was read before, and fits into memory, is not read again.
    """
    monkeypatch.setattr("metasrv_backup.kept_log.READ_BYTES_MAX", 1 << 20 if fits else 0)
    kept = await _kept(bucket)
    await kept.node.put(5, [("h", 3, 3.0)], S)
    await kept.archive.copy()
    await kept.node.kill()
    log = KeptLog(kept.shelf, kept.node.clock.wall_ms())
    assert await log.newest_ms(kept.record)
    kept.place.objects.clear()
    logs = KeptLogs(log, InlineWorkers())
    lacks = {
        one.manifest.region: one.lacks async for one in logs.flushed(await logs.behind(kept.record, kept.manifests))
    }
    assert not lacks[S] if fits else "is gone from the backups" in lacks[S]


async def test_a_region_that_moved_comes_back_to_its_end(bucket: Bucket) -> None:
    """Its log goes on elsewhere: behind a hand-over, a loss, and where it moved again before anybody looked."""
    kept = await _kept(bucket)
    a, clock = kept.node, kept.node.clock
    b, c = await Node(bucket, "b", 2).start(), await Node(bucket, "c", 3).start()
    moments = list[int]()

    async def put(node: Node, epoch: int, value: float) -> None:
        await node.put(epoch, [("h", int(value), value)], R)
        moments.append(clock.wall_ms())
        await clock.sleep(1_000)

    await put(a, 5, 3.0)
    await b.open(6, R, ends=[(a.lane, 5, a.info(R).lane_end)])
    await put(b, 6, 4.0)
    kept.routes.epochs[R] = 6
    await kept.archive.copy()
    await put(b, 6, 5.0)
    await b.kill()
    await kept.archive.copy()
    await c.open(7, R, over=[b.lane])
    await put(c, 7, 6.0)
    await a.open(8, R, ends=[(c.lane, 7, c.info(R).lane_end)])
    await put(a, 8, 7.0)
    kept.routes.epochs[R] = 8
    await kept.archive.copy()
    assert (await kept.rows())[R] == [3.0, 4.0, 5.0, 6.0, 7.0]
    for count, moment_ms in enumerate(moments, 1):
        assert (await kept.rows(moment_ms))[R] == [3.0, 4.0, 5.0, 6.0, 7.0][:count]
    await a.kill()
    await c.kill()


async def test_a_region_that_came_back_has_no_hole(bucket: Bucket) -> None:
    """It was elsewhere in between, and nobody noted where: it ends where it left."""
    kept = await _kept(bucket)
    node = kept.node
    await node.put(5, [("h", 3, 3.0)], R)
    other = await Node(bucket, "b", 2).start()
    end = node.info(R).lane_end
    await node.open(5, S)
    await other.open(6, R, ends=[(node.lane, 5, end)])
    await other.put(6, [("h", 4, 4.0)], R)
    await node.open(7, R, ends=[(other.lane, 6, other.info(R).lane_end)])
    await node.put(7, [("h", 5, 5.0)], R)
    await kept.archive.copy()
    assert (await kept.rows())[R] == [3.0]
    await other.kill()
    await node.kill()


async def test_what_is_copied_after_the_plan_stays_away(bucket: Bucket) -> None:
    """It may be the very deletion that the plan was still without."""
    kept = await _kept(bucket)
    log = KeptLog(kept.shelf)
    planned = []
    for value in (3.0, 4.0):
        await kept.node.put(5, [("h", int(value), value)], S)
        await kept.archive.copy()
        planned.append([chunk.position async for chunk in log.read(*kept.record.log[0], None)])
    await kept.node.kill()
    assert planned[0] == planned[1] != []


@pytest.mark.parametrize("then", ["flushed", "dropped"])
async def test_a_move_is_found_in_older_manifests(bucket: Bucket, then: str) -> None:
    """P1: before anybody looked, the new owner wrote manifests that name the former one no more."""
    kept = await _kept(bucket)
    a, b = kept.node, await Node(bucket, "b", 2).start()
    await a.put(5, [("h", 3, 3.0)], R)
    await b.open(6, R, ends=[(a.lane, 5, a.info(R).lane_end)])
    kept.routes.epochs[R] = 6
    for value in (4.0, 5.0):
        await b.put(6, [("h", int(value), value)], R)
        if then == "flushed":
            await b.engine.flush([R])
    if then == "dropped":
        b.tell(order(OrderKind.DROP, 7))
        while (newest := await newest_manifest(b.store, R)) and not newest.tombstone:
            await b.clock.sleep(1)
        kept.routes.epochs.clear()
    await kept.archive.copy()
    assert (await kept.rows())[R] == [3.0, 4.0, 5.0]
    await a.kill()
    await b.kill()


async def test_a_plan_between_a_move_and_its_copy_lacks_nothing(bucket: Bucket) -> None:
    """It knows where the region left its lane, and that lane is copied so far only a moment later."""
    kept = await _kept(bucket)
    a, b = kept.node, await Node(bucket, "b", 2).start()
    await a.put(5, [("h", 3, 3.0)], R)
    await b.open(6, R, ends=[(a.lane, 5, a.info(R).lane_end)])
    kept.routes.epochs[R] = 6
    await kept.archive._note_moves()
    log = KeptLog(kept.shelf)
    await log.newest_ms(kept.record)
    await kept.archive.copy()
    logs = KeptLogs(log, InlineWorkers())
    found = {one.manifest.region: one async for one in logs.flushed(await logs.behind(kept.record, kept.manifests))}
    assert found[R].bodies and not found[R].lacks
    await a.kill()
    await b.kill()


@pytest.mark.parametrize("copied_before", [False, True])
async def test_p1_a_deleted_object_is_not_taken_for_the_end(bucket: Bucket, copied_before: bool) -> None:
    """P1: the copy stood still in front of it, and said all the while that everything was copied."""
    kept = await _kept(bucket)
    await kept.node.put(5, [("h", 3, 3.0)], S)
    if copied_before:
        await kept.archive.copy()
    copied_ms, position = kept.archive.copied_ms, kept.node.info(S).lane_end
    for value in (4.0, 5.0):
        await kept.node.put(5, [("h", int(value), value)], S)
    del bucket.objects[f"lanes/{kept.node.lane}/{position:020d}"]
    await asyncio.sleep(1)
    await kept.archive.copy()
    assert kept.archive.copied_ms == copied_ms
    assert f"position {position} " in str(kept.archive.ended[kept.node.lane])
    assert (await kept.rows())[S] == [3.0]
    await kept.node.engine.flush([S])
    await kept.take()
    await kept.node.put(5, [("h", 6, 6.0)], S)
    await kept.archive.copy()
    assert kept.archive.copied_ms > copied_ms
    assert (await kept.rows())[S] == [6.0]
    await kept.node.kill()


async def test_a_put_that_was_overtaken_is_waited_for(bucket: Bucket) -> None:
    """Large puts are under way side by side, so a gap alone does not say that something was deleted."""
    kept = await _kept(bucket)
    lane, position, lands = kept.node.lane, kept.node.info(S).lane_end, asyncio.Event()

    async def gate(operation: str, key: str, when: str) -> None:
        if (operation, key, when) == ("create", f"lanes/{lane}/{position:020d}", "before"):
            await lands.wait()

    kept.node.store.gate = gate
    puts = []
    for value, size in ((3.0, 1), (4.0, 512 << 10)):
        puts.append(asyncio.create_task(kept.node.put(5, [("h" * size, int(value), value)], S)))
        await asyncio.sleep(0.1)
    assert f"lanes/{lane}/{position + 1:020d}" in bucket.objects and not puts[0].done()
    await kept.archive.copy()
    assert kept.archive.copied_ms and not kept.archive.ended
    lands.set()
    await asyncio.gather(*puts)
    await kept.archive.copy()
    assert (await kept.rows())[S] == [3.0, 4.0]
    await kept.node.kill()
