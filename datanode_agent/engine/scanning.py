"""Scans: who may read, how many at once, and until when. What is read is in snapshots.py.

What a scan may hold in memory is taken from a budget of all scans before it begins: where there is no room it waits its
turn (turns.py). One that is larger than the budget takes all of it. The lease is checked before every piece leaves.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import partial

import pyarrow as pa

from datanode_agent.core.losses import way_on
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.admission import Admission
from datanode_agent.engine.answers import Answer, NotComputed, Sent
from datanode_agent.engine.context import Context
from datanode_agent.engine.costs import Cost
from datanode_agent.engine.moments import Moments
from datanode_agent.engine.reading import Footers, RowGroups, Wanted
from datanode_agent.engine.region import Region
from datanode_agent.engine.snapshots import held_bytes, in_files, pieces, plan_scan
from datanode_agent.engine.sst import Undecodable
from datanode_agent.engine.summing import Summed
from datanode_agent.engine.turns import NoRoom, Room, Turn
from groundwork.core.arrow import END_OF_STREAM, arrow_schema
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.errors import BadInput, Damaged, LaneError, Lost, NotFound, StoreError, StoreUnavailable
from groundwork.core.manifest import Sst
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

LONG_SCAN_BYTES = 2 << 20  # of files: their rows take many times that
GETS_MAX = 16  # of SSTs, by all scans together
READABLE = (RegionState.SERVING, RegionState.STOPPING, RegionState.READ_ONLY)


class Scanner:
    """The read path of one engine."""

    def __init__(
        self,
        context: Context,
        admission: Admission,
        file_lost: Callable[[Region, Exception], None],
        freed_much: Callable[[], None],
    ) -> None:
        """`file_lost` is told of a region that has one; `freed_much` when a long scan is over, and no other runs."""
        self._context, self._file_lost, self._freed_much = context, file_lost, freed_much
        self._admission = admission
        self._gets = asyncio.Semaphore(GETS_MAX)
        self._footers = Footers()
        self._moments = Moments()
        self._room = Room(context.clock, context.config.scan_budget_bytes)

    async def scan(self, request: pb.ScanRequest, deadline_ms: float) -> AsyncIterator[pb.ScanReply]:
        """See Engine.scan."""
        until_ms = self._context.clock.now_ms() + deadline_ms
        outcome = "done"
        async for reply in self._scan(request, until_ms):
            if reply.HasField("refused"):
                outcome = pb.Outcome.Name(reply.refused.outcome).lower()
            yield reply
        self._context.metrics.scans.labels(outcome).inc()

    async def _scan(self, request: pb.ScanRequest, until_ms: float) -> AsyncIterator[pb.ScanReply]:
        region = await self._ready(request, until_ms)
        if not isinstance(region, Region):
            yield pb.ScanReply(refused=region)
            return
        refusal = await self._barrier(region, request, until_ms) if request.strong else None
        refusal = refusal or await self._wait_for_schema(region, request, until_ms) or self._may_leave(region, request)
        turn = refusal or await self._enter(region, request, until_ms)
        if not isinstance(turn, Turn):
            yield pb.ScanReply(refused=turn)
            return
        cost = Cost(self._context.clock, self._get_part)
        try:
            async for reply in self._read(region, request, turn, cost):
                yield reply
        finally:
            turn.end()
            if cost.store_bytes >= LONG_SCAN_BYTES and not self._room.held:
                self._freed_much()

    async def _read(
        self, region: Region, request: pb.ScanRequest, turn: Turn, cost: Cost
    ) -> AsyncIterator[pb.ScanReply]:
        refusal = self._may_leave(region, request)  # it may have waited
        if refusal is not None:
            yield pb.ScanReply(refused=refusal)
            return
        snapshot, wall_ms = self._moments.look(region, request, self._context.clock.wall_ms())
        until = region.received if request.unflushed else 0
        if request.sum:
            snapshot = in_files(snapshot.manifest, snapshot.parts if request.unflushed else ())
        plan = plan_scan(request, snapshot.table, wall_ms)
        if isinstance(plan, str):  # a column was dropped while it waited
            yield pb.ScanReply(refused=self._refuse(request, pb.BAD_REQUEST, plan))
            return
        names = zip(plan.columns, request.names or plan.columns, strict=True)
        rows = pa.schema([arrow_schema(plan.schema).field(column).with_name(name) for column, name in names])
        with region.reading(s.key for s in snapshot.manifest.ssts):
            # Held before the first wait: a worker or a slow caller may take longer than the files stay otherwise.
            try:
                make = Summed if request.sum else partial(answer_of, request.fragment)
                answer: Answer = await self._context.workers.run(lambda: make(rows))
            except BadInput as error:
                yield pb.ScanReply(refused=self._refuse(request, pb.BAD_REQUEST, str(error)))
                return
            yield pb.ScanReply(ipc=answer.schema.serialize().to_pybytes())
            try:
                async for message in pieces(
                    snapshot, plan, request.limit, partial(self._open_file, cost), self._context.workers, answer, turn
                ):
                    refusal = self._may_leave(region, request)
                    if refusal is not None:
                        yield pb.ScanReply(refused=refusal)
                        return
                    yield pb.ScanReply(ipc=message)
            except NotComputed as error:
                yield pb.ScanReply(refused=self._refuse(request, pb.BAD_REQUEST, str(error)))
                return
            except (StoreError, Damaged, NoRoom) as error:
                kind = pb.READ_ONLY if isinstance(error, (Damaged, NotFound)) else pb.OVERLOADED
                refusal = self._refuse(request, kind, str(error), retry_after_ms=100)
                # Of a region that has left, its next owner may have deleted files: that is no damage.
                left = self._may_leave(region, request)
                if left is None and not isinstance(error, NoRoom):
                    self._context.failed("scan", str(error))
                if left is None and isinstance(error, Lost | NotFound | Undecodable):
                    self._file_lost(region, error)
                if isinstance(error, Lost) or (kind == pb.READ_ONLY and region.state is RegionState.READ_ONLY):
                    refusal.message += f"; {way_on(region.region_id)}"
                yield pb.ScanReply(refused=left or refusal)
                return
        if isinstance(answer, Summed):
            if (late := self._may_leave(region, request)) is not None:  # it had no pieces that were checked
                yield pb.ScanReply(refused=late)
                return
            told = pb.Sum(
                manifest_version=snapshot.manifest.version, rows=answer.rows, checksum=answer.checksum, until=until
            )
            yield pb.ScanReply(sum=told)
        yield pb.ScanReply(ipc=END_OF_STREAM, cost=cost.told(turn))

    def _open_file(self, cost: Cost, sst: Sst, wanted: Wanted) -> RowGroups:
        return RowGroups(sst, cost.get_part, self._footers, wanted)

    async def _get_part(self, key: str, start: int, end: int) -> bytes:
        self._context.used()
        async with self._gets:
            return await self._context.store.get_part(key, start, end)

    async def _enter(self, region: Region, request: pb.ScanRequest, until_ms: float) -> Turn | pb.RegionOutcome:
        """Wait for room in the budget of all scans."""
        plan = plan_scan(request, region.table, self._context.clock.wall_ms())
        if isinstance(plan, str):
            return self._refuse(request, pb.BAD_REQUEST, plan)
        snapshot, config = region.snapshot(), self._context.config
        budget = max(config.scan_budget_bytes, config.lone_scan_bytes_max)
        setting = "scan_budget_bytes" if budget == config.scan_budget_bytes else "lone_scan_bytes_max"
        size = held_bytes(snapshot, plan, bool(request.fragment))
        if size > budget >= held_bytes(in_files(snapshot.manifest), plan, bool(request.fragment)) and region.can_flush:
            region.memtable.hurry()
            why = f"the rows in memory need more than {setting} ({budget:,}) until they are flushed"
            return self._refuse(request, pb.OVERLOADED, why, retry_after_ms=250)
        if size > budget:
            why = f"it would hold about {size:,} bytes, and a scan may hold {budget:,} ({setting})"
            return self._refuse(request, pb.BAD_REQUEST, f"{why}: ask for a shorter time or fewer columns, or raise it")
        turn = Turn(self._room, min(size, config.scan_budget_bytes), request.question, until_ms)
        try:
            await turn.begin()
        except NoRoom as error:
            return self._refuse(request, pb.OVERLOADED, str(error), retry_after_ms=100)
        return turn

    # ---------------------------------------------------------------- who may be read

    async def _ready(self, request: pb.ScanRequest, until_ms: float) -> Region | pb.RegionOutcome:
        region = self._admission.regions.get(request.region_id)
        if region is not None and region.epoch == request.epoch and region.state in READABLE and self._leased():
            return region
        found = await self._admission.for_reads(request.region_id, request.epoch, until_ms)
        region = self._admission.regions.get(request.region_id)
        if region is not None and region.epoch == request.epoch and region.state in READABLE and self._leased():
            return region
        return found

    def _leased(self) -> bool:
        return self._context.lease.valid()

    def _may_leave(self, region: Region, request: pb.ScanRequest) -> pb.RegionOutcome | None:
        """None, or why no more rows may leave: checked before every piece."""
        if not self._leased():
            return self._refuse(request, pb.NO_LEASE, "the lease ended: read again where the route says")
        if region.epoch != request.epoch or region.state not in READABLE:
            answer = self._refuse(
                request, pb.STOPPED, f"the region is {region.state} here now: ask for the route again"
            )
            answer.epoch = region.epoch
            return answer
        return None

    async def _barrier(self, region: Region, request: pb.ScanRequest, until_ms: float) -> pb.RegionOutcome | None:
        """A strong read: an entry of its own comes back through the lane, so nobody else serves."""
        if region.state is RegionState.READ_ONLY:
            return self._refuse(request, pb.READ_ONLY, f"a strong read has to write, and {way_on(region.region_id)}")
        if region.lane is None or region.state is not RegionState.SERVING:
            return self._refuse(request, pb.STOPPED, f"the region is {region.state}: a strong read needs its lane")
        entry = Entry(EntryKind.BARRIER, region.region_id, region.epoch, 0, 0, 0, b"")
        try:
            await region.lane.append(entry)
        except LaneError as error:
            return self._refuse(request, pb.NOT_OWNER, f"{error}: ask for the route again")
        except StoreUnavailable as error:
            return self._refuse(request, pb.OVERLOADED, str(error), retry_after_ms=100)
        if self._context.clock.now_ms() > until_ms:
            return self._refuse(request, pb.OVERLOADED, "the barrier came back after the deadline", retry_after_ms=100)
        return None

    async def _wait_for_schema(
        self, region: Region, request: pb.ScanRequest, until_ms: float
    ) -> pb.RegionOutcome | None:
        while region.manifest is not None and region.schema.version < request.schema_version:
            left_ms = until_ms - self._context.clock.now_ms()
            if not await self._context.tables_changed.within(self._context.clock, left_ms):
                return self._refuse(
                    request, pb.UNKNOWN_SCHEMA, f"schema version {request.schema_version} is not known here"
                )
        return None

    def _refuse(
        self, request: pb.ScanRequest, outcome: pb.Outcome.ValueType, message: str, retry_after_ms: int = 0
    ) -> pb.RegionOutcome:
        return pb.RegionOutcome(
            region_id=request.region_id, outcome=outcome, message=message, epoch=request.epoch,
            retry_after_ms=retry_after_ms,
        )  # fmt: skip


def answer_of(fragment: bytes, rows: pa.Schema) -> Answer:
    """For rows of this schema. On a worker, since the engine is loaded with the first fragment. Raises BadInput."""
    if not fragment:
        return Sent(rows)
    from datanode_agent.engine.computing import Computed  # it takes memory, and an idle datanode needs none of it

    return Computed(fragment, rows)
