"""The scans of one query share a snapshot of each region, so both sides of a self-join have the same rows."""

import asyncio
from contextlib import ExitStack
from dataclasses import dataclass

from datanode_agent.engine.region import Region, Snapshot
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

KEPT_S = 30.0  # a snapshot waits so long for a scan that may never come, and keeps its rows in memory


@dataclass
class _Moment:
    snapshot: Snapshot
    wall_ms: int
    looks: int  # that are still to come
    held: ExitStack


class Moments:
    """Keeps the snapshot of a query's first scan until its last scan has begun."""

    def __init__(self) -> None:
        self._kept: dict[tuple[int, int, int], _Moment] = {}

    def look(self, region: Region, request: pb.ScanRequest, wall_ms: int) -> tuple[Snapshot, int]:
        """What a scan reads, and the time by which its rows have expired. The scan must hold the files itself."""
        if request.looks < 2:
            return region.snapshot(), wall_ms
        key = (request.question, request.region_id, request.epoch)
        moment = self._kept.get(key)
        if moment is None:
            moment = self._kept[key] = _Moment(region.snapshot(), wall_ms, request.looks, ExitStack())
            moment.held.callback(self._kept.pop, key)
            moment.held.enter_context(region.reading(sst.key for sst in moment.snapshot.manifest.ssts))
            moment.held.callback(asyncio.get_running_loop().call_later(KEPT_S, moment.held.close).cancel)
        moment.looks -= 1
        if not moment.looks:
            moment.held.close()
        return moment.snapshot, moment.wall_ms
