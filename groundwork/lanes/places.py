"""Where the parts of a lane are in an object store, and the two steps that everything on a lane is made of.

lanes/{lane}/{seq:020d}           OPEN at 0, data, SEAL
lanes/{lane}/trim/{below:020d}    trim markers: the highest counts, so the trim point only grows
lanes/{lane}/segments/...         see segments.py
"""

import asyncio
import re
import secrets
from collections.abc import Callable, Coroutine
from typing import NamedTuple, TypeVar

import structlog

from groundwork.core.errors import AlreadyExists, Lost, NotFound, StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.core.ports import Clock, ObjectStore, Workers
from groundwork.lanes.format import (
    FORMAT_VERSION,
    HEADER_BYTES,
    NONCE_BYTES,
    VERSION_AT,
    LaneObject,
    ObjectKind,
    decode_object,
    decode_segment,
)
from groundwork.runtime.retry import get_each, while_unavailable

log = structlog.get_logger()
T = TypeVar("T")
BACKOFF_MS, BACKOFF_MS_MAX = 20.0, 1_000.0
_ON_WORKERS_BYTES = 128 << 10
_SHORT_RUN_OBJECTS, _SHORT_RUN_BYTES = 32, 2 << 20  # decoded in about a millisecond
_MARKER = re.compile(r"/trim/([0-9]{20})$")  # other names are those of files that a person has left
_SEGMENT = re.compile(r"/segments/([0-9]{20})-([0-9]{20})$")


class SegmentSize(NamedTuple):
    """So many objects make a segment, unless they have more bytes: reading those costs more than asking for them."""

    objects: int
    bytes_max: int
    copied: bool = True  # else they only count as one read: one request brings them anyway


class LaneLimits(NamedTuple):
    """Bounds of a lane in object storage."""

    window: int = 4  # puts in flight; never above WINDOW_MAX
    wait_bytes: int = 256 << 10  # what is less than this waits for the put that is under way, and goes with the next
    put_ms: float = 0.0  # the next put begins so long after the one before, unless more than that waits for it
    object_bytes: int = 4 << 20  # a group commit; a single larger entry makes an object of its own
    flight_ms: float = 1_000.0  # no more is in flight than becomes durable in so long, as far as is known
    queue_bytes: int = 64 << 20  # waiting and in flight
    append_ms: float = 10_000.0  # an appender waits no longer
    settle_ms: float = 30_000.0  # open, seal and trim try no longer
    look_ms: float = 5_000.0  # rows that are put so long after the last look at the trim marker wait for another
    read_ahead: int = 8  # gets in flight
    reads_heads: bool = True  # a SEAL is looked for by a small request for each object, and not by one for all of them
    segments: tuple[SegmentSize, ...] = (SegmentSize(32, 2 << 20), SegmentSize(1024, 8 << 20))


# The stores of three sites give many objects for one request, and a segment holds up the append behind it there.
SITES_SEGMENTS = (SegmentSize(32, 2 << 20, copied=False), SegmentSize(1024, 8 << 20))
SITES_LIMITS = LaneLimits(reads_heads=False, segments=SITES_SEGMENTS)

# Part of the format: a sealer looks for a SEAL among so many of the last objects, so no writer may be further ahead
# of what it acknowledged.
WINDOW_MAX = 8


class Segment(NamedTuple):
    """The objects at [start, end) once more, as one."""

    start: int
    end: int


class LaneStore:
    """One store with its clock, workers and source of nonces."""

    def __init__(
        self, store: ObjectStore, clock: Clock, workers: Workers, limits: LaneLimits, nonce: Callable[[], bytes] | None
    ) -> None:
        self.store = store
        self.clock = clock
        self.workers = workers
        self.limits = limits
        self.nonce = nonce or (lambda: secrets.token_bytes(NONCE_BYTES))

    @staticmethod
    def folder(lane: Lane) -> str:
        return f"lanes/{lane}/"

    @staticmethod
    def key(lane: Lane, seq: int) -> str:
        return f"lanes/{lane}/{seq:020d}"

    async def marker(self, lane: Lane) -> int:
        """The trim point: the first seq kept, 0 where nothing was ever trimmed."""
        names = await self.store.list(f"lanes/{lane}/trim/")
        return max((int(found[1]) for name in names if (found := _MARKER.search(name))), default=0)

    @staticmethod
    def segment_key(lane: Lane, segment: Segment) -> str:
        return f"lanes/{lane}/segments/{segment.start:020d}-{segment.end:020d}"

    async def segments(self, lane: Lane) -> list[Segment]:
        """Those that exist, by their start."""
        names = await self.store.list(f"lanes/{lane}/segments/")
        return [Segment(int(found[1]), int(found[2])) for name in names if (found := _SEGMENT.search(name))]

    async def seqs(self, lane: Lane, start: int) -> list[int]:
        """The seqs that exist at or above `start`, in order."""
        after = self.key(lane, start - 1) if start else ""
        names = await self.store.list(self.folder(lane), after)
        at = len(self.folder(lane))
        return [int(name[at:]) for name in names if name[at:].isdecimal()]

    async def highest(self, lane: Lane, start: int) -> int | None:
        """The highest seq, trim point or end of a segment, by one listing. Seqs below `start` do not count."""
        names = await self.store.list(self.folder(lane), self.key(lane, start - 1) if start else "")
        return max((int(name[-20:]) for name in names if name[-20:].isdecimal()), default=None)

    async def fetch_run(self, lane: Lane, seq: int, count: int, until_ms: float) -> list[LaneObject | None]:
        """The objects at `count` places from `seq` on, decoded; None where there is none.

        Raises StoreUnavailable when `until_ms` has passed.
        """
        keys = [self.key(lane, at) for at in range(seq, seq + count)]
        raws = await get_each(self.store, keys, lambda call: self.patiently(call, until_ms))
        size = sum(len(raw) for raw in raws if raw is not None)

        def decode() -> list[LaneObject | None]:
            return [None if raw is None else decode_object(raw, lane, at) for at, raw in enumerate(raws, seq)]

        return await self._decoded(count, size, decode)

    async def seals(self, lane: Lane, seqs: range, until_ms: float) -> list[int]:
        """Those of these places that have a SEAL. Raises as fetch_run() does."""
        if self.limits.reads_heads:
            found = await asyncio.gather(*(self._unless_data(lane, seq, until_ms) for seq in seqs))
        else:
            found = await self.fetch_run(lane, seqs.start, len(seqs), until_ms)
        return [seq for seq, one in zip(seqs, found, strict=True) if one is not None and one.kind is ObjectKind.SEAL]

    async def _unless_data(self, lane: Lane, seq: int, until_ms: float) -> LaneObject | None:
        """The object there, but None for one with a body: a SEAL has none, and rows may be megabytes."""
        try:
            head = await self.patiently(lambda: self.store.get_part(self.key(lane, seq), 0, HEADER_BYTES + 1), until_ms)
        except (NotFound, Lost):
            return None
        if len(head) <= HEADER_BYTES:
            return decode_object(head, lane, seq)
        is_known = head[VERSION_AT] <= FORMAT_VERSION  # of a newer one, only the whole tells whether it is damaged
        return None if is_known else (await self.fetch_run(lane, seq, 1, until_ms))[0]

    async def fetch_segment(
        self, lane: Lane, segment: Segment, start: int, end: int, until_ms: float
    ) -> list[LaneObject | None]:
        """What fetch_run() would find at [start, end), out of a segment where that can be used."""
        try:
            raw = await self.patiently(lambda: self.store.get(self.segment_key(lane, segment)), until_ms)
        except (NotFound, Lost):
            found = []  # trimmed meanwhile, or only its objects are left
        else:
            count = segment.end - segment.start
            found = await self._decoded(count, len(raw), lambda: decode_segment(raw, lane, segment.start))
        found = found[start - segment.start : end - segment.start]
        if len(found) < end - start:
            log.warning("segment_incomplete", lane=str(lane), start=segment.start, end=segment.end, found=len(found))
            found += await self.fetch_run(lane, start + len(found), end - start - len(found), until_ms)
        return found

    async def _decoded(self, objects: int, size: int, decode: Callable[[], T]) -> T:
        """A short run is decoded on the loop. A worker would wait for the interpreter lock after each checksum."""
        is_short = objects <= _SHORT_RUN_OBJECTS and size <= _SHORT_RUN_BYTES
        return decode() if is_short else await self.heavy(size, decode)

    async def heavy(self, size: int, work: Callable[[], T]) -> T:
        """Run work that takes long for many bytes on a worker."""
        return await self.workers.run(work) if size > _ON_WORKERS_BYTES else work()

    async def settle(
        self, key: str, body: bytes, until_ms: float = float("inf"), note: Callable[[str], None] = lambda _: None
    ) -> bytes | None:
        """Put-if-absent until its outcome is known: None when `body` is there now, else what is there instead.

        A put whose outcome is not known is repeated with the same body under the same name: a name tried with one
        body must never be tried with another. Raises StoreUnavailable when `until_ms` has passed.
        `note` is told why it is repeated.
        """

        def retried(reason: str) -> None:
            log.warning("lane_put_retried", key=key, reason=reason)
            note(reason)

        try:
            return await self._repeat(lambda: self._try(key, body), retried, until_ms)
        except StoreUnavailable as error:
            raise StoreUnavailable(f"the outcome of {key} is not known: {error}") from error

    async def _try(self, key: str, body: bytes) -> bytes | None:
        try:
            await self.store.create(key, body)
        except AlreadyExists:
            try:
                found = await self.store.get(key)
            except NotFound as error:  # trimmed since, or two creates met and the store let neither win
                raise StoreUnavailable(f"{key} existed and does not") from error
            except Lost:
                return b""  # what was there is not known any more: another's
            return None if found == body else found
        else:
            return None

    async def patiently(self, call: Callable[[], Coroutine[None, None, T]], until_ms: float) -> T:
        """Repeat a read that meets a passing fault. Raises StoreUnavailable when `until_ms` has passed."""
        return await self._repeat(call, lambda _: None, until_ms)

    async def _repeat(
        self, call: Callable[[], Coroutine[None, None, T]], note: Callable[[str], None], until_ms: float
    ) -> T:
        return await while_unavailable(self.clock, BACKOFF_MS, BACKOFF_MS_MAX, call, note, until_ms)

    def deadline_ms(self) -> float:
        """When an open, seal or trim that begins now gives up."""
        return self.clock.now_ms() + self.limits.settle_ms
