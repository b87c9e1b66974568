"""The Cluster port on a running cluster: metasrv for tables and routes, datanodes for flushes."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple, TypeVar

import grpc.aio

from groundwork.client.routes import STALL_MS, RouteClient
from groundwork.core.database import Database, View
from groundwork.core.errors import ANOTHER_NODE, BadInput, MetasrvError, Refused, Unknown
from groundwork.core.ids import Lane, Locality, region_text
from groundwork.core.ports import Clock
from groundwork.core.routes import Phase, Route
from groundwork.core.table import Table, title_of
from groundwork.core.wire import database_from_wire, table_from_wire
from groundwork.protos.datanode.v1 import datanode_pb2, datanode_pb2_grpc
from groundwork.protos.metasrv.v1 import catalog_pb2
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.rpc_errors import RETRIABLE, typed
from metasrv_backup.core.documents import Clocks, Record, Sum
from metasrv_backup.core.ports import Catalog, Held, Settled

OWNER_MS_MAX = 2_000.0  # a region that moves is back long before; of one that was lost the log is read
FLUSH_MS, SUM_MS = 60_000.0, 300_000.0
AGAIN_MS, CHANGED_MS = 200.0, 1_000.0
ASK_MS, NOTE_MS = 30_000.0, 5_000.0
SETTLED_MS = 5_000.0
SERVING = "serving"  # the state of a region, as its datanode says it
OPEN_MS_MAX = 60_000.0
T = TypeVar("T")


class Moment(NamedTuple):
    """What the owner of a region had at one moment."""

    version: int  # of its manifest
    until: int  # in its lane: what is below is in `sum`
    sum: Sum


class RunningCluster:
    """See the module docstring. To be used on the event loop that started it."""

    def __init__(
        self, routes: RouteClient, tls: TlsConfig | None, clock: Clock, who: str, tell: Callable[[str], None],
        check_store: Callable[[], None] = lambda: None,
    ) -> None:  # fmt: skip
        """`routes` was started, and is ready. `who` asks, and `tell` gets what it should know.

        `check_store` raises where the cluster has moved to another object store since.
        """
        self._check_store = check_store
        self._routes, self._tls, self._clock, self._who, self._tell = routes, tls, clock, who, tell
        self._channels: dict[tuple[str, str], grpc.aio.Channel] = {}  # by address and node
        self._calls = Counter[grpc.aio.Channel]()  # under way
        self._waited = False  # for an owner, in vain, since it was last asked what is settled
        self._silent: set[int] = set()  # incarnations of datanodes that do not answer
        self._owners: tuple[int, Mapping[int, int]] = (-1, {})  # as of which revision of the routes
        self._listed = 0  # the revision of the last catalog: older routes may not know all of its tables yet

    async def close(self) -> None:
        """The channels to datanodes."""
        for channel in [*self._channels.values()]:
            await channel.close()

    async def catalog(self) -> Catalog:
        """The newest that any replica has, where that of the routes does not hear a leader: it may be cut off."""
        reply = await self._tables()
        if self._clock.now_ms() - self._routes.led_ms > STALL_MS:
            for _ in self._routes.calls.addresses[1:]:
                self._routes.calls.prefer_next()
                reply = max(reply, await self._tables(asks_leader=False), key=lambda one: one.revision)
        if reply.closed:
            raise BadInput("--metasrv", "this cluster was given up, and its tables go on elsewhere: do this there")
        self._listed = reply.revision
        return Catalog(
            {told.table_id: table_from_wire(told) for told in reply.tables},
            {told.name: database_from_wire(told) for told in reply.databases},
        )

    async def _tables(self, asks_leader: bool = True) -> catalog_pb2.ListTablesReply:
        """Of a replica that is not behind the routes: one that has just started has an older state, or none."""
        revision, until_ms = self._routes.revision, self._clock.now_ms() + ASK_MS
        while True:
            reply = await self._routes.calls.tables(ASK_MS, asks_leader=asks_leader)
            if reply.revision >= min(revision, self._routes.revision or revision):  # a cluster may be set back
                return reply
            if self._clock.now_ms() > until_ms:
                raise Unknown(f"no replica of metasrv that answers has come to revision {revision}: its tables are old")
            self._routes.calls.prefer_next()
            await self._clock.sleep(AGAIN_MS)

    async def held(self, region_ids: Collection[int]) -> Held:
        """A datanode is believed while it has a lease, as for a read: nobody else has its regions then."""
        self._waited, self._silent = False, set()
        routes = [route for region in region_ids if (route := self._routes.route(region)) is not None and route.owned]
        owners = {(route.address, route.incarnation): route for route in routes}
        found = await asyncio.gather(*map(self._held_by, owners.values()))
        settled = {region: settled for held in found for region, settled in held.settled.items()}
        clocks = [held.clocks for held in found if held.clocks is not None]
        return Held(
            settled,
            {lane: end for held in found for lane, end in held.log.items()},
            {region: version for held in found for region, version in held.versions.items()},
            Clocks(min(one.least for one in clocks), max(one.most for one in clocks)) if clocks else None,
        )

    async def _held_by(self, route: Route) -> Held:
        asked_ms = self._clock.wall_ms()
        try:
            async with self._stub(route) as (stub, target):
                held = await stub.Regions(datanode_pb2.RegionsRequest(target=target), timeout=SETTLED_MS / 1000)
        except grpc.aio.AioRpcError as error:
            if error.code() in (*RETRIABLE, grpc.StatusCode.FAILED_PRECONDITION):  # each region is asked for by itself
                return Held({}, {}, {})
            raise typed(error) from error
        clocks = Clocks(held.wall_ms - self._clock.wall_ms(), held.wall_ms - asked_ms)
        if held.lease_left_ms <= 0:
            return Held({}, {}, {})
        settled = {
            region.region_id: Settled(region.epoch, region.files_version)
            for region in held.regions
            if region.state == SERVING and not region.memtable_bytes
        }
        log = {Lane.parse(region.lane): region.lane_end for region in held.regions if region.lane_end}
        return Held(settled, log, {region.region_id: region.manifest_version for region in held.regions}, clocks)

    def owners(self) -> Mapping[int, int]:
        """As the port has it."""
        revision = self._routes.revision
        if self._owners[0] != revision:
            regions = (region for table in self._routes.tables() for region in table.region_ids)
            routes = filter(None, map(self._routes.route, regions))
            serving = {route.region_id: route.epoch for route in routes if route.phase is Phase.SERVING}
            self._owners = (revision, self._owners[1] if serving == self._owners[1] else serving)
        return self._owners[1]

    def versions(self) -> Mapping[int, int]:
        """As the port has it."""
        return {table.table_id: table.schema.version for table in self._routes.tables()}

    def first_token(self) -> int:
        """As the port has it."""
        return self._routes.calls.sender.first_token

    def routes_age_ms(self) -> float:
        """As the port has it."""
        return self._clock.now_ms() - self._routes.complete_ms

    async def changed(self, within_ms: float) -> None:
        """As the port has it."""
        await self._routes.changed(within_ms)

    async def by_site(self) -> dict[str, list[int]]:
        """The regions that have an owner, by the site that it is in."""
        found: dict[str, list[int]] = {}
        for table in (await self.catalog()).tables.values():
            for route in map(self._routes.route, table.region_ids):
                if route is not None and route.owned:
                    found.setdefault(Locality.parse(route.locality).site, []).append(route.region_id)
        return found

    async def flush(self, region_id: int) -> int | None:
        """Through moves. Raises Unknown where no owner does it: its log has all that is not in files."""
        return await self._of_owner(region_id, self._flush_at)

    async def sum(self, region_id: int) -> tuple[int, Sum] | None:
        """The same."""
        try:
            found = await self._of_owner(region_id, self._sum_at)
        except Unknown:
            return None
        if found is None or not found.manifest_version:
            return None
        return found.manifest_version, Sum(found.rows, found.checksum)

    async def moment(self, region_id: int) -> Moment | None:
        """All that its owner has now, in files or not; None where it cannot say."""
        try:
            found = await self._of_owner(region_id, partial(self._sum_at, unflushed=True))
        except Unknown:
            return None
        if found is None or not found.manifest_version:
            return None
        return Moment(found.manifest_version, found.until, Sum(found.rows, found.checksum))

    async def _of_owner(self, region_id: int, ask: Callable[[Route], Awaitable[T | str]]) -> T | None:
        """What its owner says, whoever that is by then; None where its table was dropped. A text says why it did not.

        Raises Unknown where none does it within OWNER_MS_MAX. Once one took so long, the others are asked once.
        """
        until_ms = self._clock.now_ms() + (0 if self._waited else OWNER_MS_MAX)
        why = "it has no owner"
        while True:
            route = self._routes.route(region_id)
            if route is None and self._routes.revision >= self._listed:
                return None
            if route is not None and route.owned and route.incarnation not in self._silent:
                try:
                    found = await ask(route)
                except grpc.aio.AioRpcError as error:
                    reason = typed(error)
                    if not isinstance(reason, Unknown):
                        raise reason from error
                    found = str(reason)
                if not isinstance(found, str):
                    return found
                why = f"{route.node_id}: {found}"
            left_ms = until_ms - self._clock.now_ms()
            if left_ms <= 0:
                self._waited = True
                raise Unknown(f"nobody did its part for region {region_text(region_id)}: {why}")
            await self._routes.changed(min(left_ms, AGAIN_MS))

    @asynccontextmanager
    async def _stub(
        self, route: Route
    ) -> "AsyncIterator[tuple[datanode_pb2_grpc.DatanodeAsyncStub, datanode_pb2.Target]]":
        """For one call. A channel that was left meanwhile is closed behind its last one."""
        where = (route.address, route.node_id)
        if where not in self._channels:
            self._channels[where] = aio_channel(route.address, self._tls)
        channel, cluster_id = self._channels[where], self._routes.calls.sender.cluster_id
        target = datanode_pb2.Target(cluster_id=cluster_id, node_id=route.node_id, incarnation=route.incarnation)
        self._calls[channel] += 1
        try:
            yield datanode_pb2_grpc.DatanodeStub(channel), target
        except grpc.aio.AioRpcError as error:
            self._leave_if_astray(route, error.details() or "")
            raise
        finally:
            self._calls[channel] -= 1
            if not self._calls[channel] and self._channels.get(where) is not channel:
                del self._calls[channel]
                await channel.close()

    def _leave_if_astray(self, route: Route, refusal: str) -> None:
        """Only a new channel looks the name up anew: gRPC never does that while its connection holds."""
        where = (route.address, route.node_id)
        if refusal.startswith(ANOTHER_NODE) and where in self._channels and self._calls[self._channels[where]]:
            del self._channels[where]

    async def _flush_at(self, route: Route) -> int | str:
        async with self._stub(route) as (stub, target):
            request = datanode_pb2.FlushRequest(target=target, region_ids=[route.region_id])
            try:
                outcome = (await stub.Flush(request, timeout=FLUSH_MS / 1000)).outcomes[0]
            except grpc.aio.AioRpcError as error:
                if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:  # each of its regions would take as long
                    self._silent.add(route.incarnation)
                raise
            return outcome.epoch if outcome.outcome == datanode_pb2.DONE else self._refused(route, outcome)

    async def _sum_at(self, route: Route, unflushed: bool = False) -> datanode_pb2.Sum | str:
        async with self._stub(route) as (stub, target):
            request = datanode_pb2.ScanRequest(
                target=target, region_id=route.region_id, epoch=route.epoch, sum=True, unflushed=unflushed
            )
            async for reply in stub.Scan(request, timeout=SUM_MS / 1000):
                if reply.HasField("refused") and reply.refused.outcome == datanode_pb2.BAD_REQUEST:
                    return datanode_pb2.Sum()  # of no manifest: the region is too large for its memory
                if reply.HasField("refused"):
                    return self._refused(route, reply.refused)
                if reply.HasField("sum"):
                    return reply.sum
        return "it answered without a checksum: is it of an older release?"

    def _refused(self, route: Route, outcome: datanode_pb2.RegionOutcome) -> str:
        self._leave_if_astray(route, outcome.message)
        if outcome.HasField("moved_to"):
            self._routes.told(outcome.moved_to)
        return outcome.message or datanode_pb2.Outcome.Name(outcome.outcome)

    async def reserve_table(self, newest_token: int) -> int:
        """As the port has it."""
        done = await self._routes.calls.operate("reserve-table", {"newest_token": newest_token}, self._who, ASK_MS)
        return done.procedure_id

    async def check_not_dropping(self, table: Table) -> None:
        """As the port has it."""
        try:
            await self._routes.calls.operate("restore-table", {"table": table}, self._who, ASK_MS, dry_run=True)
        except Refused as refused:
            if refused.kind != "exists":  # restore_table() finds out whose that is
                raise

    async def restore_table(self, table: Table) -> None:
        """Raises Unknown where a region does not serve within OPEN_MS_MAX."""
        # If the old home answers this, a move will take the files along. If the new one does, the check sees it.
        await self._routes.calls.operate("restore-table", {"table": table}, self._who, ASK_MS, dry_run=True)
        self._check_store()
        made = await self._routes.calls.operate("restore-table", {"table": table}, self._who, ASK_MS)
        await self._serving(table, made.revision)

    async def await_table(self, table: Table) -> None:
        """Raises as restore_table() does."""
        await self._serving(table, self._listed)

    async def _serving(self, table: Table, made_by: int) -> None:
        """The table was there at that revision."""
        closed, until_ms = set(table.region_ids), self._clock.now_ms() + OPEN_MS_MAX
        while closed:
            if self._routes.revision >= made_by and self._routes.cache.table_by_id(table.table_id) is None:
                self._tell(f"table {title_of(table.database, table.name)} came back, and somebody has dropped it since")
                return
            routes = [self._routes.route(region) for region in closed]
            closed -= {route.region_id for route in routes if route is not None and route.phase is Phase.SERVING}
            if closed and self._clock.now_ms() > until_ms:
                raise Unknown(
                    f"table {table.name} is made, and {len(closed):,} of its regions do not serve yet, such as"
                    f" {region_text(min(closed))}: metactl explain {region_text(min(closed))} says why"
                )
            if closed:
                await self._routes.changed(CHANGED_MS)

    async def add_database(self, database: Database) -> int:
        """Where it is there without a time to live and without tables, it gets this one, as the database public may."""
        await self._routes.create_database(database.name, ttl_ms=database.ttl_ms, if_not_exists=True)
        there = self._routes.databases().get(database.name)  # as the leader has just said
        if there is not None and there.ttl_ms:
            return there.ttl_ms
        if database.ttl_ms:
            if any(table.database == database.name for table in (await self.catalog()).tables.values()):
                return 0  # somebody has made it meanwhile, and its rows are to stay
            await self._routes.set_database_options(database.name, ttl_ms=database.ttl_ms)
        return database.ttl_ms

    async def add_view(self, database: str, view: View) -> None:
        """As the port has it."""
        await self._routes.create_view(view, database=database, if_not_exists=True)
        there = self._routes.databases().get(database, Database(database)).view(view.name)
        if there is None or there.query != view.query:
            raise Refused(
                "exists",
                f"view {title_of(database, view.name)} is not back, since somebody made a table or a view of its name"
                " meanwhile: rename or drop that, and type the same again: it goes on",
            )

    async def note(self, record: Record) -> None:
        """As the port has it."""
        took_ms = record.ended_ms - record.began_ms
        await self._note("backup", record.number, record.ended_ms, took_ms=took_ms, incomplete=record.incomplete)

    async def note_log(self, record: Record, copied_ms: int) -> None:
        """As the port has it."""
        await self._note("log", record.number, copied_ms, took_ms=0)

    async def _note(self, kind: str, number: int, ended_ms: int, **more: int) -> None:
        body = {"kind": kind, "number": number, "ended_ms": ended_ms, **more}
        try:
            await self._routes.calls.operate("note-backup", body, self._who, NOTE_MS)
        except MetasrvError as error:  # it may be an outage that it is taken in
            self._tell(f"`metactl status` does not know of {kind} {number}: {error}")
