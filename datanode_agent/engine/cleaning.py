"""Clean-up: which files and manifests of a region its owner deletes, and when.

It deletes what its own committed versions removed, after a grace period for scans elsewhere. It deletes what its own
merge made in vain, and files of an epoch below its own claim that no manifest names. It deletes no other files.
A read-only region deletes only manifests: an old file may have the rows that are lost.
"""

import structlog

from datanode_agent.engine.manifests import Manifests
from datanode_agent.engine.region import HAS_STAY, OWNS, Region
from groundwork.core.errors import NotFound, StoreUnavailable
from groundwork.core.manifest import Manifest, sst_folder, ssts_below

log = structlog.get_logger()


async def clean(region: Region) -> None:
    """Delete what may be deleted now. Raises StoreUnavailable: the next round goes on. Raises NotFound as _sweep()."""
    if region.manifest is None or region.state not in HAS_STAY:
        return
    stay, now_ms = region.stay.key, region.context.clock.now_ms()
    region.cleaned_ms = now_ms
    failed: list[StoreUnavailable] = []
    for step in (_delete_doomed, _delete_manifests, _delete_orphans):
        if not region.stays_in(stay) or region.manifest is None:
            break  # taken away meanwhile: what is an orphan is for its next owner to say
        try:
            await step(region, region.manifest, now_ms)
        except StoreUnavailable as error:  # one object that cannot be deleted must not keep all others
            failed.append(error)
    if failed:
        raise failed[0]


async def _delete_doomed(region: Region, _manifest: Manifest, now_ms: float) -> None:
    due = deletable(region, now_ms)
    if due and region.state in OWNS:
        await region.context.store.delete([key for _, key in due])
        gone = set(due)
        region.doomed = [d for d in region.doomed if d not in gone]


async def _delete_manifests(region: Region, manifest: Manifest, _now_ms: float) -> None:
    if _has_old_manifests(region, manifest):
        await Manifests(region.context).clean(region.region_id, manifest.version)
        region.cleaned_version = manifest.version


async def _delete_orphans(region: Region, manifest: Manifest, now_ms: float) -> None:
    if region.state in OWNS and _sweeps(region, now_ms):
        await _sweep(region, manifest, region.stay.epoch)


async def _sweep(region: Region, manifest: Manifest, claim_epoch: int) -> None:
    """Delete the unreferenced files of earlier epochs, once per claim. No manifest can name them again.

    Raises NotFound where a file of the manifest is gone. An unreferenced file may then have its rows.
    """
    named = {s.key for s in manifest.ssts} | {key for _, key in region.doomed} | set(region.readers)
    keys = await region.context.store.list(sst_folder(region.region_id))
    old = [key for key in ssts_below(keys, claim_epoch) if key not in named]
    if old and (gone := {s.key for s in manifest.ssts}.difference(keys)):
        log.warning("orphans_kept", region_id=region.region_id, files=len(old), first=old[0])
        raise NotFound(f"{min(gone)} is gone, so the files that no manifest names are kept: they may have its rows")
    if old:
        await region.context.store.delete(old)
        log.info("orphans_deleted", region_id=region.region_id, files=len(old))
    region.swept_epoch = claim_epoch


def deletes(region: Region, now_ms: float) -> bool:
    """Whether clean-up has something to do. Where the store did not let it, it waits before it tries again."""
    waited = now_ms - region.cleaned_ms >= region.context.config.retry_ms_max
    # Old manifests of a region that has just come wait for its sweep: a takeover has no requests to spare.
    piled_up = region.swept_epoch == region.stay.epoch and _has_old_manifests(region, region.manifest)
    return waited and (piled_up or _sweeps(region, now_ms) or bool(region.doomed and deletable(region, now_ms)))


def _has_old_manifests(region: Region, newest: Manifest | None) -> bool:
    kept = region.context.config.manifests_kept
    return newest is not None and newest.version // kept > region.cleaned_version // kept


def deletable(region: Region, now_ms: float) -> list[tuple[float, str]]:
    """Return the removed files whose grace period is over, unless a scan here still reads them."""
    grace_ms = region.context.config.delete_grace_ms
    return [d for d in region.doomed if now_ms - d[0] >= grace_ms and not region.readers.get(d[1])]


def _sweeps(region: Region, now_ms: float) -> bool:
    """Whether it is time to look for what owners before this claim left behind."""
    grace_ms = region.context.config.delete_grace_ms
    return region.swept_epoch != region.stay.epoch and now_ms - region.claimed_ms >= grace_ms
