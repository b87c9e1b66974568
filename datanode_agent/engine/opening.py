"""Opening a region, the only way in: read the newest manifest, claim, replay, serve from a stay of one's own.

    manifest -> (seal what is over) -> claim -> replay of every closed stay -> serving

A claim may look again and try again, but stops where a lane is not committed as over, and where it meets an epoch not
below its own. It never seals a lane that metasrv has not ended. In a long replay writes are taken before its end.
Where manifests or a part of its log are gone, a region stays closed until an operator has accepted exactly that loss.
"""

import asyncio
from collections import OrderedDict
from dataclasses import dataclass

import structlog
from msgspec.structs import replace

from datanode_agent.core.losses import Gap, damage_said, damaged_places, gaps_said, manifests_said, stay_said
from datanode_agent.core.region_state import Trigger
from datanode_agent.core.replay import Damage, Found, digest
from datanode_agent.engine.config import OPENS_IN_BATCHES
from datanode_agent.engine.context import Context
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.lost_files import LostFiles
from datanode_agent.engine.manifests import Fenced, Manifests
from datanode_agent.engine.memtable import readable
from datanode_agent.engine.region import Region
from datanode_agent.engine.replaying import Replays
from datanode_agent.engine.slots import Slot
from datanode_agent.engine.warm import Warm
from groundwork.core import probes as marks
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import Damaged, MetasrvError, Trimmed
from groundwork.core.ids import Lane, generation_of
from groundwork.core.manifest import Claim, Manifest, NeedSeal, Stay, StayKey, Stop, claim
from groundwork.core.orders import Order
from groundwork.core.table import Table
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
CLAIM_ATTEMPTS_MAX = 100
DAMAGE_SAID_MAX = 20
LONG_REPLAY_MS = 250  # in shorter ones, writes would only take processor time and the store from other regions' claims


class OpenFailed(MetasrvError):
    """The region cannot be opened under this order. `kind` is that of RegionReport.Failed; `stay` is in its way."""

    def __init__(self, kind: str, message: str, stay: StayKey | None = None) -> None:
        super().__init__(message)
        self.kind = kind
        self.stay = stay


@dataclass
class Opened:
    """What opening found, beside what is in the region."""

    lost: str  # what is damaged or lost, and was not accepted; "" where nothing is
    replayed_entries: int
    seal_ms: float
    claim_ms: float
    replay_ms: float


class Opener:
    """Opens regions of one incarnation."""

    def __init__(self, context: Context, manifests: Manifests, replays: Replays, lost_files: LostFiles) -> None:
        self._context = context
        self._manifests = manifests
        self._replays = replays
        self._lost_files = lost_files
        # Apart, so that no region holds a slot while it waits for a pass that waits for another's manifest.
        self._reads = asyncio.Semaphore(context.config.opens_parallel_max or OPENS_IN_BATCHES)
        self._claims = asyncio.Semaphore(context.config.opens_parallel_max or OPENS_IN_BATCHES)
        # By the task that opens it: a region in its replay, and when it is to take writes. The earliest comes first.
        self._replaying: OrderedDict[asyncio.Task[None] | None, tuple[Region, float]] = OrderedDict()
        self._watch: asyncio.Task[None] | None = None

    def announce(self, region_id: int, order: Order) -> None:
        """This order is about to be carried out: one pass of each lane that it names will serve all such regions."""
        for lane in self._lanes_named(order):
            self._replays.of(lane, region_id).expect(region_id)
        for lane in order.over:
            self._replays.of(lane, region_id).begin_seal()

    async def open(
        self, region: Region, order: Order, lane: OwnLane, warm: dict[StayKey, Warm], at_least: int
    ) -> Opened:
        """Claim and replay. Raises OpenFailed, or Damaged where the newest manifest cannot be read."""
        began_ms = self._context.clock.now_ms()
        manifest, seal_ms = await self.claim(region, order, lane, at_least, warm)
        lost_files = ""
        if order.had_loss:
            try:
                manifest, lost_files = await self._lost_files.settle(manifest, order)
            except Fenced as error:
                raise OpenFailed("fenced", str(error)) from error
        if lane.sealed:  # since it was looked at: this region was not among those that were told
            raise OpenFailed("lane_over", f"lane {lane.lane} ended while the region was claimed there")
        region.lane = lane
        region.stand_on(manifest)
        lane.receivers[region.region_id] = region
        claimed_ms = self._context.clock.now_ms()
        self._context.metrics.claim_s.observe((claimed_ms - began_ms) / 1000)
        found, gaps, places = await self._replay(region, manifest, warm)
        if gaps:
            _give_up(order, *gaps_said(gaps, len(found.rows)))
        rows, told = found.rows, found.digest
        self._check_schemas(region, told.schema_version)
        if order.had_loss:
            schema = region.schema
            rows, unreadable = await self._context.workers.run(lambda: readable(rows, schema))
            places |= unreadable
            told = digest(rows)
        elif places:  # so that one acceptance does for both
            _, lost_files = await self._lost_files.settle(manifest, order)
        damage = _not_accepted(order, places)
        region.log_is_whole = not damage
        lost = "; ".join(filter(None, (lost_files, damage)))
        region.replayed(rows, told.payload_bytes)
        now_ms = self._context.clock.now_ms()
        return Opened(lost, len(rows), seal_ms, claimed_ms - began_ms - seal_ms, now_ms - claimed_ms)

    # ---------------------------------------------------------------- claim

    async def claim(
        self, region: Region, order: Order, lane: OwnLane, at_least: int, warm: dict[StayKey, Warm]
    ) -> tuple[Manifest, float]:
        """The committed claim, and how long it waited for seals in ms. Raises OpenFailed."""
        sealed: dict[Lane, int] = {}
        ends: dict[StayKey, int] = {(e.lane, e.stay_epoch): e.position for e in order.ends}
        over = set(order.over)
        nonce = f"claim-{self._context.incarnation:x}-{order.epoch:x}"
        table = await self._table(region.region_id)
        seal_ms = 0.0
        current, region.prepared = region.prepared, None
        known = current is not None and all(s.end is not None or s.key in ends or s.lane in over for s in current.stays)
        for _ in range(CLAIM_ATTEMPTS_MAX):
            if not known:
                current, known = await self._manifests.newest_in_turn(region.region_id, at_least, self._reads), True
            # Before its first flush, metasrv cannot tell a region whose manifest is gone from one that never had any.
            if manifests_said(current, order) or (current is None and (order.over or order.ends)):
                current = await self._what_is_left(order)
            at_least = current.version if current else 0
            if current is not None and current.epoch == order.epoch and current.nonce == nonce:
                marks.mark("claim_had_landed")
                return current, seal_ms  # an earlier attempt's put landed, and its reply was lost
            self._say_needs(region, current, ends, over, warm)
            await self._end_own(region, current, ends, over)
            sealed |= self._replays.ends_of(over)
            brought = Claim(
                order.epoch, self._context.node_id, nonce, lane.lane, lane.next_position, ends, over, sealed
            )
            following = claim(current, brought, region.region_id, table)
            if isinstance(following, Stop) and following.kind == "trimmed" and current is not None:
                stay = next(s for s in current.stays if s.key == following.stay)
                _give_up(order, *stay_said(stay, following.reason), stay.key)
                ends[stay.key] = stay.covered
                continue
            if isinstance(following, Stop):
                raise OpenFailed(following.kind, following.reason, following.stay)
            if isinstance(following, NeedSeal):
                # The manifest is not read again: if it is not the newest any more by then, the put will tell.
                began_ms = self._context.clock.now_ms()
                sealed[following.lane] = await self._replays.of(following.lane, region.region_id).seal()
                seal_ms += self._context.clock.now_ms() - began_ms
                continue
            whole = following
            if current is not None and self._log_may_be_ahead(current, order):
                following = await self._without_lost_history(region, current, following, warm)
            with Slot(self._context.clock, self._claims) as slot:
                written = await self._manifests.put(following, slot)
                counts = written is not None and await self._manifests.counts(written, slot)
            if written is not None and counts:
                if following is not whole:
                    _tell_of_cuts(whole, following)
                named = {stay.key for stay in written.stays}
                done = (stay for stay in (current.stays if current else ()) if stay.key not in named)
                region.left = [replace(stay, end=stay.covered) for stay in done]  # its last owner may not have said so
                return written, seal_ms
            marks.mark("claim_overtaken")
            known = False
        raise OpenFailed("store_unavailable", f"the claim was overtaken {CLAIM_ATTEMPTS_MAX} times")

    def _log_may_be_ahead(self, current: Manifest, order: Order) -> bool:
        """Whether the store may have gone back since that manifest. A log in Kafka does not go back with it."""
        is_new = self._context.is_standalone or generation_of(current.epoch) < generation_of(order.epoch)
        return is_new and not self._context.logs.in_store

    async def _without_lost_history(
        self, region: Region, current: Manifest, following: Manifest, warm: dict[StayKey, Warm]
    ) -> Manifest:
        """That claim, with each stay ended before its first entry that came behind changes which are lost.

        Such an entry has a schema that `current` lacks, or an epoch that is not below that of the claim. Both numbers
        may be given out again: its values would show in other columns, or hide later writes. Raises OpenFailed.
        """
        stays, version = list(following.stays), current.schema.version
        for at, stay in enumerate(following.stays):
            if stay.end is None:
                continue
            self._replays.of(stay.lane, region.region_id).is_read_first = True
            rows = (await self._found(region, stay, warm, current.epoch))[0].rows
            if lost := next((r for r in rows if r.schema_version > version or r.epoch >= following.epoch), None):
                stays[at] = replace(stay, end=lost.position)
        return replace(following, stays=tuple(stays))

    async def _what_is_left(self, order: Order) -> Manifest | None:
        """Look again for manifests that seem to be gone. Raises OpenFailed unless they are there, or are given up."""
        async with self._reads:
            if not await self._manifests.is_in_place(order.region_id):
                raise OpenFailed("store_unavailable", "the object store lists nothing, as if its disk were not mounted")
            newest = await self._manifests.newest(order.region_id)
        if loss := manifests_said(newest, order):
            _give_up(order, *loss)
        return newest

    async def _table(self, region_id: int) -> Table:
        while True:
            table = self._context.table(region_id)
            if table is not None:
                return table
            log.warning("table_not_known_yet", region_id=region_id)
            await self._context.tables_changed.wait()

    def _say_needs(
        self, region: Region, current: Manifest | None, ends: dict[StayKey, int], over: set[Lane],
        warm: dict[StayKey, Warm],
    ) -> None:  # fmt: skip
        """Tell the passes of each lane what this region will need, so that they can begin before the claim is done."""
        for stay in current.stays if current else ():
            end = stay.end if stay.end is not None else ends.get(stay.key)
            known = warm.get(stay.key)
            start = known.until if known is not None and known.start <= stay.covered else stay.covered
            replay = self._replays.of(stay.lane, region.region_id)
            if end is not None and end <= start:
                replay.skip(region.region_id)
            elif end is not None or stay.lane in over:
                replay.need(region.region_id, start, end)
        named = {stay.lane for stay in current.stays} if current else set()
        for lane in {*over, *(lane for lane, _ in ends)} - named:
            self._replays.of(lane, region.region_id).skip(region.region_id)

    async def _end_own(
        self, region: Region, current: Manifest | None, ends: dict[StayKey, int], over: set[Lane]
    ) -> None:
        """Close an open stay in a live lane of this very incarnation: nobody else can have written in it.

        A barrier behind its last append tells where: appends become durable as a contiguous prefix.
        """
        for stay in current.stays if current else ():
            mine = (stay.lane.node_id, stay.lane.incarnation) == (self._context.node_id, self._context.incarnation)
            if stay.end is None and mine and stay.key not in ends and stay.lane not in over:
                own = self._context.lanes[stay.lane.index]
                ends[stay.key] = await self._behind(own, region) + 1

    async def _behind(self, own: OwnLane, region: Region) -> int:
        """The position of a barrier in a lane of one's own. Waits for as long as the store is unavailable."""
        barrier = Entry(EntryKind.BARRIER, region.region_id, region.epoch, 0, 0, 0, b"")
        config = self._context.config

        def note(why: str) -> None:
            self._context.hindered(why)
            log.warning("claim_waits", region_id=region.region_id, lane=str(own.lane), why=why)

        return await while_unavailable(
            self._context.clock, config.retry_ms, config.retry_ms_max, lambda: own.append(barrier, at_once=True), note
        )

    # ---------------------------------------------------------------- replay

    async def _replay(
        self, region: Region, manifest: Manifest, warm: dict[StayKey, Warm]
    ) -> tuple[Found, list[Gap], dict[str, Damage]]:
        """What its former owners wrote, and no file has. Once that has taken long, the region takes writes."""
        found, opening = Found(), region.task
        gaps: list[Gap] = []
        places: dict[str, Damage] = {}
        self._replaying[opening] = region, self._context.clock.now_ms() + LONG_REPLAY_MS
        if self._watch is None or self._watch.done():
            self._watch = asyncio.create_task(self._watch_replays(), name="long replays")
        try:
            for stay in manifest.stays:
                if stay.end is not None:
                    left, gone = await self._found(region, stay, warm, manifest.epoch)
                    gaps += gone
                    found += left
                    if left.damage:
                        places |= damaged_places(stay.lane, left)
        finally:
            self._replaying.pop(opening, None)
        return found, gaps, places

    async def _watch_replays(self) -> None:
        clock = self._context.clock
        while self._replaying:
            opening, (region, due_ms) = next(iter(self._replaying.items()))
            if (left_ms := due_ms - clock.now_ms()) > 0:
                await clock.sleep(left_ms)
            # A newer order may just have cancelled this opening. Nothing is claimed under its epoch yet.
            if self._replaying.pop(opening, None) and region.task is opening:
                region.step(Trigger.CLAIMED)

    def close(self) -> None:
        """Stop watching the replays."""
        if self._watch is not None:
            self._watch.cancel()

    async def _found(
        self, region: Region, stay: Stay, warm: dict[StayKey, Warm], epoch: int
    ) -> tuple[Found, list[Gap]]:
        """What a closed stay has, and what is gone of it. `epoch` is that of the newest manifest. Raises OpenFailed."""
        try:
            return await self._entries(region, stay, warm), []
        except Trimmed as error:
            left, gone = await self._remains(region, stay, epoch)
            return left, [Gap(stay.lane, positions, str(error)) for positions in gone]

    async def _entries(self, region: Region, stay: Stay, warm: dict[StayKey, Warm]) -> Found:
        assert stay.end is not None
        start = stay.covered
        known, ahead = warm.get(stay.key), Found()
        if known is not None and known.start <= start:
            ahead = known.between(start, stay.end)
            start = max(start, min(known.until, stay.end))
        found = await self._replays.of(stay.lane, region.region_id).collect(region.region_id, start, stay.end)
        return ahead + found

    async def _remains(self, region: Region, stay: Stay, epoch: int) -> tuple[Found, list[range]]:
        """Read a stay once more, around what is gone. Raises OpenFailed."""
        assert stay.end is not None
        newest = await self._manifests.newest(region.region_id)
        if newest is not None and newest.epoch != epoch:
            raise OpenFailed("fenced", f"another owner claimed it during replay: version {newest.version}")
        try:
            return await self._replays.of(stay.lane, region.region_id).remains(region.region_id, stay.covered, stay.end)
        except Trimmed as error:  # it changes just now: the next attempt will say what is gone
            raise OpenFailed("store_unavailable", str(error)) from error

    def _check_schemas(self, region: Region, newest: int) -> None:
        if newest > region.schema.version:
            raise Damaged(
                f"region {region.region_id} has entries of schema version {newest}, and only {region.schema.version} is"
                " known here: they cannot be read before the table's newer schema is known"
            )

    def _lanes_named(self, order: Order) -> set[Lane]:
        return {*order.over, *(end.lane for end in order.ends)}


def _tell_of_cuts(whole: Manifest, cut: Manifest) -> None:
    for stay in (stay for stay in cut.stays if stay not in whole.stays):
        log.warning(
            "log_ahead_of_store", region_id=cut.region, lane=str(stay.lane), position=stay.end,
            means="the object store or metasrv has gone back, and the writes from this position on are lost with it",
        )  # fmt: skip


def _give_up(order: Order, name: str, said: str, stay: StayKey | None = None) -> None:
    """Go on without what is gone. Raises OpenFailed unless an operator accepted the loss of that name."""
    if not order.accepts(name):
        raise OpenFailed("trimmed", said, stay)
    log.error("log_given_up", region_id=order.region_id, epoch=order.epoch, lost=said)


def _not_accepted(order: Order, places: dict[str, Damage]) -> str:
    """The damage, for people; "" where there is none, or an operator accepted exactly this."""
    if not places:
        return ""
    name, said = damage_said(places)
    if order.accepts(name):
        first = [tuple(damage) for damage in places.values()][:DAMAGE_SAID_MAX]
        log.error("loss_accepted", region_id=order.region_id, epoch=order.epoch, lost=said, first=first)
        return ""
    return said
