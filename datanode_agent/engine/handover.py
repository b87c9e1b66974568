"""The moves of a migration on either side, and a drop: prepare, stop, and the tombstone."""

import asyncio
from collections.abc import Callable, Iterable

import structlog
from msgspec.structs import replace

from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.config import OPENS_IN_BATCHES
from datanode_agent.engine.context import Context
from datanode_agent.engine.manifests import Manifests
from datanode_agent.engine.opening import CLAIM_ATTEMPTS_MAX, OpenFailed
from datanode_agent.engine.region import Region
from datanode_agent.engine.replaying import Replays
from datanode_agent.engine.tailing import LaneTail, Tails, no_room
from datanode_agent.engine.warm import Warm
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import Damaged, NewerFormat, StoreUnavailable, Trimmed
from groundwork.core.ids import Lane, table_of
from groundwork.core.manifest import Manifest, Stay, StayKey, Stop, drop
from groundwork.core.orders import Order
from groundwork.core.reports import Stopped
from groundwork.core.table import Schema, Table

log = structlog.get_logger()
LOOK_AGAIN_MS = 30_000.0  # at what is followed for long: its owner may have flushed the rows that are held here


def _check_whole(manifest: Manifest, warm: dict[StayKey, Warm]) -> None:
    """Raise OpenFailed where the log is damaged. The owner has those rows in memory, and a move would drop them."""
    for stay in (stay for stay in manifest.stays if stay.key in warm):
        if damage := [one for one in warm[stay.key].damage if one.position >= stay.covered]:
            raise OpenFailed(
                "log_needs_flush",
                f"lane {stay.lane} is damaged at position {damage[0].position}, so only the owner may have some rows;"
                " the region can move once it is flushed, which `ADMIN flush_table` does at once",
            )


def _whole(lanes: Iterable[Lane], order: Order) -> tuple[Stay, ...]:
    """Stays for a region that is dropped, and may have rows anywhere in these lanes."""
    return tuple(Stay(lane, order.epoch, 0, None, 0) for lane in sorted(lanes))


class Handover:
    """Of one incarnation."""

    def __init__(self, context: Context, manifests: Manifests, replays: Replays, tails: Tails) -> None:
        self._context = context
        self._manifests = manifests
        self._replays = replays
        self._tails = tails
        self._reads = asyncio.Semaphore(context.config.opens_parallel_max or OPENS_IN_BATCHES)

    # ---------------------------------------------------------------- the target

    async def follow(
        self, region: Region, lane: Lane, warm: dict[StayKey, Warm], caught_up: Callable[[Warm], None],
        lag_ms: float = 0.0,
    ) -> None:  # fmt: skip
        """Read what opening the region would read, then along in its owner's lane until cancelled. Claims nothing.

        With a lag it only reads ahead, and leaves out the lanes of former owners. Their rows are flushed within
        seconds, and each region would read such a lane by itself.
        """
        config, reported, at_least = self._context.config, False, 0
        wait_ms, trimmed_at = config.retry_ms, 0
        while True:
            if not self._tails.of(lane).reads(region.region_id):
                self._tails.of(lane).expect(region.region_id)
            manifest = await self._manifests.newest_in_turn(region.region_id, at_least, self._reads)
            stay = next((s for s in manifest.stays if s.lane == lane and s.end is None), None) if manifest else None
            if manifest is None or stay is None:
                self._tails.leave(region.region_id)
                await self._context.clock.sleep(wait_ms)  # its owner has not claimed it yet, and may have many to claim
                wait_ms = min(2 * wait_ms, config.retry_ms_max)
                continue
            if manifest.version == trimmed_at:  # no flush explains it: that part of the log may be gone for good
                if not self._tails.of(lane).reads(region.region_id):  # else only a former lane is in its way
                    self._tails.leave(region.region_id)
                await self._context.clock.sleep(wait_ms)
                wait_ms = min(2 * wait_ms, config.retry_ms_max)
            at_least = manifest.version
            region.known_version = manifest.version
            region.prepared = None if lag_ms and len(manifest.stays) > 1 else manifest  # a flush is about to replace it
            for covered in warm.keys() - {s.key for s in manifest.stays}:
                warm.pop(covered).drop()
            tail = self._tails.of(lane)
            if tail.reads(region.region_id) and stay.key in warm:
                warm[stay.key].forget(stay.covered)
            else:
                tail.join(region.region_id, self._begin(warm, stay.key, stay.covered, stay.covered), lag_ms)
            try:
                if not lag_ms:
                    await self._closed_stays(region, manifest, warm, tail)
            except Trimmed:
                trimmed_at = manifest.version
                continue  # flushed and trimmed meanwhile: there is a newer manifest
            own = warm[stay.key]
            own.end_at_manifest, look_ms = None, min(LOOK_AGAIN_MS, config.flush_age_ms)
            due_ms = self._context.clock.now_ms() + look_ms  # it stands, however often other regions lose the tail
            while not tail.lost(region.region_id):
                if not tail.caught_up(region.region_id):
                    await tail.progress.wait()
                    continue
                if own.end_at_manifest is None:
                    own.end_at_manifest = own.until
                if not reported:
                    if not lag_ms:
                        _check_whole(manifest, warm)
                    reported = True
                    caught_up(warm[stay.key])
                if await tail.broke.within(self._context.clock, due_ms - self._context.clock.now_ms()):
                    continue
                if region.prepared is None or any(held.rows for held in warm.values()):  # also those of former owners
                    break
                due_ms = self._context.clock.now_ms() + look_ms
            else:
                trimmed_at = manifest.version

    async def _closed_stays(
        self, region: Region, manifest: Manifest, warm: dict[StayKey, Warm], tail: LaneTail
    ) -> None:
        """Read what former owners left; then it is warm, and the hand-over reads none of it again.

        Regions that move together read their manifests one after another, but catch up with the `tail` in the same
        turn. So they wait for that, and then share one pass of each former lane.
        """
        region_id = region.region_id
        while not tail.lost(region_id) and not tail.caught_up(region_id):
            await tail.progress.wait()
        missing = [
            (stay, stay.end, self._replays.of(stay.lane, region_id))
            for stay in manifest.stays
            if stay.end is not None and (stay.key not in warm or warm[stay.key].start > stay.covered)
        ]
        for stay, end, replay in missing:
            if stay.covered < end:
                replay.need(region_id, stay.covered, end)
        for stay, end, replay in missing:
            found = await replay.collect(region_id, stay.covered, end)
            self._begin(warm, stay.key, stay.covered, end).take(found)
            self._tails.give_way()
            if self._context.memory.crowded:
                raise no_room(self._context.memory)
        self._replays.forget(region_id)

    def _begin(self, warm: dict[StayKey, Warm], key: StayKey, start: int, until: int) -> Warm:
        """Empty warm rows of a stay, in the place of older ones."""
        if key in warm:
            warm[key].drop()
        warm[key] = Warm(start, until, self._context.memory)
        return warm[key]

    # ---------------------------------------------------------------- the owner

    async def quiet(self, region: Region) -> int:
        """Wait for the outcome of the region's last append; the position that ends its stay. Flushes nothing.

        Raises Sealed. An append that ended without a known outcome is settled by a barrier behind it: appends become
        durable as a contiguous prefix.
        """
        assert region.lane is not None
        while region.pending:
            region.lane.hurry()
            await region.changed.wait()
        while region.uncertain:
            barrier = Entry(EntryKind.BARRIER, region.region_id, region.epoch, 0, 0, 0, b"")
            try:
                await region.lane.append(barrier, at_once=True)
                region.uncertain = False
            except StoreUnavailable as error:
                log.warning("stop_waits", region_id=region.region_id, why=str(error))
                await self._context.clock.sleep(self._context.config.retry_ms)
        return max(region.last_position + 1, region.stay.start, region.stay.covered)

    def report_stopped(self, region: Region, position: int) -> None:
        """The committed last position is what the next owner replays to."""
        log.info("region_stopped", region_id=region.region_id, attempt=region.attempt, position=position)
        self._context.report(Stopped(*region.who, region.epoch, region.attempt, *region.stay.key, position))

    # ---------------------------------------------------------------- drop

    async def drop(self, region: Region, order: Order) -> tuple[Stay, ...]:
        """Write the tombstone, and return the stays that it ended, each covered to its end. Raises OpenFailed.

        A zombie's lane is sealed first, so that none acks behind it.
        """
        nonce = f"drop-{self._context.incarnation:x}-{order.epoch:x}"
        table = self._context.table(region.region_id) or Table(table_of(region.region_id), "", Schema(0, ()))
        for _ in range(CLAIM_ATTEMPTS_MAX):
            current = await self._to_drop(order, table)
            # Who wrote the tombstone may have died before it said where the lanes end. They would keep the rows.
            # The report of a flush may be lost, too, and then the manifest no longer names its lanes.
            stays = current.stays if current and not current.tombstone else ()
            stays += _whole(set(order.over) - {stay.lane for stay in stays}, order)
            ends = [(stay, await self._end_of(stay, order)) for stay in stays]
            ended = tuple(replace(stay, end=end, covered=end) for stay, end in ends if end > stay.covered)
            if current is not None and current.tombstone:
                return ended
            following = drop(current, order.epoch, self._context.node_id, nonce, region.region_id, table)
            if isinstance(following, Stop):
                raise OpenFailed(following.kind, following.reason, following.stay)
            written = await self._manifests.put(following)
            if written is not None and await self._manifests.counts(written):
                log.info("region_dropped", region_id=region.region_id, epoch=order.epoch, state=RegionState.DROPPING)
                return ended
        raise OpenFailed("store_unavailable", f"the drop was overtaken {CLAIM_ATTEMPTS_MAX} times")

    async def _to_drop(self, order: Order, table: Table) -> Manifest | None:
        """The newest manifest. One that is damaged counts as one without files, or the drop would never end."""
        try:
            return await self._manifests.newest(order.region_id)
        except NewerFormat:
            raise
        except Damaged as error:
            log.warning("damaged_manifest_dropped", region_id=order.region_id, why=str(error))
        stays = _whole({*order.over, *filter(None, [order.from_lane])}, order)
        version = await self._manifests.newest_version(order.region_id)
        return Manifest(region=order.region_id, version=version, epoch=0, owner="", nonce="", table=table, stays=stays)

    async def _end_of(self, stay: Stay, order: Order) -> int:
        """Where a stay of a region that is dropped ends. Raises OpenFailed."""
        if stay.end is not None:
            return stay.end
        for end in order.ends:
            if (end.lane, end.stay_epoch) == stay.key:
                return end.position
        if (stay.lane.node_id, stay.lane.incarnation) == (self._context.node_id, self._context.incarnation):
            return self._context.lanes[stay.lane.index].end
        if stay.lane not in order.over:
            raise OpenFailed(
                "lane_not_over", f"the stay in lane {stay.lane} is open and the lane is not committed as over", stay.key
            )
        return await self._replays.of(stay.lane, order.region_id).seal()
