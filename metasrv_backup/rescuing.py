"""What the copied log has of an incomplete region becomes files of the backup.

That log may be the last copy of some rows, and it is pruned after an hour. Each backup goes on where the one before it
ended, up to the first gap. So the region is still the beginning of what it acknowledged, without a hole.
"""

from collections.abc import AsyncIterator, Mapping, Sequence

from msgspec.structs import replace

from groundwork.core.errors import Damaged, Refused, StoreUnavailable
from groundwork.core.ids import table_of
from groundwork.core.manifest import Manifest
from groundwork.core.table import Table
from groundwork.objects.manifests import Readable, newest_manifest
from metasrv_backup.core.behind import RESUMABLE, behind_files, goes_on
from metasrv_backup.core.documents import KeptRegion, Record
from metasrv_backup.core.ports import Logged, LogsBehind

FILES_MAX = 1_000  # made of the log of one region: nothing merges them
ADDED = "; rows from the copied log were added"
UNREAD = "; the copied log cannot be read: "


async def rescued(
    log: LogsBehind, last: Record, before: Sequence[KeptRegion], now: Mapping[int, KeptRegion],
    tables: Mapping[int, Table],
) -> AsyncIterator[Logged]:  # fmt: skip
    """These regions of the last backup, with the log behind them. Without those of which `now` has more."""
    earlier = {kept.manifest.region: kept for kept in before}
    starts = {region: _start(kept, last, tables[table_of(region)]) for region, kept in earlier.items()}
    async for manifest, bodies, unread in _read_on(log, last, starts):
        found = now[manifest.region]
        if manifest.highest >= found.manifest.highest:
            added = ADDED if bodies or earlier[manifest.region].lacks.endswith(ADDED) else ""
            yield Logged(manifest, bodies, found.lacks.removesuffix(ADDED).partition(UNREAD)[0] + unread + added)


def _start(kept: KeptRegion, last: Record, table: Table) -> Manifest:
    """Its manifest with the newest columns. It is marked where it is known at which position its log goes on."""
    start = behind_files(kept.manifest, last.log, ()) if goes_on(kept) else None
    if start is None:
        return kept.manifest
    is_newer = table.schema.version > start.schema.version
    return replace(start, nonce=RESUMABLE, table=table.as_stored() if is_newer else start.table)


async def _read_on(log: LogsBehind, last: Record, starts: Mapping[int, Manifest]) -> AsyncIterator[Logged]:
    """Each of them once: with more rows, or as it was. It lacks something only where the log cannot be read."""
    left, unread = dict(starts), ""
    try:
        async for manifest, bodies, broke in log.flushed(await log.behind(last, filter(_takes_more, starts.values()))):
            if bodies or not broke:
                del left[manifest.region]
                # Where it broke off, its stays do not say at which position.
                yield Logged(replace(manifest, nonce="") if broke else manifest, bodies, "")
    except (Damaged, Refused, StoreUnavailable) as error:  # one bad object must not stop the backups of all regions
        unread = f"{UNREAD}{error}"
    for manifest in left.values():
        yield Logged(manifest, {}, unread)


def _takes_more(manifest: Manifest) -> bool:
    return manifest.nonce == RESUMABLE and sum("log-" in sst.key for sst in manifest.ssts) < FILES_MAX


async def was_elsewhere(source: Readable, asked: Manifest, found: Manifest) -> bool:
    """Whether the region left its lane and came back while that was read: the rows in between are in another one.

    Where it only took a later epoch, since it stayed after all, nobody has claimed it.
    """
    if found.epoch <= asked.epoch:
        return False
    try:
        newest = await newest_manifest(source, asked.region)
    except Damaged:
        return True  # why, is found out when it is read again
    return newest is None or newest.version > asked.version
