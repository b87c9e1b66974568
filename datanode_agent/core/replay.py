"""Replaying one dead lane for many regions: one pass over its chunks, demultiplexed by region.

Costs are per record, not per byte, so a pass only parses headers and keeps views; what a manifest covers is skipped
before anything is decoded, and each region's batches are decoded together, later, in a worker.
"""

import itertools
from collections.abc import Collection, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES
from groundwork.core.entry import HAS_ROWS, BadEntry, Entry, iter_entries
from groundwork.core.ports import Chunk

SHRUNK = 0.9  # of its room; else each further chunk would have all regions sorted again


class Damage(NamedTuple):
    """Bytes at a position that can not be used. Whose they were, the damaged bytes themselves cannot say."""

    position: int
    reason: str


class Digest(Struct, frozen=True):
    """What opening must know of rows. Kept while they are collected: it has no time to look at each again."""

    schema_version: int = 0  # the newest
    payload_bytes: int = 0

    def __add__(self, other: "Digest") -> "Digest":
        """Of both."""
        newest = max(self.schema_version, other.schema_version)
        return Digest(newest, self.payload_bytes + other.payload_bytes)


NO_ROWS = Digest()


def digest(rows: Sequence[Entry]) -> Digest:
    """Of these rows."""
    newest = max(map(attrgetter("schema_version"), rows), default=0)
    return Digest(newest, sum(map(len, map(attrgetter("payload"), rows))))


class Found(Struct, frozen=True):
    """What was found for one region, in the order of its lanes."""

    rows: list[Entry] = []  # each Struct gets a list of its own
    damage: list[Damage] = []
    digest: Digest = NO_ROWS  # of the rows

    def __add__(self, later: "Found") -> "Found":
        """Both, one after the other."""
        if not self.rows and not self.damage:
            return later
        return Found(self.rows + later.rows, self.damage + later.damage, self.digest + later.digest)

    def between(self, start: int, end: int) -> "Found":
        """A copy of what lies in [start, end) of one lane. Mostly that is all rows, and then none is looked at."""
        rows, damage = self.rows, [d for d in self.damage if start <= d.position < end]
        if not rows or (start <= rows[0].position and rows[-1].position < end):
            return Found(rows[:], damage, self.digest)
        rows = [row for row in rows if start <= row.position < end]
        return Found(rows, damage, digest(rows))


class _Collected(Struct):
    """The rows of one region from `start` on, with the two figures of their digest."""

    start: int
    rows: list[Entry]
    schema_version: int = 0
    payload_bytes: int = 0


class Demux:
    """Collects the entries of several regions from the chunks of one lane, each from its own position on.

    With `copies` it holds what it collected and no more, where few of the entries in a chunk are wanted.
    """

    def __init__(self, starts: Mapping[int, int], copies: bool = False) -> None:
        self.copies = copies
        self._regions = {region: _Collected(start, []) for region, start in starts.items()}
        self._smallest = 0  # the region that shrink() has left in any case
        self.start_over()

    def start_over(self) -> None:
        """Let go of all that was collected: the pass begins again, for the regions that it still has."""
        self._regions = {region: _Collected(collected.start, []) for region, collected in self._regions.items()}
        self.damage: list[Damage] = []
        self.chunks = 0
        self.entries = 0
        self.bytes = 0
        self.held_bytes = 0  # of the entries collected, as the memory budget counts them
        self._viewed_bytes = 0  # of the chunks that they look into

    @property
    def regions(self) -> Collection[int]:
        """Those that were not given up."""
        return self._regions.keys()

    @property
    def size_bytes(self) -> int:
        """What it keeps in memory. An entry that is no copy keeps its whole chunk."""
        return max(self.held_bytes, self._viewed_bytes) if self.held_bytes else 0

    @property
    def start(self) -> int:
        """Where the pass begins: the lowest position that any region needs."""
        return min((collected.start for collected in self._regions.values()), default=0)

    def feed(self, chunk: Chunk) -> None:
        """Take the next chunk of the lane."""
        position, body, damage, _ = chunk
        regions, entries, held_bytes = self._regions, 0, 0
        self.chunks += 1
        self.bytes += len(body)
        if damage is not None and not body:
            self.damage.append(Damage(position, damage))
            return
        for entry in iter_entries(body, regions, verify=damage is not None, position=position):
            if isinstance(entry, BadEntry):
                self.damage.append(Damage(position, entry.reason))
                continue
            entries += 1
            collected = regions[entry.region]
            if position < collected.start or entry.kind not in HAS_ROWS:
                continue
            if self.copies:
                entry = replace(entry, payload=bytes(entry.payload))
            size = len(entry.payload)
            collected.rows.append(entry)
            collected.payload_bytes += size
            if entry.schema_version > collected.schema_version:
                collected.schema_version = entry.schema_version
            held_bytes += size + ENTRY_OVERHEAD_BYTES
        self.entries += entries
        self.held_bytes += held_bytes
        if held_bytes and not self.copies:
            self._viewed_bytes += len(body)
        if damage is not None and not any(d.position == position for d in self.damage):
            # The chunk as a whole fails, though each entry that can be seen is whole: entries may be missing.
            self.damage.append(Damage(position, damage))

    def take(self, region_id: int, start: int, end: int) -> Found:
        """What was found for one region in [start, end)."""
        collected = self._regions.get(region_id) or _Collected(start, [])
        told = Digest(collected.schema_version, collected.payload_bytes)
        found = Found(collected.rows, self.damage, told).between(start, end)
        found.damage[:] = [d for d in found.damage if not unbroken(found.rows, d.position)]
        return found

    def held_by(self, region_id: int) -> int:
        """As held_bytes, of one region."""
        collected = self._regions.get(region_id)
        return collected.payload_bytes + len(collected.rows) * ENTRY_OVERHEAD_BYTES if collected else 0

    def give_up(self, region_id: int) -> int:
        """Collect no more of a region, and let go what was collected: how much that was."""
        freed = self.held_by(region_id)
        self.held_bytes -= freed
        self._regions.pop(region_id, None)
        return freed

    def shrink(self, room_bytes: int) -> None:
        """Give up the largest regions until the rest fits with some room to grow. One that has rows always stays."""
        if self.held_by(self._smallest) == self.held_bytes:  # only one region is left, and it always stays
            return
        self._smallest, *larger = sorted(filter(self.held_by, self._regions), key=self.held_by)
        for region_id in reversed(larger):
            if self.held_bytes <= SHRUNK * room_bytes:
                return
            self.give_up(region_id)


def unbroken(rows: Sequence[Entry], position: int) -> bool:
    """Whether a region's sequence runs on across a position: then none of its rows was there and is missing."""
    before = [row for row in rows if row.position < position][-1:]
    behind = next((n for n, row in enumerate(rows) if row.position > position), None)
    if not before or behind is None:
        return False
    chain = [*before, *(row for row in rows[:behind] if row.position == position), rows[behind]]
    return all(
        after.epoch == row.epoch and after.sequence == row.sequence + row.rows
        for row, after in itertools.pairwise(chain)
    )
