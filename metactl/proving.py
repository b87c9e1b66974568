"""Opening a backup with the code that datanodes read with, and comparing each region with what its owner had."""

from collections.abc import Callable

from datanode_agent.engine.offline import sum_up
from datanode_agent.engine.snapshots import in_files
from datanode_agent.engine.summing import Summed
from groundwork.core.errors import Damaged, NotFound
from groundwork.core.ids import partition_of
from groundwork.core.ports import Clock, Workers
from metasrv_backup.checking import check_log, damage, fault_of
from metasrv_backup.core.documents import Contents, File, KeptRegion, Proof, ProvenTable, Record
from metasrv_backup.core.returning import returns, title
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import Traffic, together

# A scan reads files that do not overlap one after the other. So the small ones are fetched first, all at once.
SMALL_BYTES_MAX, SMALL_FILES_MAX = 256 << 10, 32


async def prove(
    shelf: Shelf, record: Record, contents: Contents, kept_ms: int, clock: Clock, workers: Workers,
    told: Callable[[int], None],
) -> Proof:  # fmt: skip
    """Region by region, so it holds no more than a scan of one. `told` gets the regions so far.

    What was written before `kept_ms` would have come back, had everything been lost now. That counts on the newest
    backup and on the copied log, so these are read, too. Where they are damaged, only this backup is sure.
    """
    began_ms, began_wall_ms, traffic = clock.now_ms(), clock.wall_ms(), Traffic(clock)
    wrong, tables, done = list[str](), list[ProvenTable](), 0
    for one in returns(contents):
        rows = compared = 0
        for region in one.regions:
            name = f"{title(one.table)}, partition {partition_of(region.manifest.region)}"
            try:
                found = await _read(shelf, region, traffic, workers)
            except (NotFound, Damaged) as error:
                wrong.append(f"{name}: it cannot be read: {error}")
            else:
                rows += found.rows
                compared += region.sum is not None
                if region.sum is not None and (region.sum.rows, region.sum.checksum) != (found.rows, found.checksum):
                    wrong.append(f"{name}: {found.rows:,} rows, and its owner had {region.sum.rows:,} or other values")
            if region.lacks:
                wrong.append(f"{name}: this is only the beginning: {region.lacks}")
            done += 1
            told(done)
        tables.append(ProvenTable(title(one.table), len(one.regions), compared, rows))
    log = await check_log(shelf, traffic, workers, lambda _: None)
    behind = await _of_newest(shelf, contents, traffic, workers) + ([log.complaint()] if log.damaged else [])
    if behind:
        wrong += behind
        kept_ms = min(kept_ms, record.began_ms)
    return Proof(
        number=record.number,
        cluster_id=record.cluster_id,
        taken_ms=record.began_ms,
        began_ms=began_wall_ms,
        took_ms=int(clock.now_ms() - began_ms),
        kept_ms=kept_ms,
        tables=tuple(tables),
        wrong=tuple(wrong),
    )


async def _of_newest(shelf: Shelf, read: Contents, traffic: Traffic, workers: Workers) -> list[str]:
    """What is wrong with the backup that a restore takes unless told, in the files that were not `read`."""
    newest, known = await shelf.record(), {File(*pair).key for pair in read.copies()}
    try:
        found = await damage(shelf, await shelf.contents(newest), traffic, workers, lambda _: None, known, mark=True)
        wrong = [f"backup {newest.number}, the newest, cannot restore {name}: {why[0]}" for name, why in found.items()]
    except Damaged as error:
        wrong = [str(error)]
    return wrong if wrong and newest in await shelf.records() else []  # it may have been pruned meanwhile


async def _read(shelf: Shelf, region: KeptRegion, traffic: Traffic, workers: Workers) -> Summed:
    """All its rows, merged as for a scan, once each file is what a restore would take."""
    files = {name: File(name, copy) for name, copy in region.files()}
    faults = await together(
        fault_of(shelf, file, sst.bytes, traffic, workers, mark=True)
        for file, sst in zip(files.values(), region.manifest.ssts, strict=True)
    )
    for fault in filter(None, faults):
        raise Damaged(fault)
    small = [sst.key for sst in region.manifest.ssts if sst.bytes <= SMALL_BYTES_MAX][:SMALL_FILES_MAX]
    bodies = dict(zip(small, await shelf.store.get_many([files[name].key for name in small]), strict=True))

    async def get_part(name: str, start: int, end: int) -> bytes:
        if body := bodies.get(name):
            return body[start:end]
        return await shelf.store.get_part(files[name].key, start, end)

    return await sum_up(in_files(region.manifest), get_part, workers)
