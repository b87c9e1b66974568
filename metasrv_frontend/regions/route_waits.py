"""Waiting for newer routes, for many regions at once.

After a node is lost thousands of regions wait together. They share one pass over the route cache for each piece of
news, and their questions to metasrv, which are asked in case the watch is cut off.
"""

import asyncio
from typing import Any, NamedTuple, TypeVar

import structlog

from groundwork.client.routes import RouteClient
from groundwork.core.errors import MetasrvError
from groundwork.core.ports import Clock
from groundwork.core.routes import Route

log = structlog.get_logger()
LOOK_MS = 100
ASK_MS = 500
SAMPLE_REGIONS_MAX = 32
ASK_REGIONS_MAX = 1_000
T = TypeVar("T")


class _Wait(NamedTuple):
    region_id: int
    than_epoch: int
    result: Any
    timer: asyncio.TimerHandle


class RouteWaits:
    """See the module docstring. The task that looks lives only while someone waits."""

    def __init__(self, routes: RouteClient, clock: Clock) -> None:
        self._routes = routes
        self._clock = clock
        self._waits: dict[asyncio.Future[Any], _Wait] = {}  # in the order of the calls
        self._looking: asyncio.Task[None] | None = None
        self._asking: asyncio.Task[None] | None = None
        self._samples = 0  # so that each has other regions than the one before

    async def newer(self, region_id: int, than_epoch: int, within_ms: float) -> Route | None:
        """The region's route once it has an owner under an epoch above `than_epoch`.

        None when the time is over, or nobody will own it any more.
        """
        route = self._newer_now(region_id, than_epoch)
        if route is not None or within_ms <= 0:
            return route
        over: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.end_at_newer(over, None, region_id, than_epoch, within_ms)
        await over
        return self._newer_now(region_id, than_epoch)

    def end_at_newer(
        self, future: "asyncio.Future[T]", result: T, region_id: int, than_epoch: int, within_ms: float
    ) -> None:
        """Give `future` this result when newer() would return, unless it is done before. It needs no task."""
        if future.done() or within_ms <= 0 or self._newer_now(region_id, than_epoch) is not None:
            _end(future, result)
            return
        timer = future.get_loop().call_later(within_ms / 1000, _end, future, result)
        self._waits[future] = _Wait(region_id, than_epoch, result, timer)
        future.add_done_callback(self._forget)
        if self._looking is None or self._looking.done():
            self._looking = asyncio.create_task(self._look(), name="route-waits")

    def _forget(self, future: "asyncio.Future[Any]") -> None:
        self._waits.pop(future).timer.cancel()

    async def stop(self) -> None:
        """End the background tasks."""
        for task in (self._looking, self._asking):
            if task is not None:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)

    def _newer_now(self, region_id: int, than_epoch: int) -> Route | None:
        route = self._routes.route(region_id)
        return route if route is not None and route.epoch > than_epoch and route.owned else None

    async def _look(self) -> None:
        asked_ms = self._clock.now_ms()
        while self._waits:
            for future, wait in self._waits.items():
                route = self._newer_now(wait.region_id, wait.than_epoch)
                is_over = self._routes.closed or self._routes.cache.is_dropped(wait.region_id)
                if route is not None or is_over:
                    _end(future, wait.result)
            await self._routes.changed(LOOK_MS)
            now_ms = self._clock.now_ms()
            if now_ms - asked_ms >= ASK_MS and (self._asking is None or self._asking.done()):
                asked_ms = now_ms
                self._asking = asyncio.create_task(self._ask(), name="route-ask")

    async def _ask(self) -> None:
        """Ask for a few regions, and for the others only where that brought news: mostly the watch lacks nothing."""
        self._routes.calls.prefer_next()
        asked, waiting = set[int](), self._waiting()
        step = len(waiting) // SAMPLE_REGIONS_MAX + 1
        self._samples += 1
        regions = sorted(waiting)[self._samples % step :: step]
        while regions:
            try:
                await self._routes.refresh(region_ids=regions, deadline_ms=ASK_MS)
            except MetasrvError as error:
                log.info("routes_not_refreshed", regions=len(regions), reason=str(error))
                return
            if not any(self._newer_now(region_id, waiting[region_id]) for region_id in regions):
                return
            asked.update(regions)
            waiting = self._waiting()
            regions = sorted(waiting.keys() - asked)[:ASK_REGIONS_MAX]

    def _waiting(self) -> dict[int, int]:
        """The regions that have no newer route yet, each with an epoch that it has to pass."""
        waits = (wait for wait in self._waits.values() if self._newer_now(wait.region_id, wait.than_epoch) is None)
        return {wait.region_id: wait.than_epoch for wait in waits}


def _end(future: "asyncio.Future[T]", result: T) -> None:
    if not future.done():
        future.set_result(result)
