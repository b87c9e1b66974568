"""Reading a lane in object storage: in order, ahead of the consumer, up to the first SEAL.

Where a segment holds the next objects it is read instead of them.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Coroutine

from groundwork.core.errors import Trimmed
from groundwork.core.ids import Lane
from groundwork.core.ports import Chunk
from groundwork.lanes.format import LaneObject, ObjectKind
from groundwork.lanes.places import LaneStore, Segment

RUN_MAX = 32
FEW = 16  # objects: for so few nobody asks which segments there are
RUN_BYTES = 1 << 20


class _Ahead:
    """The objects of consecutive seqs, some gets ahead of who asks for them."""

    def __init__(self, places: LaneStore, lane: Lane, at: int) -> None:
        self._places = places
        self._lane = lane
        self._next = at
        self._run = 1  # so many objects are fetched together: small ones many, since a call costs more than they do
        self._ready: deque[LaneObject | None] = deque()
        self._gets: deque[asyncio.Task[list[LaneObject | None]]] = deque()
        self._segments: deque[Segment] = deque()  # not passed yet

    async def find_segments(self) -> int:
        """Use those that exist from here on; the end of the last."""
        places, until_ms = self._places, self._until_ms()
        found = await places.patiently(lambda: places.segments(self._lane), until_ms)
        self._segments = deque(sorted((s for s in found if s.end > self._next), key=lambda s: (s.start, -s.end)))
        return max((s.end for s in found), default=0)

    async def find_last(self, at: int) -> int:
        """The highest seq that exists, and at least `at`. Segments are used from here on."""
        places, behind = self._places, max(at, await self.find_segments())
        seqs = await places.patiently(lambda: places.seqs(self._lane, behind), self._until_ms())
        return max(seqs, default=behind)

    async def take(self, bound: int) -> LaneObject | None:
        """The next object, None where it is absent. Those below `bound` are fetched ahead."""
        if not self._ready:
            loop = asyncio.get_running_loop()
            while not self._gets or (self._next < bound and len(self._gets) < self._places.limits.read_ahead):
                self._gets.append(loop.create_task(self._fetch_next(bound)))
            self._ready.extend(await self._gets[0])
            self._gets.popleft()
            largest = max(len(found.body) for found in self._ready if found) if any(self._ready) else 0
            self._run = min(RUN_MAX, RUN_BYTES // max(1, largest) or 1)
        return self._ready.popleft()

    def _fetch_next(self, bound: int) -> Coroutine[None, None, list[LaneObject | None]]:
        """The next objects, by one segment or one by one. Says at once which those are."""
        places, lane, start = self._places, self._lane, self._next
        while self._segments and self._segments[0].end <= start:
            self._segments.popleft()
        segment = self._segments[0] if self._segments else None
        if segment is not None and segment.start <= start < bound:
            self._next = end = min(segment.end, bound)
            return places.fetch_segment(lane, segment, start, end, self._until_ms())
        if segment is not None:
            bound = min(bound, segment.start)
        count = max(1, min(self._run, bound - start))
        self._next += count
        return places.fetch_run(lane, start, count, self._until_ms())

    def _until_ms(self) -> float:
        return self._places.clock.now_ms() + self._places.limits.append_ms

    async def stop(self) -> None:
        """Drop what was fetched and not asked for."""
        for get in self._gets:
            get.cancel()
        await asyncio.gather(*self._gets, return_exceptions=True)


async def read_lane(places: LaneStore, lane: Lane, start: int, end: int | None) -> AsyncGenerator[Chunk, None]:
    """LogStore.read on object storage."""
    at = max(start, 1)  # OPEN is no chunk
    bound = end if end is not None else at + 1
    listed, checked, more = False, False, 1
    ahead = _Ahead(places, lane, at)
    if bound - at > FEW:
        await asyncio.gather(ahead.find_segments(), _check_marker(places, lane, at))
        checked = True  # what is deleted from now on is found absent
    try:
        while end is None or at < end:
            found = await ahead.take(bound)
            if found is None or not checked:
                # After an absent key the marker is read again: it is durable before anything is deleted.
                await _check_marker(places, lane, at)
                checked = True
            gone = range(at, at + 1)  # what lies behind it may be there
            if found is None:
                if end is not None:
                    raise Trimmed(f"position {at} of lane {lane} must exist below {end}, and is absent", gone)
                return
            if found.kind is ObjectKind.SEAL:
                if end is not None:
                    raise Trimmed(f"lane {lane} is sealed at {at}, and what was asked for reaches up to {end}", gone)
                return
            damage = found.damage
            if damage is None and found.kind is not ObjectKind.DATA:
                damage = f"an {found.kind.name if found.kind else '?'} mark where data belongs"
            yield Chunk(at, found.body, damage, found.wall_ms)
            at += 1
            if end is None and not listed:
                # There is more than a tail to read, perhaps: one listing says how much may be fetched ahead.
                listed = True
                bound = await ahead.find_last(at) + 1
            elif end is None and at == bound:
                # Its owner writes on, and may be as fast as somebody who reads one after the other.
                more = min(2 * more, FEW)
                bound += more
    finally:
        await ahead.stop()


async def _check_marker(places: LaneStore, lane: Lane, at: int) -> None:
    until_ms = places.clock.now_ms() + places.limits.append_ms
    marker = await places.patiently(lambda: places.marker(lane), until_ms)
    if at < marker:
        raise Trimmed(f"position {at} of lane {lane} lies below the trim point {marker}", range(at, marker))
