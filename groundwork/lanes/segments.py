"""Segments: many small objects of a lane once more in one, so that a replay makes few requests.

    lanes/{lane}/segments/{start:020d}-{end:020d}    the objects at [start, end), whole, back to back

The writer puts them beside its log, and nobody waits for them. A segment that is missing, torn or damaged costs only
time, since a reader then takes the objects themselves. A segment holds only what its writer has acknowledged. So there
is neither a gap nor a SEAL below its end, and a sealer begins to look there instead of listing all of a long lane.
"""

import asyncio

import structlog

from groundwork.core.backlog import Backlog
from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.lanes.places import LaneStore, Segment, SegmentSize

log = structlog.get_logger()


class _Run:
    """The objects that will be the next segment of one size."""

    def __init__(self, size: SegmentSize) -> None:
        self.size = size
        self.start = 0
        self.put: asyncio.Task[None] | None = None
        self._bodies: list[bytes] = []
        self._bytes = 0

    def add(self, seq: int, body: bytes) -> list[bytes]:
        """Take the next object; the whole run when it is complete."""
        if not self._bodies:
            self.start = seq
        self._bodies.append(body)
        self._bytes += len(body)
        full = self._bytes > self.size.bytes_max
        if not full and len(self._bodies) < self.size.objects:
            return []
        bodies, self._bodies, self._bytes = self._bodies, [], 0
        return [] if full else bodies


class Segments:
    """Makes those of one lane, as its objects are acknowledged."""

    def __init__(self, places: LaneStore, lane: Lane, backlog: Backlog) -> None:
        self._places = places
        self._lane = lane
        self._backlog = backlog
        self._runs = [_Run(size) for size in places.limits.segments]

    def acknowledged(self, seq: int, body: bytes) -> None:
        """The next object, in lane order."""
        for run in self._runs:
            bodies = run.add(seq, body)
            if bodies and not run.size.copied:
                self._backlog.merge(run.start, seq + 1)
            elif bodies and (run.put is None or run.put.done()):  # a store that is slower than this gets no more
                run.put = asyncio.get_running_loop().create_task(self._put(Segment(run.start, seq + 1), bodies))

    async def _put(self, segment: Segment, bodies: list[bytes]) -> None:
        places = self._places
        body = await places.heavy(sum(map(len, bodies)), lambda: b"".join(bodies))
        try:
            await places.settle(places.segment_key(self._lane, segment), body, places.deadline_ms())
        except StoreUnavailable as error:
            log.warning("segment_not_put", lane=str(self._lane), start=segment.start, reason=str(error))
        else:
            self._backlog.merge(segment.start, segment.end)

    async def close(self) -> None:
        """Give up what is under way: nobody needs it."""
        puts = [run.put for run in self._runs if run.put is not None]
        for put in puts:
            put.cancel()
        await asyncio.gather(*puts, return_exceptions=True)
