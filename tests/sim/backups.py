"""Backups that are taken, and brought back, while the nemesis is at work. Each has what users had been told before it
began, and the log behind it goes on without a hole (P1).

It runs on a machine of its own, which dies before any effect on a store or the network, and begins again.
"""

import asyncio
import random
import traceback
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING

import pyarrow as pa

from groundwork.client.routes import RouteClient
from groundwork.core.errors import MetasrvError, NotFound
from groundwork.core.manifest import Manifest
from groundwork.objects.manifests import newest_manifest
from groundwork.runtime.rpc import use_transport
from metactl.backups import KeptLogs, LanesHere, StoreLogs
from metasrv_backup.archive import Archive, Placement
from metasrv_backup.cluster import RunningCluster
from metasrv_backup.core.behind import goes_on
from metasrv_backup.core.documents import Contents, File
from metasrv_backup.core.returning import returns
from metasrv_backup.kept_log import KeptLog
from metasrv_backup.patience import PatientStore
from metasrv_backup.restoring import Restoring
from metasrv_backup.shelf import Shelf
from metasrv_backup.taking import Taking
from metasrv_backup.traffic import Traffic, together
from tests.sim.clock import SimClock
from tests.sim.hosts import CLUSTER, RESTART_S
from tests.sim.objects import Bucket, Faults, SimObjectStore
from tests.sim.processes import SimProcess
from tests.sim.workers import InlineWorkers
from tests.ssts import read_sst

if TYPE_CHECKING:
    from tests.sim.world import World

READY_MS = 600_000
REST_MS, LOG_MS = 500, 100
ROUNDS_KEPT = 50
RESTORE_STEPS = 100  # effects on stores and the network, about
AGAIN = "cpu_again"
Rows = dict[str, set[int]]


class Backups:
    """See the module docstring."""

    def __init__(self, world: "World") -> None:
        self.world, self.name = world, "backup-1"
        self._chance = random.Random(f"{world.seed}/backups")
        self._bucket = Bucket()
        self._faults = Faults(latency_ms=(1.0, 10.0), unavailable=0.05, lost_reply=0.05)
        self.wanted = self._chance.random() < 0.3
        self.taken = self.logged = self.restored = 0
        self._returning: tuple[int, int | None, Rows] | None = None  # which backup, as of when, and what it must have

    def store(self, process: SimProcess) -> SimObjectStore:
        """See Host."""
        return self._seen(self.world.bucket, process)

    def _seen(self, bucket: Bucket, process: SimProcess) -> SimObjectStore:
        async def gate(operation: str, key: str, when: str) -> None:
            process.effect()

        return SimObjectStore(bucket, self._faults, self._chance.getrandbits(32), gate)

    def start(self) -> None:
        """Begin, or begin again."""
        world = self.world
        if not self.wanted or not world.trace.open:
            return
        process = SimProcess(world.loop, self.name, SimClock(loop=world.loop))
        process.call(use_transport, world.fabric.host(process))
        process.crash_after = self._chance.choice((50, 500, 5_000))
        process.on_crash.append(lambda: world.later(RESTART_S, self.start))
        process.spawn(self._live(process)).add_done_callback(self._ended)

    def _ended(self, task: "asyncio.Task[None]") -> None:
        if not task.cancelled() and isinstance(task.exception(), Exception):
            self.world.trace.error(self.name, "".join(traceback.format_exception(task.exception()))[-2000:])

    async def _live(self, process: SimProcess) -> None:
        routes = RouteClient(self.world.replica_addresses, CLUSTER, None, process.clock)
        await routes.start()
        await routes.ready(READY_MS)
        program = _Program(self, process, RunningCluster(routes, None, process.clock, "backup", _nothing))
        await together((self._again(process, program.take, REST_MS), self._again(process, program.copy, LOG_MS)))

    async def _again(self, process: SimProcess, work: Callable[[], Awaitable[None]], rest_ms: float) -> None:
        while True:
            try:
                await work()
            except MetasrvError as error:
                self.world.trace.note(self.name, "not_done", why=str(error))
            await process.clock.sleep(rest_ms)

    # ---------------------------------------------------------------- what is checked

    def moment(self) -> int | None:
        """Now and then one that somebody wants back, by the clock of a datanode: those are set to anything."""
        clock = self._chance.choice(self.world.datanodes).clock
        return self._chance.choice((None, clock.wall_ms() - self._chance.randrange(3_000)))

    def told(self) -> Rows:
        """What users know to be kept: write n of a key is a row at the time n that nothing ever replaces."""
        return {key: set(self.world.clients.history.acked.get(key, ())) for key in self.world.clients.keys}

    def kept(self, contents: Contents) -> Rows:
        """What a backup has."""
        rows = Rows()
        for region in contents.regions:
            bodies = {name: self._bucket.objects[File(name, copy).key] for name, copy in region.files()}
            _read(region.manifest, bodies, rows)
        return rows

    def check(self, what: str, rows: Rows, least: Rows) -> None:
        """It has at least this, and no hole: one user a key writes one row after the other."""
        for key, acked in self.told().items():
            found = rows.get(key, set())
            missing = (least.get(key, set()) | {n for n in acked if n < max(found, default=0)}) - found
            if missing:
                self.world.fail(f"P1: {what} misses {sorted(missing)[:8]} of {key}")


class _Program:
    """One life of the program, which goes on where the last one died."""

    def __init__(self, backups: Backups, process: SimProcess, cluster: RunningCluster) -> None:
        self._of, self._process, self._cluster, self._workers = backups, process, cluster, InlineWorkers()
        self._clock = process.clock
        source = backups.world.store_of(backups, process)
        self._lanes = LanesHere(source, self._clock, self._workers)
        self._source = PatientStore(source, self._clock, _nothing)
        self._shelf = Shelf(PatientStore(backups._seen(backups._bucket, process), self._clock, _nothing), "backups")
        traffic = Traffic(self._clock)
        self._archive = Archive(cluster, self._source, self._lanes, self._shelf, traffic, self._clock)
        self._told = deque[tuple[int, Rows]](maxlen=ROUNDS_KEPT)  # when each round of copying began, and what was told

    async def take(self) -> None:
        """A backup; and now and then one comes back, under another name."""
        of, least, known = self._of, self._of.told(), Placement.of(self._cluster)
        copied = KeptLogs(KeptLog(self._shelf), self._workers)
        taking = Taking(
            self._cluster, CLUSTER, self._source, StoreLogs(self._lanes, self._workers), copied, self._shelf,
            Traffic(self._clock), self._clock, self._workers, _nothing, sums=of.world.seed % 2 == 0,
        )  # fmt: skip
        record = await taking.run()
        self._archive.go_on_from(record, known)
        contents = await self._shelf.contents(record)
        of.check(f"backup {record.number}", of.kept(contents), least)
        of.taken += 1
        if of._returning is None and of._chance.random() < 0.3 and contents.tables:
            of._returning = record.number, of.moment(), least
        if of._returning is not None and not of.restored:
            await self._restore(*of._returning)

    async def copy(self) -> None:
        """The log behind the last one, and what both have together: all that is called copied.

        That is asked only where its routes are current, and all regions serve. What a plan promises is always asked.
        """
        told, began_ms = self._of.told(), self._clock.wall_ms()
        self._told.append((began_ms, told))
        await self._archive.copy()
        is_current = self._cluster.owners() == self._of.world.checks.agreement.epochs()
        is_copied = is_current and self._archive.copied_ms >= began_ms
        record = self._archive.behind
        if record is None:
            return
        if is_copied:
            await self._archive.note_copied()
        contents = await self._shelf.contents(record)
        rows = self._of.kept(contents)
        before = sum(map(len, rows.values()))
        to_ms = self._of.moment()
        log = KeptLog(self._shelf, to_ms)
        kept_ms, logs = await log.kept_ms(record, self._clock), KeptLogs(log, self._workers)
        manifests = [region.manifest for region in contents.regions if goes_on(region)]
        async for logged in logs.flushed(await logs.behind(record, manifests)):
            _read(logged.manifest, logged.bodies, rows)
        self._of.logged += sum(map(len, rows.values())) - before
        promised = next((then for at_ms, then in reversed(self._told) if at_ms < kept_ms), {})
        least = (told if is_copied else promised) if to_ms is None and not record.incomplete else {}
        self._of.check(f"the log behind backup {record.number} up to {to_ms or 'its end'}", rows, least)

    async def _restore(self, number: int, to_ms: int | None, least: Rows) -> None:
        """As an operator does who types the same until it is done. Half of these attempts die, at any step."""
        if self._of._chance.random() < 0.5:
            self._process.crash_after = self._of._chance.randrange(RESTORE_STEPS)
        record = await self._shelf.record(number)
        wanted = returns(await self._shelf.contents(record), ["cpu"], AGAIN)
        log = KeptLogs(KeptLog(self._shelf, to_ms), self._workers)
        restoring = Restoring(
            self._cluster, self._source, self._shelf, record, log, Traffic(self._clock), self._workers, _nothing, to_ms
        )
        tables = (await self._cluster.catalog()).tables.values()
        if AGAIN not in [table.name for table in tables]:
            await restoring.check(wanted, (), whole=False)
            await restoring.run(wanted, ())
        [table] = [table for table in (await self._cluster.catalog()).tables.values() if table.name == AGAIN]
        self._of.check(f"the table of backup {number}", await self._rows(table.region_ids), least)
        self._of.restored += 1

    async def _rows(self, region_ids: Sequence[int]) -> Rows:
        """What is in the files of these regions, though their owners merge them."""
        while True:
            rows = Rows()
            try:
                for region_id in region_ids:
                    manifest = await newest_manifest(self._source, region_id)
                    assert manifest is not None
                    _read(manifest, {sst.key: await self._source.get(sst.key) for sst in manifest.ssts}, rows)
            except NotFound:
                continue
            return rows


def _read(manifest: Manifest, bodies: Mapping[str, bytes], rows: Rows) -> None:
    for body in bodies.values():
        found = read_sst(body, manifest.schema, ["key", "ts"])
        times = found.column("ts").cast(pa.int64()).to_pylist()
        for key, time in zip(found.column("key").to_pylist(), times, strict=True):
            rows.setdefault(key, set()).add(time)


def _nothing(_: object) -> None:
    pass
