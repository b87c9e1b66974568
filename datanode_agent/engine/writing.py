"""Writes: check epoch and lease, append, memtable in lane order (the sink does that), check again, acknowledge.

Whether a write was kept is never decided by a lease: an append behind a seal fails at the shared medium. The second
check only keeps an owner that slept from acknowledging late.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import groupby

import pyarrow as pa

from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.context import Context
from datanode_agent.engine.departed import Departed
from datanode_agent.engine.flushing import Flusher, NotOwned
from datanode_agent.engine.manifests import Fenced
from datanode_agent.engine.region import TAKES_APPENDS, TAKES_WRITES, Region
from datanode_agent.engine.waiting import Changed, within
from groundwork.core import probes as marks
from groundwork.core.arrow import arrow_schema, check_batch, check_times
from groundwork.core.entry import ENTRY_BYTES_MAX, Bytes, Entry, EntryKind
from groundwork.core.errors import LATER_ROUND, BadInput, LaneError, StoreUnavailable
from groundwork.core.ids import table_of
from groundwork.core.large_writes import Write
from groundwork.core.table import ColumnRole, Schema
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.runtime.outcomes import outcome_seen

WAITS = (RegionState.OPENING, RegionState.REPLAYING, RegionState.PREPARING)
REFUSED_MS = 3_000  # an append that found no room is tried again much sooner
STUCK_MS = 500  # an append that has waited so long in a full store waits for room
WAITING_PART = 4  # of the memory budget: the writes that wait for regions to open hold no more than one such part
LATE_MS = 200  # for how long the outcome of a write is held back by other writes of its request that wait


class Patience:
    """Until when a request waits for a region to open or for a schema, and until when for the end of a hand-over."""

    def __init__(self, until_ms: float, handed_ms: float) -> None:
        self.until_ms = until_ms
        self.handed_ms = handed_ms


def check_rows(write: Write, body: Bytes, schema: Schema) -> pa.RecordBatch:
    """The decoded batch, every value looked at. Raises BadInput: what cannot be read must never enter a lane."""
    if not 0 < len(body) <= ENTRY_BYTES_MAX:
        raise BadInput("batch", f"{len(body)} bytes; 1 to {ENTRY_BYTES_MAX}: split the write")
    told = arrow_schema(schema)
    batch = check_batch(body, told, write.rows)
    if batch.column(told.get_field_index(schema.time.name)).null_count:
        raise BadInput(f"column {schema.time.name}", "a time is null")
    check_times(batch, schema)
    if write.deletes:
        for column in schema.columns:
            values = batch.column(told.get_field_index(column.name))
            if column.role is ColumnRole.FIELD and values.null_count < len(values):
                raise BadInput(f"column {column.name}", "a deletion names keys and times, and its fields are null")
    return batch


class Writer:
    """The write path of one engine."""

    def __init__(
        self, context: Context, regions: Mapping[int, Region], departed: Departed, flusher: Flusher,
        arrived: Changed,
    ) -> None:  # fmt: skip
        self._context = context
        self._regions = regions
        self._departed = departed
        self._flusher = flusher
        self._arrived = arrived  # an order came
        self.waiting = 0
        self.waiting_bytes = 0

    async def write(
        self, writes: Sequence[Write], deadline_ms: float, counts: Callable[[], bool]
    ) -> list[pb.RegionOutcome]:
        """One outcome per write. `counts` is asked before each append."""
        until_ms = self._context.clock.now_ms() + deadline_ms
        if len(writes) == 1:
            handed_ms = self._context.clock.now_ms() + self._context.config.handed_wait_ms
            outcomes = [await self._write(writes[0], Patience(until_ms, min(until_ms, handed_ms)), counts)]
        else:
            outcomes = await self._write_several(writes, until_ms, counts)
        for outcome, alike in groupby(each.outcome for each in outcomes):
            self._context.metrics.writes.labels(pb.Outcome.Name(outcome)).inc(len(list(alike)))
        return outcomes

    async def _write_several(
        self, writes: Sequence[Write], until_ms: float, counts: Callable[[], bool]
    ) -> list[pb.RegionOutcome]:
        """They share one answer. So none waits for a hand-over, nor long for anything once another is done."""
        patience = Patience(until_ms, 0)
        tasks = [asyncio.create_task(self._write(write, patience, counts)) for write in writes]
        outcomes = asyncio.gather(*tasks)
        outcomes.add_done_callback(outcome_seen)
        try:
            if any(map(self._waits_for, writes)):
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                if not await within(self._context.clock, outcomes, LATE_MS):
                    patience.until_ms = 0
                    for waited_for in filter(None, map(self._waits_for, writes)):
                        waited_for.notify()
            return await outcomes
        finally:
            outcomes.cancel()

    def _waits_for(self, write: Write) -> Changed | None:
        region = self._regions.get(write.region_id)
        refusal, waits_for = self._look(write.region_id, region, write.epoch, TAKES_WRITES)
        if refusal is None and region is not None and region.schema.version < write.schema_version:
            return self._context.tables_changed
        return waits_for

    # ---------------------------------------------------------------- who may be written to

    def region(self, region_id: int) -> Region | None:
        """What is here of a region."""
        return self._regions.get(region_id)

    async def ready(
        self, region_id: int, epoch: int, patience: Patience, size: int = 0, *, reads: bool = False
    ) -> Region | pb.RegionOutcome:  # fmt: skip
        """The region when it serves under this epoch and the lease runs; else a refusal. Waits within the deadline.

        A request with an epoch that this node does not know yet waits for it: routes may be faster than orders. One to
        a region that is being handed over waits to be told who has it: that is sooner than the route.
        `size` is what the request holds in memory meanwhile.
        """
        while True:
            region = self._regions.get(region_id)
            refusal, waits_for = self._look(region_id, region, epoch, (RegionState.SERVING,) if reads else TAKES_WRITES)
            if refusal is None and region is not None:
                return region
            assert refusal is not None
            until_ms = patience.handed_ms if refusal.outcome == pb.STOPPED else patience.until_ms
            left_ms = until_ms - self._context.clock.now_ms()
            if waits_for is None or left_ms <= 0:
                return refusal
            if self._too_many(size):
                refusal.outcome, refusal.retry_after_ms = pb.OVERLOADED, 100
                held = f"{self.waiting} requests of {self.waiting_bytes} bytes"
                refusal.message = f"{held} wait for regions to open here already; try again"
                return refusal
            self._wait(1, size)
            try:
                await waits_for.within(self._context.clock, left_ms)
            finally:
                self._wait(-1, -size)

    def _too_many(self, size: int) -> bool:
        """Whether one more request of that size may not wait. One alone may, however big it is."""
        config = self._context.config
        bytes_max = config.memory_budget_bytes // WAITING_PART
        full = self.waiting_bytes > 0 and self.waiting_bytes + size > bytes_max
        return self.waiting >= config.waiting_requests_max or (size > 0 and full)

    def _wait(self, requests: int, size: int) -> None:
        self.waiting += requests
        self.waiting_bytes += size
        self._context.memory.take(size)

    def _look(
        self, region_id: int, region: Region | None, epoch: int, able: Collection[RegionState]
    ) -> tuple[pb.RegionOutcome | None, Changed | None]:  # fmt: skip
        """(None, None) if it may go on in one of these states; else the refusal, and what to wait for, if any."""
        if region is None or region.state is RegionState.CLOSED:
            known = self._departed.epoch(region_id)
            answer = pb.RegionOutcome(region_id=region_id, outcome=pb.NOT_OWNER, epoch=known)
            answer.message = "this node does not own the region: ask for the route again"
            self._departed.send_on(answer, epoch)
            return answer, self._arrived if epoch > known else None
        if region.state in able and epoch == region.epoch and self._context.lease.valid():
            return None, None
        answer = pb.RegionOutcome(region_id=region_id, epoch=region.epoch)
        if epoch > region.epoch or (region.state in WAITS and region.state not in able):
            answer.outcome = pb.OPENING
            answer.message = f"the region is {region.state} here under epoch {region.epoch}: it will serve"
            return answer, region.changed
        if epoch < region.epoch:
            answer.outcome = pb.STALE_EPOCH
            answer.message = f"the route names epoch {epoch}, the region has {region.epoch}: ask for the route again"
            return answer, None
        if region.state in able:
            answer.outcome, answer.message = pb.NO_LEASE, "this node may not serve now: its lease is not renewed"
            return answer, None
        if why := region.why_stuck():
            answer.outcome, answer.message = pb.READ_ONLY, why
            return answer, None
        handed = region.state in (RegionState.STOPPING, RegionState.STOPPED)
        answer.outcome = pb.STOPPED if handed else pb.NOT_OWNER
        answer.message = f"the region is {region.state} here: ask for the route again"
        return answer, region.changed if handed else None

    # ---------------------------------------------------------------- one write

    async def _write(self, write: Write, patience: Patience, counts: Callable[[], bool]) -> pb.RegionOutcome:
        came_ms = self._context.clock.now_ms()
        body: Bytes = write.batch  # once: each look at that of a message is a copy
        size = len(body) + ENTRY_OVERHEAD_BYTES
        if self._waits_for(write) is not None:
            body = b""  # it has to wait, and what waits is counted once
        region = await self.ready(write.region_id, write.epoch, patience, size)
        if not isinstance(region, Region):
            return region
        body = body or write.batch
        outcome = pb.RegionOutcome(region_id=write.region_id, epoch=write.epoch)
        schema = await self._schema(region, write.schema_version, patience)
        if schema is None:
            outcome.outcome = pb.UNKNOWN_SCHEMA
            outcome.message = (
                f"schema version {write.schema_version} of table {table_of(write.region_id)} is not known here"
            )
            return outcome
        try:
            batch = check_rows(write, body, schema)
        except BadInput as error:
            outcome.outcome, outcome.message = pb.BAD_REQUEST, str(error)
            return outcome
        if write.deletes and len(schema.tags) < len(region.schema.tags):  # without the new ones it names other rows
            outcome.outcome, outcome.message = pb.BAD_REQUEST, "the table has got a tag meanwhile: delete again"
            return outcome
        if lack := self._lack_of_room(region, size, came_ms):
            outcome.outcome, (outcome.retry_after_ms, outcome.message) = pb.OVERLOADED, lack
            return outcome
        # Waiting for a schema gave up the loop: look again, and from here to the append there is no await.
        refusal, _ = self._look(write.region_id, self._regions.get(write.region_id), write.epoch, TAKES_WRITES)
        if refusal is not None or self._regions.get(write.region_id) is not region:
            return refusal or pb.RegionOutcome(region_id=write.region_id, outcome=pb.NOT_OWNER)
        if not counts():
            outcome.outcome, outcome.message = pb.UNKNOWN_OUTCOME, LATER_ROUND
            return outcome
        if 0 < write.within_ms <= self._context.clock.now_ms() - came_ms:  # its client may have corrected it since
            outcome.outcome, outcome.message = pb.UNKNOWN_OUTCOME, "its deadline passed while it waited on the datanode"
            return outcome
        return await self._append(region, write, body, batch, outcome)

    def _lack_of_room(self, region: Region, size: int, came_ms: float) -> tuple[int, str] | None:
        """After how many ms a write should come again, and why; None where there is room for it."""
        context, lane = self._context, region.lane
        was_refused = context.logs.in_store and came_ms - context.full_ms < REFUSED_MS
        if context.room_bytes <= 0 or (was_refused and lane and lane.hangs_since(came_ms - STUCK_MS)):
            return STUCK_MS, "the object store is full: drop a table, lower a time to live, or enlarge the disk"
        if not context.memory.admits(size):
            why = "the memory budget is used up until memtables are flushed; try again"
            return context.memory.retry_after_ms(size), why
        flushing_ms = came_ms - region.flush_began_ms
        if len(self._regions) > 1 and context.memory.crowds_out(region.unflushed_bytes, flushing_ms):
            return 100, (
                f"the region has not finished a flush for {flushing_ms / 1000:.0f} s, and the rest of the memory budget"
                f" is kept for others; try again, and see `metactl explain {context.node_id}` if this lasts"
            )
        return None

    async def _schema(self, region: Region, version: int, patience: Patience) -> Schema | None:
        assert region.manifest is not None
        while region.manifest is not None and region.schema.version < version:
            left_ms = patience.until_ms - self._context.clock.now_ms()
            if not await self._context.tables_changed.within(self._context.clock, left_ms):
                return None
        if region.manifest is not None and region.manifest.schema.version < version:
            try:
                await self._flusher.widen(region)
            except (Fenced, NotOwned):
                return None
        if region.manifest is None or version <= 0:
            return None
        newest = region.schema
        return newest if version == newest.version else newest.at(version)

    async def _append(
        self, region: Region, write: Write, body: Bytes, batch: pa.RecordBatch, outcome: pb.RegionOutcome
    ) -> pb.RegionOutcome:
        lane = region.lane
        assert lane is not None
        sequence, epoch, stay = region.sequence + 1, region.epoch, region.stay.key
        size = len(body) + ENTRY_OVERHEAD_BYTES
        region.sequence += write.rows
        is_first = region.written_epoch != epoch  # somebody may have waited for it since its last owner was lost
        region.written_epoch = epoch
        region.expect(epoch, sequence, batch)
        region.pending += 1
        known = False
        self._context.memory.take(size)  # in flight; the sink counts what became durable
        try:
            entry = Entry(
                EntryKind.DELETE if write.deletes else EntryKind.DATA,
                region.region_id,
                epoch,
                sequence,
                write.rows,
                write.schema_version,
                body,
            )
            position = await lane.append(entry, at_once=is_first)
            known = True
            # The decision to acknowledge: no await between it and the end of this block.
            if not region.stays_in(stay) or region.epoch != epoch or region.state not in TAKES_APPENDS:
                marks.mark("kept_but_moved")
                outcome.outcome, outcome.epoch = pb.UNKNOWN_OUTCOME, region.epoch
                outcome.message = (
                    f"kept, but the region is {region.state} under epoch {region.epoch} now: write it again there"
                )
            elif not self._context.lease.valid():
                marks.mark("kept_but_lease_ended")
                outcome.outcome = pb.UNKNOWN_OUTCOME
                outcome.message = "kept, but the lease ended meanwhile: write it again where the route says"
            else:
                outcome.outcome = pb.DONE
                self._context.metrics.write_rows.inc(write.rows)
                self._context.metrics.write_bytes.inc(len(body))
                if region.state is RegionState.REPLAYING:
                    marks.mark("written_while_replaying")
                marks.tell("write_acknowledged", region.region_id, epoch, stay, position)
        except LaneError as error:
            outcome.outcome, outcome.message = pb.UNKNOWN_OUTCOME, f"{error}: write it again where the route says"
        except StoreUnavailable as error:
            outcome.outcome, outcome.message = pb.UNKNOWN_OUTCOME, str(error)
        finally:
            self._context.memory.give(size)
            if region.stays_in(stay):
                region.pending -= 1
                region.uncertain = region.uncertain or not known
                if not known:
                    region.unexpect(epoch, sequence)
                if region.state is RegionState.STOPPING:
                    region.changed.notify()
        return outcome
