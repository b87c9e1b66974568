"""Bringing tables back: all of them into an empty cluster, or one, or a database, beside those that are there.

A table gets an id that was never used, its files are copied under that, each region gets a first manifest that names
them, and only then the table is made. Whoever opens a region finds it like any other that had an owner before.

A mark in the cluster's store says which id a table got. So a restore that was interrupted is gone on with. The log may
have more by then, so a second mark says how far it came back.
"""

import asyncio
import hashlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import nullcontext
from typing import NamedTuple

import msgspec

from groundwork.core.database import Database
from groundwork.core.errors import Damaged, NotFound, Refused, StoreUnavailable
from groundwork.core.ids import partition_of, region_ids
from groundwork.core.manifest import (
    Manifest,
    decode_manifest,
    encode_manifest,
    manifest_folder,
    manifest_key,
    sst_folder,
)
from groundwork.core.ports import Workers
from groundwork.core.table import Table
from groundwork.objects import generations
from groundwork.objects.manifests import newest_manifest
from metasrv_backup.checking import bring_back, copied_before, is_unreadable
from metasrv_backup.core.documents import File, Record, record_key
from metasrv_backup.core.ports import Cluster, Logged, LogsBehind
from metasrv_backup.core.returning import Return, check_views, first_manifest, new_key, title
from metasrv_backup.databases import add_databases
from metasrv_backup.in_order import InOrder
from metasrv_backup.patience import Hangs, PatientStore
from metasrv_backup.shelf import Shelf
from metasrv_backup.table_logs import TableLogs
from metasrv_backup.traffic import BODIES_MAX, Traffic, together
from metasrv_backup.trial import TRIALS

MARKS = "restores/"
LEFT = "-left/"  # in the mark of an id whose files were copied in vain
TABLES_AT_ONCE = 32  # most of them wait for the cluster or its store
COPYING_AT_ONCE = 8  # tables that copy share the bandwidth and the memory, and the first of the plan must serve first
# A table with more regions than this is wide. Few come back at once, since all their regions must open in time.
NARROW_REGIONS_MAX, WIDE_AT_ONCE = 8, 8
WAITING_BYTES_MAX = 4 << 20  # of one table: files that were made of the log, and are not on their way yet
NAMES_MAX = 20
MAKE_WAY = "stop whoever writes there, rename or drop what he has made, and type the same again: it goes on"
BEGUN_AGAIN = (
    "the cluster has begun again during this restore, so tables that had come back may be lost, or lack files. Drop"
    " those that are there, and type the same again"
)
CAME_EARLIER = (
    "it came back before the interruption, when more or less of the log could be read, so it may have other rows than"
    " this plan. To compare, restore it by --table and --as"
)


class _Unreadable(StoreUnavailable):
    """The store of backups works, and does not give one copy."""


class Restored(NamedTuple):
    """How far it is."""

    tables: int
    of_tables: int
    bytes: int
    of_bytes: int


class Restoring:
    """One restore."""

    def __init__(
        self, cluster: Cluster, target: PatientStore, shelf: Shelf, record: Record, log: LogsBehind | None,
        traffic: Traffic, workers: Workers, told: Callable[[Restored], None], to_ms: int | None = None,
    ) -> None:  # fmt: skip
        """`log` has what came behind the files of the backup, up to `to_ms` or all; None: it comes back as it is."""
        self._cluster, self._target, self._shelf, self._record = cluster, target, shelf, record
        self._log = None if log is None else TableLogs(log, record)
        self._traffic, self._workers, self._told = traffic, workers, told
        self.lacking = list[str]()  # a sentence for each region whose log could be read only in part
        self.earlier = list[str]()  # the tables that an earlier attempt brought back, as they are called now
        as_of = "" if log is None else f"-{to_ms or 'newest'}"  # who asks for another moment begins another restore
        self._folder = f"{MARKS}{record.contents}{as_of}/"
        self._progress = Restored(0, 0, 0, 0)
        self._found: Mapping[int, Table] = {}  # the tables that the cluster had when the work began
        self._unseen = list[Table]()  # of earlier attempts, which may not have seen them serve
        self._copying, self._wide = InOrder(COPYING_AT_ONCE), asyncio.Semaphore(WIDE_AT_ONCE)

    async def check(self, wanted: Sequence[Return], databases: Sequence[Database], whole: bool) -> bool:
        """Whether it goes on with one that was interrupted. These databases are made where they are not there.

        Raises Refused where tables are in the way that this very restore did not bring back.
        """
        catalog = await self._cluster.catalog()
        keys = [key for key in await self._target.list(MARKS) if not key.startswith(TRIALS)]
        marks = {int(body): key for key, body in zip(keys, await self._target.get_many(keys), strict=True) if body}
        own = {table_id for table_id, key in marks.items() if key.startswith(self._folder)}
        outrun = [catalog.tables[n] for n, key in marks.items() if n in catalog.tables and LEFT in key]
        if in_the_way := {*map(title, outrun)} & {title(one.table) for one in wanted}:
            why = "an earlier attempt made it from another log: rename or drop it, and type the same again"
            raise Refused("exists", f"there is a table {min(in_the_way)} already, since {why}")
        left = {title(catalog.tables[table_id]) for table_id in marks.keys() - own if table_id in catalog.tables}
        left &= {title(one.table) for one in wanted}
        if left:
            raise Refused(
                "exists",
                f"table {min(left)} is of an interrupted restore of another backup, or moment: ask for that one"
                " again, or have this one come back beside it, by --table and --as, or drop what came back of it."
                " Where backups are still taken, give a number or --to",
            )
        others = sorted(title(table) for table_id, table in catalog.tables.items() if table_id not in own)
        lacking = {title(one.table) for one in wanted} - set(map(title, catalog.tables.values()))
        of_wanted = set(map(self._mark, wanted))
        begun = {table_id for table_id in own if marks[table_id] in of_wanted}
        views = {(database.name, view.name) for database in catalog.databases.values() for view in database.views}
        coming = {(database.name, view.name) for database in databases for view in database.views}
        # A restore that has left nothing to do was finished, and only interrupted while it deleted its marks.
        unfinished = bool(begun and (lacking or coming - views or begun - catalog.tables.keys()))
        if whole and others and not unfinished:
            raise Refused(
                "not_empty",
                f"the cluster has tables already ({len(others):,}, such as {others[0]}), and a whole backup is restored"
                " into an empty one. One table comes back beside them by --table NAME --as NEW_NAME, and one database"
                " by --database NAME --as NEW_NAME",
            )
        unknown = {one.table.database for one in wanted} - catalog.databases.keys() - {one.name for one in databases}
        if unknown:
            raise Refused("no_database", f"there is no database {min(unknown)}: create it first")
        taken = [f"table {title(one.table)}" for one in wanted if title(one.table) in others]
        taken += (f"view {title(one.table)}" for one in wanted if (one.table.database, one.table.name) in views)
        taken += (f"table {title(one)}" for one in catalog.tables.values() if (one.database, one.name) in coming)
        if taken:
            then = MAKE_WAY if unfinished else "have it come back under another name, by --as"
            raise Refused("exists", f"there is a {taken[0]} already: {then}")
        check_views(databases, catalog)
        return bool(own)

    async def run(self, wanted: Sequence[Return], databases: Sequence[Database]) -> None:
        """Bring these back, and these databases with their views.

        A database that has tables, or a time to live, stays as it is. Tables keep theirs, whatever their database has.
        Raises Damaged at the end where files were altered: the tables that need them are left out, the others are back.
        """
        self._progress = Restored(0, len(wanted), 0, sum(one.bytes for one in wanted))
        begun = await self._target.list(generations.PREFIX)
        catalog = await self._cluster.catalog()
        self._found = catalog.tables
        ttls = await add_databases(self._cluster, catalog, databases)
        wanted = [one.under(ttls.get(one.table.database, 0)) for one in wanted]
        waiting, damaged, taken, unread = iter(wanted), list[str](), list[str](), list[str]()
        if self._log is not None:
            self._log.expect(wanted)

        async def work() -> None:
            for one in waiting:
                try:
                    await self._in_turn(one, self._mark(one))
                except Damaged as error:
                    damaged.append(f"{title(one.table)}: {error}")
                except _Unreadable as error:  # it may be for good, so the tables behind it must not wait
                    unread.append(f"{title(one.table)}: {error}")
                except Refused as error:
                    if error.kind != "exists":
                        raise
                    taken.append(title(one.table))
                if self._log is not None:
                    self._log.forget(one)
                self._progress = self._progress._replace(tables=self._progress.tables + 1)
                self._told(self._progress)

        try:
            await together(work() for _ in range(TABLES_AT_ONCE))
        except StoreUnavailable as error:
            raise self._unfinished(str(error)) from error
        if unread:
            raise self._unfinished("; ".join(sorted(unread)[:NAMES_MAX]))
        if taken:
            raise Refused(
                "exists",
                f"{len(taken):,} of {len(wanted):,} tables are not back, since somebody made tables of their names"
                f" meanwhile ({', '.join(sorted(taken)[:NAMES_MAX])}): {MAKE_WAY}",
            )
        for database in databases:
            for view in database.views:
                await self._cluster.add_view(database.name, view)
        for table in self._unseen:  # last, so that one which never serves holds up no other
            await self._cluster.await_table(table)
        if begun and set(await self._target.list(generations.PREFIX)) - set(begun):
            raise Refused("conflict", BEGUN_AGAIN)
        await self._delete_marks(set(map(self._mark, wanted)))
        if damaged:
            lacking = f". Incomplete: {'; '.join(self.lacking)}" if self.lacking else ""
            raise Damaged(
                f"{len(damaged)} of {len(wanted)} tables cannot be restored from backup {self._record.number}, and the"
                f" others are back: {'; '.join(damaged)}. Another backup may have them: restore them by --table"
                f"{lacking}"
            )

    async def _delete_marks(self, marks: set[str]) -> None:
        await self._target.delete(sorted(marks))
        await self._target.delete([key for key in await self._target.list(self._folder) if key.split(".")[0] in marks])

    def _unfinished(self, why: str) -> StoreUnavailable:
        return StoreUnavailable(
            f"the restore of backup {self._record.number} is not finished: {why}. The tables that are back are"
            " whole, and the others are not there yet. Mend that, and type the same again: it goes on"
        )

    # ---------------------------------------------------------------- one table

    def _mark(self, one: Return) -> str:
        """The mark of a table under its new name."""
        name = f"{one.table.database}/{one.table.name}"
        return f"{self._folder}{one.table.table_id}-{hashlib.sha256(name.encode()).hexdigest()[:16]}"

    async def _in_turn(self, one: Return, mark: str) -> None:
        self._copying.join(mark)
        try:
            async with self._wide if one.table.partitions > NARROW_REGIONS_MAX else nullcontext():
                await self._table(one, mark)
        finally:
            self._copying.leave(mark)

    async def _table(self, one: Return, mark: str) -> None:
        table_id = await self._begun(one, mark)
        behind = await self._log.behind(one) if self._log else ()
        there = set[str]()
        if table_id and (made := await self._made(table_id)):
            self.earlier.append(title(made))
            await self._came_back(one, mark, table_id)
            self._unseen.append(made)
            return
        # Also where it goes on: regions of a cluster that lives may have moved since, and these tokens are newer.
        newest_token = max([one.newest_token, *(manifest.epoch for manifest in behind)])
        taken = await self._cluster.reserve_table(newest_token)
        if table_id:
            # A finished drop has left manifests, which the second look finds. A drop that still runs may have none yet.
            await self._cluster.check_not_dropping(msgspec.structs.replace(one.table, table_id=table_id))
            there = await copied_before(self._target, region_ids(table_id, one.table.partitions))
        else:
            try:
                table_id = int(await self._target.settle(mark, b"%d" % taken))
            except NotFound as error:  # who is done deletes the marks
                raise _outrun(one.table) from error
        table = msgspec.structs.replace(one.table, table_id=table_id)
        await self._copying.turn(mark)
        copies = [
            self._copy(File(*file), new_key(file[0], region), sst.bytes, there)
            for region, kept in zip(table.region_ids, one.regions, strict=True)
            for file, sst in zip(kept.files(), kept.manifest.ssts, strict=True)
        ]
        try:
            await together(copies)
            regions = await self._with_log(one, table)
        except Damaged:
            keys = [key for region in table.region_ids for key in await self._target.list(sst_folder(region))]
            if not await self._target.list(manifest_folder(table.region_ids[0])):  # else another process finished it
                await self._target.delete(keys)
            raise
        self._copying.leave(mark)
        if await self._begun(one, mark) != table_id:  # it may have been dropped since
            raise _outrun(table)
        for partitions in _in_rounds(len(regions)):
            if any(await together(self._has_other_files(regions[n], table, n) for n in partitions)):
                await self._begin_anew(one, mark, table_id)
                return
        if self._log is not None:
            await self._target.put(_mark_of_reach(mark, table_id, regions), b"")
        try:
            await self._cluster.restore_table(table)
        except Refused:
            if not (made := await self._made(table_id)):
                raise
            self.earlier.append(title(made))  # the same restore runs twice, and the other one was first

    async def _has_other_files(self, kept: Manifest, table: Table, partition: int) -> bool:
        """Give a region its first manifest; whether another attempt was first, with one that names other files."""
        manifest = first_manifest(kept, table, partition, f"restore-{self._record.contents}")
        body = await self._target.settle(manifest_key(manifest.region, 1), encode_manifest(manifest))
        return decode_manifest(body, manifest.region, 1).ssts != manifest.ssts

    async def _begin_anew(self, one: Return, mark: str, table_id: int) -> None:
        """An earlier attempt read another log. Its files stay: it may still run somewhere, and make its table."""
        await self._target.put(f"{MARKS}{self._record.contents}{LEFT}{table_id}", b"%d" % table_id)
        await self._target.delete([mark])
        self._progress = self._progress._replace(of_bytes=self._progress.of_bytes + one.bytes)
        await self._table(one, mark)

    async def _came_back(self, one: Return, mark: str, table_id: int) -> None:
        """Whoever brought it back did not get to say what it lacks, and may have had less of the log than this plan."""
        if self._log is None:
            return
        await self._copying.turn(mark)
        found = await self._with_log(one, None)
        if (await self._target.get_many([_mark_of_reach(mark, table_id, found)]))[0] is None:
            self.lacking.append(f"{title(one.table)}: {CAME_EARLIER}")

    async def _with_log(self, one: Return, table: Table | None) -> list[Manifest]:
        """The manifest of each region, with files for what the log has behind it. These are put into that table."""
        found = {kept.manifest.region: kept.manifest for kept in one.regions}
        made = dict[str, bytes]()  # small files wait for each other

        async def take(logged: Logged) -> None:
            if table is not None:
                region = table.region_ids[partition_of(logged.manifest.region)]
                made.update({new_key(key, region): body for key, body in logged.bodies.items()})
            if len(made) >= BODIES_MAX or sum(map(len, made.values())) >= WAITING_BYTES_MAX:
                await together(map(self._put, made, made.values()))
                made.clear()
            found[logged.manifest.region] = logged.manifest
            self._note_lack(one.table, logged)

        if self._log is not None:
            await self._log.read(one, take)
        await together(map(self._put, made, made.values()))
        return list(found.values())

    async def _put(self, key: str, body: bytes) -> None:
        async with self._traffic.room_for(len(body)):
            await self._target.put(key, body)

    def _note_lack(self, table: Table, logged: Logged) -> None:
        said = f"{title(table)}, partition {partition_of(logged.manifest.region)}: {logged.lacks}"
        if logged.lacks and said not in self.lacking:
            self.lacking.append(said)

    async def _begun(self, one: Return, mark: str) -> int:
        """The id that an interrupted attempt had set aside, unless its table was made and dropped since; or 0."""
        (found,) = await self._target.get_many([mark])
        if found is None:
            return 0
        ids = region_ids(int(found), one.table.partitions)
        manifests = await together(newest_manifest(self._target, region) for region in ids)
        if all(m is None or m.version == 1 for m in manifests) or await self._made(int(found)):
            return int(found)
        await self._target.delete([mark])
        return 0

    async def _made(self, table_id: int) -> Table | None:
        """The table that has this id. The cluster lists all that it has, so it is asked only where there is doubt."""
        return self._found.get(table_id) or (await self._cluster.catalog()).tables.get(table_id)

    async def _copy(self, file: File, key: str, size: int, there: Collection[str]) -> None:
        if key in there:
            return
        if not await self._bring(file, key, size, must=False):
            await self._bring(file, key, size, must=True)
        self._progress = self._progress._replace(bytes=self._progress.bytes + size)
        self._told(self._progress)

    async def _bring(self, file: File, key: str, size: int, must: bool) -> bool:
        """Only the first copy that cannot be read is waited for: minutes. False where another fault is to be."""
        source, target, waits = self._shelf.store, self._target, True
        try:
            async with self._traffic.room_for(size):
                if self._shelf.has_unreadable and not must:
                    source, target, waits = source.once(), target.once(), False
                await bring_back(file, source, target, key, self._workers)
        except Hangs:
            raise  # each of the others would take another hour
        except (Refused, StoreUnavailable) as error:
            other = record_key(self._record.number)
            if await is_unreadable(self._shelf, file, size, other, self._traffic, self._workers):
                self._shelf.has_unreadable = True
                raise _Unreadable(str(error)) from error
            if waits:
                raise
            return False
        return True


def _outrun(table: Table) -> Refused:
    return Refused("conflict", f"another restore has brought table {title(table)} back meanwhile: this one ends")


def _in_rounds(partitions: int) -> list[range]:
    """Those that get their manifests at once. The first goes alone: while it has none, no other region has one."""
    return [range(1), *(range(n, min(n + BODIES_MAX, partitions)) for n in range(1, partitions, BODIES_MAX))]


def _mark_of_reach(mark: str, table_id: int, regions: Iterable[Manifest]) -> str:
    """The key of the mark that says with which last row each region of a table came back."""
    reach = msgspec.json.encode([manifest.highest for manifest in regions])
    return f"{mark}.{table_id}-{hashlib.sha256(reach).hexdigest()[:16]}"
