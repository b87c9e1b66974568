"""Asks the owners of regions for something, through failovers, until the deadline."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

import structlog

from groundwork.client.routes import RouteClient
from groundwork.core.errors import MetasrvError
from groundwork.core.ids import region_text
from groundwork.core.ports import Clock
from groundwork.core.routes import Route
from metasrv_frontend.core.outcomes import GIVEN_UP, NO_OWNER, FailedAttempt, Then, pause_ms, telling
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.regions.outages import Outages
from metasrv_frontend.regions.route_waits import RouteWaits

log = structlog.get_logger()
REGIONS_AT_ONCE_MAX = 32
LATE_SHARE = 0.25  # a region that gets no more of the time than this is not to blame for a missed deadline
MORE_TIME = "allow more time (x-deadline-ms, statement_timeout)"
T = TypeVar("T")
Attempt = Callable[[Route, float], Awaitable[T | FailedAttempt]]  # asks one owner, with what is left of the time


class RegionUnreachable(MetasrvError):
    """No owner of a region did what it was asked before the deadline."""


class Owners:
    """See the module docstring."""

    def __init__(self, routes: RouteClient, waits: RouteWaits, clock: Clock, metrics: Metrics) -> None:
        self._routes = routes
        self._waits = waits
        self.clock = clock
        self._metrics = metrics
        self.outages = Outages(clock)

    async def ask(self, regions: Iterable[int], until_ms: float, attempt: Attempt[T]) -> list[T]:
        """What each owner gives, in the order of the regions. Raises RegionUnreachable, and what an attempt raises."""
        gate = asyncio.Semaphore(REGIONS_AT_ONCE_MAX)
        late_ms = until_ms - LATE_SHARE * (until_ms - self.clock.now_ms())
        asked_ms: dict[int, float] = {}  # of those that have not answered
        answered = 0

        async def one(region_id: int) -> T:
            nonlocal answered
            async with gate:
                asked_ms[region_id] = self.clock.now_ms()
                answer = await self._ask(region_id, until_ms, attempt)
            del asked_ms[region_id]
            answered += 1
            return answer

        tasks = [asyncio.create_task(one(region_id)) for region_id in regions]
        try:
            return list(await asyncio.gather(*tasks))
        except RegionUnreachable as error:
            if not answered or self.clock.now_ms() < until_ms or min(asked_ms.values()) < late_ms:
                raise
            raise RegionUnreachable(
                f"{answered:,} of {len(tasks):,} regions had answered at the deadline, and the turn of the others came"
                f" too late: {MORE_TIME}, or ask for fewer regions"
            ) from error
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _ask(self, region_id: int, until_ms: float, attempt: Attempt[T]) -> T:
        if self.clock.now_ms() >= until_ms:
            raise RegionUnreachable(
                f"the deadline came before region {region_text(region_id)} was asked: {MORE_TIME}, or read fewer tables"
            )
        tries, refusal = 0, NO_OWNER
        while (left_ms := until_ms - self.clock.now_ms()) > 0:
            route = self._routes.route(region_id)
            if route is None or not route.owned:
                if self._routes.closed:
                    refusal = GIVEN_UP
                    break
                if (ended := self.outages.failed(region_id, NO_OWNER)).then is Then.GIVE_UP:
                    refusal = ended
                    break
                await self._waits.newer(region_id, 0 if route is None else route.epoch, left_ms)
                if self._routes.route(region_id) is None:
                    raise RegionUnreachable(f"there is no region {region_text(region_id)}: its table was dropped")
                continue
            answer = await attempt(route, left_ms)
            if not isinstance(answer, FailedAttempt):
                self.outages.served(region_id)
                return answer
            refusal = self.outages.failed(region_id, telling(refusal, answer, tries, until_ms - self.clock.now_ms()))
            self._metrics.retries.labels(refusal.code).inc()
            if refusal.then is Then.GIVE_UP:
                break
            if refusal.moved_to is not None:
                self._routes.told(refusal.moved_to)
            rest_ms = min(until_ms - self.clock.now_ms(), pause_ms(tries, refusal.pause_ms))
            if refusal.then is Then.NEWER_ROUTE:
                await self._waits.newer(region_id, route.epoch, rest_ms)
            else:
                await self.clock.sleep(max(0.0, rest_ms))
            tries += 1
        log.debug("region_given_up", region_id=region_id, attempts=tries, reason=refusal.message)
        again = "" if refusal.then is Then.GIVE_UP else "; ask again"
        raise RegionUnreachable(
            f"region {region_text(region_id)} did not answer as asked: {refusal.code}: {refusal.message}{again}"
        )
