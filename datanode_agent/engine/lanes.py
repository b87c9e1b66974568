"""The lanes that this incarnation writes: appends in, and every entry that became durable out to its region.

The sink is called in lane order for whatever became durable, acknowledged or not, so when a memtable is frozen on the
loop it holds all of its region's entries below `end`.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

import structlog

from datanode_agent.core.flush_policy import LaneLoad
from datanode_agent.core.replay_pace import ReplayPace
from datanode_agent.engine.metrics import EngineMetrics
from groundwork.core.check import require
from groundwork.core.entry import BadEntry, Entry, EntryKind, encode_parts, iter_entries
from groundwork.core.errors import LaneError, Sealed, StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.core.ports import Clock, LaneWriter, LogStore

log = structlog.get_logger()


class Receiver(Protocol):
    """What the sink hands entries to."""

    def receive(self, entry: Entry) -> None:
        """Take an entry that is durable at this position."""
        ...


class OwnLane:
    """One lane of this incarnation. `end`: every entry below it has been received."""

    def __init__(
        self, lane: Lane, logs: LogStore, clock: Clock, metrics: EngineMetrics, on_sealed: Callable[["OwnLane"], None]
    ) -> None:
        self.lane = lane
        self.index = lane.index
        self.end = 0
        self.dropped_below = 0  # rows of dropped regions may lie below this position
        self.sealed = False
        self.is_left = False  # it is sealed, and its regions have been let go
        self.receivers: dict[int, Receiver] = {}
        self.last_append_ms = clock.now_ms()
        self.proven_ms = self.last_append_ms  # until then nothing spoke against it
        self.appended_bytes = 0
        self.appends_waiting = 0
        self._failed = self._is_admitted = False
        self._logs, self._clock, self._metrics = logs, clock, metrics
        self._on_sealed = on_sealed
        self._writer: LaneWriter | None = None
        self._canary_running = False

    async def open(self) -> None:
        """Put the OPEN mark. Raises LaneError, StoreUnavailable (then it may be called again)."""
        if self.sealed:
            raise Sealed(f"lane {self.lane} was given up before it was open")
        writer = await self._logs.open_writer(self.lane, self.sink)
        if self.sealed:  # the start came to nothing while this mark was put
            await writer.close()
            raise Sealed(f"lane {self.lane} was given up before it was open")
        self._writer = writer
        self.end = max(self.end, self._writer.next_position)
        self._took_one()

    @property
    def is_open(self) -> bool:
        """Whether its OPEN mark is durable."""
        return self._writer is not None

    def admit(self, level: int) -> None:
        """A grant that counts has named it, and this feature level is active."""
        if self._writer is not None:
            self._writer.admit(level)
            self._is_admitted = True

    @property
    def next_position(self) -> int:
        """No entry appended from now on will lie below it."""
        require(self._writer is not None, "a lane is used before it is open")
        assert self._writer is not None
        return self._writer.next_position

    async def append(self, *entries: Entry, at_once: bool = False) -> int:
        """Their position, once durable. Raises Sealed, Damaged, StoreUnavailable (the outcome is not known).

        `at_once`: a region takes no writes until this is durable, so it is not put off for what a put costs.
        Any LaneError ends the lane for this writer: it never takes an append again.
        """
        if self.sealed or self._writer is None:
            raise Sealed(f"lane {self.lane} is over for this writer")
        began_ms = self._clock.now_ms()
        self.appends_waiting += 1
        if at_once:
            self._writer.hurry()
        try:
            parts = [part for entry in entries for part in encode_parts(entry, self.lane)]
            position = await self._writer.append(*parts, entries=len(entries))
        except LaneError as error:
            self._out(error)
            raise
        except (StoreUnavailable, asyncio.CancelledError):  # who gave up waiting has learned nothing good
            self._failed = True
            raise
        finally:
            self.appends_waiting -= 1
        self._took_one()
        self._metrics.append_s.observe((self.last_append_ms - began_ms) / 1000)
        return position

    def hurry(self) -> None:
        """Somebody waits until what was appended is durable: it is put off no longer."""
        if self._writer is not None:
            self._writer.hurry()

    def _took_one(self) -> None:
        self.last_append_ms = self.proven_ms = self._clock.now_ms()
        self._failed = False

    def rests(self, idle_ms: float) -> bool:
        """Whether nobody waits for it, and its last append is no older than that: then it counts as one that works.

        So does one that is not admitted yet: a canary would wait for that, and make it look as if it hung.
        And so does one that only waits until its next put is due, or for a put that is too large to be done yet.
        """
        now_ms = self._clock.now_ms()
        pauses = self._writer is not None and self._writer.pauses()
        is_due = self._is_admitted and now_ms - self.last_append_ms >= idle_ms
        if (self.appends_waiting or self._failed or is_due) and not pauses:
            return False
        self.proven_ms = now_ms
        return True

    def hangs_since(self, since_ms: float) -> bool:
        """Whether an append waits or has failed, and nothing has shown since then that the lane works."""
        return bool(self.appends_waiting or self._failed) and self.proven_ms < since_ms

    def sink(self, position: int, entries: Sequence[bytes | memoryview]) -> None:
        """The Sink port: entries that became durable, in lane order."""
        size = 0
        for body in entries:
            size += len(body)
            for entry in iter_entries(body, position=position):
                if isinstance(entry, BadEntry):
                    log.error("own_entry_unreadable", lane=str(self.lane), position=position, why=entry.reason)
                    continue
                receiver = self.receivers.get(entry.region)
                if receiver is not None:
                    receiver.receive(entry)
        self.end = max(self.end, position + 1)
        self.appended_bytes += size
        self._took_one()

    async def canary(self, hindered: Callable[[str], None]) -> None:
        """Prove that the lane takes appends; one at a time. `hindered` is told why it does not."""
        if self._canary_running or self.sealed:
            return
        self._canary_running = True
        try:
            await self.append(Entry(EntryKind.CANARY, 0, 0, 0, 0, 0, b""))
        except (LaneError, StoreUnavailable) as error:
            log.warning("canary_failed", lane=str(self.lane), why=str(error))
            if isinstance(error, StoreUnavailable):
                hindered(str(error))
        finally:
            self._canary_running = False

    def load(self, pace: ReplayPace, is_disk_full: bool) -> LaneLoad:
        """For the flush policy."""
        require(self._writer is not None, f"lane {self.lane} is used before it is open")
        assert self._writer is not None
        backlog = self._writer.backlog
        free_below = self.dropped_below if is_disk_full and self._logs.in_store else 0
        return LaneLoad(self.index, self.end, lambda start: pace.replay_ms(backlog.since(start)), free_below)

    def forget_below(self, position: int) -> None:
        """No region needs what lies below."""
        if self._writer is not None:
            self._writer.backlog.forget_below(position)

    def _out(self, why: LaneError) -> None:
        if not self.sealed:
            self.sealed = True
            log.warning("own_lane_over", lane=str(self.lane), end=self.end, why=str(why))
            self._on_sealed(self)

    def shut(self) -> None:
        """Take no appends any more and hand out nothing more."""
        self.sealed = True
        self.receivers.clear()

    async def close(self) -> None:
        """Wait for what is in flight and stop."""
        if self._writer is not None:
            await self._writer.close()
