"""One look at all regions of a datanode: what each holds, and what is left to do there.

Thousands of regions take longer than a write should wait. So they are looked at in slices, with pauses for other work.
A region may therefore have left by the end of the look. Whatever is begun for it finds that out by itself.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from datanode_agent.core.flush_policy import RegionLoad
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.cleaning import deletes
from datanode_agent.engine.flushing import Flusher
from datanode_agent.engine.region import TAKES_WRITES, Region
from groundwork.core.ports import Clock

SLICE_REGIONS = 250
PAUSE_MS = 2  # a write takes many turns of the loop, and would wait for a slice in each of them


class Loads:
    """What one look has found. It began at `now_ms`."""

    def __init__(self, flusher: Flusher, now_ms: float) -> None:
        self._flusher, self._now_ms = flusher, now_ms
        self.owned: dict[int, Region] = {}
        self.free: list[RegionLoad] = []  # of those that could be flushed now
        self.untidy: list[RegionLoad] = []  # of those that have files to delete, or a new time to live
        self.lowest: dict[int, int] = {}  # by the index of a lane: from where on its regions need it
        self.flushing: list[Region] = []  # they have begun a flush, which has not succeeded yet
        self.commit_began_ms = now_ms  # of the manifest that has waited longest for the store
        self.failed: list[Region] = []
        self.paused_ms = 0.0

    async def look_at(self, regions: Iterable[Region], clock: Clock) -> None:
        """Those that are there now."""
        for number, region in enumerate(list(regions)):
            if number and not number % SLICE_REGIONS:
                paused_at_ms = clock.now_ms()
                await clock.sleep(PAUSE_MS)
                self.paused_ms += clock.now_ms() - paused_at_ms
            if region.failure is not None:
                self.failed.append(region)
            if region.lane is not None and (region.state in TAKES_WRITES or region.frees_its_lane):
                self._add(region)

    def is_outdated(self, region_id: int) -> bool:
        """Whether that region has committed a manifest since the look began. What was due may be done by now."""
        return self.owned[region_id].committed_ms > self._now_ms

    def _add(self, region: Region) -> None:
        load = _load(region, self._now_ms, bool(self._flusher.expired(region)))
        self.owned[region.region_id] = region
        self.lowest[load.lane_index] = min(load.covered, self.lowest.get(load.lane_index, load.covered))
        if load.deletes or load.expired or load.new_ttl:
            self.untidy.append(load)
        self.commit_began_ms = min(self.commit_began_ms, region.commit_began_ms)
        if region.flush_began_ms < self._now_ms:
            self.flushing.append(region)
            if region.flushing.locked():  # another flush would only wait for this one, which may free no memory
                return
        # One that commits just now is flushed later, if at all; until it has committed, a replay needs what it needed.
        if region.state is not RegionState.REPLAYING and not region.committing.locked():
            self.free.append(load)


def _load(region: Region, now_ms: float, expired: bool) -> RegionLoad:
    assert region.lane is not None and region.manifest is not None
    first_ms = region.memtable.first_ms
    load = RegionLoad(
        region.region_id, region.lane.index, region.unflushed_bytes, now_ms - first_ms if first_ms is not None else 0.0,
        region.stay.covered, len(region.manifest.stays) > 1,  # only its own stay is open
        now_ms - max(region.committed_ms, region.claimed_ms), expired, deletes(region, now_ms),
        region.table.ttl_ms != region.manifest.table.ttl_ms,
    )  # fmt: skip
    if region.state is not RegionState.READ_ONLY:
        return load
    load = replace(load, deletes=False, new_ttl=False)
    return load if region.can_flush else replace(load, unflushed_bytes=0, closed_stays=False)
