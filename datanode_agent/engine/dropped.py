"""What a dropped region leaves behind: its SSTs and old manifests go, a grace period after the tombstone.

A marker `drops/{region}` is put before the drop is confirmed and goes last, so whoever finds it can finish the work: at
first the node that dropped the region, much later any other. The tombstone and the version before it stay for ever: a
late owner must meet them.
"""

import structlog

from datanode_agent.engine.context import Context
from datanode_agent.engine.manifests import MANIFESTS_KEPT_MIN, Manifests
from groundwork.core.errors import AlreadyExists, Damaged, StoreUnavailable
from groundwork.core.ids import region_text
from groundwork.core.manifest import DROPS_FOLDER, drop_marker_key, region_folder, region_of_drop, ssts_below
from groundwork.objects.manifests import newest_manifest
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
ORPHAN_GRACES = 10  # that others wait for the node that dropped the region
LOOK_GRACES = 60  # between two looks for what others have dropped: each is paid for
LOOK_MS_MIN = 1_000.0
MARKERS_AT_ONCE = 16  # on S3 each takes a connection


class Dropped:
    """Of one incarnation."""

    def __init__(self, context: Context, manifests: Manifests) -> None:
        self._context = context
        self._manifests = manifests
        self._mine: set[int] = set()
        self._since_ms: dict[int, float] = {}
        self._has_looked = False  # the incarnation before may have left something

    async def note(self, region_id: int) -> None:
        """Its tombstone is committed: what it had is to go. Waits for as long as the store is unavailable."""
        context = self._context

        async def create() -> None:
            try:
                await context.store.create(drop_marker_key(region_id), context.node_id.encode())
            except AlreadyExists:
                return

        def note(why: str) -> None:
            log.warning("drop_marker_waits", region_id=region_id, why=why)

        await while_unavailable(context.clock, context.config.retry_ms, context.config.retry_ms_max, create, note)
        self._mine.add(region_id)
        self._since_ms[region_id] = context.clock.now_ms()

    async def run(self) -> None:
        """Until cancelled: clean up what is due."""
        every_ms = max(LOOK_MS_MIN, self._context.config.delete_grace_ms)
        while True:
            for _ in range(LOOK_GRACES):
                await self._context.clock.sleep(every_ms)
                if self._since_ms or not self._has_looked:
                    break
            try:
                await self.look()
            except StoreUnavailable as error:
                self._context.failed("upkeep", str(error))
                log.warning("drops_not_cleaned", why=str(error))

    async def look(self) -> None:
        """One round. Raises StoreUnavailable: the next round goes on."""
        now_ms, grace_ms = self._context.clock.now_ms(), self._context.config.delete_grace_ms
        before = set(self._since_ms)  # one that is noted meanwhile may be missing in the listing
        known = [r for key in await self._context.store.list(DROPS_FOLDER) if (r := _region_of(key)) is not None]
        kept = (*known, *(self._since_ms.keys() - before))
        self._since_ms = {region: self._since_ms.get(region, now_ms) for region in kept}
        self._mine &= set(kept)
        if not self._has_looked:
            self._has_looked = await self._find_own([region for region in known if region not in self._mine])
        for region_id, since_ms in list(self._since_ms.items()):
            if now_ms - since_ms >= grace_ms * (1 if region_id in self._mine else ORPHAN_GRACES):
                try:
                    await self._clean(region_id)
                except StoreUnavailable as error:  # the listing worked, so the fault may be this region's alone
                    self._context.failed("upkeep", str(error))
                    log.warning("drops_not_cleaned", region_id=region_id, why=str(error))

    async def _find_own(self, regions: list[int]) -> bool:
        """Find those that this node dropped before it started again: their markers have its name.

        False where the store failed. The round goes on, since a marker that never can be read must not hold up others.
        """
        me = self._context.node_id.encode()
        for at in range(0, len(regions), MARKERS_AT_ONCE):
            some = regions[at : at + MARKERS_AT_ONCE]
            try:
                names = await self._context.store.get_many([drop_marker_key(region) for region in some])
            except Damaged:
                continue  # they are left for later, as those of others are
            except StoreUnavailable as error:
                self._context.failed("upkeep", str(error))
                log.warning("drops_not_cleaned", why=str(error))
                return False
            self._mine.update(region for region, name in zip(some, names, strict=True) if name == me)
        return True

    async def _clean(self, region_id: int) -> None:
        try:
            newest = await newest_manifest(self._context.store, region_id)  # once: other regions wait for this
        except Damaged as error:
            self._context.failed("upkeep", str(error))
            log.exception("drop_not_cleaned", region_id=region_id, why=str(error))
            return
        if newest is None or not newest.tombstone:
            log.error("drop_without_tombstone", region_id=region_id, means="nothing of it is deleted")
            return
        # The listing includes the manifests, so an empty one is wrong even where the region has no files.
        if not (keys := await self._context.store.list(region_folder(region_id))):
            raise StoreUnavailable(f"the store lists nothing of region {region_text(region_id)}, and has its tombstone")
        ssts = ssts_below(keys, newest.epoch)
        if ssts:
            await self._context.store.delete(ssts)
        manifests = await self._manifests.clean(region_id, newest.version, MANIFESTS_KEPT_MIN)
        await self._context.store.delete([drop_marker_key(region_id)])
        del self._since_ms[region_id]
        log.info("drop_cleaned", region_id=region_id, ssts=len(ssts), manifests=manifests)


def _region_of(key: str) -> int | None:
    """The region that a marker names; None, and a line, for what is no marker: a file that a person left there."""
    try:
        return region_of_drop(key)
    except ValueError:
        log.warning("drop_marker_not_ours", key=key)
        return None
