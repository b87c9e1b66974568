"""Warm rows: what was read of a region before it comes here, counted against the memory budget."""

from bisect import bisect_left
from dataclasses import dataclass, field

from datanode_agent.core.memory import ENTRY_OVERHEAD_BYTES, MemoryBudget
from datanode_agent.core.replay import NO_ROWS, Damage, Digest, Found, digest
from groundwork.core.entry import Entry
from groundwork.core.manifest import StayKey


@dataclass(eq=False)
class Warm:
    """What a preparing region tailed of one stay: its entries in [start, until)."""

    start: int
    until: int
    memory: MemoryBudget  # what it holds counts
    rows: list[Entry] = field(default_factory=list)  # in lane order
    damage: list[Damage] = field(default_factory=list)
    digest: Digest = NO_ROWS
    size_bytes: int = 0
    dropped: bool = False
    end_at_manifest: int | None = None  # where the lane was seen to end after the last look at the region's manifest

    @property
    def grew(self) -> bool:
        """Whether the owner has written to the lane since that look."""
        return self.end_at_manifest is not None and self.until > self.end_at_manifest

    def take(self, found: Found) -> None:
        """Add what was found behind what is here."""
        if self.dropped:  # a tail that still reads
            return
        size_bytes = found.digest.payload_bytes + len(found.rows) * ENTRY_OVERHEAD_BYTES
        self.memory.tail(size_bytes)
        self.size_bytes += size_bytes
        self.rows += found.rows
        self.damage += found.damage
        self.digest += found.digest

    def forget(self, below: int) -> None:
        """Its owner has these in a file by now."""
        rows = self.rows[bisect_left(self.rows, below, key=lambda r: r.position) :]
        told = digest(rows)
        size_bytes = told.payload_bytes + len(rows) * ENTRY_OVERHEAD_BYTES
        self.memory.end_tail(self.size_bytes - size_bytes)
        self.rows, self.digest, self.size_bytes, self.start = rows, told, size_bytes, max(self.start, below)

    def drop(self) -> None:
        """Let go of it all: the region took what it needed, or prepares no more. Whoever opens it reads all anew."""
        self.memory.end_tail(self.size_bytes)
        self.rows, self.damage, self.digest, self.size_bytes, self.dropped = [], [], NO_ROWS, 0, True
        self.start = self.until

    def between(self, start: int, end: int) -> Found:
        """What lies in [start, end). It is a copy, since a tail that still reads goes on adding to what is here."""
        return Found(self.rows, self.damage, self.digest).between(start, end)


class WarmRegions:
    """The warm rows of all regions that prepare, by stay."""

    def __init__(self) -> None:
        self._regions: dict[int, dict[StayKey, Warm]] = {}

    def of(self, region_id: int) -> dict[StayKey, Warm]:
        """Those of a region, to be read and filled."""
        return self._regions.setdefault(region_id, {})

    def size_bytes(self, region_id: int) -> int:
        """What those of a region take."""
        return sum(warm.size_bytes for warm in self._regions.get(region_id, {}).values())

    def drop(self, region_id: int) -> None:
        """The region is open, or prepares no more."""
        for warm in self._regions.pop(region_id, {}).values():
            warm.drop()
