"""A request with writes: each waits for its region and its schema, and is then appended (appending.py).

A request may have a write for each of a thousand regions. These share one timer while they wait, and the writes to one
lane share their appends.
"""

import asyncio
import math
from collections.abc import Callable, Coroutine, Sequence
from itertools import groupby
from typing import Any

from msgspec import Struct

from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES
from datanode_agent.engine.admission import Admission
from datanode_agent.engine.appending import Appender, Arrival, Ready
from datanode_agent.engine.context import Context
from datanode_agent.engine.flushing import Flusher
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.waiting import Changed, Waits
from groundwork.core.ids import table_of
from groundwork.core.large_writes import Write
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.runtime.outcomes import outcome_seen

LATE_MS = 200  # for how long the outcome of a write is held back by other writes of its request that wait
SHARED_BYTES_MAX = 64 << 10  # of the batches in one append. A lane cannot split an append, which matters on a slow link


class _Pending(Struct):
    """A write, and the outcome that it is to get."""

    write: Write
    outcome: pb.RegionOutcome
    size: int = 0  # what it counts for in the memory budget while it waits


class Writer:
    """The write path of one engine."""

    def __init__(self, context: Context, admission: Admission, flusher: Flusher) -> None:
        self.context = context
        self.admission = admission
        self.appender = Appender(context, admission)
        self._flusher = flusher

    async def write(
        self, writes: Sequence[Write], deadline_ms: float, counts: Callable[[], bool]
    ) -> list[pb.RegionOutcome]:
        """One outcome per write. `counts` is asked before each append."""
        arrival = Arrival(self.context.clock.now_ms(), counts)
        outcomes = [pb.RegionOutcome(region_id=write.region_id, epoch=write.epoch) for write in writes]
        if len(writes) == 1 and (ready := self.ready(writes[0], outcomes[0])):
            await self.appender.append([ready], arrival)
        else:
            # Writes that share an answer do not wait for the end of a hand-over.
            handed_ms = arrival.at_ms + self.context.config.handed_wait_ms if len(writes) == 1 else -math.inf
            request = _Request(self, arrival, arrival.at_ms + deadline_ms, handed_ms)
            await request.run(list(map(_Pending, writes, outcomes)))
        for outcome, alike in groupby(each.outcome for each in outcomes):
            self.context.metrics.writes.labels(pb.Outcome.Name(outcome)).inc(len(list(alike)))
        return outcomes

    def ready(self, write: Write, outcome: pb.RegionOutcome) -> Ready | None:
        """The write for the appender. None unless its region takes it now, and has its schema in the manifest."""
        region = self.admission.usable(write.region_id, write.epoch)
        if region is None:
            return None
        assert region.manifest is not None and region.lane is not None
        is_known = 0 < write.schema_version <= region.manifest.schema.version
        return Ready(write, write.batch, region, region.lane, outcome) if is_known else None

    def refusal(self, write: Write) -> tuple[pb.RegionOutcome, Changed | None]:
        """Why a write is not ready, and what it may wait for. Where that is a new manifest, this begins it."""
        region = self.admission.usable(write.region_id, write.epoch)
        if region is None:
            return self.admission.refusal(write.region_id, write.epoch)
        refusal = pb.RegionOutcome(region_id=write.region_id, epoch=write.epoch, outcome=pb.UNKNOWN_SCHEMA)
        table_id = table_of(write.region_id)
        if 0 < write.schema_version <= region.schema.version:
            self._flusher.widening(region)
            refusal.message = f"schema version {write.schema_version} of table {table_id} is not in the store yet"
            return refusal, region.changed
        refusal.message = f"schema version {write.schema_version} of table {table_id} is not known here"
        return refusal, self.context.tables_changed if write.schema_version > region.schema.version else None


class _Request:
    """The writes of one request share one answer. So once one of them is done, the others wait only a moment longer."""

    def __init__(self, writer: Writer, arrival: Arrival, until_ms: float, handed_ms: float) -> None:
        """Writes wait until `until_ms` for a region to open or for a schema, and until `handed_ms` for a hand-over."""
        self._writer, self._arrival, self._until_ms, self._handed_ms = writer, arrival, until_ms, handed_ms
        self._clock, self._admission = writer.context.clock, writer.admission
        self._waits: Waits[_Pending] = Waits()
        self._timer_ms = until_ms  # when those that wait are looked at again, unless they are woken before
        self._tasks: list[asyncio.Task[None]] = []

    async def run(self, writes: Sequence[_Pending]) -> None:
        """Give each write its outcome. Where this is cancelled, nothing is appended any more."""
        try:
            self._dispatch(writes)
            while self._waits:
                left_ms = min(self._timer_ms, self._until_ms) - self._clock.now_ms()
                writes = await self._waits.woken(self._clock, left_ms) if left_ms > 0 else self._waits.end()
                self._end_waits(writes)
                self._dispatch(writes)
            await asyncio.gather(*self._tasks)
        finally:
            self._end_waits(self._waits.end())
            for task in self._tasks:
                task.cancel()

    def _dispatch(self, writes: Sequence[_Pending]) -> None:
        """Begin to append those that are ready. Each of the others waits, or is refused."""
        by_lane: dict[OwnLane, list[Ready]] = {}
        for pending in writes:
            write = pending.write
            if ready := self._writer.ready(write, pending.outcome):
                by_lane.setdefault(ready.lane, []).append(ready)
            else:
                self._wait_or_refuse(pending)
        for of_lane in by_lane.values():
            for group in _group_into_appends(of_lane):
                self._begin(self._writer.appender.append(group, self._arrival))

    def _wait_or_refuse(self, pending: _Pending) -> None:
        refusal, waits_for = self._writer.refusal(pending.write)
        until_ms = min(self._until_ms, self._handed_ms) if refusal.outcome == pb.STOPPED else self._until_ms
        if waits_for is not None and self._clock.now_ms() < until_ms:
            pending.size = pending.size or len(pending.write.batch) + ENTRY_OVERHEAD_BYTES
            if self._admission.begin_wait(pending.size, refusal):
                self._waits.add(pending, waits_for)
                self._timer_ms = until_ms
                return
        pending.outcome.CopyFrom(refusal)
        self._one_is_done()

    def _end_waits(self, waited: Sequence[_Pending]) -> None:
        for pending in waited:
            self._admission.end_wait(pending.size)

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        task.add_done_callback(outcome_seen)
        task.add_done_callback(self._one_is_done)
        self._tasks.append(task)

    def _one_is_done(self, _task: object = None) -> None:
        if (late_ms := self._clock.now_ms() + LATE_MS) < self._until_ms:
            self._until_ms = late_ms
            self._waits.interrupt()


def _group_into_appends(writes: Sequence[Ready]) -> list[list[Ready]]:
    """The writes of each append, in their order."""
    appends: list[list[Ready]] = []
    size = 0
    for ready in writes:
        size += len(ready.body)
        if not appends or size > SHARED_BYTES_MAX:
            appends.append([])
            size = len(ready.body)
        appends[-1].append(ready)
    return appends
