"""The Python client of metasrv's routes: a cache that a watch stream keeps fresh, and the catalog's changes.

    client = RouteClient(["127.0.0.1:4001", "127.0.0.1:4002"], cluster_id)
    await client.start()
    await client.ready(deadline_ms=5_000)
    table = client.table("cpu")
    route = client.route(table.region_of({"host": "a"}))
    ...the node at route.address refuses route.epoch as stale...
    route = await client.wait_newer(route.region_id, route.epoch, deadline_ms=10_000)

Lookups never wait and never fail while metasrv is away: they answer from the cache.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence

import grpc
import grpc.aio
import structlog

from groundwork.client.catalog import CatalogClient
from groundwork.client.replica_calls import DEADLINE_MS, ReplicaCalls, are_enough
from groundwork.core.clocks import CLOCK_OFF_MS, Least
from groundwork.core.database import Database
from groundwork.core.errors import ForeignCluster, MetasrvError, Refused, Unknown
from groundwork.core.ids import region_text
from groundwork.core.ports import Clock
from groundwork.core.route_cache import RouteCache
from groundwork.core.routes import Route
from groundwork.core.table import DATABASE, Table
from groundwork.protos.metasrv.v1 import routes_pb2, routes_pb2_grpc, types_pb2
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.release import release
from groundwork.runtime.rpc import raise_if_cancelled
from groundwork.runtime.rpc_errors import typed

log = structlog.get_logger()
STALL_MS = 3_000  # a replica sends an empty event at least every second: a stream silent for so long is dead
POLL_MS = 500  # while someone waits, other replicas are asked too: the watched one may be cut off from the leader
CATCH_UP_MS = 1_000  # that a watch is given after a silence, where somebody is about to go by what it told
ROUNDS_BEHIND_MAX = 20
REDIAL_MS_MIN = 25
REDIAL_MS_MAX = 500
REASONS_LOGGED_MAX = 10  # while no replica is heard
HANGS_UP = "a replica also hangs up on a certificate whose authority is not in its authority.pem"


class RouteClient(CatalogClient):
    """See the module docstring. One per process; use it on the event loop that started it."""

    def __init__(
        self,
        addresses: Sequence[str],
        cluster_id: str,
        tls: TlsConfig | None = None,
        clock: Clock | None = None,
        node_id: str = "",
        ends_s: Callable[[], float] = float,
    ) -> None:
        """`ends_s`: when the first certificate of this program ends; 0 where it has none."""
        self.calls = ReplicaCalls(addresses, cluster_id, tls, clock, node_id)
        self.cache = RouteCache()
        self._clock = self.calls.clock
        self._task: asyncio.Task[None] | None = None
        self._ready = asyncio.Event()
        self._foreign = asyncio.Event()
        self._why_foreign = ""
        self._strangers: set[str] = set()  # the addresses where another cluster answered the last time
        self._has_certificate = tls is not None
        self._reasons: set[str] = set()  # that were logged since a replica was heard
        self.last_failure = ""  # of a watch since then, as the end of a sentence
        self._behind = 0  # how often in a row a replica that hears the leader was behind what is held
        self._news: dict[asyncio.Event, None] = {}  # in the order of the calls
        self.led_ms = float("-inf")  # when a replica that hears the leader, or leads, was last heard to do so
        self.complete_ms = float("-inf")  # no change that was committed before then is missing here
        self._current_ms = float("-inf")  # when the last whole event came from such a replica
        self._catch_up_ms: float | None = None  # until when the end of the present silence is waited for
        self.closed = False  # the cluster was given up, and goes on elsewhere: no region gets an owner here
        self.suspects = frozenset[str]()  # datanodes that the leader does not hear, though routes may name them
        self._ahead_ms = Least()  # of the clock of the replica that is watched
        self._ends_s = ends_s
        self._said_ahead_ms = self._said_end_s = 0  # which was told that
        self.unreached: Callable[[], list[str]] = list  # the datanodes that this program needs and does not reach
        self._said_unreached: list[str] = []

    async def start(self) -> None:
        """Begin to watch, in the background."""
        self._task = asyncio.create_task(self._watch_forever(), name="route-watch")

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            self._task = None
        await self.calls.close()

    async def ready(self, deadline_ms: float = DEADLINE_MS) -> None:
        """Wait for the first snapshot. Raises Unknown at the deadline."""
        try:
            async with asyncio.timeout(deadline_ms / 1000):
                await self._ready.wait()
        except TimeoutError as error:
            raise Unknown(
                f"no metasrv replica sent its routes within {deadline_ms:.0f} ms{self.last_failure}"
            ) from error

    def waits_for(self) -> str:
        """Why it has no routes yet, or why metasrv refuses it as a client of another cluster; otherwise nothing."""
        if self._ready.is_set():
            return self._why_foreign if self._clock.now_ms() - self.led_ms > STALL_MS else ""
        return f"no metasrv replica has sent its routes yet{self.last_failure}"

    async def foreign(self) -> str:
        """Wait until half of the replicas say, before any sent routes, that they are another cluster; their words."""
        await self._foreign.wait()
        return self._why_foreign

    @property
    def revision(self) -> int:
        """The revision of metasrv's state up to which the watch has come."""
        return self.cache.revision

    def table(self, name: str, database: str = DATABASE) -> Table | None:
        """The table of that name, as the cache knows it."""
        return self.cache.table(name, database)

    def tables(self, database: str | None = None) -> list[Table]:
        """All tables, or those of one database, by name."""
        return self.cache.tables(database)

    def databases(self) -> Mapping[str, Database]:
        """All databases, by name."""
        return self.cache.databases()

    def route(self, region_id: int) -> Route | None:
        """The newest route known; None for a region never heard of."""
        return self.cache.route(region_id)

    def told(self, route: types_pb2.Route) -> None:
        """The node that had a region said where it is now: that counts if its epoch is higher than what is known."""
        if self.cache.route(route.region_id) is not None:
            self._tell(self.cache.merge(0, [], [route]))

    async def changed(self, within_ms: float) -> None:
        """Until the next change of any route, at most so long."""
        news = asyncio.Event()
        self._news[news] = None
        try:
            async with asyncio.timeout(within_ms / 1000):
                await news.wait()
        except TimeoutError:
            return  # the caller looks after both
        finally:
            del self._news[news]

    async def catch_up(self, until_ms: float) -> None:
        """Where the watch has been silent, as in a process that was stopped, give it a moment to tell what was missed.

        That is one moment for each silence: while metasrv is away, callers go on with what is known.
        """
        while self._ready.is_set() and (now_ms := self._clock.now_ms()) - self._current_ms > STALL_MS:
            if self._catch_up_ms is None:
                self._catch_up_ms = now_ms + CATCH_UP_MS
            left_ms = min(until_ms, self._catch_up_ms) - now_ms
            if left_ms <= 0:
                return
            await self.changed(min(left_ms, REDIAL_MS_MIN))

    async def wait_newer(self, region_id: int, than_epoch: int, deadline_ms: float = DEADLINE_MS) -> Route:
        """The region's route once it has an owner under an epoch above `than_epoch`.

        Raises Unknown at the deadline, also where the region's table is dropped meanwhile.
        """
        until = self._clock.now_ms() + deadline_ms
        news = asyncio.Event()
        self._news[news] = None
        try:
            while True:
                route = self.cache.route(region_id)
                if route is not None and route.epoch > than_epoch and route.owned:
                    return route
                left_ms = until - self._clock.now_ms()
                if left_ms <= 0:
                    raise Unknown(
                        f"region {region_text(region_id)}: no route newer than epoch {than_epoch:#x} "
                        f"within {deadline_ms:.0f} ms"
                    )
                news.clear()
                try:
                    async with asyncio.timeout(min(left_ms, POLL_MS) / 1000):
                        await news.wait()
                except TimeoutError:
                    await self._poll(region_id, min(left_ms, POLL_MS))
        finally:
            del self._news[news]

    async def refresh(
        self,
        table: str = "",
        region_ids: Sequence[int] = (),
        deadline_ms: float = DEADLINE_MS,
        database: str = DATABASE,
    ) -> Table | None:
        """Ask a replica now for a table with its routes, or for some regions; the table, None where there is none.

        Raises Unknown at the deadline.
        """
        request = routes_pb2.RoutesRequest(
            sender=self.calls.sender, table=table, region_ids=region_ids, database=database
        )
        if table and self.table(table, database) is None:  # a replica that lags may name a table that has lost the name
            request.sender.revision = max(request.sender.revision, self.cache.newest)
        try:
            reply = await self.calls.call(lambda channel: routes_pb2_grpc.RoutesStub(channel).Get, request, deadline_ms)
        except Refused as refused:
            if refused.kind == "not_found":
                return None
            raise
        if table and reply.revision < self.cache.revision:  # the watch knows better, and would not tell of a drop again
            return self.table(table, database)
        self._tell(self.cache.merge(reply.revision, [reply.table] if reply.HasField("table") else [], reply.routes))
        return self.table(table, database) if table else None

    async def _poll(self, region_id: int, deadline_ms: float) -> None:
        self.calls.prefer_next()
        try:
            await self.refresh(region_ids=[region_id], deadline_ms=deadline_ms)
        except Unknown as error:
            log.info("routes_not_refreshed", region_id=region_id, reason=str(error))

    def _tell(self, changed: set[int]) -> None:
        if changed:
            for news in self._news:
                news.set()

    async def _watch_forever(self) -> None:
        pause_ms = float(REDIAL_MS_MIN)
        turn = fruitless = 0
        while True:
            # Where all of them have been away for long, or refuse the revision, they are asked for whatever they have.
            anew = fruitless >= ROUNDS_BEHIND_MAX * len(self.calls.addresses)
            heard = await self._watch_one(self.calls.addresses[turn % len(self.calls.addresses)], anew)
            raise_if_cancelled()
            if self._has_news():
                self._said_ahead_ms = self._ahead_ms.value
                continue  # the same replica hears it
            turn += 1
            self._ahead_ms, self._said_ahead_ms = Least(), 0
            if heard:
                pause_ms, fruitless = float(REDIAL_MS_MIN), 0
                continue
            fruitless += 1
            if fruitless % len(self.calls.addresses) == 0:
                await self._clock.sleep(pause_ms)
                pause_ms = min(2 * pause_ms, REDIAL_MS_MAX)

    def _has_news(self) -> bool:
        """Whether the replica has yet to hear of a clock that is off, a new certificate, or who is not reached."""
        is_off = abs(self._ahead_ms.value - self._said_ahead_ms) > CLOCK_OFF_MS
        return is_off or int(self._ends_s()) != self._said_end_s or self.unreached() != self._said_unreached

    def _counts(self, first: routes_pb2.RoutesEvent) -> bool:
        """Whether to go on from the first event of a stream. A replica that starts is behind until it hears a leader.

        Only where they stay behind although they hear one has the cluster gone back without a new generation.
        """
        if self.cache.is_ahead_of(first):
            self._behind += first.led_ago_ms <= STALL_MS
            if self._behind < ROUNDS_BEHIND_MAX:
                return False
            self.cache.reset_revision()
        self._behind = 0
        return True

    def _met_stranger(self, address: str, why: str) -> None:
        self._strangers.add(address)
        if are_enough(self._strangers, self.calls.addresses):
            self._why_foreign = why
            if not self._ready.is_set():
                self._foreign.set()

    def _note_failure(self, address: str, error: grpc.aio.AioRpcError, heard: bool) -> None:
        """While no replica can answer this comes again and again, so each reason is logged once."""
        reason = error.details() or error.code().name
        if self._has_certificate and not heard and reason.endswith("the connection broke"):
            reason += f"; {HANGS_UP}"
        self.last_failure = f"; the last was {address}: {reason}"
        if reason not in self._reasons and len(self._reasons) < REASONS_LOGGED_MAX:
            self._reasons.add(reason)
            log.info("routes_watch_broken", address=address, code=error.code().name, reason=reason)

    async def _watch_one(self, address: str, anew: bool) -> bool:
        """Watch one replica until its stream breaks or stalls; whether it sent anything that counts."""
        heard = had_more = False
        self._strangers.discard(address)
        began_ms, self._said_end_s = self._clock.now_ms(), int(self._ends_s())
        self._said_unreached = self.unreached()
        revision = 0 if anew else self.cache.revision
        request = routes_pb2.WatchRequest(
            sender=self.calls.sender, from_revision=revision, generation=revision and self.cache.generation,
            release=release(), clock_ahead_ms=self._said_ahead_ms, certificate_end_s=self._said_end_s,
            unreached=self._said_unreached,
        )  # fmt: skip
        stream = routes_pb2_grpc.RoutesStub(self.calls.channel(address)).Watch(request)
        try:
            while True:
                # Not wait_for(): on 3.11 it swallows a cancellation that comes together with the event.
                async with asyncio.timeout(STALL_MS / 1000):
                    event = await stream.read()
                if not isinstance(event, routes_pb2.RoutesEvent) or not (heard or self._counts(event)):
                    return heard  # the end of the stream, or the past
                heard, self.last_failure = True, ""
                self._reasons.clear()
                self.calls.sender.first_token = self.calls.sender.first_token or event.first_token
                now_ms = self._clock.now_ms()
                self._tell(self.cache.apply_event(event))
                self.led_ms, self.suspects = max(self.led_ms, now_ms - event.led_ago_ms), frozenset(event.suspects)
                if not event.more:
                    self.closed, self._why_foreign = event.closed, ""
                    # Only an empty event says that nothing is missing: behind any other, newer changes may wait.
                    if not (event.snapshot or event.tables or event.routes or event.dropped_table_ids or had_more):
                        self.complete_ms = max(self.complete_ms, now_ms - event.led_ago_ms)
                    if event.led_ago_ms <= STALL_MS:
                        self._current_ms, self._catch_up_ms = now_ms, None
                    if event.wall_ms:  # a replica of the release before does not say it
                        self._ahead_ms.add(self._clock.wall_ms() - event.wall_ms)
                    self._ready.set()
                    if self._has_news():
                        return heard
                    if min(event.led_ago_ms, now_ms - began_ms) > STALL_MS:
                        log.info("routes_watch_cut_off", address=address, led_ago_ms=event.led_ago_ms)
                        return heard  # nothing new comes from there, and perhaps from the next one
                had_more = event.more
        except TimeoutError:
            self.last_failure = f"; the last was {address}: silent for {STALL_MS:,} ms"
            log.warning("routes_watch_stalled", address=address, silent_ms=STALL_MS)
        except grpc.aio.AioRpcError as error:
            why = typed(error)
            if isinstance(why, ForeignCluster):
                self._met_stranger(address, str(why))
            self._note_failure(address, error, heard)
        except MetasrvError as error:
            heard, self.last_failure = False, f"; what {address} sent cannot be read: {error}"
            log.warning("routes_watch_unreadable", address=address, reason=str(error))
        finally:
            stream.cancel()
        return heard
