"""Writes to one lane: check rows, epoch and lease, append, check again, acknowledge. The sink fills the memtables.

Whether a write was kept is never decided by a lease: an append behind a seal fails at the shared medium. The second
check only keeps an owner that slept from acknowledging late.
"""

from collections.abc import Callable, Sequence

import pyarrow as pa
from msgspec import Struct

from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.admission import Admission
from datanode_agent.engine.context import Context
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.region import TAKES_APPENDS, Region
from groundwork.core import probes as marks
from groundwork.core.arrow import check_batch, check_times, layout_of
from groundwork.core.entry import ENTRY_BYTES_MAX, Bytes, Entry, EntryKind
from groundwork.core.errors import LATER_ROUND, BadInput, LaneError, StoreUnavailable
from groundwork.core.large_writes import Write
from groundwork.core.manifest import StayKey
from groundwork.core.table import ColumnRole, Schema
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

REFUSED_MS = 3_000  # an append that found no room is tried again much sooner
STUCK_MS = 500  # an append that has waited so long in a full store waits for room


class Arrival(Struct, frozen=True):
    """When a request came, and how to ask whether it still counts."""

    at_ms: float
    counts: Callable[[], bool]


class Ready(Struct):
    """A write whose region takes writes, and has its schema in the manifest. The appender fills in `outcome`."""

    write: Write
    body: Bytes  # `write.batch`, read once, since protobuf copies it each time
    region: Region
    lane: OwnLane
    outcome: pb.RegionOutcome


class _InFlight(Struct):
    """A write from its last check until its append has ended."""

    entry: Entry
    region: Region
    stay: StayKey
    outcome: pb.RegionOutcome
    size: int  # what it counts for in the memory budget


def check_rows(write: Write, body: Bytes, schema: Schema) -> pa.RecordBatch:
    """The decoded batch, every value looked at. Raises BadInput: what cannot be read must never enter a lane."""
    if not 0 < len(body) <= ENTRY_BYTES_MAX:
        raise BadInput("batch", f"{len(body)} bytes; 1 to {ENTRY_BYTES_MAX}: split the write")
    layout = layout_of(schema)
    batch = check_batch(body, layout.schema, write.rows)
    if batch.column(layout.time).null_count:
        raise BadInput(f"column {schema.time.name}", "a time is null")
    check_times(batch, layout)
    if write.deletes:
        for column, values in zip(schema.columns, batch.columns, strict=True):
            if column.role is ColumnRole.FIELD and values.null_count < len(values):
                raise BadInput(f"column {column.name}", "a deletion names keys and times, and its fields are null")
    return batch


class Appender:
    """See the module docstring."""

    def __init__(self, context: Context, admission: Admission) -> None:
        self._context = context
        self._admission = admission

    async def append(self, writes: Sequence[Ready], arrival: Arrival) -> None:
        """Give each write its outcome. All are of one lane. Nothing is awaited between the checks and their append."""
        batches = list(map(self._decode_or_refuse, writes))
        flights: list[_InFlight] = []
        is_first = False  # somebody may have waited for a region's first write since its last owner was lost
        is_durable = False
        try:
            for ready, batch in zip(writes, batches, strict=True):
                if batch is not None and self._pass_or_refuse(ready, arrival):
                    is_first |= ready.region.written_epoch != ready.region.epoch
                    flights.append(self._begin(ready, batch))
            if flights:
                position = await writes[0].lane.append(*[flight.entry for flight in flights], at_once=is_first)
                is_durable = True
                self._acknowledge(flights, position)
        except (LaneError, StoreUnavailable) as error:
            why = f"{error}: write it again where the route says" if isinstance(error, LaneError) else str(error)
            for flight in flights:
                flight.outcome.outcome, flight.outcome.message = pb.UNKNOWN_OUTCOME, why
        finally:
            for flight in flights:
                self._end(flight, is_durable)

    def _decode_or_refuse(self, ready: Ready) -> pa.RecordBatch | None:
        """The rows of the write. None where it is refused: its outcome then says why."""
        write, region, outcome = ready.write, ready.region, ready.outcome
        if region.lane is not ready.lane:  # it was closed since the write was found ready
            outcome.outcome, outcome.message = pb.NOT_OWNER, "the region was closed just now: ask for the route again"
            return None
        newest, version = region.schema, write.schema_version
        schema = newest if version == newest.version else newest.at(version)
        try:
            batch = check_rows(write, ready.body, schema)
        except BadInput as error:
            outcome.outcome, outcome.message = pb.BAD_REQUEST, str(error)
            return None
        if write.deletes and len(schema.tags) < len(region.schema.tags):  # without the new ones it names other rows
            outcome.outcome, outcome.message = pb.BAD_REQUEST, "the table has got a tag meanwhile: delete again"
            return None
        return batch

    def _pass_or_refuse(self, ready: Ready, arrival: Arrival) -> bool:
        """Whether the write may be appended now. If not, its outcome says why."""
        write, region, outcome = ready.write, ready.region, ready.outcome
        if self._admission.usable(region.region_id, write.epoch) is None:
            outcome.CopyFrom(self._admission.refusal(region.region_id, write.epoch)[0])
        elif lack := self._lack_of_room(region, len(ready.body) + ENTRY_OVERHEAD_BYTES, arrival.at_ms):
            outcome.outcome, (outcome.retry_after_ms, outcome.message) = pb.OVERLOADED, lack
        elif not arrival.counts():
            outcome.outcome, outcome.message = pb.UNKNOWN_OUTCOME, LATER_ROUND
        elif 0 < write.within_ms <= self._context.clock.now_ms() - arrival.at_ms:  # its client may have corrected it
            outcome.outcome, outcome.message = pb.UNKNOWN_OUTCOME, "its deadline passed while it waited on the datanode"
        else:
            return True
        return False

    def _lack_of_room(self, region: Region, size: int, came_ms: float) -> tuple[int, str] | None:
        """After how many ms a write should come again, and why; None where there is room for it."""
        context, lane = self._context, region.lane
        was_refused = context.logs.in_store and came_ms - context.full_ms < REFUSED_MS
        if context.room_bytes <= 0 or (was_refused and lane and lane.hangs_since(came_ms - STUCK_MS)):
            return STUCK_MS, "the object store is full: drop a table, lower a time to live, or enlarge the disk"
        if not context.memory.admits(size):
            why = "the memory budget is used up until memtables are flushed; try again"
            return context.memory.retry_after_ms(size), why
        if region.state is RegionState.REPLAYING and context.memory.early_is_full:
            return 100, (
                "the region cannot flush until it has read its log, and the rest of the memory budget is kept for"
                " that and for other regions; try again"
            )
        flushing_ms = came_ms - min(region.flush_began_ms, region.commit_began_ms)
        if len(self._admission.regions) > 1 and context.memory.crowds_out(region.unflushed_bytes, flushing_ms):
            return 100, (
                f"the region has not finished a flush for {flushing_ms / 1000:.0f} s, and the rest of the memory budget"
                f" is kept for others; try again, and see `metactl explain {context.node_id}` if this lasts"
            )
        return None

    def _begin(self, ready: Ready, batch: pa.RecordBatch) -> _InFlight:
        write, region, rows = ready.write, ready.region, batch.num_rows
        kind = EntryKind.DELETE if write.deletes else EntryKind.DATA
        entry = Entry(kind, region.region_id, region.epoch, region.sequence + 1, rows, write.schema_version, ready.body)
        flight = _InFlight(entry, region, region.stay.key, ready.outcome, len(ready.body) + ENTRY_OVERHEAD_BYTES)
        region.sequence += rows
        region.written_epoch = entry.epoch
        region.expect(entry.epoch, entry.sequence, batch)
        region.pending += 1
        self._context.memory.take(flight.size)  # the sink counts what became durable
        return flight

    def _acknowledge(self, flights: Sequence[_InFlight], position: int) -> None:
        """Decide of each write that is durable whether it is acknowledged."""
        rows = size = 0
        for flight in flights:
            region, epoch, stay, outcome = flight.region, flight.entry.epoch, flight.stay, flight.outcome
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
                rows, size = rows + flight.entry.rows, size + len(flight.entry.payload)
                if region.state is RegionState.REPLAYING:
                    marks.mark("written_while_replaying")
                marks.tell("write_acknowledged", region.region_id, epoch, stay, position)
        self._context.metrics.write_rows.inc(rows)
        self._context.metrics.write_bytes.inc(size)

    def _end(self, flight: _InFlight, is_durable: bool) -> None:
        region, entry = flight.region, flight.entry
        self._context.memory.give(flight.size)
        if region.stays_in(flight.stay):
            region.pending -= 1
            region.uncertain = region.uncertain or not is_durable
            if not is_durable:
                region.unexpect(entry.epoch, entry.sequence)
            if region.state is RegionState.STOPPING:
                region.changed.notify()
