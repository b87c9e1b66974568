"""Flush and compaction: rows of a region become SSTs, by committing exactly the next manifest version.

The manifest's put is the commit point. A crash before it leaves an SST that nobody names; the next owner's clean-up
takes it.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import count
from typing import Any, TypeVar

import msgspec
import structlog

from datanode_agent.core import compaction
from datanode_agent.core.flush_policy import may_hurry
from datanode_agent.core.reclaiming import Merge, next_step
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.context import Context
from datanode_agent.engine.manifests import Fenced, Manifests
from datanode_agent.engine.memtable import Frozen, stack
from datanode_agent.engine.new_files import SPARSE_LEVEL, Target, TooWide, carry_out
from datanode_agent.engine.old_files import OldFiles
from datanode_agent.engine.region import OWNS, Region
from datanode_agent.engine.slots import Slot, SmallFlushes
from groundwork.core.errors import AlreadyExists, Damaged, MetasrvError, NotFound, StoreUnavailable
from groundwork.core.manifest import Manifest, Sst, StayKey, compacted, flushed
from groundwork.core.table import TIME_MAX, TIME_UNITS_NS, Table
from groundwork.runtime.outcomes import outcome_of, outcome_seen
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
T = TypeVar("T")
Files = Sequence[tuple[bytes | memoryview, Sst]]
FILE_MS_MAX = 60_000.0  # a file that the store does not take, or give, for so long makes room for other regions
REFUSALS_MAX = 5  # of a file, which takes most of a second: then a first attempt goes on without its slot
ASIDE_SHARE = 4  # the files of such flushes take no more than this part of the memory budget


class NotOwned(MetasrvError):
    """The region was taken away before the flush began."""


class Flusher:
    """Of one incarnation. `on_fenced` closes a region that lost its manifest to another owner.

    `on_damaged` makes one read-only whose rows cannot be decoded.
    """

    def __init__(
        self, context: Context, manifests: Manifests, on_fenced: Callable[[Region, str, str], None],
        on_damaged: Callable[[Region, str], None],
    ) -> None:  # fmt: skip
        self._on_damaged = on_damaged
        self._context = context
        self._manifests = manifests
        self._on_fenced = on_fenced
        self._slots = asyncio.Semaphore(context.config.flushes_parallel_max)
        self._merges = asyncio.Semaphore(max(1, context.config.flushes_parallel_max - 1))  # they leave flushes a slot
        self._retries = asyncio.Semaphore(context.config.flushes_parallel_max)  # for regions whose last flush failed
        self._aside_bytes = 0  # of files that are put without a slot
        self._small = SmallFlushes(context.pace)
        self._running: set[asyncio.Task[Any]] = set()
        # Work that has not begun yet does for all who ask meanwhile. Else each retry of a caller would leave a task.
        self._next_flush: dict[Region, asyncio.Task[bool]] = {}
        self._next_widening: dict[Region, asyncio.Task[None]] = {}

    async def flush(self, region: Region, reason: str) -> bool:
        """Make everything so far covered; whether there was anything to do.

        Raises Fenced (the region is closed already), Damaged (it is read-only already), NotOwned, StoreUnavailable
        (the rows are kept and stay in the lane).
        """
        if region not in self._next_flush:
            self._next_flush[region] = self._start(self._flush(region, reason))
        return await outcome_of(self._next_flush[region])

    @property
    def flushes(self) -> bool:
        """Whether rows are becoming files just now."""
        return bool(self._running)

    async def close(self) -> None:
        """Give up what runs: its incarnation is over."""
        tasks = list(self._running)
        for task in tasks:
            task.cancel()
        self._next_flush.clear()
        self._next_widening.clear()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """It outlasts a caller who gives up: a manifest that was put must be known here, or its owner is fenced."""
        task = asyncio.get_running_loop().create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        task.add_done_callback(outcome_seen)
        return task

    async def _commit(self, region: Region, manifest: Manifest, following: Manifest) -> Manifest:
        """Raises Fenced, and then the region is closed; NotOwned when it left `manifest` itself meanwhile."""
        region.commit_began_ms = self._context.clock.now_ms()
        try:
            return await self._manifests.commit(following)
        except Fenced as error:
            if region.manifest is not manifest:
                raise NotOwned(f"region {region.region_id} was taken away during its flush: {error}") from error
            self._on_fenced(region, "fenced", str(error))
            raise
        finally:
            region.commit_began_ms = math.inf

    @asynccontextmanager
    async def _turn(self, region: Region) -> AsyncIterator[Slot]:
        """A slot, and then the right to commit: a new column does not wait for the flushes of other regions."""
        with Slot(self._context.clock, self._retries if region.flush_began_ms < math.inf else self._slots) as slot:
            await slot.take()
            with slot.waiting_for_manifest():
                await region.committing.acquire()
            try:
                await slot.take()
                yield slot
            finally:
                region.committing.release()

    async def _flush(self, region: Region, reason: str) -> bool:
        async with region.flushing, self._turn(region) as slot:
            del self._next_flush[region]  # this one will not have the rows that come from now on
            if not region.can_flush or region.manifest is None:
                raise NotOwned(f"region {region.region_id} is {region.state}: nothing to flush here")
            began_ms = self._context.clock.now_ms()
            frozen = region.freeze()
            closed = any(s.end is not None for s in region.manifest.stays)
            if not frozen.parts and not closed and frozen.covered <= region.stay.covered:
                region.thaw()
                return False
            first = slot if region.flush_began_ms == math.inf else None
            region.flush_began_ms = min(region.flush_began_ms, began_ms)
            epoch, manifest, table = region.epoch, region.manifest, region.table
            try:
                made = await self._write(region, frozen, table, epoch)
                if first is not None and may_hurry(reason, manifest.ssts, self._context.config.files_max):
                    first.trade(self._small, sum(sst.bytes for _, sst in made))
                added = await self._create(region, made, first)
                del made
                following = flushed(manifest, epoch, self._context.unique(), added, frozen.covered, table)
                with slot.waiting_for_manifest():
                    written = await self._commit(region, manifest, following)
            except BaseException as error:
                region.thaw()
                if isinstance(error, Damaged) and region.manifest is manifest:
                    region.log_is_whole = False
                    self._on_damaged(region, f"its rows cannot be flushed: {error}")
                raise
            took_ms = self._context.clock.now_ms() - began_ms
            self._context.memory.flushed(frozen.size_bytes, took_ms)
            if region.manifest is manifest:  # else it was taken away meanwhile, and forgotten
                region.flushed(written)
                region.report_covered()
            self._context.metrics.flushes.labels(reason).inc()
            self._context.metrics.flush_s.observe(took_ms / 1000)
            log.info(
                "region_flushed", region_id=region.region_id, reason=reason, bytes=frozen.size_bytes,
                covered=frozen.covered, version=written.version, took_ms=round(took_ms, 1),
            )  # fmt: skip
            return True

    async def free_lane(self, region: Region) -> None:
        """Cover the own stay of a region with a damaged log. Its other stays are kept. Raises Fenced, NotOwned."""
        async with region.committing:
            manifest = region.manifest
            if manifest is None or region.can_flush or not region.frees_its_lane:
                return
            following = flushed(manifest, region.epoch, self._context.unique(), (), region.received)
            stays = (*(s for s in manifest.stays if s.end is not None), *following.stays)
            written = await self._commit(region, manifest, msgspec.structs.replace(following, stays=stays))
            if region.manifest is manifest:
                region.stand_on(written)
                region.report_covered()

    async def _write(self, region: Region, frozen: Frozen, table: Table, epoch: int) -> Files:
        """The files of these rows, in memory. There are none where no row is left."""
        if not frozen.parts:
            return []
        assert region.manifest is not None
        parts = list(frozen.parts)
        target = self._target(region.region_id, table, epoch, 0, oldest=not region.manifest.ssts)
        return await self._context.workers.run(lambda: target.write(stack(parts, table.schema)))

    def _target(self, region_id: int, table: Table, epoch: int, level: int, oldest: bool) -> Target:
        name, expires_below = self._context.unique(), self._context.expires_below(table)
        sparse = self._context.level >= SPARSE_LEVEL
        return Target(table.schema, region_id, name, epoch, level, oldest, expires_below, sparse)

    def widening(self, region: Region) -> "asyncio.Task[None]":
        """Commit a newer schema before the first entry in it: the store alone must be able to read the lane.

        `region.changed` tells when it is there. The task raises Fenced (the region is closed already), NotOwned.
        """
        if region not in self._next_widening:
            self._next_widening[region] = self._start(self._widen(region))
            self._next_widening[region].add_done_callback(partial(self._tell_failure, region))
        return self._next_widening[region]

    def _tell_failure(self, region: Region, task: "asyncio.Task[None]") -> None:
        """Writes do not wait for the task itself, so none of them would tell."""
        if not task.cancelled() and (error := task.exception()) and not isinstance(error, Fenced | NotOwned):
            log.error("schema_not_widened", region_id=region.region_id, exc_info=error)
            self._context.failed("upkeep", f"region {region.region_id} did not get its new columns: {error!r}")

    async def _widen(self, region: Region) -> None:
        async with region.committing:
            del self._next_widening[region]
            manifest = region.manifest
            if manifest is None or region.state not in OWNS or manifest.schema.version >= region.schema.version:
                return
            # Only the schema: closed stays and the covered positions stay as they are.
            following = msgspec.structs.replace(
                manifest, version=manifest.version + 1, epoch=region.epoch, nonce=self._context.unique(),
                table=region.table,
            )  # fmt: skip
            written = await self._commit(region, manifest, following)
            if region.manifest is manifest:
                region.stand_on(written)
                log.info("schema_widened", region_id=region.region_id, schema_version=written.schema.version)

    async def _create(self, region: Region, made: Files, slot: Slot | None) -> tuple[Sst, ...]:
        """The SSTs of a flush, once they are in the store.

        It gives the `slot` back where the store refuses them. Else each such region held up all others for a minute.
        """
        size, aside = sum(sst.bytes for _, sst in made), 0

        def give_way() -> None:
            nonlocal aside
            room = self._context.config.memory_budget_bytes // ASIDE_SHARE
            if slot is not None and not aside and self._aside_bytes + size <= room:
                aside, self._aside_bytes = size, self._aside_bytes + size
                slot.give_back()

        try:
            return await self._put_all(region, made, give_way)
        finally:
            self._aside_bytes -= aside

    async def _put_all(
        self, region: Region, made: Files, refused: Callable[[], None] = lambda: None
    ) -> tuple[Sst, ...]:
        try:
            puts = (self._put(stats.key, body, refused) for body, stats in made)
            for error in filter(None, await asyncio.gather(*puts, return_exceptions=True)):  # none lands afterwards
                raise error
        except StoreUnavailable:
            with suppress(StoreUnavailable):  # why the put failed is what people need to know
                await self._discard(region, [stats for _, stats in made])  # the next attempt has other names
            raise
        return tuple(stats for _, stats in made)

    async def _discard(self, region: Region, ssts: Sequence[Sst]) -> None:
        """Delete files that no manifest has named. Raises StoreUnavailable: then the clean-up does it."""
        in_vain = [(self._context.clock.now_ms(), sst.key) for sst in ssts]
        region.doomed += in_vain
        await self._context.store.delete([key for _, key in in_vain])  # a region that has left cleans up no more
        region.doomed = [one for one in region.doomed if one not in in_vain]

    async def _put(self, key: str, body: bytes | memoryview, refused: Callable[[], None]) -> None:
        context, failures = self._context, count(1)

        async def create() -> None:
            try:
                await context.store.create(key, body)
            except AlreadyExists:
                return  # the name is this process's own: an earlier attempt landed

        def note(why: str) -> None:
            context.hindered(why)
            log.warning("sst_put_waits", key=key, why=why)
            if next(failures) >= REFUSALS_MAX:
                refused()

        await self._patiently(create, note)

    async def _patiently(self, attempt: Callable[[], Awaitable[T]], note: Callable[[str], None]) -> T:
        """Raises StoreUnavailable in the end: whoever waits has one of the few slots, and is asked again later."""
        clock, config = self._context.clock, self._context.config
        until_ms = clock.now_ms() + FILE_MS_MAX
        return await while_unavailable(clock, config.retry_ms, config.retry_ms_max, attempt, note, until_ms)

    # ---------------------------------------------------------------- compaction

    async def compact(self, region: Region, files_max: int | None = None) -> bool:
        """Merge files of like size where there are more than that; whether there may be more to do.

        Raises Fenced, Damaged, StoreUnavailable, NotFound where a file is gone.
        """
        async with AsyncExitStack() as held:
            await held.enter_async_context(region.merging)  # else one might join files across the other's times
            if self._mergeable(region, files_max) is None:
                return False
            step = self._start(self._compact(region, files_max))  # it may take longer than an operator's deadline
            held.pop_all()
        step.add_done_callback(lambda _: region.merging.release())
        return await outcome_of(step)

    async def _compact(self, region: Region, files_max: int | None) -> bool:
        with Slot(self._context.clock, self._merges, self._slots) as slot:
            await slot.take()
            merge = self._mergeable(region, files_max)  # it may have left while this waited
            if merge is None:
                return False
            if 0 < self._context.room_bytes < merge.bytes_expected():  # without any, rows are refused anyway
                raise StoreUnavailable("files are not merged now: that would take the room on the disk that rows need")
            assert region.manifest is not None
            table, epoch, stay, keys = region.table, region.epoch, region.stay.key, {s.key for s in merge.ssts}
            oldest = merge.is_oldest(region.manifest.ssts)  # flushes meanwhile only add newer ones
            level = max(s.level for s in merge.ssts) + 1
            target = self._target(region.region_id, table, epoch, level, oldest)
            try:
                with region.reading(keys):
                    made = await carry_out(
                        merge, target, OldFiles(self._context, self._patiently), self._context.workers
                    )
            except NotFound:
                if region.stays_in(stay) and self._context.lease.valid():
                    raise
                return False  # its next owner may delete them
            except TooWide as found:
                region.widths |= {key: max(found.columns, region.widths.get(key, 0)) for key in keys}
                return True  # the next choice knows that
            added = await self._put_all(region, made)
            del made  # its room on the disk is free before the slot is
            with slot.waiting_for_manifest():
                if await self._commit_merge(region, stay, merge, added):
                    return True
        await self._discard(region, added)
        return False

    async def _commit_merge(self, region: Region, stay: StayKey, merge: Merge, added: tuple[Sst, ...]) -> bool:
        keys = {s.key for s in merge.ssts}
        async with region.committing:
            manifest = region.manifest
            if region.state not in OWNS or manifest is None:
                return False
            if not region.stays_in(stay):
                return False  # it left and is back: the clean-up of its new stay may delete what an older one made
            if not keys <= {s.key for s in manifest.ssts}:  # expired meanwhile
                return False
            await self._replace(region, manifest, keys, added, merge.until)
        self._context.metrics.compactions.inc()
        log.info("region_compacted", region_id=region.region_id, files=len(keys), bytes=sum(s.bytes for s in added))
        return True

    async def _replace(
        self, region: Region, manifest: Manifest, keys: set[str], added: tuple[Sst, ...], until: int = TIME_MAX
    ) -> None:
        written = await self._commit(
            region, manifest, compacted(manifest, region.epoch, self._context.unique(), keys, added, until)
        )
        if region.manifest is manifest:
            region.stand_on(written)
        now_ms = self._context.clock.now_ms()
        region.doomed += [(now_ms, key) for key in sorted(keys)]
        # Else the parts of a file that was cut for a wide neighbour would be joined, and cut again, for ever.
        if widest := max(region.widths.pop(key, 0) for key in keys):
            region.widths |= {sst.key: widest for sst in added}

    async def expire(self, region: Region) -> None:
        """Let go of the files whose rows are all past the table's time to live. Raises Fenced."""
        async with region.committing:
            keys = {s.key for s in self.expired(region)}
            if keys:
                assert region.manifest is not None
                await self._replace(region, region.manifest, keys, ())
                log.info("files_expired", region_id=region.region_id, files=len(keys))

    def expired(self, region: Region) -> list[Sst]:
        """The files that may go because of the table's time to live."""
        if region.manifest is None or region.state is not RegionState.SERVING or not region.table.ttl_ms:
            return []
        return compaction.expired(region.manifest.ssts, self._context.expires_below(region.table))

    def _mergeable(self, region: Region, files_max: int | None) -> Merge | None:
        if region.manifest is None or region.state is not RegionState.SERVING:
            return None
        config, real = self._context.config, {sst.key: sst for sst in region.manifest.ssts}
        width = partial(compaction.width, columns=len(region.schema.columns), beside=region.widths)
        files = [compaction.weighed(sst, width(sst)) for sst in real.values()]
        far = compaction.FAR_S * 10**9 // TIME_UNITS_NS[region.schema.time.type]
        few = compaction.condensed(files, config.file_bytes_max, far)
        due = compaction.choose(few, config.files_max if files_max is None else files_max, config.file_bytes_max, far)
        due = due or compaction.in_the_way(files, self._context.expires_below(region.table))
        merge = Merge(due) if due else next_step(few, config.file_bytes_max, files_max == 0, self._context.level)
        if merge is None:
            return None
        widths = {real[sst.key]: width(sst) for sst in merge.ssts}
        return merge._replace(ssts=[*widths], columns_max=compaction.columns_max(widths, config.file_bytes_max))
