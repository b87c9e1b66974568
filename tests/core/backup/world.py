"""A cluster in one process whose regions are written, flushed, merged, cleaned up and moved while backups are taken.

A row is the number of its write, so what a region has must be 1, 2, 3 and so on without a hole. Manifests follow each
other by the rules of groundwork/core/manifest.py, as on a datanode.
"""

import asyncio
import random
from collections.abc import AsyncGenerator, Collection, Iterable, Sequence

from msgspec.structs import replace

from groundwork.core.database import Database, View
from groundwork.core.errors import Unknown
from groundwork.core.ids import Lane, region_id, table_of
from groundwork.core.manifest import (
    Claim,
    Manifest,
    Sst,
    claim,
    compacted,
    drop,
    encode_manifest,
    flushed,
    in_order,
    manifest_folder,
    manifest_key,
    sst_key,
)
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.runtime.outcomes import outcome_of
from metactl.backups import KeptLogs
from metasrv_backup.core.documents import Clocks, Contents, File, Record, Sum
from metasrv_backup.core.keeping import Rule, staying
from metasrv_backup.core.ports import Catalog, Held, Logged, Settled
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PatientStore
from metasrv_backup.pruning import prune
from metasrv_backup.shelf import Shelf
from metasrv_backup.taking import Taking
from metasrv_backup.traffic import Traffic
from tests.core.backup.files import file_of, rows_in
from tests.sim.clock import SimClock
from tests.sim.objects import Bucket, Faults, Gate, SimObjectStore
from tests.sim.workers import InlineWorkers

CLUSTER = "c" * 32
COLUMNS = (Column("host", "string", ColumnRole.TAG), Column("ts", "timestamp_ms", ColumnRole.TIME))


def table(table_id: int, name: str, regions: int = 2) -> Table:
    """Of so many regions."""
    return Table(table_id, name, Schema(1, COLUMNS), partitions=regions)


class Region:
    """One region and its owner. `acknowledged` is the number of its last write."""

    def __init__(self, world: "World", region: int, made_for: Table) -> None:
        self.world, self.region, self.table = world, region, made_for
        self.acknowledged = self.files = 0
        self.memory: list[int] = []
        self.epoch = self.files_version = 0
        self.served_epoch = 0  # that of the owner who takes writes
        self.manifest: Manifest | None = None
        self.reached = True  # whether backups reach its owner
        self.claims: dict[int, int] = {}  # by epoch: the positions in the log are the numbers of writes
        self.trimmed = 0  # its log has nothing below this
        self.damaged = 0  # this position of it cannot be read
        self.busy = asyncio.Lock()

    async def _commit(self, following: Manifest) -> None:
        await self.world.store.create(manifest_key(self.region, following.version), encode_manifest(following))
        if self.manifest is None or self.manifest.ssts != following.ssts:
            self.files_version = following.version
        self.manifest = following

    async def move(self) -> None:
        """Another owner claims it, under a higher epoch."""
        async with self.busy:
            if self.manifest is not None and self.manifest.tombstone:
                return
            self.epoch += 1
            ends = {stay.key: self.acknowledged + 1 for stay in (self.manifest.stays if self.manifest else ())}
            lane = Lane(f"dn-{self.epoch}", self.epoch, 0)
            self.claims[self.epoch] = self.acknowledged + 1
            taken = Claim(self.epoch, lane.node_id, "n", lane, self.acknowledged + 1, ends, (), {})
            following = claim(self.manifest, taken, self.region, self.table)
            assert isinstance(following, Manifest), following
            await self._commit(following)
            self.served_epoch = self.epoch

    async def stay(self) -> None:
        """It was to move, and did not: its owner goes on under a higher epoch, and claims nothing."""
        async with self.busy:
            self.epoch += 1
            self.served_epoch = self.epoch

    def write(self) -> None:
        """It is in the log, so it is acknowledged; nothing is while another owner comes."""
        if self.manifest is not None and not self.manifest.tombstone and self.served_epoch == self.epoch:
            self.acknowledged += 1
            self.memory.append(self.acknowledged)

    async def _file(self, rows: list[int], epoch: int, body: bytes = b"") -> Sst:
        self.files += 1
        key, body = sst_key(self.region, epoch, f"{self.files:x}"), body or file_of(rows)
        await self.world.store.create(key, body)
        return Sst(key, len(rows), len(body), rows[0], rows[-1], (epoch, rows[0]), (epoch, rows[-1]), epoch=epoch)

    async def flush(self, body: bytes = b"") -> bool:
        """Everything acknowledged so far; False where it was dropped. A `body` stands in for the rows."""
        async with self.busy:
            if self.manifest is None or self.manifest.tombstone:
                return False
            rows, covered = list(self.memory), self.acknowledged + 1
            added = (await self._file(rows, self.epoch, body),) if rows else ()
            await self._commit(flushed(self.manifest, self.epoch, "n", added, covered, self.table))
            self.memory = self.memory[len(rows) :]
            return True

    async def merge(self) -> None:
        """All its files become one; the old ones go, soon or at once."""
        async with self.busy:
            if self.manifest is None or len(self.manifest.ssts) < 2:
                return
            old = in_order(self.manifest.ssts)
            rows = [row for sst in old for row in rows_in(self.world.live.objects[sst.key])]
            keys = [sst.key for sst in old]
            await self._commit(compacted(self.manifest, self.epoch, "n", keys, (await self._file(rows, self.epoch),)))
        await asyncio.sleep(self.world.random.choice((0, 0.01, 0.2)))
        await self.world.store.delete(keys)

    async def clean(self) -> None:
        """Old manifests, but for the newest two, and the log that files cover."""
        keys = await self.world.store.list(manifest_folder(self.region))
        await self.world.store.delete(keys[:-2])
        if self.manifest is not None:
            self.trimmed = min((stay.covered for stay in self.manifest.stays), default=0)

    async def drop(self) -> None:
        """For good, with its files."""
        async with self.busy:
            assert self.manifest is not None
            keys = [sst.key for sst in self.manifest.ssts]
            gone = drop(self.manifest, self.epoch + 1, "dn", "n", self.region, self.table)
            assert isinstance(gone, Manifest)
            await self._commit(gone)
        await self.world.store.delete(keys)


class World:
    """The Cluster port, and the store of backups beside it."""

    def __init__(self, seed: int, regions: int = 2) -> None:
        """Of two tables, each of so many regions."""
        self.random = random.Random(seed)
        self.clock, self.began_with = SimClock(), 0
        self.live, self.backups = Bucket(), Bucket()
        self.faults = Faults(latency_ms=(0.0, 20.0))
        self.store = SimObjectStore(self.live, self.faults, seed)
        self.tables = {1: table(1, "lasting", regions), 2: table(2, "dropped", regions)}
        self.stale = dict(self.tables)  # as a replica that is behind has them
        self.noted = 0
        self.clocks: Clocks | None = None  # those of the datanodes
        self.cut_off_ms = float("inf")  # from then on, backups do not hear metasrv
        self.flushes: set[asyncio.Task[bool]] = set()
        self.regions = {
            region_id(one.table_id, n): Region(self, region_id(one.table_id, n), one)
            for one in self.tables.values() for n in range(regions)
        }  # fmt: skip

    async def catalog(self) -> Catalog:
        """Of any replica."""
        await asyncio.sleep(self.random.uniform(0, 0.02))
        return Catalog(dict(self.random.choice((self.tables, self.stale))), {"public": Database("public")})

    async def held(self, region_ids: Collection[int]) -> Held:
        """What is so when they are asked, told later. Each region has a log of its own here, which nobody copies."""
        regions = [self.regions[region] for region in region_ids]
        found = {
            r.region: Settled(r.served_epoch, r.files_version)
            for r in regions if r.manifest and r.reached and not r.memory
        }  # fmt: skip
        versions = {r.region: r.manifest.version for r in regions if r.manifest and r.reached}
        await asyncio.sleep(self.random.choice((0, 0.02, 0.1)))
        return Held(found, {}, versions, self.clocks)

    def owners(self) -> dict[int, int]:
        """All that have one."""
        return {region.region: region.epoch for region in self.regions.values() if region.epoch}

    def versions(self) -> dict[int, int]:
        """Of all tables."""
        return {table_id: one.schema.version for table_id, one in self.tables.items()}

    def first_token(self) -> int:
        """As a test has set it."""
        return self.began_with

    def routes_age_ms(self) -> float:
        """They are current, unless it is cut off."""
        return max(0.0, self.clock.now_ms() - self.cut_off_ms)

    async def changed(self, within_ms: float) -> None:
        """It looks again soon."""
        await asyncio.sleep(min(within_ms, 100) / 1000)

    async def flush(self, region: int) -> int | None:
        """By its owner, who goes on where nobody waits for it; or by a former one, who has nothing left to write."""
        if not self.regions[region].reached:
            raise Unknown("nobody answers")
        epoch, manifest = self.regions[region].epoch, self.regions[region].manifest
        if self.random.random() < 0.2 and manifest is not None and manifest.epoch > 1:
            return manifest.epoch - 1
        work = asyncio.create_task(self.regions[region].flush())
        self.flushes.add(work)
        return epoch if await outcome_of(work) else None

    async def sum(self, region: int) -> tuple[int, Sum] | None:
        """Of what the files hold now, told later."""
        manifest = self.regions[region].manifest
        if manifest is None or manifest.tombstone:
            return None
        rows = [row for sst in manifest.ssts for row in rows_in(self.live.objects[sst.key])]
        await asyncio.sleep(self.random.choice((0, 0.02, 0.1)))
        if self.random.random() < 0.1:
            return 1, Sum(0, 0)  # a former owner, who knows only the first manifest
        return manifest.version, Sum(len(rows), sum(rows))

    async def flushed(self, manifests: Sequence[Manifest]) -> AsyncGenerator[Logged, None]:
        """The Logs port: each region's writes behind its files, up to where another owner came."""
        for manifest in manifests:
            region = self.regions[manifest.region]
            end = min((at for epoch, at in region.claims.items() if epoch > manifest.epoch), default=0)
            end = end or region.acknowledged + 1
            await asyncio.sleep(self.random.choice((0, 0.02, 0.1)))
            start = min((stay.covered for stay in manifest.stays), default=end)
            if start < region.trimmed:
                yield Logged(manifest, {}, "its log was trimmed")
                continue
            lacks = "it is damaged" if start <= region.damaged < end else ""
            rows, bodies = list(range(start, region.damaged if lacks else end)), dict[str, bytes]()
            added: tuple[Sst, ...] = ()
            if rows:
                key, body = (
                    sst_key(manifest.region, manifest.epoch, f"log-{start}-{rows[-1]}"),
                    file_of(rows),
                )
                order = (manifest.epoch, rows[0]), (manifest.epoch, rows[-1])
                added, bodies = (Sst(key, len(rows), len(body), rows[0], rows[-1], *order),), {key: body}
            following = flushed(manifest, manifest.epoch, "n", added, end)
            yield Logged(replace(following, version=manifest.version), bodies, lacks)

    async def behind(self, record: Record, manifests: Iterable[Manifest]) -> Sequence[Manifest]:
        """All have more, up to what their owners write now."""
        return [replace(manifest, epoch=self.regions[manifest.region].epoch) for manifest in manifests]

    async def note(self, record: Record) -> None:
        """It is remembered."""
        self.noted = record.number

    async def note_log(self, record: Record, copied_ms: int) -> None:
        """Nobody asks."""

    async def reserve_table(self, newest_token: int) -> int:
        """See `Target`."""
        raise NotImplementedError

    async def check_not_dropping(self, table: Table) -> None:
        """Drops take no time here."""

    async def restore_table(self, table: Table) -> None:
        """See `Target`."""
        raise NotImplementedError

    async def await_table(self, table: Table) -> None:
        """All serve."""

    async def add_database(self, database: Database) -> int:
        """See `Target`."""
        raise NotImplementedError

    async def add_view(self, database: str, view: View) -> None:
        """See `Target`."""
        raise NotImplementedError

    async def live_on(self) -> None:
        """What regions do, in any order, for ever."""
        while True:
            region = self.random.choice(list(self.regions.values()))
            for _ in range(self.random.randrange(5)):
                region.write()
            await self.random.choice(
                (region.flush, region.merge, region.merge, region.move, region.stay, region.clean)
            )()
            if self.random.random() < 0.1:
                region.reached = not region.reached
            if self.random.random() < 0.05:
                self.widen()
            if self.random.random() < 0.02 and 2 in self.tables:
                del self.tables[2]
                for n in range(2):
                    await self.regions[region_id(2, n)].drop()
            await asyncio.sleep(self.random.uniform(0, 0.03))

    def widen(self) -> None:
        """The lasting table gets a column, and its owners know it at once."""
        self.stale = dict(self.tables)
        known = self.tables[1]
        column = Column(f"v{known.schema.version}", "int64", ColumnRole.FIELD, since_version=known.schema.version + 1)
        schema = Schema(known.schema.version + 1, (*known.schema.columns, column))
        self.tables[1] = replace(known, schema=schema)
        for region in self.regions.values():
            if table_of(region.region) == 1:
                region.table = self.tables[1]

    # ---------------------------------------------------------------- backups

    def shelf(self, faults: Faults | None = None, gate: Gate | None = None, on_a_disk: bool = False) -> Shelf:
        """As one process has it."""
        quiet = Faults(latency_ms=(0.0, 20.0))
        store = SimObjectStore(self.backups, faults or quiet, self.random.randrange(1 << 30), gate)
        return Shelf(PatientStore(store, self.clock, lambda _: None), "backups", on_a_disk)

    def taking(self, shelf: Shelf, again: bool = False, no_sums: bool = False, pinned: bool = False) -> Taking:
        """As `backup create` does it, or each time but the first of `backup follow`."""
        source, traffic = PatientStore(self.store, self.clock, lambda _: None), Traffic(self.clock)
        return Taking(
            self,
            CLUSTER,
            source,
            self,
            KeptLogs(KeptLog(shelf), InlineWorkers()),
            shelf,
            traffic,
            self.clock,
            InlineWorkers(),
            lambda _: None,
            not again and not no_sums,
            not again,
            pinned or no_sums,
        )

    async def take(self, follower: Shelf | None = None) -> Record:
        """A backup, with all that was acknowledged before it began."""
        before = {region: one.acknowledged for region, one in self.regions.items()}
        shelf = follower or self.shelf()
        record = await self.taking(shelf, follower is not None).run()
        assert record in await shelf.records(), "it says that it is done, and is not there"
        assert self.noted
        contents = await shelf.contents(record)
        for kept in contents.regions:
            rows = self.rows(contents, kept.manifest.region)
            assert kept.lacks or len(rows) >= before[kept.manifest.region], (
                "LOST: what was acknowledged before it began"
            )
            assert kept.sum in (None, Sum(len(rows), sum(rows))), "the SUM is of other files"
        return record

    def rows(self, contents: Contents, region: int) -> list[int]:
        """What a backup has of a region, as it would come back."""
        (kept,) = [one for one in contents.regions if one.manifest.region == region]
        found: list[int] = []
        for file in kept.files():
            body = self.backups.objects.get(File(*file).key)
            assert body is not None, f"GONE: {File(*file).key}"
            found += rows_in(body)
        assert sorted(found) == list(range(1, len(found) + 1)), f"a HOLE in region {region}: {sorted(found)}"
        return found

    async def prune(self) -> None:
        """Give up all but the last one or two."""
        shelf = self.shelf()
        records = await shelf.records()
        if records:
            numbers = staying(records, Rule(self.random.choice((1, 2))), self.clock.wall_ms())
            await prune(shelf, [record for record in records if record.number not in numbers], self.clock.wall_ms())

    async def check(self) -> int:
        """Every backup that is there can be brought back whole; how many there are."""
        shelf = self.shelf()
        records = await shelf.records()
        for record in records:
            contents = await shelf.contents(record)
            assert [one.name for one in contents.tables][:1] == ["lasting"]
            versions = {one.table_id: one.schema.version for one in contents.tables}
            for kept in contents.regions:
                self.rows(contents, kept.manifest.region)
                newest = kept.manifest.schema.version
                assert versions[table_of(kept.manifest.region)] >= newest, "a COLUMN is missing in the catalog"
        return len(records)
