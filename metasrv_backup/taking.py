"""Taking a backup, while everybody goes on writing.

For each region: its owner writes what it has in memory to files, the newest manifest is read, and each file that it
names is copied, unless the last backup has it. What the files of any one manifest hold is a prefix of what the region
acknowledged, so no log is needed. A file may be merged and deleted before it was copied: then a newer manifest names
the merged one. A region that has nothing in memory is not flushed. A follower does not even read its manifest
where the last backup has its files.

A region that nobody flushes, since its datanode is lost, or since it is damaged, is made of what the store has: its
files, and its log. That is all that it acknowledged, or else the beginning of it, with a sentence that says why.

A backup that was interrupted is gone on with by the next one: what it copied is there, under its number. So is one that
another process was faster than.
"""

import asyncio
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from groundwork.core.errors import Damaged, Lost, NewerFormat, NotFound, Refused, Unknown, Unreadable
from groundwork.core.manifest import Manifest, Sst, decode_manifest, manifest_key
from groundwork.core.ports import Clock, Workers
from groundwork.core.table import Table
from groundwork.objects.checksums import seems_whole
from groundwork.objects.copying import fetch
from groundwork.objects.manifests import newest_manifest
from metasrv_backup.catalog import final_catalog
from metasrv_backup.core.behind import log_starts
from metasrv_backup.core.documents import ORIGIN, Contents, Copy, File, KeptRegion, Record, Sum, copy_of, reusable
from metasrv_backup.core.manifests import empty_manifest, with_epoch
from metasrv_backup.core.ports import Cluster, Held, Logged, Logs, LogsBehind, Progress, Settled
from metasrv_backup.core.returning import moment
from metasrv_backup.mending import mended_files
from metasrv_backup.origins import check_cluster, check_origin
from metasrv_backup.owners import Owners
from metasrv_backup.patience import PatientStore
from metasrv_backup.rescuing import rescued, was_elsewhere
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import Traffic, in_batches, together

REGIONS_AT_ONCE = 32  # most of them wait for a store
# A region with more to copy than this is large. Few are copied at once, since files that wait may be merged away.
SMALL_BYTES_MAX, LARGE_AT_ONCE = 4 << 20, 8
FOLLOWED_AT_ONCE = 8  # in a follower's later backups: `backup create` has to fit between two of them, with checksums
SUMS_MAX = 3  # how often an owner is asked, where files go before they were copied
BAD_READS_MAX = 2  # of one file: else each flush during a long read would have it read again
LOG_FILES_MAX = 50  # of a region without an owner that is written to all the same: then they become one
ATTEMPTS_MAX = 5  # where others finish backups in the same place
ASKING_ATTEMPTS_MAX = 2  # of these: who takes longer to read a region than a follower for a round, never comes first
Turn = Callable[[int], Awaitable[None]]  # returns when the backup of that number may be finished


class Taking:
    """One backup."""

    def __init__(
        self, cluster: Cluster, cluster_id: str, source: PatientStore, logs: Logs, copied: LogsBehind, shelf: Shelf,
        traffic: Traffic, clock: Clock, workers: Workers, told: Callable[[Progress], None], sums: bool = True,
        every: bool = True, pinned: bool = False,
    ) -> None:  # fmt: skip
        """With `every`, marked copies are mended, and it is looked whether each one of the last backup is there.

        A follower lets one that is `pinned` finish first, and does not delete it.
        """
        self._cluster, self._cluster_id, self._source, self._logs = cluster, cluster_id, source, logs
        self._shelf, self._traffic, self._clock, self._workers, self._told = shelf, traffic, clock, workers, told
        self._copied, self._sums, self._every, self._pinned = copied, sums, every, pinned
        self._asking = sums  # owners, for checksums that are not known yet
        self.in_its_place = False  # whether it has seen that the backups there are of no other cluster
        self._number = 1
        self._newest: Record | None = None
        self._base: Contents | None = None
        self._before: dict[int, KeptRegion] = {}
        self._held = Held({}, {}, {})
        self._summed_already: dict[int, KeptRegion] = {}
        self._there: dict[str, Copy] = {}
        self._bad_reads = Counter[str]()
        self._files = source if sums else source.hasty()  # a follower soon comes again
        self._progress = Progress(0, 0, 0, 0)
        self._owners, self._large = Owners(cluster), asyncio.Semaphore(LARGE_AT_ONCE)

    async def run(self, again: Callable[[str], None] = lambda _: None, turn: Turn | None = None) -> Record:
        """`again` hears why it begins anew. Raises BadInput, Refused, Damaged, StoreUnavailable, Unknown."""
        for attempt in range(1, ATTEMPTS_MAX):
            try:
                return await self._attempt(turn)
            except Refused as error:
                if error.kind != "conflict":
                    raise
            self._asking = self._sums and attempt < ASKING_ATTEMPTS_MAX
            how = ", and asks for no more checksums" if self._sums and not self._asking else ""
            again(f"another process finished backup {self._number} first, so this one begins again{how}")
        return await self._attempt(turn)

    async def _attempt(self, turn: Turn | None) -> Record:
        began_ms = self._clock.wall_ms()
        await self._begin(began_ms)
        before = await self._cluster.catalog()
        region_ids = [region_id for table in before.tables.values() for region_id in table.region_ids]
        self._progress = Progress(0, len(region_ids), 0, 0)
        self._held = await self._cluster.held(region_ids)
        regions = await self._all(region_ids, before.tables)
        catalog = await final_catalog(self._cluster, self._clock, before, regions, self._all_again)
        contents = catalog.contents(regions)
        record = self._record(contents, began_ms)
        if turn is not None:
            await turn(record.number)
        await self._shelf.finish(record, contents, self._newest)
        await self._cluster.note(record)
        return record

    async def _begin(self, began_ms: int) -> None:
        last, newest = await self._shelf.newest()
        check_cluster(self._shelf, newest, self._cluster_id)
        base = self._base = await self._shelf.to_build_on(newest) if newest and newest.number == last else None
        first_token = self._cluster.first_token()
        origins = await self._shelf.origins() if self._every and first_token else {first_token}
        check_origin(self._shelf, last, origins, base, first_token)
        self.in_its_place = True
        if first_token not in origins:
            await self._shelf.store.put(f"{ORIGIN}{first_token}", b"")
        if self._pinned:
            await self._shelf.pin(last + 1, began_ms)
        await self._shelf.keep_room()
        self._newest, self._number = newest if base is not None else None, last + 1
        self._before = {region.manifest.region: region for region in base.regions} if base is not None else {}
        good = await mended_files(self._shelf, self._source, self._traffic, self._workers) if self._every else None
        self._there = reusable(base, self._number, good)

    # ---------------------------------------------------------------- regions

    async def _all(self, region_ids: list[int], tables: Mapping[int, Table]) -> dict[int, KeptRegion]:
        """Without those whose table was dropped meanwhile."""
        waiting, found, unowned = iter(region_ids), dict[int, KeptRegion](), list[int]()

        async def work() -> None:
            for region_id in waiting:
                try:
                    region = await self._region(region_id)
                except (Unknown, Damaged):  # why, is found out when its log is read
                    unowned.append(region_id)
                    continue
                if region is not None:
                    found[region_id] = region
                self._done(1)

        await together(work() for _ in range(REGIONS_AT_ONCE if self._every else FOLLOWED_AT_ONCE))
        return found | await self._with_copied_log(await self._without_owners(unowned, tables), tables)

    async def _all_again(self, tables: Mapping[int, Table]) -> dict[int, KeptRegion]:
        again = [region_id for table in tables.values() for region_id in table.region_ids]
        self._progress = self._progress._replace(regions=0, of_regions=len(again))
        held = await self._cluster.held(again)
        self._held = self._held._replace(settled=held.settled, versions=held.versions)
        return await self._all(again, tables)

    def _done(self, regions: int) -> None:
        self._progress = self._progress._replace(regions=self._progress.regions + regions)
        self._told(self._progress)

    async def _region(self, region_id: int) -> KeptRegion | None:
        """As its owner flushed it. Raises Unknown where none does, Damaged where the store has lost something of it."""
        before, settled = self._whole(region_id), self._held.settled.get(region_id)
        if before is not None and settled is not None and self._is_unchanged(before.manifest, settled):
            return before
        epoch = settled.epoch if settled is not None else await self._owners.flush(region_id)
        return await self._flushed(region_id, epoch, as_large=False)

    async def _flushed(self, region_id: int, epoch: int | None, as_large: bool) -> KeptRegion | None:
        """Where much has to be copied, it waits for its turn, and then looks for the newest manifest again."""
        missing, attempt = "", 0
        while epoch is not None:
            attempt += 1
            manifest = await self._manifest_of(region_id)
            if manifest is None:
                raise Damaged("its owner serves it, and the store has no manifest of it")
            if manifest.tombstone:
                return None
            if manifest.epoch > epoch:  # a former owner was asked, and the rows of the next one are not in files yet
                epoch = await self._owners.flush(region_id)
                continue
            to_copy = sum(sst.bytes for sst in manifest.ssts if sst.key not in self._there)
            if to_copy > SMALL_BYTES_MAX and not as_large:
                async with self._large:
                    return await self._flushed(region_id, epoch, as_large=True)
            if any(sst.key == missing for sst in manifest.ssts):
                raise Damaged(f"{missing} is gone, and the newest manifest names it")
            try:
                summed, told = await self._summed(manifest, attempt <= SUMS_MAX)
                if summed.epoch > manifest.epoch:  # it has moved: its new lane would go on behind a hole
                    continue
                found = KeptRegion(with_epoch(summed, epoch), await self._copies(summed), told)
            except _Gone as gone:
                missing = str(gone)
            else:
                self._summed_already[region_id] = found
                return found
        return None

    def _is_unchanged(self, kept: Manifest, settled: Settled) -> bool:
        """Versions count only under one epoch: a cluster that began again from an older state uses them again.

        A machine that was set back to a snapshot uses epochs again, too. So with `every` each manifest is read.
        Later attempts do not repeat that, or they would never finish before a follower.
        """
        read = self._summed_already.get(kept.region)
        trusted = not self._every or (read is not None and read.manifest.ssts == kept.ssts)
        return trusted and kept.epoch == settled.epoch and kept.version >= settled.version

    async def _manifest_of(self, region_id: int) -> Manifest | None:
        """Raises Damaged where its owner has a newer one: then this is not all that was acknowledged."""
        manifest, owned = await newest_manifest(self._source, region_id), self._held.versions.get(region_id, 0)
        if manifest is not None and manifest.version < owned:
            raise Damaged(
                f"its owner has version {owned} of its manifest, and the object store only {manifest.version}: that was"
                " lost, or the cluster has its objects elsewhere by now"
            )
        return manifest

    def _whole(self, region_id: int) -> KeptRegion | None:
        """What the last backup has of it, if that lacks nothing. An earlier attempt may have found its checksum."""
        if (before := self._last_of(region_id)) is None or before.lacks:
            return None
        told = self._known_sum(before.manifest)
        return replace(before, sum=told) if told or not self._sums else None

    def _known_sum(self, manifest: Manifest) -> Sum | None:
        known = filter(None, (self._before.get(manifest.region), self._summed_already.get(manifest.region)))
        same = (one for one in known if (one.manifest.ssts, one.manifest.schema) == (manifest.ssts, manifest.schema))
        return next((one.sum for one in same if one.sum), None)

    def _last_of(self, region_id: int) -> KeptRegion | None:
        """What the last backup has of it, if these very copies are there: a lost one may have been made anew."""
        region = self._before.get(region_id)
        return region if region and all(self._there.get(name) == copy for name, copy in region.files()) else None

    async def _summed(self, manifest: Manifest, ask: bool) -> tuple[Manifest, Sum | None]:
        """What its owner has in those files, with the manifest that it looked at: a newer one, perhaps.

        It is asked only where something changed since the last backup: it has to read the whole region.
        """
        if known := self._known_sum(manifest):
            return manifest, known
        found = await self._owners.sum(manifest.region) if ask and self._asking else None
        if found is None or found[0] < manifest.version:  # it cannot say, or is a former owner with an older one
            return manifest, None
        version, told = found
        if version != manifest.version:
            key = manifest_key(manifest.region, version)
            try:
                manifest = decode_manifest(await self._source.get(key), manifest.region, version)
            except NotFound as error:
                raise _Gone(key) from error
        return manifest, told

    async def _copies(self, manifest: Manifest, bodies: Mapping[str, bytes] | None = None) -> tuple[Copy, ...]:
        """`bodies` are those of the files that the cluster does not have."""
        return tuple(await together(self._copy(sst, (bodies or {}).get(sst.key)) for sst in manifest.ssts))

    async def _copy(self, sst: Sst, body: bytes | memoryview | None) -> Copy:
        if (there := self._there.get(sst.key)) is not None:
            return there
        damage = f"{sst.key} is damaged in the store of the cluster"
        if self._bad_reads[sst.key] >= BAD_READS_MAX:
            raise Damaged(damage)
        async with self._traffic.room_for(sst.bytes):
            if body is None:
                try:
                    body = await fetch(self._files, sst.key, self._workers)
                except (NotFound, Lost) as error:
                    raise _Gone(sst.key) from error
                except Unreadable as error:
                    self._files = self._source.hasty()  # only the first is waited for: minutes
                    raise Damaged(f"a file cannot be read in the store of the cluster: {error}") from error
                if not await self._workers.run(lambda: seems_whole(body, sst.bytes)):  # no later backup reads it again
                    self._bad_reads[sst.key] += 1
                    raise Damaged(damage)
            copy = await self._workers.run(lambda: copy_of(self._number, body))
            await self._shelf.store.put(File(sst.key, copy).key, body)
        self._there[sst.key] = copy
        self._progress = self._progress._replace(files=self._progress.files + 1, bytes=self._progress.bytes + len(body))
        self._told(self._progress)
        return copy

    # ---------------------------------------------------------------- regions that nobody flushes

    async def _without_owners(self, region_ids: list[int], tables: Mapping[int, Table]) -> dict[int, KeptRegion]:
        """Each with all that it acknowledged, or with the beginning of that."""
        found: dict[int, KeptRegion] = {}
        # The manifest under which something was missing: it is missing for good where there is no newer one.
        tried = {region: before.manifest.version for region, before in self._before.items() if before.lacks}

        async def keep(region: Logged) -> None:
            region_id, version = region.manifest.region, region.manifest.version
            if await was_elsewhere(self._source, asked[region_id], region.manifest):
                return
            last = self._last_of(region_id)
            if region.lacks and last is not None and last.manifest.highest >= region.manifest.highest:
                kept = replace(last, lacks=region.lacks)  # else each round would copy files that it does not name
            else:
                kept = await self._logged(region, tables)
            if kept.lacks and tried.get(region_id) != version:
                tried[region_id] = version
            else:
                found[region_id] = kept
                self._done(1)

        async def look(region_id: int) -> None:
            why = "it has no manifest, so nobody has opened it yet, or the store has lost it"
            try:
                manifest = await self._manifest_of(region_id)
            except NewerFormat:
                raise
            except Damaged as error:
                manifest, why = None, str(error)
            if manifest is None:
                found[region_id] = self._earlier(region_id, tables, why)
                self._done(1)
            elif not manifest.tombstone:
                asked[region_id] = self._read_so_far(manifest)

        while region_ids:
            asked = dict[int, Manifest]()
            for at in range(0, len(region_ids), REGIONS_AT_ONCE):
                await together(map(look, region_ids[at : at + REGIONS_AT_ONCE]))
            logged = self._logs.flushed([asked[region_id] for region_id in region_ids if region_id in asked])
            async for some in in_batches(logged, lambda one: sum(map(len, one.bodies.values()))):
                await together(map(keep, some))
            region_ids = sorted(asked.keys() - found.keys())
        return found

    async def _with_copied_log(self, now: dict[int, KeptRegion], tables: Mapping[int, Table]) -> dict[int, KeptRegion]:
        """The last backup and the log behind it may have more of an incomplete region than the cluster has."""
        before = [kept for region_id in now if now[region_id].lacks and (kept := self._last_of(region_id))]
        if before and self._newest is not None:
            async for region in rescued(self._copied, self._newest, before, now, tables):
                now[region.manifest.region] = await self._logged(region, tables)
        return now

    async def _logged(self, region: Logged, tables: Mapping[int, Table]) -> KeptRegion:
        try:
            copies = await self._copies(region.manifest, region.bodies)
        except _Gone as gone:
            return self._earlier(region.manifest.region, tables, f"{gone} is gone from the store of the cluster")
        except Damaged as error:
            return self._earlier(region.manifest.region, tables, str(error))
        _, told = await self._summed(region.manifest, ask=False)
        return KeptRegion(region.manifest, copies, told, region.lacks)

    def _read_so_far(self, manifest: Manifest) -> Manifest:
        """With what the last backup made of its log, where the owner has committed nothing since: it goes on there."""
        before = self._last_of(manifest.region)
        if before is None or before.lacks or before.manifest.version != manifest.version:
            return manifest
        more = len(before.manifest.ssts) - len(manifest.ssts)
        return before.manifest if more < LOG_FILES_MAX and before.manifest.epoch >= manifest.epoch else manifest

    def _earlier(self, region_id: int, tables: Mapping[int, Table], why: str) -> KeptRegion:
        """As the last backup has it, or else nothing of it."""
        before = self._last_of(region_id)
        if before is None or self._newest is None:
            return KeptRegion(empty_manifest(region_id, tables), (), lacks=f"nothing of it could be read: {why}")
        then = f"this is what backup {self._newest.number} of {moment(self._newest.began_ms)} UTC has of it"
        return before if before.lacks else replace(before, lacks=f"{then}: {why}")

    # ---------------------------------------------------------------- the record

    def _record(self, contents: Contents, began_ms: int) -> Record:
        ssts = [sst for region in contents.regions for sst in region.manifest.ssts]
        name = f"{self._number:010d}-{secrets.token_hex(8)}"
        if self._newest is not None and self._base is not None and replace(self._base, base="") == contents:
            name = self._newest.contents
        return Record(
            number=self._number,
            cluster_id=self._cluster_id,
            contents=name,
            began_ms=began_ms,
            ended_ms=self._clock.wall_ms(),
            tables=len(contents.tables),
            regions=len(contents.regions),
            rows=sum(sst.rows for sst in ssts),
            files=len(ssts),
            bytes=sum(sst.bytes for sst in ssts),
            copied_files=self._progress.files,
            copied_bytes=self._progress.bytes,
            summed=self._sums,
            incomplete=sum(bool(region.lacks) for region in contents.regions),
            log=log_starts(self._held.log, contents.regions),
            clocks=self._held.clocks,
        )


class _Gone(Exception):
    """A file that a manifest names is not there any more."""
