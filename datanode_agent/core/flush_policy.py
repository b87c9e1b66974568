"""Which regions to flush now, and why: size, age, the replay objective, memory, a takeover, or a trim held back.

The replay objective is the user's: replaying this node's lanes must not take longer. A replay reads a lane from the
lowest position that any region still needs. So what counts is what lies behind that position (requests, entries and
bytes), and the way to make it less is to flush the region that reaches back furthest, over and over.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec import Struct

from groundwork.core.manifest import Sst

# A flush takes time, and writes go on meanwhile: begin before the objective is reached.
OBJECTIVE_SHARE = 0.7


class RegionLoad(Struct, frozen=True, gc=False):
    """One serving region. Positions are those of its lane.

    Each look makes one for every region. If the collector of garbage counted them, it would stop the loop more often.
    """

    region_id: int
    lane_index: int
    unflushed_bytes: int
    oldest_age_ms: float  # of the oldest row in the memtable; 0 when empty
    covered: int  # of its own stay, in its newest manifest
    closed_stays: bool  # its manifest still names stays in other lanes
    last_commit_age_ms: float
    expired: bool = False  # files of it have passed the time to live of their table
    deletes: bool = False  # files that it no longer names have passed their grace
    new_ttl: bool = False  # its table has another time to live than its manifest


class LaneLoad(NamedTuple):
    """One lane of this node."""

    lane_index: int
    end: int  # positions below it are in memtables
    replay_ms: Callable[[int], float]  # how long a replay from this position on would take
    free_below: int = 0  # a full disk waits for the room of dropped rows below this position


class FlushLimits(NamedTuple):
    """The user's settings, and what was measured."""

    flush_bytes: int
    flush_age_ms: float
    settle_ms: float  # after a takeover, what was replayed is flushed: the next replay shall not reach back so far
    replay_objective_ms: float  # of all lanes together: one survivor may read them all
    memory_pressed: bool
    idle_lag_max: int  # positions of its lane that a region without new rows may hold back from a trim


class Flush(NamedTuple):
    """Flush this region, for this reason."""

    region_id: int
    reason: str  # size, age, objective, memory, takeover, trim; expired, clean: only files are to go; ttl


def choose(lanes: Sequence[LaneLoad], regions: Sequence[RegionLoad], limits: FlushLimits) -> list[Flush]:
    """The regions to flush now, most urgent first; each at most once."""
    chosen: dict[int, str] = {}
    if limits.memory_pressed:
        largest = sorted((r for r in regions if r.unflushed_bytes), key=lambda r: -r.unflushed_bytes)
        for region in largest[: max(1, len(largest) // 4)]:
            chosen[region.region_id] = "memory"
    allowed_ms = OBJECTIVE_SHARE * limits.replay_objective_ms / max(1, len(lanes))
    for lane in lanes:
        mine = sorted((r for r in regions if r.lane_index == lane.lane_index and r.covered < lane.end), key=_reach)
        for region in mine:
            if region.covered < lane.free_below:
                chosen.setdefault(region.region_id, "trim")
            elif lane.replay_ms(region.covered) <= allowed_ms:
                break
            chosen.setdefault(region.region_id, "objective")
    for region in regions:
        if region.unflushed_bytes >= limits.flush_bytes:
            chosen.setdefault(region.region_id, "size")
        elif region.unflushed_bytes and region.oldest_age_ms >= limits.flush_age_ms:
            chosen.setdefault(region.region_id, "age")
        elif region.closed_stays and region.last_commit_age_ms >= limits.settle_ms:
            chosen.setdefault(region.region_id, "takeover")
    ends = {lane.lane_index: lane.end for lane in lanes}
    for region in regions:
        holds_back = ends.get(region.lane_index, 0) - region.covered > limits.idle_lag_max
        if not region.unflushed_bytes and holds_back and region.last_commit_age_ms >= limits.flush_age_ms:
            chosen.setdefault(region.region_id, "trim")
        if region.new_ttl:  # a generation that begins from an older state would expire rows by the former one
            chosen.setdefault(region.region_id, "ttl")
        if region.expired:
            chosen.setdefault(region.region_id, "expired")
        if region.deletes:
            chosen.setdefault(region.region_id, "clean")
    return [Flush(region_id, reason) for region_id, reason in chosen.items()]


def may_hurry(reason: str, ssts: Sequence[Sst], files_max: int) -> bool:
    """Whether a flush may go on beside more others than usual: somebody waits for it, and the merges keep up."""
    return reason in ("demand", "lane_over") and sum(not sst.level for sst in ssts) <= 2 * files_max


def _reach(region: RegionLoad) -> tuple[int, int]:
    return region.covered, -region.unflushed_bytes
