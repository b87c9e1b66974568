"""Writes pieces of rows to their regions, through failovers, until the deadline of the request.

Every region is driven by itself. An attempt that gets no answer is abandoned as soon as a newer route is known.
Attempts carry the same bytes, so a row that was kept twice is one row.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple

import structlog

from groundwork.client.routes import RouteClient
from groundwork.core.ids import region_text
from groundwork.core.ports import Clock
from groundwork.core.routes import Route
from metasrv_frontend.core.outcomes import GIVEN_UP, NO_OWNER, FailedAttempt, Then, pause_ms, telling
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.regions.datanodes import Datanodes
from metasrv_frontend.regions.outages import Outages
from metasrv_frontend.regions.pauses import Pauses
from metasrv_frontend.regions.route_waits import RouteWaits
from metasrv_frontend.traces import step

log = structlog.get_logger()
REGIONS_A_TURN = 500  # of the loop: a body may touch thousands, and others wait meanwhile
PATIENCE_MS = 300  # an answer that takes longer races with news of a newer route
TOO_LATE = FailedAttempt("NO_ANSWER", Then.NEWER_ROUTE, "its time ran out in the frontend")


class Undone(NamedTuple):
    """A region that has not all its rows, and why. Sending the same rows again is safe."""

    region_id: int
    refusal: FailedAttempt


class RegionWriter:
    """See the module docstring."""

    def __init__(
        self, routes: RouteClient, waits: RouteWaits, nodes: Datanodes, clock: Clock, metrics: Metrics
    ) -> None:
        self._routes = routes
        self._waits = waits
        self._nodes = nodes
        self._clock = clock
        self._metrics = metrics
        self._pauses = Pauses(waits)
        self.outages = Outages(clock)

    async def write(self, pieces: Mapping[int, Sequence[Piece]], until_ms: float) -> list[Undone]:
        """Write until every region has its rows or the deadline is over; the regions that have not."""
        drives = []
        async with asyncio.TaskGroup() as group:
            for number, (region_id, queue) in enumerate(pieces.items(), 1):
                drives.append(group.create_task(self._drive(region_id, queue, until_ms)))
                if number % REGIONS_A_TURN == 0:
                    await asyncio.sleep(0)
        answers = zip(pieces, (drive.result() for drive in drives), strict=True)
        undone = [Undone(region_id, refusal) for region_id, refusal in answers if refusal is not None]
        if not undone:
            self._metrics.rows.inc(sum(one.rows for queue in pieces.values() for one in queue if not one.deletes))
        return undone

    async def _drive(self, region_id: int, pieces: Sequence[Piece], until_ms: float) -> FailedAttempt | None:
        for piece in pieces:
            refusal = await self._drive_piece(region_id, piece, until_ms)
            if refusal is not None:
                return refusal
        return None

    async def _drive_piece(self, region_id: int, piece: Piece, until_ms: float) -> FailedAttempt | None:
        attempt = epoch = first = 0  # the first attempt under that epoch: pauses start short again with each owner
        refusal = NO_OWNER if self._clock.now_ms() < until_ms else TOO_LATE
        while True:
            left_ms = until_ms - self._clock.now_ms()
            if left_ms <= 0:
                log.debug("write_given_up", region_id=region_id, attempts=attempt, reason=refusal.message)
                return refusal
            route = self._routes.route(region_id)
            if route is None or not route.owned:
                if self._routes.closed:
                    return GIVEN_UP
                if (ended := self.outages.failed(region_id, NO_OWNER)).then is Then.GIVE_UP:
                    return ended
                with _waiting(region_id):
                    await self._waits.newer(region_id, 0 if route is None else route.epoch, left_ms)
                if self._routes.route(region_id) is None:
                    return FailedAttempt("NO_ROUTE", Then.GIVE_UP, "no such region: its table was dropped")
                continue
            if route.epoch != epoch:
                epoch, first = route.epoch, attempt
            answer = await self._attempt(route, piece, left_ms, refusal if attempt else None)
            if answer is None:
                self._pauses.served(route)
                self.outages.served(region_id)
                return None
            refusal = self.outages.failed(region_id, telling(refusal, answer, attempt, until_ms - self._clock.now_ms()))
            self._metrics.retries.labels(refusal.code).inc()
            if refusal.then is Then.GIVE_UP:
                return refusal
            await self._before_next(route, refusal, attempt - first, until_ms)
            attempt += 1

    async def _before_next(self, route: Route, refusal: FailedAttempt, attempt: int, until_ms: float) -> None:
        if refusal.moved_to is not None:
            self._routes.told(refusal.moved_to)
        if refusal.code == "STOPPED" and attempt == 0:
            return  # from now on it travels alone: then the node keeps it until it knows who has the region
        left_ms = until_ms - self._clock.now_ms()
        rest_ms = min(left_ms, pause_ms(attempt, refusal.pause_ms))
        if rest_ms <= 0:
            return
        if refusal.then is Then.NEWER_ROUTE:
            with _waiting(route.region_id):
                await self._pauses.pause(route, refusal, rest_ms, left_ms)
        else:
            await self._clock.sleep(rest_ms)

    async def _attempt(
        self, route: Route, piece: Piece, left_ms: float, before: FailedAttempt | None
    ) -> FailedAttempt | None:
        moves = before is not None and (before.code == "STOPPED" or before.moved_to is not None)
        with step(f"write region {region_text(route.region_id)} on {route.node_id}") as told:
            was_cut = before is not None and before.code == "NO_ANSWER"
            retried = before is not None or route.region_id in self.outages  # so it holds up no other region
            sent = self._nodes.write(route, piece, left_ms, retried, moves, was_cut)
            late = sent.get_loop().call_later(min(PATIENCE_MS, left_ms) / 1000, self._race, sent, route, left_ms)
            try:
                answer = await sent
            finally:
                late.cancel()
            told["outcome"] = answer.code if answer else "OK"
        return answer

    def _race(self, sent: "asyncio.Future[FailedAttempt | None]", route: Route, left_ms: float) -> None:
        """Give up an attempt that is late as soon as a newer route is known, or its time is over."""
        why = FailedAttempt("NO_ANSWER", Then.NEWER_ROUTE, f"{route.node_id} at {route.address} did not answer in time")
        self._waits.end_at_newer(sent, why, route.region_id, route.epoch, left_ms - PATIENCE_MS)


def _waiting(region_id: int) -> AbstractContextManager[object]:
    return step(f"wait for the next owner of region {region_text(region_id)}")
