"""The cluster loses rows whose log a follower has copied: the next backups keep them."""

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager

import pytest
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import StoreRefused, StoreUnavailable, Unknown
from groundwork.core.manifest import sst_folder
from groundwork.core.orders import OrderKind
from groundwork.objects.manifests import newest_manifest
from metactl.backups import KeptLogs, LanesHere, StoreLogs
from metasrv_backup.archive import Archive, Placement
from metasrv_backup.core.documents import MOVES, Record
from metasrv_backup.core.ports import Held
from metasrv_backup.core.returning import returns
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PatientStore
from metasrv_backup.pruning import prune
from metasrv_backup.restoring import Restoring
from metasrv_backup.taking import Taking
from metasrv_backup.traffic import Traffic
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import CLUSTER, World
from tests.integration.engine.cluster import TABLE, Node, R, order
from tests.sim.objects import Bucket
from tests.sim.workers import InlineWorkers
from tests.ssts import read_sst


class Followed(Target):
    """The Cluster port on one region of a real datanode, and the steps of its follower."""

    def __init__(self, node: Node, live: Bucket) -> None:
        super().__init__(World(1))
        self.node, self.live, self.nodes = node, live, [node]
        self.epoch = self.routed = 5
        self.reached, self.loses_files = True, False
        self.shelf, self.clock, self.workers = self.world.shelf(), node.clock, InlineWorkers()
        self.source = PatientStore(node.store, self.clock, print)
        self.lanes, self.traffic = LanesHere(node.store, self.clock, self.workers), Traffic(self.clock)
        self.archive = Archive(self, self.source, self.lanes, self.shelf, self.traffic, self.clock)

    def owners(self) -> dict[int, int]:
        """As the routes have it."""
        return {R: self.routed}

    async def held(self, region_ids: Collection[int]) -> Held:
        """Where its lane ends."""
        return Held({}, {self.node.lane: self.node.info().lane_end} if self.reached else {}, {})

    async def flush(self, region_id: int) -> int | None:
        """The store may lose the file before it is copied."""
        if not self.reached:
            raise Unknown("nobody answers")
        await self.node.engine.flush([R])
        if self.loses_files:
            await self.source.delete(await self.source.list(sst_folder(R)))
        return self.epoch

    async def write(self, *values: int) -> None:
        """Each is copied at once."""
        for value in values:
            await self.node.put(self.epoch, [("h", value, float(value))])
            await self.archive.copy()

    async def move(self) -> None:
        """To a new datanode. The routes do not know it yet."""
        self.nodes.append(to := await Node(self.live, "b", 2).start())
        await to.open(self.epoch + 1, R, ends=[(self.node.lane, self.epoch, self.node.info().lane_end)])
        self.node, self.epoch = to, self.epoch + 1

    def taking(self) -> Taking:
        """One backup."""
        logs, kept = StoreLogs(self.lanes, self.workers), KeptLogs(KeptLog(self.shelf), self.workers)
        return Taking(
            self, CLUSTER, self.source, logs, kept, self.shelf, self.traffic, self.clock, self.workers, lambda _: None
        )

    async def take(self) -> Record:
        """One round."""
        record = await self.taking().run()
        self.archive.go_on_from(record, Placement.of(self))
        return record

    async def hours_pass(self) -> None:
        """Only the last backup stays, and none of the log."""
        await asyncio.sleep(7_200)
        record = await self.take()
        assert record.incomplete and not record.copied_files
        await prune(self.shelf, (await self.shelf.records())[:-1], self.clock.wall_ms())
        assert not await self.shelf.keys("log/")

    async def restored(self) -> list[float]:
        """What `metactl restore` brings back."""
        record, to, log = await self.shelf.record(), Target(self.world), KeptLogs(KeptLog(self.shelf), self.workers)
        restoring = Restoring(to, to.store, self.shelf, record, log, self.traffic, self.workers, lambda _: None)
        await restoring.run(returns(await self.shelf.contents(record)), ())
        manifest = await newest_manifest(to.store, to.tables[1].region_ids[0])
        assert manifest is not None
        files = [read_sst(to.bucket.objects[sst.key], manifest.schema, ["value"]) for sst in manifest.ssts]
        return sorted(value for file in files for value in file.column("value").to_pylist())


@asynccontextmanager
async def _followed(bucket: Bucket, first: Collection[int] = (1,)) -> AsyncIterator[Followed]:
    """Row 1 is in a backup, and rows 2 and 3 are in the copied log. From now on the store loses each file."""
    node = await Node(bucket, "a", 1).start()
    await node.open(5)
    one, manifest = Followed(node, bucket), await newest_manifest(node.store, R)
    assert manifest is not None
    one.tables[TABLE] = manifest.table
    await one.write(*first)
    await one.take()
    await one.write(2, 3)
    one.loses_files = True
    yield one
    for node in one.nodes:
        await node.kill()


async def test_p1_the_rows_of_a_lost_file_outlast_the_log(bucket: Bucket) -> None:
    """P1: so do those that come later, also after a move. None is there twice."""
    async with _followed(bucket) as one:
        assert (await one.take()).incomplete
        await one.write(4)
        assert await one.restored() == [1, 2, 3, 4]
        await one.move()
        one.routed = one.epoch
        await one.write(5)
        await one.take()
        await one.node.kill()
        one.reached = False
        await one.hours_pass()
        assert await one.restored() == [1, 2, 3, 4, 5]


async def test_p1_the_rows_of_a_damaged_log_outlast_its_copy(bucket: Bucket) -> None:
    """P1: the datanode is lost, and the store has less than the follower had copied."""
    async with _followed(bucket) as one:
        key = f"lanes/{one.node.lane}/{one.node.info().lane_end - 1:020d}"
        await one.write(4)
        await one.node.kill()
        one.reached, bucket.objects[key] = False, bucket.objects[key][:-9] + b"\xff" * 9
        await one.take()
        await one.hours_pass()
        assert await one.restored() == [1, 2, 3, 4]


async def test_a_store_that_has_more_than_the_copy_counts(bucket: Bucket) -> None:
    """The follower was behind when the log was damaged."""
    async with _followed(bucket) as one:
        for value in (4, 5):
            await one.node.put(5, [("h", value, float(value))])
        key = f"lanes/{one.node.lane}/{one.node.info().lane_end - 1:020d}"
        one.reached, bucket.objects[key] = False, bucket.objects[key][:-9] + b"\xff" * 9
        assert (await one.take()).incomplete
        assert await one.restored() == [1, 2, 3, 4]


async def test_a_row_that_is_copied_late_leaves_no_hole(bucket: Bucket) -> None:
    """It is in front of where the log goes on for the whole regions of that backup."""
    async with _followed(bucket) as one:
        await one.node.put(5, [("h", 4, 4.0)])
        await one.take()
        await one.write(5)
        assert await one.restored() == [1, 2, 3, 4, 5]
        assert (await one.take()).rows == 5


async def test_nothing_is_taken_from_behind_a_gap(bucket: Bucket) -> None:
    """Not by later backups either, and not from the lane that the region moved to."""
    async with _followed(bucket) as one:
        await one.shelf.store.delete((await one.shelf.keys("log/"))[-1:])
        await one.move()
        one.routed = one.epoch
        for value in (4, 5):
            await one.write(value)
            await one.take()
            assert await one.restored() == [1, 2]


async def test_rows_of_an_unknown_epoch_are_not_passed_over(bucket: Bucket) -> None:
    """The region was to move and stayed. The follower hears of that only after a backup."""
    async with _followed(bucket) as one:
        await one.take()
        one.node.tell(order(OrderKind.STOP, 5, attempt=6))
        await one.node.until(lambda: one.node.state() == "stopped")
        one.epoch = 7
        one.node.tell(order(OrderKind.RESUME, 7))
        await one.write(4)
        await one.take()
        one.routed = 7
        await one.write(5)
        await one.take()
        assert await one.restored() == [1, 2, 3, 4, 5]


async def test_a_damaged_note_of_moves_stops_no_backup(bucket: Bucket) -> None:
    """The rows are taken once it is deleted."""
    async with _followed(bucket) as one:
        await one.shelf.store.put(f"{MOVES}1-ab", b"nonsense")
        assert (await one.take()).rows == 1
        await one.shelf.store.delete([f"{MOVES}1-ab"])
        assert (await one.take()).rows == 3


@pytest.mark.parametrize(
    "error", [None, StoreUnavailable, StoreRefused], ids=["newer format", "bad sector", "no right"]
)
async def test_a_piece_that_cannot_be_read_stops_no_backup(bucket: Bucket, error: type[Exception] | None) -> None:
    """The backups say so. The rows are taken once it can be read."""
    async with _followed(bucket) as one:
        backups, key = one.world.backups, (await one.shelf.keys("log/"))[0]
        whole = backups.objects[key]

        def fail(asked: str) -> None:
            if error is not None and asked == key:
                raise error(key)

        newer = bytearray(whole[:3] + b"\xff" + whole[4:])
        newer[56:60] = crc32(newer[:56] + newer[64:]).to_bytes(4, "little")
        backups.on_get, backups.objects[key] = fail, bytes(newer)
        for _ in range(2):
            [kept] = (await one.shelf.contents(await one.take())).regions
            assert kept.lacks.count("the copied log cannot be read") == 1
        backups.on_get, backups.objects[key] = None, whole
        [kept] = (await one.shelf.contents(await one.take())).regions
        assert "cannot be read" not in kept.lacks
        assert await one.restored() == [1, 2, 3]


@pytest.mark.parametrize("copied", [True, False], ids=["in the copy", "in the store"])
async def test_a_deletion_counts_though_no_file_has_it(bucket: Bucket, copied: bool) -> None:
    """The first file of a region has no deletions. The beginning that ends with one is the longer all the same."""
    async with _followed(bucket, first=()) as one:
        await one.node.put(5, [("h", 3, None)], deletes=True)
        await (one.archive.copy() if copied else one.node.put(5, [("h", 4, 4.0)]))
        key = f"lanes/{one.node.lane}/{one.node.info().lane_end - 1:020d}"
        one.reached, bucket.objects[key] = False, bucket.objects[key][:-9] + b"\xff" * 9
        assert (await one.take()).incomplete
        assert await one.restored() == [2]


async def test_the_files_of_a_region_have_a_limit(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing merges them. A restore still replays the log that is there."""
    monkeypatch.setattr("metasrv_backup.rescuing.FILES_MAX", 1)
    async with _followed(bucket) as one:
        await one.take()
        await one.write(4)
        assert (await one.take()).rows == 3
        assert await one.restored() == [1, 2, 3, 4]
