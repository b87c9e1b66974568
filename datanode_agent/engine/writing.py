"""A request with writes: each waits for its region and its schema, and is then appended (appending.py).

A request may have a write for each of a thousand regions. These share one timer while they wait, and the writes to one
lane share their appends. So no task is made for a single one of them, unless its manifest has to get new columns first.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from itertools import groupby
from typing import Any

from msgspec import Struct

from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES
from datanode_agent.engine.admission import Admission, Patience
from datanode_agent.engine.appending import Appender, Ready, Sender
from datanode_agent.engine.context import Context
from datanode_agent.engine.flushing import Flusher, NotOwned
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.manifests import Fenced
from datanode_agent.engine.region import TAKES_WRITES, Region
from datanode_agent.engine.waiting import Waits
from groundwork.core.ids import table_of
from groundwork.core.large_writes import Write
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.runtime.outcomes import outcome_seen

LATE_MS = 200  # for how long the outcome of a write is held back by other writes of its request that wait
SHARED_BYTES_MAX = 64 << 10  # of an append with several writes: a lane cannot cut it where its line is thin
NO_PATIENCE = Patience(0, 0)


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
        sender = Sender(self.context.clock.now_ms(), counts)
        until_ms = sender.came_ms + deadline_ms
        outcomes = [pb.RegionOutcome(region_id=write.region_id, epoch=write.epoch) for write in writes]
        if len(writes) != 1:
            await _SharedRequest(self, sender, until_ms).run(list(map(_Due, writes, outcomes)))
        elif ready := self.ready_now(writes[0], outcomes[0]):
            await self.appender.append([ready], sender)
        else:
            handed_ms = min(until_ms, sender.came_ms + self.context.config.handed_wait_ms)
            await self.alone(writes[0], outcomes[0], sender, Patience(until_ms, handed_ms))
        for outcome, alike in groupby(each.outcome for each in outcomes):
            self.context.metrics.writes.labels(pb.Outcome.Name(outcome)).inc(len(list(alike)))
        return outcomes

    def ready_now(self, write: Write, outcome: pb.RegionOutcome) -> Ready | None:
        """The write, where it has nothing to wait for. The appender looks at the lease."""
        region = self.admission.regions.get(write.region_id)
        if region is None or region.state not in TAKES_WRITES or region.epoch != write.epoch:
            return None
        assert region.manifest is not None and region.lane is not None
        is_known = 0 < write.schema_version <= region.manifest.schema.version
        return Ready(write, write.batch, region, region.lane, outcome) if is_known else None

    async def alone(self, write: Write, outcome: pb.RegionOutcome, sender: Sender, patience: Patience) -> None:
        """Give a write its outcome that has to wait by itself."""
        size = len(write.batch) + ENTRY_OVERHEAD_BYTES
        region = await self.admission.ready(write.region_id, write.epoch, patience, size)
        if not isinstance(region, Region):
            outcome.CopyFrom(region)
        elif await self._has_schema(region, write.schema_version, patience):
            assert region.lane is not None
            await self.appender.append([Ready(write, write.batch, region, region.lane, outcome)], sender)
        else:
            outcome.CopyFrom(_unknown_schema(write))

    async def _has_schema(self, region: Region, version: int, patience: Patience) -> bool:
        """Wait until this version is known here, and is in the manifest. False where that does not come to be."""
        while region.manifest is not None and region.schema.version < version:
            left_ms = patience.until_ms - self.context.clock.now_ms()
            if not await self.context.tables_changed.within(self.context.clock, left_ms):
                return False
        if region.manifest is not None and region.manifest.schema.version < version:
            try:
                await self._flusher.widen(region)
            except (Fenced, NotOwned):
                return False
        return region.manifest is not None and version > 0


def _unknown_schema(write: Write) -> pb.RegionOutcome:
    why = f"schema version {write.schema_version} of table {table_of(write.region_id)} is not known here"
    return pb.RegionOutcome(region_id=write.region_id, epoch=write.epoch, outcome=pb.UNKNOWN_SCHEMA, message=why)


class _Due(Struct):
    """A write that has no outcome yet."""

    write: Write
    outcome: pb.RegionOutcome
    size: int = 0  # what it counts for while it waits


class _SharedRequest:
    """Writes that share one answer. So none waits for a hand-over, nor long for anything once another is done."""

    def __init__(self, writer: Writer, sender: Sender, until_ms: float) -> None:
        self._writer, self._sender, self._until_ms = writer, sender, until_ms
        self._context, self._admission = writer.context, writer.admission
        self._waits: Waits[_Due] = Waits()
        self._tasks: list[asyncio.Task[None]] = []

    async def run(self, writes: Sequence[_Due]) -> None:
        """Give each write its outcome. Where this is cancelled, nothing is appended any more."""
        clock = self._context.clock
        try:
            self._go_on(writes, may_wait=clock.now_ms() < self._until_ms)
            while self._waits:
                left_ms = self._until_ms - clock.now_ms()
                writes = await self._waits.woken(clock, left_ms) if left_ms > 0 else self._waits.end()
                self._count_out(writes)
                self._go_on(writes, may_wait=left_ms > 0)
            await asyncio.gather(*self._tasks)
        finally:
            self._count_out(self._waits.end())
            for task in self._tasks:
                task.cancel()

    def _count_out(self, waited: Sequence[_Due]) -> None:
        for due in waited:
            self._admission.end_wait(due.size)

    def _go_on(self, writes: Sequence[_Due], may_wait: bool) -> None:
        """Begin to append those that are ready, and let each of the others wait, or refuse it."""
        by_lane: dict[OwnLane, list[Ready]] = {}
        for due in writes:
            write = due.write
            if ready := self._writer.ready_now(write, due.outcome):
                by_lane.setdefault(ready.lane, []).append(ready)
                continue
            refusal, waits_for = self._admission.look(write.region_id, write.epoch)
            if refusal is None:
                if write.schema_version <= self._admission.regions[write.region_id].schema.version:
                    self._begin(self._writer.alone(write, due.outcome, self._sender, NO_PATIENCE))
                    continue
                refusal, waits_for = _unknown_schema(write), self._context.tables_changed
            if may_wait and waits_for is not None and refusal.outcome != pb.STOPPED:
                due.size = due.size or len(write.batch) + ENTRY_OVERHEAD_BYTES
                if self._admission.begin_wait(due.size, refusal):
                    self._waits.add(due, waits_for)
                    continue
            due.outcome.CopyFrom(refusal)
            self._one_is_done()
        for of_lane in by_lane.values():
            for some in _in_appends(of_lane):
                self._begin(self._writer.appender.append(some, self._sender))

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        task.add_done_callback(outcome_seen)
        task.add_done_callback(self._one_is_done)
        self._tasks.append(task)

    def _one_is_done(self, _task: object = None) -> None:
        if (late_ms := self._context.clock.now_ms() + LATE_MS) < self._until_ms:
            self._until_ms = late_ms
            self._waits.interrupt()


def _in_appends(writes: Sequence[Ready]) -> list[list[Ready]]:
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
