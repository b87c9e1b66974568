"""The Routes service: from the applied state of any replica. Only "there is no such table" is for the leader to say."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from groundwork.core.errors import BadInput, Refused, Unknown
from groundwork.core.routes import REGIONS_ASKED_MAX
from groundwork.core.table import DATABASE
from groundwork.core.wire import route_to_wire, table_to_wire
from groundwork.protos.metasrv.v1 import routes_pb2, types_pb2
from groundwork.protos.metasrv.v1.routes_pb2_grpc import RoutesServicer, RoutesStub
from metasrv.api.feeds import Slices
from metasrv.api.parts import Parts
from metasrv.api.route_news import TOLD_IN_A_TURN
from metasrv.core.replicated.records import NodeStatus, TableRecord
from metasrv.core.replicated.routes import route_of_key, routes_of, table_routes

SUSPECTS_TOLD_MAX = 100

BEHIND_S = 1.0
NEVER_MS = 1 << 32  # of a replica that has not heard a leader since it began


class Routes(RoutesServicer):
    """See the module docstring."""

    def __init__(self, parts: Parts) -> None:
        self._machine, self._consensus, self._forwarder = parts.machine, parts.consensus, parts.forwarder
        self._feeds, self._news, self._metrics = parts.feeds, parts.feeds.routes, parts.metrics
        self._clock, self._frontends = parts.clock, parts.frontends
        self._require_state, self._proposer = parts.require_state, parts.proposer
        self._arrivals = Slices(TOLD_IN_A_TURN)  # all watchers of a replica that was lost come at once
        self._suspects_of = (0, 0), list[str]()  # by generation and revision

    async def Get(self, request: routes_pb2.RoutesRequest, context: Any) -> routes_pb2.RoutesReply:
        """By table, by key, or by region."""
        return await self.find(request, context)

    async def find(self, request: routes_pb2.RoutesRequest, context: Any) -> routes_pb2.RoutesReply:
        """As Get. Raises BadInput; Refused("not_found") for a table that is not.

        A table that a follower does not know may have been made through another replica a moment ago: the leader says.
        """
        self._require_state()
        if request.table and self._machine.state.table_named(request.table, request.database or DATABASE) is None:
            return await self.of_leader(request, context)
        return await self._get(request)

    async def of_leader(self, request: routes_pb2.RoutesRequest, context: Any) -> routes_pb2.RoutesReply:
        """As the leader has them."""
        return await self._forwarder.run(request, context, self._get_as_leader, lambda c: RoutesStub(c).Get)

    async def _get_as_leader(self, request: routes_pb2.RoutesRequest) -> routes_pb2.RoutesReply:
        """A leader that was replaced lacks what its successor has made. Raises NotLeader."""
        state = self._machine.state
        if not request.table or state.table_named(request.table, request.database or DATABASE) is None:
            await self._proposer.confirm()
        return await self._get(request)

    async def _get(self, request: routes_pb2.RoutesRequest) -> routes_pb2.RoutesReply:
        state = self._machine.state
        if len(request.region_ids) > REGIONS_ASKED_MAX:
            raise BadInput("region_ids", f"{len(request.region_ids)} regions; at most {REGIONS_ASKED_MAX} at once")
        reply = routes_pb2.RoutesReply(revision=state.revision)
        if request.table:
            database = request.database or DATABASE
            table = state.table_named(request.table, database)
            if table is None:
                raise Refused("not_found", f"there is no table {request.table!r} in {database}")
            reply.table.CopyFrom(table_to_wire(table))
            reply.routes.extend(map(route_to_wire, self._routes_in(table, dict(request.tags))))
        elif request.tags:
            raise BadInput("table", "tags are those of a table: name it")
        elif not request.region_ids:
            raise BadInput("table", "name a table or region_ids")
        reply.routes.extend(map(route_to_wire, routes_of(state, request.region_ids)))
        if state.failures:
            reply.read_only.extend(r.region_id for r in reply.routes if state.serves_reads_only(r.region_id))
        opening = [r.region_id for r in reply.routes if r.phase == types_pb2.OPENING]
        reply.arriving.extend(state.arriving_of(opening, self._clock.wall_ms()))
        return reply

    def _routes_in(self, table: TableRecord, tags: dict[str, str]) -> list[Any]:
        state = self._machine.state
        if not tags:
            return table_routes(state, table.table_id)
        known = {c.name for c in table.schema.tags}
        unknown = sorted(tags.keys() - known)
        if unknown:
            raise BadInput(f"tag {unknown[0]}", f"{table.name!r} has no such tag; its tags: {', '.join(sorted(known))}")
        route = route_of_key(state, table.table_id, tags)
        return [] if route is None else [route]

    async def Watch(self, request: routes_pb2.WatchRequest, context: Any) -> AsyncIterator[Any]:
        """A snapshot unless the changes since from_revision are still known here, then what changes. All encoded."""
        await self._arrivals.next()
        in_progress = self._metrics.watchers.labels("routes").track_inprogress()
        with self._feeds.phase() as phase_s, self._frontends.listening(request), in_progress:
            self._require_state()
            heard, generation = request.from_revision, request.generation or self._machine.state.generation
            await self._catch_up(generation, heard)
            due = self._news.last_change  # whoever has a whole event goes by it, so the first ones reach this far
            while not self._feeds.closing:
                if generation < self._machine.state.generation:  # its revisions may have been used before
                    heard, due, generation = 0, 0, self._machine.state.generation
                async for told in self._news.told(heard):
                    yield told.body + self._now(generation, told.revision < due).SerializeToString()
                if told.revision > heard:
                    await self._clock.sleep(1_000 * self._feeds.rest_s)
                heard = told.revision
                await self._news.wait(heard, phase_s)

    def _now(self, generation: int, more: bool) -> routes_pb2.RoutesEvent:
        """What is in each event, whatever it tells."""
        closed = bool(self._machine.state.closed)
        return routes_pb2.RoutesEvent(
            led_ago_ms=self._led_ago_ms(),
            wall_ms=self._clock.wall_ms(),
            closed=closed,
            generation=generation,
            first_token=self._machine.state.first_token,
            more=more,
            suspects=self._suspects(),
        )

    def _suspects(self) -> list[str]:
        """They are looked for once in a revision, however many watch."""
        state = self._machine.state
        if self._suspects_of[0] != (at := (state.generation, state.revision)):
            found = sorted(name for name, node in state.nodes.items() if node.status is NodeStatus.SUSPECT)
            self._suspects_of = at, found[:SUSPECTS_TOLD_MAX]
        return self._suspects_of[1]

    def _led_ago_ms(self) -> int:
        """A replica that is cut off answers from its state as ever: so its watchers learn that nothing new can come."""
        if self._consensus.leadership().is_leader:
            return 0
        return int(min(self._consensus.led_ago_ms().values(), default=NEVER_MS))

    async def _catch_up(self, generation: int, revision: int) -> None:
        """A watcher must not see this replica's older state: wait a moment for it to catch up."""
        mine = self._machine.state.generation
        if generation > mine:
            raise Unknown(f"this replica is in generation {mine}, behind {generation}: ask another")
        if generation < mine:
            return
        loop = asyncio.get_running_loop()
        until_s = loop.time() + BEHIND_S
        while revision > self._machine.state.revision and loop.time() < until_s:
            await self._news.wait(revision)
        if revision > self._machine.state.revision:
            raise Unknown(f"this replica is at revision {self._machine.state.revision}, behind {revision}: ask another")
