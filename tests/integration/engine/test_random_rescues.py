"""Random histories of a cluster that loses rows while backups follow it. METASRV_SEEDS asks for more of them.

In a calm history the follower copies everything at once, so every row must come back.
In the others it is late, away or restarted, and its copy is damaged.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from itertools import combinations

import pyarrow as pa
import pytest

from datanode_agent.core.compaction import grouped
from datanode_agent.engine.answers import Sent
from datanode_agent.engine.reading import Footers, RowGroups, Wanted
from datanode_agent.engine.snapshots import in_files, pieces, plan_scan
from groundwork.core.arrow import arrow_schema
from groundwork.core.errors import Damaged
from groundwork.core.manifest import Manifest, Sst, in_order
from groundwork.objects.manifests import newest_manifest
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metactl.backups import KeptLogs, LanesHere, StoreLogs
from metactl.proving import prove
from metasrv_backup.archive import Archive, Placement
from metasrv_backup.checking import damage
from metasrv_backup.core.documents import MOVES, File, KeptRegion, Record
from metasrv_backup.core.keeping import FOLLOWED, staying
from metasrv_backup.core.returning import complete_at, returns
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PatientStore
from metasrv_backup.pruning import prune
from metasrv_backup.restoring import Restoring
from metasrv_backup.taking import Taking
from metasrv_backup.traffic import Traffic
from tests.core.backup.test_restoring import Target
from tests.core.backup.world import CLUSTER
from tests.effort import SEEDS
from tests.integration.engine.cluster import TABLE, Row, column_values
from tests.integration.engine.losing import REGIONS, Losing
from tests.sim.objects import Faults, SimObjectStore
from tests.sim.workers import InlineWorkers

STEPS = 60
BUSY = {"write": 30, "delete": 8, "alter": 3, "move": 5, "stay": 3}
CALM = BUSY | {"merge": 1, "fail_over": 2, "lose_file": 8, "accept": 3, "take": 10, "look": 4, "hours_pass": 1}
ROUGH = CALM | {
    "lose_log": 3, "lose_manifest": 1, "hush": 2, "begin_again": 1, "restart": 2, "spoil_copy": 2, "race": 5,
    "unnoted": 3,
}  # fmt: skip


class History(Losing):
    """The cluster with its follower. How much there is of a region is counted in its writes."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.calm, self.workers, self.shelf = seed % 4 == 0, InlineWorkers(), self.world.shelf()
        store = SimObjectStore(self.live, Faults(latency_ms=(0, 10)), seed)
        self.source, self.traffic = PatientStore(store, self.clock, print), Traffic(self.clock)
        self.lanes = LanesHere(store, self.clock, self.workers)
        self.moments = list[int]()
        self.scans = dict[object, tuple[Row, ...]]()

    async def run(self) -> None:
        """Each seed has its own mix of steps."""
        await self.start()
        await self.restart(0)
        mix = {name: n * self.random.choice((0.2, 1, 2)) for name, n in (CALM if self.calm else ROUGH).items()}
        eager = 1 if self.calm else self.random.choice((0.2, 0.6, 0.9))
        for _ in range(STEPS):
            await self._step(mix, eager)
        await self.look(0)
        await self.hours_pass(0)

    async def _step(self, mix: Mapping[str, float], eager: float) -> None:
        [name], [region] = self.random.choices([*mix], [*mix.values()]), self.random.choices(REGIONS, (4, 2, 1))
        print(self.clock.wall_ms(), name, REGIONS.index(region))
        await getattr(self, name)(region)
        if self.random.random() < eager:
            self.routes = dict(self.epochs)
        if self.random.random() < eager:
            await self.archive.copy()
        self.moments.append(self.clock.wall_ms())
        await asyncio.sleep(0.005)

    # ---------------------------------------------------------------- steps

    async def restart(self, _: int) -> None:
        """A new follower."""
        self.routes = dict(self.epochs)
        self.archive = Archive(self, self.source, self.lanes, self.shelf, self.traffic, self.clock)
        await (self.take(0) if await self.shelf.records() else self._backup(follows=True))

    async def take(self, _: int) -> None:
        """Its files have no less than a restore had before it, and no less than the store has."""
        last = await self.shelf.record()
        before, earlier = await self._restored(last), (await self.shelf.contents(last)).regions
        record = await self._backup(follows=True)
        found = await self._restored(record, with_log=False)
        for kept, was in zip((await self.shelf.contents(record)).regions, earlier, strict=True):
            region = kept.manifest.region
            if self.calm or not kept.lacks:
                assert self.past[region].writes in found[region], f"rows are missing: {kept.lacks}"
            else:
                assert max(found[region]) >= min(before[region]), "a restore had more before this backup"
                assert max(found[region]) >= await self._in_store(was), "the store has more"

    async def unnoted(self, region: int) -> None:
        """A backup is taken before the routes tell of a new epoch."""
        for change in self.random.choice(([self.stay], [self.move, self.move])):
            await change(region)
            await self.write(region)
        await self.archive.copy()
        await self.take(0)

    async def race(self, _: int) -> None:
        """Two take a backup, while the cluster works and the log is copied."""
        least = {region: past.acknowledged for region, past in self.past.items()}
        takers = asyncio.gather(self._backup(follows=True), self._backup(follows=False))
        for _ in range(6):
            await self._step(BUSY, 0.7)
        for record in await takers:
            found = await self._restored(record)
            for kept in (await self.shelf.contents(record)).regions:
                assert kept.lacks or max(found[kept.manifest.region]) >= least[kept.manifest.region]

    async def look(self, _: int) -> None:
        """Restore the newest, and to a moment."""
        records = await self.shelf.records()
        found = await self._restored(records[-1])
        if self.calm and (await self.shelf.contents(records[-1])).tables[0] == self.tables[TABLE]:
            assert all(self.past[region].writes in found[region] for region in REGIONS), "rows are missing"
        to_ms = max(records[0].complete_ms, self.random.choice(self.moments[-20:] or [0]))
        await self._restored(complete_at(records, to_ms, self.clock.wall_ms()), to_ms)

    async def spoil_copy(self, _: int) -> None:
        """A piece of the copied log is gone, cut short or altered. Or a note of moves is gone."""
        objects = self.world.backups.objects
        if keys := [key for key in objects if key.startswith(("log/", MOVES))]:
            key, how = self.random.choice(keys[-4:]), self.random.randrange(3)
            body = objects.pop(key)
            if how and body and not key.startswith(MOVES):
                at = int(self.random.random() * len(body))
                # A higher byte could look like a newer format, which a restore refuses on purpose.
                objects[key] = body[:at] + (b"\0" + body[at + 1 :] if how == 1 else b"")

    async def hours_pass(self, _: int) -> None:
        """The log is pruned. What stays is verified and proven."""
        await self.take(0)
        self.skipped_ms += 3_700_000
        for clock in (self.clock, *(node.clock for node in self.nodes)):
            clock.set_wall(self.skipped_ms)
        await self.take(0)
        records, now_ms = await self.shelf.records(), self.clock.wall_ms()
        numbers = staying(records, FOLLOWED, now_ms)
        await prune(self.shelf, [one for one in records if one.number not in numbers], now_ms)
        for record in await self.shelf.records():
            contents = await self.shelf.contents(record)
            assert not await damage(self.shelf, contents, self.traffic, self.workers, lambda _: None)
        proof = await prove(self.shelf, record, contents, 0, self.clock, self.workers, lambda _: None)
        assert len(proof.wrong) == record.incomplete, proof.wrong

    # ---------------------------------------------------------------- what there is

    async def _backup(self, follows: bool) -> Record:
        shelf, known = self.shelf if follows else self.world.shelf(), Placement.of(self)
        record = await Taking(
            self, CLUSTER, self.source, StoreLogs(self.lanes, self.workers), KeptLogs(KeptLog(shelf), self.workers),
            shelf, self.traffic, self.clock, self.workers, lambda _: None, sums=not follows,
            every=not follows or self.archive.behind is None,
        ).run()  # fmt: skip
        if follows:
            self.archive.go_on_from(record, known)
        print("  backup", record.number, [kept.lacks for kept in (await shelf.contents(record)).regions])
        return record

    async def _restored(self, record: Record, to_ms: int | None = None, with_log: bool = True) -> dict[int, list[int]]:
        """As `metactl restore` does it."""
        to, log = Target(self.world, Faults()), KeptLog(self.shelf, to_ms)
        logs = KeptLogs(log, self.workers) if with_log and await log.newest_ms(record) else None
        restoring = Restoring(to, to.store, self.shelf, record, logs, self.traffic, self.workers, lambda _: None, to_ms)
        await restoring.run(returns(await self.shelf.contents(record)), ())
        found = {}
        for region, new in zip(REGIONS, to.tables[1].region_ids, strict=True):
            manifest = await newest_manifest(to.store, new)
            assert manifest is not None
            found[region] = await self._writes(region, manifest, to.bucket.objects, to_ms)
        print("  restored", record.number, to_ms, with_log, [*found.values()])
        return found

    async def _in_store(self, was: KeptRegion) -> int:
        """What a backup would have without the copied log. It reads on from where a whole one before it ended."""
        region = was.manifest.region
        objects = {name: self.world.backups.objects[File(name, copy).key] for name, copy in was.files()}
        with suppress(Damaged):
            manifest = await newest_manifest(self.source, region)
            if manifest is not None and not was.lacks and was.manifest.version == manifest.version:
                manifest = was.manifest
            if manifest is not None and not any(sst.key in self.live.lost for sst in manifest.ssts):
                async for one in StoreLogs(self.lanes, self.workers).flushed([manifest]):
                    return min(await self._writes(region, one.manifest, {**self.live.objects, **objects, **one.bodies}))
        return 0

    async def _writes(
        self, region: int, manifest: Manifest, objects: Mapping[str, bytes], to_ms: int | None = None
    ) -> list[int]:
        """After how many writes the region was as a scan of these files finds it. Fails where it never was."""
        for a, b in combinations(in_order(manifest.ssts), 2):
            passed_over = b.level and len(grouped((a, b))) == 2  # a merge may leave out a file of other times
            assert a.max_order < b.min_order or passed_over, "a row is there twice"
        assert manifest.highest[0] <= manifest.epoch, "new rows would lose against these"
        files = (manifest.schema.version, *(objects[sst.key] for sst in manifest.ssts))
        rows = self.scans[files] = self.scans.get(files) or await _scanned(manifest, objects)
        assert all(field in (None, str(row[2])) for row in rows for field in row[3:])
        seen = self.past[region].seen.get(frozenset(row[1:3] for row in rows), [])
        assert seen, f"region {REGIONS.index(region)} never was {rows}"
        assert to_ms is None or seen[0].wall_ms <= to_ms, "it is later than the moment"
        return [one.writes for one in seen]


class _Rows(Sent):
    rows: tuple[Row, ...] = ()

    def take(self, rows: pa.Table) -> list[bytes]:
        self.rows += tuple(zip(*(column_values(rows, n) for n in range(rows.num_columns)), strict=True))
        return []


async def _scanned(manifest: Manifest, objects: Mapping[str, bytes]) -> tuple[Row, ...]:
    async def get_part(key: str, start: int, end: int) -> bytes:
        return objects[key][start:end]

    def open_file(sst: Sst, wanted: Wanted) -> RowGroups:
        return RowGroups(sst, get_part, Footers(), wanted)

    plan = plan_scan(pb.ScanRequest(), manifest.table, 0)
    assert not isinstance(plan, str)
    found = _Rows(arrow_schema(plan.schema))
    async for _ in pieces(in_files(manifest), plan, 0, open_file, InlineWorkers(), found):
        pass
    return found.rows


@pytest.mark.slow
@pytest.mark.more
@pytest.mark.parametrize("seed", range(SEEDS))
async def test_p1_what_comes_back_is_a_beginning_of_each_region(seed: int) -> None:
    """P1: it has no hole, nothing out of order and nothing too late. No backup has less than there was before."""
    history = History(seed)
    try:
        await history.run()
    finally:
        for node in history.nodes:
            await node.kill()
