"""The writer of a lane in object storage.

An entry that finds the lane idle goes at once. What comes while a put is under way waits, and goes together with the
next. Only where much waits are a few puts in flight at once; they are acknowledged as a contiguous prefix. A put never
changes its body: while its outcome is not known it is repeated. What the name holds when it exists already decides:
one's own, done; a SEAL, out for good; anything else, the lane is damaged.

A machine that is set back to a snapshot with its memory puts at positions that it has used before. Those that were
trimmed are free again, and nobody reads them. So the writer looks at the trim marker from time to time.
"""

import asyncio
import math
from functools import partial

import structlog

from groundwork.core import probes as marks
from groundwork.core.backlog import Backlog
from groundwork.core.check import require
from groundwork.core.entry import HEADER_BYTES
from groundwork.core.errors import Damaged, LaneError, Sealed
from groundwork.core.ids import Lane
from groundwork.core.ports import Sink
from groundwork.lanes.appends import Appends, Batch
from groundwork.lanes.flight import Flight
from groundwork.lanes.format import PENDING_LEVEL, ObjectKind, decode_object, encode_object
from groundwork.lanes.places import BACKOFF_MS, BACKOFF_MS_MAX, WINDOW_MAX, LaneStore
from groundwork.lanes.segments import Segments
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()


class ObjectsWriter:
    """The LaneWriter port. Made by ObjectsLog.open_writer once the OPEN mark is durable."""

    def __init__(self, places: LaneStore, lane: Lane, sink: Sink) -> None:
        limits = places.limits
        require(0 < limits.window <= WINDOW_MAX, f"a window of 1 to {WINDOW_MAX} puts: sealers rely on it")
        self.lane = lane
        self._places = places
        self._sink = sink
        self._admitted = False
        self._level = 1
        self._appends = Appends(lane, places.clock, self._launch, limits.queue_bytes, limits.append_ms)
        self._next = 1  # the seq of the next put
        self._durable = 1  # all below are durable and went to the sink
        self._landed: dict[int, tuple[Batch, bytes]] = {}  # durable, but something below is not
        self._flight = Flight(limits.flight_ms)
        self.backlog = Backlog()
        self._segments = Segments(places, lane, self.backlog)
        self._puts: set[asyncio.Task[None]] = set()
        self._began_ms = -math.inf  # the last put, unless the next one is in a hurry
        self._due: asyncio.Task[None] | None = None  # waits until the next one may begin
        self._closing = False
        self._looked_ms = places.clock.now_ms()  # at the trim marker

    @property
    def next_position(self) -> int:
        """No entry appended from now on will lie below; all below were handed to the store."""
        return self._next

    @property
    def durable_position(self) -> int:
        """All below are durable and went to the sink: the end of what a reader of this live lane must find."""
        return self._durable

    def admit(self, level: int = 1) -> None:
        """The grant that names this lane has come: puts may begin."""
        self._admitted, self._level = True, level
        self._appends.schedule()

    async def append(self, *parts: bytes | memoryview, entries: int = 1) -> int:
        """Make entries durable; their position. Raises Sealed, Damaged, StoreUnavailable.

        Whatever it raises, they may be durable: an answer to a client says that the outcome is not known.
        """
        return await self._appends.append(parts, entries)

    def pauses(self) -> bool:
        """See LaneWriter."""
        is_put_off = bool(self._appends) and self._due is not None and not self._due.done()
        is_large = self._places.clock.now_ms() < self._appends.excused_ms
        return is_large or (is_put_off and self._next == self._durable)

    def hurry(self) -> None:
        """See LaneWriter. What keeps puts apart is only what they cost."""
        self._began_ms = -math.inf
        self._appends.schedule()

    def trimmed(self, below: int) -> None:
        """The lane is trimmed so far. That is never beyond what its writer has put, unless it has forgotten puts."""
        if below > self._next:
            where = f"lane {self.lane} is trimmed below {below}, and its writer is at {self._next}"
            self._fail(Damaged(f"{where}: this machine was set back to a snapshot, and its last writes may be lost"))

    async def close(self) -> None:
        """Wait for what is in flight, no longer than an append may take, and stop."""
        self._closing = True
        if self._due is not None:
            self._due.cancel()
        self._appends.schedule()
        await self._appends.drain(self._puts, self._admitted)
        await self._segments.close()

    # ---------------------------------------------------------------- puts

    def _launch(self) -> None:
        limits = self._places.limits
        enough = min(limits.wait_bytes, limits.object_bytes)
        while self._admitted and self._appends and self._next < self._durable + limits.window:
            if self._appends.waiting_bytes < enough and (self._next > self._durable or self._is_early()):
                return  # it goes when the put that is under way is durable, or when the next one is due
            if not (room := self._flight.room(limits.object_bytes)):
                return
            batch = self._appends.take(room)
            if not batch.sizes:
                return
            seq, self._next, self._began_ms = self._next, self._next + 1, self._places.clock.now_ms()
            task = asyncio.get_running_loop().create_task(self._put(seq, batch, self._flight.began(batch.size)))
            self._excuse()
            self._puts.add(task)
            task.add_done_callback(self._reap)

    def _excuse(self) -> None:
        """The lane gets on. Its line may be thin, so nobody is told to send again what only waits for its turn."""
        self._appends.excused_ms = self._places.clock.now_ms() + self._flight.excess_ms()

    def _is_early(self) -> bool:
        """Whether the last put began so lately that the next one waits, with what else comes: each is paid for."""
        left_ms = self._began_ms + self._places.limits.put_ms - self._places.clock.now_ms()
        if left_ms <= 0 or self._closing:
            return False
        if self._due is None or self._due.done():
            self._due = asyncio.get_running_loop().create_task(self._look_again(left_ms))
        return True

    async def _look_again(self, wait_ms: float) -> None:
        await self._places.clock.sleep(wait_ms)
        self._appends.schedule()

    async def _put(self, seq: int, batch: Batch, in_flight_bytes: int) -> None:
        places, lane = self._places, self.lane
        nonce = places.nonce()
        pending = seq + 1 - self._durable if self._level >= PENDING_LEVEL else 0
        body = await places.heavy(
            batch.size,
            lambda: encode_object(ObjectKind.DATA, lane, seq, nonce, batch.parts, batch.wall_ms, pending=pending),
        )
        began_ms = places.clock.now_ms()
        look: asyncio.Task[None] | None = None
        # Entries without rows lose nothing. So a lane at rest pays for no listing, and its next write has one.
        if began_ms - self._looked_ms >= places.limits.look_ms and max(batch.sizes) > HEADER_BYTES:
            self._looked_ms, look = began_ms, asyncio.create_task(self._look_at_marker())
            look.add_done_callback(self._reap)
        try:
            found = await places.settle(places.key(lane, seq), body, note=partial(self._hindered, began_ms))
            took_ms = places.clock.now_ms() - began_ms
            if look is not None and found is None:
                await look
        finally:
            if look is not None:
                look.cancel()
        if self._appends.failure:
            return
        self._flight.landed(batch.size, in_flight_bytes, took_ms)
        if found is None:
            self._excuse()
            self._landed[seq] = batch, body
            self._acknowledge()
        elif decode_object(found, lane, seq).kind is ObjectKind.SEAL:
            marks.mark("writer_met_seal")
            self._fail(Sealed(f"lane {lane} is sealed at {seq}: this incarnation is over"))
        else:
            self._fail(
                Damaged(f"object {seq} of lane {lane} is neither this writer's nor a SEAL: stop, and see who writes")
            )

    async def _look_at_marker(self) -> None:
        def retried(reason: str) -> None:
            log.warning("lane_listing_retried", lane=str(self.lane), reason=reason)
            self._appends.hindered(reason)

        marker = partial(self._places.marker, self.lane)
        self.trimmed(await while_unavailable(self._places.clock, BACKOFF_MS, BACKOFF_MS_MAX, marker, retried))

    def _hindered(self, began_ms: float, why: str) -> None:
        """A put is repeated. One that failed at once did not fail for its size, and gets no time for that."""
        self._appends.hindered(why)
        if (now_ms := self._places.clock.now_ms()) - began_ms < self._places.limits.flight_ms:
            self._appends.excused_ms = min(self._appends.excused_ms, now_ms)

    def _acknowledge(self) -> None:
        while (landed := self._landed.pop(self._durable, None)) is not None:
            (batch, body), position = landed, self._durable
            self.backlog.add(position, batch.count, batch.size)
            self._sink(position, batch.entries(body))
            self._durable += 1
            self._appends.durable(batch, position)
            self._segments.acknowledged(position, body)

    def _reap(self, task: asyncio.Task[None]) -> None:
        self._puts.discard(task)
        error = None if task.cancelled() else task.exception()
        if isinstance(error, LaneError):
            self._fail(error)
        elif error is not None:
            log.error("lane_writer_failed", lane=str(self.lane), exc_info=error)
            self._fail(Damaged(f"the writer of lane {self.lane} failed: {error!r}"))

    def _fail(self, error: LaneError) -> None:
        if self._appends.failure is None:
            log.warning("lane_writer_ended", lane=str(self.lane), durable_below=self._durable, reason=str(error))
            self._appends.fail(error)
            for task in self._puts:
                task.cancel()
