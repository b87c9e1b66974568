"""The scans of one question see a region at one moment, so that a table which is joined with itself fits itself."""

import asyncio
from contextlib import ExitStack
from dataclasses import dataclass

from datanode_agent.engine.region import Region, Snapshot
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

KEPT_S = 30.0  # for a scan that may never come: rows that were flushed meanwhile stay in memory so long


@dataclass
class _Moment:
    snapshot: Snapshot
    wall_ms: int
    looks: int  # that are still to come
    held: ExitStack


class Moments:
    """What the first scan of a question saw, until the last one has begun."""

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
