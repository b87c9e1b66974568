"""The LogStore port on any ObjectStore: a lane is a folder of objects, each made by put-if-absent.

The rules, and the interleaving that breaks each of them when it is left out, are in docs/lanes.md and tests/model.
"""

import asyncio
import itertools
from collections.abc import AsyncIterator, Callable, Collection
from weakref import WeakValueDictionary

import structlog

from groundwork.core import probes as marks
from groundwork.core.check import require
from groundwork.core.errors import Damaged, Sealed, StoreUnavailable
from groundwork.core.ids import Lane, numbered
from groundwork.core.ports import Chunk, Clock, ObjectStore, Sink, Workers
from groundwork.lanes.format import ObjectKind, decode_object, encode_object
from groundwork.lanes.places import WINDOW_MAX, LaneLimits, LaneStore
from groundwork.lanes.reader import read_lane
from groundwork.lanes.writer import ObjectsWriter

log = structlog.get_logger()


class ObjectsLog:
    """One process's view of the lanes in an object store. `nonce` makes 16 bytes that nobody else makes."""

    in_store = True

    def __init__(
        self,
        store: ObjectStore,
        clock: Clock,
        workers: Workers,
        limits: LaneLimits | None = None,
        nonce: Callable[[], bytes] | None = None,
    ) -> None:
        self._places = LaneStore(store, clock, workers, limits or LaneLimits(), nonce)
        self._opens: dict[Lane, bytes] = {}  # OPEN bodies tried, so that trying again tries the same body
        self._writers: set[Lane] = set()
        self._living: WeakValueDictionary[Lane, ObjectsWriter] = WeakValueDictionary()

    async def open_writer(self, lane: Lane, sink: Sink) -> ObjectsWriter:
        """Put the OPEN mark. Raises Sealed, Damaged, StoreUnavailable (then it may be called again)."""
        require(lane not in self._writers, f"lane {lane} has a writer already: one in its whole life")
        places = self._places
        body = self._opens.setdefault(lane, encode_object(ObjectKind.OPEN, lane, 0, places.nonce(), []))
        found = await places.settle(places.key(lane, 0), body, places.deadline_ms())
        if found is not None:
            if decode_object(found, lane, 0).kind is ObjectKind.SEAL:
                raise Sealed(f"lane {lane} was sealed before it was opened: this incarnation is over")
            raise Damaged(f"lane {lane} was opened by another process: register again for lanes of one's own")
        require(lane not in self._writers, f"lane {lane} has a writer already: one in its whole life")
        self._writers.add(lane)
        writer = self._living[lane] = ObjectsWriter(places, lane, sink)
        return writer

    async def seal(self, lane: Lane) -> int:
        """End the lane for good; its end. Raises StoreUnavailable (then it may be called again).

        The SEAL takes the lowest absent seq at or above the trim marker, so it is above all that was acknowledged
        and at or below all that can ever be. When the marker has passed it meanwhile, names below were freed: again.
        """
        places, until_ms = self._places, self._places.deadline_ms()
        nonce = places.nonce()
        while True:
            at, seal = await self._find_end(lane, until_ms)
            while seal is None:
                body = encode_object(ObjectKind.SEAL, lane, at, nonce, [])
                found = await places.settle(places.key(lane, at), body, until_ms)
                if found is None or decode_object(found, lane, at).kind is ObjectKind.SEAL:
                    seal = at
                elif at == 0:  # it was opened just now, or the listing was wrong: then trimmed places seem to be free
                    at, seal = await self._find_end(lane, until_ms)
                    if at == 0:
                        raise StoreUnavailable(f"the store lists nothing of lane {lane}, and has its first object")
                else:
                    marks.mark("seal_beaten_by_writer")
                    # The writer was faster, or the name holds something damaged: it stays taken.
                    at = await self._behind_taken(lane, at + 1, until_ms)
            if await places.patiently(lambda: places.marker(lane), until_ms) <= seal:
                log.debug("seal_settled", lane=str(lane), end=seal)  # lane_sealed is said by who asked for it
                return seal
            marks.mark("seal_overtaken_by_trim")

    def read(self, lane: Lane, start: int, end: int | None) -> AsyncIterator[Chunk]:
        """Chunks in [start, end), in order. Raises Trimmed, StoreUnavailable."""
        return read_lane(self._places, lane, start, end)

    async def end_behind(self, lane: Lane, position: int) -> int | None:
        """As the port has it. It takes one listing where nothing lies behind."""
        places = self._places
        highest = await places.patiently(lambda: places.highest(lane, position), places.deadline_ms())
        return await self.end_of(lane) if highest is not None and highest > position else None

    async def trim(self, lane: Lane, below: int) -> None:
        """Delete data below a position: the marker first, durably. Never beyond what exists, never OPEN or SEAL."""
        places, until_ms = self._places, self._places.deadline_ms()
        end = await self.end_of(lane, below)
        if below > end:
            log.warning("lane_trim_clamped", lane=str(lane), below=below, end=end)
            below = end
        if (writer := self._living.get(lane)) is not None:
            writer.trimmed(below)
        trims = f"{places.folder(lane)}trim/"
        marker = f"{trims}{below:020d}"
        await places.settle(marker, b"", until_ms)
        data = [seq for seq in await places.patiently(lambda: places.seqs(lane, 1), until_ms) if seq < below]
        markers = await places.patiently(lambda: places.store.list(trims), until_ms)
        segments = await places.patiently(lambda: places.segments(lane), until_ms)
        freed = [
            *(places.key(lane, seq) for seq in data), *(k for k in numbered(markers, trims) if k < marker),
            *(places.segment_key(lane, s) for s in segments if s.end <= below),
        ]  # fmt: skip
        await places.patiently(lambda: places.store.delete(freed), until_ms)

    async def forget(self, lanes: Collection[Lane]) -> None:
        """Nothing: OPEN, SEAL and the trim marker are what keeps a late writer out."""

    async def end_of(self, lane: Lane, below: int | None = None) -> int:
        """Where a SEAL is, or would go now. With `below`, none is looked for from there on. Raises StoreUnavailable."""
        absent, seal = await self._find_end(lane, self._places.deadline_ms(), below)
        return absent if seal is None else seal

    async def _behind_taken(self, lane: Lane, start: int, until_ms: float) -> int:
        """Where a SEAL is, or may go, as far as one read of some objects tells.

        To try a place takes two requests, and the writer needs one: who tried each would never catch up with it.
        """
        found = await self._places.fetch_run(lane, start, WINDOW_MAX, until_ms)
        return start + next((n for n, o in enumerate(found) if o is None or o.kind is ObjectKind.SEAL), len(found))

    async def _find_end(self, lane: Lane, until_ms: float, below: int | None = None) -> tuple[int, int | None]:
        """The lowest absent seq at or above the trim marker, and the first SEAL below it (and `below`), if any.

        Above a SEAL lies at most what its writer had in flight, so a SEAL is among the last WINDOW_MAX objects.
        So is a gap that a writer left. What is absent further down was acknowledged, and is left for readers to miss.
        """
        places = self._places
        marker, segments = await asyncio.gather(
            places.patiently(lambda: places.marker(lane), until_ms),
            places.patiently(lambda: places.segments(lane), until_ms),
        )
        marker = max([marker, *(segment.end for segment in segments)])  # nothing below is absent, nor a SEAL
        seqs = await places.patiently(lambda: places.seqs(lane, marker), until_ms)
        highest = max(seqs, default=0)
        at = _first_absent(seqs, max(marker, highest - WINDOW_MAX + 1))
        if at < highest:
            at = _first_absent(seqs, await self._behind_deleted(lane, at, highest, until_ms))
        last = range(max(marker, at - WINDOW_MAX), at if below is None else min(at, below))
        return at, min(await places.seals(lane, last, until_ms), default=None)

    async def _behind_deleted(self, lane: Lane, gap: int, highest: int, until_ms: float) -> int:
        """From where on a position can be free, by the objects behind a gap: they know what was there before them."""
        free = gap
        for seq, found in enumerate(await self._places.fetch_run(lane, gap + 1, highest - gap, until_ms), gap + 1):
            if found is not None and found.kind is ObjectKind.SEAL:
                return seq
            if found is not None and found.pending:
                free = max(free, seq + 1 - found.pending)
        return free


def _first_absent(seqs: Collection[int], start: int) -> int:
    present = set(seqs)
    return next(seq for seq in itertools.count(start) if seq not in present)
