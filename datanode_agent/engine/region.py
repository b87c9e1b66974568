"""One region on this node: its state, its newest manifest, its rows that no SST has yet."""

import asyncio
import contextlib
import math
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import pyarrow as pa
from msgspec.structs import replace

from datanode_agent.core.losses import closed_said, way_on
from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES
from datanode_agent.core.region_state import RegionState, RegionView, Trigger, follow
from datanode_agent.engine.context import Context
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.memtable import Frozen, Live, Memtable, Part, Replayed
from datanode_agent.engine.waiting import Changed
from groundwork.core.check import require
from groundwork.core.entry import HAS_ROWS, Entry, EntryKind
from groundwork.core.ids import generation_of
from groundwork.core.manifest import Manifest, Stay, StayKey
from groundwork.core.orders import Order
from groundwork.core.reports import Covered, RegionFailed
from groundwork.core.table import Schema, Table

TAKES_WRITES = (RegionState.REPLAYING, RegionState.SERVING)
TAKES_APPENDS = (*TAKES_WRITES, RegionState.STOPPING)  # the last of them have no outcome yet
COMPLETE = (RegionState.SERVING, RegionState.STOPPING, RegionState.STOPPED)  # it has what former owners wrote, too
OWNS = (RegionState.REPLAYING, *COMPLETE)
HAS_STAY = (*OWNS, RegionState.READ_ONLY)


class Snapshot(NamedTuple):
    """What a scan reads: it stays as it is whatever happens to the region."""

    parts: list[Part]
    manifest: Manifest
    table: Table
    unflushed_bytes: int  # of the parts, as the memory budget counts them


class Region:
    """See the module docstring. Changed on the loop only."""

    def __init__(self, context: Context, region_id: int) -> None:
        self.context = context
        self.region_id = region_id
        self.state = RegionState.CLOSED
        self.epoch = 0
        self.written_epoch = 0  # the last under which its own stay may have rows
        self.attempt = 0
        self.order: Order | None = None
        self.working_on: Order | None = None  # the order that began its present state
        self.failed_on: Order | None = None
        self.failure: RegionFailed | None = None  # what was reported when it last failed as an owner, or was damaged
        self.failure_told_ms = 0.0
        self.changed = Changed()
        self.task: asyncio.Task[None] | None = None
        self.lane: OwnLane | None = None
        self.manifest: Manifest | None = None
        self.files_version = 0  # of the first manifest with these files and rows, as far as this node knows
        self.left: list[
            Stay
        ] = []  # closed stays of its predecessors that files cover to their end, and its manifest no longer names
        self._stay: Stay | None = None
        self.memtable = Memtable()
        self.frozen: Frozen | None = None
        self.sequence = 0
        self.pending = 0  # appends whose outcome is not known yet
        self.uncertain = False  # an append ended without a known outcome: it may still become durable
        self.last_position = 0  # the highest position at which an entry of this stay was received
        self.log_is_whole = False  # all that its stays have, and nobody gave up, is here and can be flushed
        self.committing = asyncio.Lock()
        self.merging = asyncio.Lock()
        self.flushing = asyncio.Lock()  # a second flush waits here, and not in one of the few slots
        self.flush_began_ms = math.inf  # when the first flush began since the last one that succeeded
        self.commit_began_ms = math.inf  # of the manifest that is put now, for whatever reason: flushes wait for it
        self.committed_ms = self.claimed_ms = now_ms = context.clock.now_ms()
        self.widths: dict[str, int] = {}  # SSTs of a merge that was given up, or made of such: its columns
        self.readers: dict[str, int] = {}  # SSTs that scans are reading
        self.doomed: list[tuple[float, str]] = []  # own SSTs that no version names any more: (when, key)
        self.swept_epoch = 0  # the claim whose clean-up of older epochs' files is done
        self.cleaned_version = 0  # of the manifest, when its older ones were last deleted
        self.cleaned_ms = now_ms  # when clean-up last began
        self.known_version = 0  # a manifest version that exists
        self.prepared: Manifest | None = None  # the newest one when it began to tail its owner's lane
        self._early_bytes = 0  # what it has received while it is REPLAYING
        self._batches: dict[tuple[int, int], pa.RecordBatch] = {}

    # ---------------------------------------------------------------- state

    @property
    def view(self) -> RegionView:
        """What decides about orders."""
        return RegionView(self.state, self.epoch, self.attempt, self.failed_on)

    def why_stuck(self) -> str:
        """Why it takes no writes until an operator decides, and what to do; "" where another attempt may help."""
        if self.state is RegionState.READ_ONLY:
            return f"acknowledged rows are damaged or lost; {way_on(self.region_id)}"
        if self.state is RegionState.FAILED and self.failure is not None and self.context.lease.valid():
            return closed_said(self.failure)
        return ""

    def step(self, event: Trigger) -> bool:
        """Follow the table; whether the event meant anything. Everybody who waits looks again."""
        state = follow(self.state, event)
        if state is None:
            return False
        self.state = state
        self.context.memory.early_bytes -= self._early_bytes
        self._early_bytes = 0
        self.changed.notify()
        return True

    @property
    def stay(self) -> Stay:
        """Its own open stay."""
        if self._stay is None:  # the message would cost more than the rest
            require(False, f"region {self.region_id} has no open stay")
        assert self._stay is not None
        return self._stay

    @property
    def received(self) -> int:
        """Below this position of its stay all its entries are here, or in files."""
        assert self.lane is not None
        # A lane that has ended may have lost its end. What a region did not write there is no loss of its own.
        return max(self.last_position + 1 if self.lane.sealed else self.lane.end, self.stay.covered)

    @property
    def can_flush(self) -> bool:
        """A flush covers what former owners wrote, so all of that must be here. A lost file is not in its way."""
        return self.state in COMPLETE or (self.state is RegionState.READ_ONLY and self.log_is_whole)

    @property
    def frees_its_lane(self) -> bool:
        """Whether it is read-only, and can still cover its own stay: by a flush, or since it has no entry there."""
        return self.state is RegionState.READ_ONLY and (self.log_is_whole or self.last_position < self.stay.covered)

    def stays_in(self, key: StayKey) -> bool:
        """Whether that stay is its own open one still."""
        return self._stay is not None and self._stay.key == key

    def stand_on(self, manifest: Manifest) -> None:
        """This version is committed and its own."""
        mine = [s for s in manifest.stays if s.end is None]
        require(len(mine) == 1, f"region {self.region_id} has {len(mine)} open stays, and an owner has exactly one")
        if self.manifest is None or self.manifest.ssts != manifest.ssts:
            self.files_version = manifest.version
        if self.manifest is not None and self.manifest.schema.version < manifest.schema.version:
            self.changed.notify()
        self.manifest, self._stay = manifest, mine[0]
        self.committed_ms = self.context.clock.now_ms()

    @property
    def schema(self) -> Schema:
        """Of its table."""
        return self.table.schema

    @property
    def table(self) -> Table:
        """The newest that its manifest or orders know."""
        if self.manifest is None:
            require(False, f"region {self.region_id} has no manifest")
        assert self.manifest is not None
        own, told = self.manifest.table, self.context.table(self.region_id)
        return told if told is not None and told.schema.version > own.schema.version else own

    # ---------------------------------------------------------------- rows

    def expect(self, epoch: int, sequence: int, batch: pa.RecordBatch) -> None:
        """A write is about to be appended: its decoded batch, so that the sink need not decode it again."""
        self._batches[epoch, sequence] = batch

    def unexpect(self, epoch: int, sequence: int) -> None:
        """Its outcome is not known: if it does become durable, it is decoded from the entry."""
        self._batches.pop((epoch, sequence), None)

    def receive(self, entry: Entry) -> None:
        """An entry of this region became durable in its lane, acknowledged or not."""
        if self._stay is None or self.state not in HAS_STAY or entry.position < self._stay.start:
            return
        self.last_position = max(self.last_position, entry.position)
        if entry.kind not in HAS_ROWS:
            return
        batch = self._batches.pop((entry.epoch, entry.sequence), None)
        size = len(entry.payload) + ENTRY_OVERHEAD_BYTES
        part: Part
        if batch is not None:
            part = Live(batch, entry.epoch, entry.sequence, entry.schema_version, entry.kind == EntryKind.DELETE)
        else:
            part = Replayed([entry])
        self.sequence = max(self.sequence, entry.sequence + entry.rows - 1)
        if self.state is RegionState.REPLAYING:
            self._early_bytes += size
            self.context.memory.early_bytes += size
        before = self.memtable.size_bytes
        try:
            self.memtable.add(part, size, self.context.clock.now_ms())
        finally:  # add() keeps the rows also where packing them fails
            self.context.memory.in_memtable(self.memtable.size_bytes - before)

    def replayed(self, rows: list[Entry], payload_bytes: int) -> None:
        """Rows that its closed stays held: they are older than anything it has written itself."""
        if not rows:
            return
        size = payload_bytes + len(rows) * ENTRY_OVERHEAD_BYTES
        self.memtable.add_oldest([Replayed(rows)], size, self.context.clock.now_ms())
        self.context.memory.in_memtable(size)

    def freeze(self) -> Frozen:
        """Begin a flush: what it will cover. To be called on the loop, where no entry is half received."""
        require(self.frozen is None, f"region {self.region_id} is being flushed already")
        self.frozen = self.memtable.freeze(self.received)
        return self.frozen

    def thaw(self) -> None:
        """The flush came to nothing."""
        if self.frozen is not None:
            self.memtable.add_oldest(self.frozen.parts, self.frozen.size_bytes, self.frozen.first_ms)
            self.frozen = None

    def flushed(self, manifest: Manifest) -> None:
        """The flush is committed."""
        self.flush_began_ms = math.inf
        if self.frozen is not None:
            if self.frozen.parts:  # also where no file came of them: a backup may have read some of them in the log
                self.files_version = manifest.version
            self.context.memory.out_of_memtable(self.frozen.size_bytes)
            self.frozen = None
        assert self.manifest is not None
        self.left += (stay for stay in self.manifest.stays if stay.end is not None)
        self.stand_on(manifest)

    @property
    def unflushed_bytes(self) -> int:
        """Bytes in memtables."""
        return self.memtable.size_bytes + (self.frozen.size_bytes if self.frozen else 0)

    def snapshot(self) -> Snapshot:
        """What a scan that begins now reads."""
        assert self.manifest is not None
        parts = [*(self.frozen.parts if self.frozen else ()), *self.memtable.parts]
        return Snapshot(parts, self.manifest, self.table, self.unflushed_bytes)

    @contextlib.contextmanager
    def reading(self, keys: Iterable[str]) -> Iterator[None]:
        """These SSTs are being read: clean-up leaves them."""
        held = list(keys)
        for key in held:
            self.readers[key] = self.readers.get(key, 0) + 1
        try:
            yield
        finally:
            for key in held:
                self.readers[key] -= 1
                if not self.readers[key]:
                    del self.readers[key]

    def release(self) -> None:
        """Forget all rows: another owner has them, or nobody may."""
        self.context.memory.out_of_memtable(self.unflushed_bytes)
        self.memtable, self.frozen, self.flush_began_ms = Memtable(), None, math.inf
        self.manifest, self._stay, self.prepared = None, None, None
        self.pending, self.uncertain, self.last_position = 0, False, 0
        self._batches.clear()
        self.left.clear()
        if self.lane is not None:
            if self.lane.receivers.get(self.region_id) is self:
                del self.lane.receivers[self.region_id]
            self.lane = None

    # ---------------------------------------------------------------- reports

    @property
    def who(self) -> tuple[str, int, int]:
        """What every report of it begins with: node id, incarnation and region id."""
        return (self.context.node_id, self.context.incarnation, self.region_id)

    def report_covered(self) -> None:
        """Every stay that the committed manifest names, and the ends of those that it has covered and names no longer.

        The lane of a dead owner is trimmed to its end by these: nobody else ever says where that is.
        """
        assert self.manifest is not None
        if any(generation_of(stay.epoch) < generation_of(self.manifest.epoch) for stay in self.manifest.stays):
            # metasrv may not know that stay. It spares all lanes of former generations while it knows any stay in them,
            # so it must forget none. A report of epoch 0 says nothing of the stays that it does not name.
            self.context.report(Covered(*self.who, 0, (self.stay,)))
            return
        left = [replace(stay, covered=stay.end) for stay in self.left]
        self.context.report(Covered(*self.who, self.manifest.epoch, (*self.manifest.stays, *left)))
