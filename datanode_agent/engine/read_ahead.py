"""Reading ahead: the manifest and the log of regions that this datanode would be given if another one were lost.

metasrv names them with each grant of the lease (metasrv/core/foresight.py): those of datanodes that are quiet just now,
or with `warm_standby` those of all. So by the time that their owner is given
up, most of what opening needs has been read. Nothing is claimed and nothing is sealed: if the owner is heard again,
what was read is dropped, and nobody but the object store has noticed.
"""

import asyncio
import functools
from collections.abc import Coroutine, Mapping, Sequence
from typing import Any, NamedTuple

import structlog

from datanode_agent.engine.context import Context
from datanode_agent.engine.handover import Handover
from datanode_agent.engine.opening import OpenFailed
from datanode_agent.engine.region import Region
from datanode_agent.engine.replaying import Replays
from datanode_agent.engine.tailing import Tails
from datanode_agent.engine.warm import Warm, WarmRegions
from groundwork.core.errors import MetasrvError
from groundwork.core.heartbeat import Expected
from groundwork.core.ids import Lane

log = structlog.get_logger()
LAG_MS = 100.0  # while the owner writes
AGAIN_MS = 60_000.0  # after its memory was needed for something else
KEPT_MS = 3_000.0  # a region stays expected for so long: its order may take another way than the leader's next grant


class _Reading(NamedTuple):
    region: Region
    lane: Lane
    task: "asyncio.Task[None]"


class ReadAhead:
    """Of one incarnation. `regions` are those that it has orders for: these are read by their own tasks."""

    def __init__(
        self, context: Context, regions: Mapping[int, Region], handover: Handover, replays: Replays, tails: Tails,
        warm: WarmRegions,
    ) -> None:  # fmt: skip
        self._context = context
        self._regions = regions
        self._handover = handover
        self._replays = replays
        self._tails = tails
        self._warm = warm
        self._readings: dict[int, _Reading] = {}
        self._until_ms: dict[int, float] = {}
        tails.give_way = self.give_way

    def expect(self, expected: Sequence[Expected]) -> None:
        """Read these; those that are expected no longer are dropped after a while."""
        if not expected and not self._readings:
            return
        now_ms = self._context.clock.now_ms()
        began = False
        for region_id, lane in self._lanes(expected).items():
            if region_id in self._readings and self._readings[region_id].lane != lane:
                self.drop(region_id)  # it has moved, or its owner started again: nothing more comes in the old lane
            self._until_ms[region_id] = now_ms + KEPT_MS
            if region_id not in self._readings and region_id not in self._regions:
                self._begin(region_id, lane)
                began = True
        if began:
            log.info("reading_ahead", regions=len(self._readings), lanes=[str(told.lane) for told in expected])
        for region_id in [r for r, until_ms in self._until_ms.items() if until_ms <= now_ms]:
            self.drop(region_id)

    def _lanes(self, expected: Sequence[Expected]) -> dict[int, Lane]:
        """The lane of each region. One that has just moved may be named with two: then the one that is read stays."""
        lanes: dict[int, Lane] = {}
        for told in expected:
            for region_id in told.region_ids:
                reading = self._readings.get(region_id)
                if region_id not in lanes or (reading is not None and reading.lane == told.lane):
                    lanes[region_id] = told.lane
        return lanes

    def _begin(self, region_id: int, lane: Lane, after_ms: float = 0.0) -> None:
        region = Region(self._context, region_id)
        work = self._read(region, lane, after_ms)
        task = asyncio.get_running_loop().create_task(work, name=f"read ahead {region_id}")
        task.add_done_callback(functools.partial(_never_begun, work))
        self._readings[region_id] = _Reading(region, lane, task)

    def hand_over(self, region: Region) -> None:
        """The region is to be opened here: it takes its manifest, and finds its rows among the warm ones.

        An owner that wrote on may have flushed, too. Then the manifest is read again while the lane is being sealed.
        A claim would find that out as well, but only after the seal.
        """
        reading = self._readings.pop(region.region_id, None)
        self._until_ms.pop(region.region_id, None)
        if reading is not None:
            reading.task.cancel()
            region.known_version, region.prepared = reading.region.known_version, reading.region.prepared
            if any(warm.grew for warm in self._warm.of(region.region_id).values()):
                region.prepared = None

    def drop(self, region_id: int) -> None:
        """Another order came, or none will: forget what was read."""
        self._until_ms.pop(region_id, None)
        reading = self._readings.pop(region_id, None)
        if reading is not None:
            reading.task.cancel()
            self._let_go(region_id)

    def give_way(self) -> None:
        """Where a write or a move has no room, give up the largest regions until a quarter of memory is free."""
        memory = self._context.memory
        if not memory.crowded or not memory.tailed_bytes:
            return
        held = {region_id: self._warm.size_bytes(region_id) for region_id in self._readings}
        for region_id in sorted((r for r in held if held[r]), key=held.__getitem__, reverse=True):
            _, lane, task = self._readings[region_id]
            log.info("read_ahead_ended", region_id=region_id, lane=str(lane), reason="its memory is needed")
            task.cancel()
            self._let_go(region_id)
            self._begin(region_id, lane, AGAIN_MS)
            memory.gave_up()
            if 4 * memory.used_bytes <= 3 * memory.limit_bytes:
                return

    def close(self) -> None:
        """Drop everything."""
        for region_id in list(self._readings):
            self.drop(region_id)

    async def _read(self, region: Region, lane: Lane, after_ms: float) -> None:
        """Until cancelled. What goes wrong here is for the opening to meet, and to say."""
        if after_ms:
            await self._context.clock.sleep(after_ms)
        while True:
            try:
                await self._handover.follow(region, lane, self._warm.of(region.region_id), _say_nothing, LAG_MS)
            except (OpenFailed, MetasrvError) as error:
                log.info("read_ahead_ended", region_id=region.region_id, lane=str(lane), reason=str(error))
            except Exception:  # as for lack of memory: a standby that had ended would still seem to be warm
                log.exception("read_ahead_failed", region_id=region.region_id, lane=str(lane))
            self._let_go(region.region_id)
            region.prepared = None  # nobody sees any more whether its owner flushes
            await self._context.clock.sleep(AGAIN_MS)

    def _let_go(self, region_id: int) -> None:
        self._tails.leave(region_id)
        self._replays.forget(region_id)
        self._warm.drop(region_id)


def _never_begun(work: Coroutine[Any, Any, None], _: "asyncio.Task[None]") -> None:
    """A task that was cancelled before its first turn never awaits its work."""
    work.close()


def _say_nothing(_: Warm) -> None:
    """Nobody waits for a region that is only expected."""
