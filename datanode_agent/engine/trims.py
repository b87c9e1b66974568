"""Deleting what the leader says that nobody needs of a lane any more. It is tried until the store lets it."""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any

import structlog

from datanode_agent.engine.context import Context
from groundwork.core.errors import LaneError
from groundwork.core.ids import Lane
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()


class Trims:
    """Of one incarnation. `spawn` runs a task that ends with it."""

    def __init__(self, context: Context, spawn: Callable[[Coroutine[Any, Any, None], str], object]) -> None:
        self._context, self._spawn = context, spawn
        self._trims: dict[Lane, int] = {}
        self._trimming: set[Lane] = set()
        self._unneeded: set[Lane] = set()  # a task runs while there are any

    def trim(self, lane: Lane, below: int) -> None:
        """Carry a trim order out: its position was computed by the leader, and a trim point only grows.

        A lane has one trim at a time. Where deletes are refused, each lists all that the lane has gathered.
        """
        if below > self._trims.get(lane, 0):
            self._trims[lane] = below
            if lane not in self._trimming:
                self._trimming.add(lane)
                self._spawn(self._trim(lane), f"trim {lane}")

    async def _trim(self, lane: Lane) -> None:
        clock, config, done = self._context.clock, self._context.config, 0

        async def attempt() -> int:
            below = self._trims[lane]
            await self._context.logs.trim(lane, below)
            return below

        def note(why: str) -> None:
            self._context.failed("trim", why)
            log.warning("trim_waits", lane=str(lane), below=self._trims[lane], why=why)

        try:
            while done < self._trims[lane]:
                done = await while_unavailable(clock, config.retry_ms, config.retry_ms_max, attempt, note)
                log.info("lane_trimmed", lane=str(lane), below=done)
        except LaneError as error:
            log.exception("trim_failed", lane=str(lane), below=self._trims[lane], why=str(error))
        finally:
            self._trimming.discard(lane)

    def forget(self, lanes: Sequence[Lane]) -> None:
        """Nobody needs these lanes any more. One task is for all, since the store may refuse for months."""
        is_idle = not self._unneeded
        self._unneeded.update(lanes)
        if lanes and is_idle:
            self._spawn(self._forget(), "forget lanes")

    async def _forget(self) -> None:
        clock, config = self._context.clock, self._context.config

        async def attempt() -> None:
            lanes = sorted(self._unneeded)
            await self._context.logs.forget(lanes)
            self._unneeded.difference_update(lanes)

        def note(why: str) -> None:
            self._context.failed("trim", why)
            log.warning("forget_waits", lanes=len(self._unneeded), why=why)

        try:
            while self._unneeded:
                await while_unavailable(clock, config.retry_ms, config.retry_ms_max, attempt, note)
        finally:
            self._unneeded.clear()  # after a defect, the next order begins anew
