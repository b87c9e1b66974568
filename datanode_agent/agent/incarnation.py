"""One registration, from its reply until a refusal says that it is over, or none of its lanes takes appends any more.

Order of things: beat at once (so that a slow store does not make a live node look dead), put the OPEN marks, beat again
(the answer may admit the lanes), then follow orders. A lane acknowledges nothing, and nothing is served, before the
grants that the lease keeper demands (T8).
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import structlog

from datanode_agent.agent.beating import HeartbeatResult, HeartbeatSender, Lease
from datanode_agent.agent.metasrv_link import ORDERS_SILENT_MS_MAX, MetasrvLink, OrderSubscription
from datanode_agent.agent.reporter import Reporter
from datanode_agent.core.lease import Registration
from datanode_agent.core.links import StallWatch
from datanode_agent.engine.engine import Engine
from datanode_agent.metrics import Metrics
from groundwork.client.same_store import keep_comparing
from groundwork.core.errors import BadInput, ForeignCluster, LaneError, MetasrvError
from groundwork.core.heartbeat import Heartbeat, LaneHealth
from groundwork.core.orders import Orders
from groundwork.core.ports import Clock, ObjectStore
from groundwork.protos.metasrv.v1 import nodes_pb2
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
RELEASE_MS = 2_000.0
RETRY_MS_FIRST = 100.0
RETRY_MS_MAX = 2_000.0


class CurrentLease:
    """The LeaseView of the engine: the lease of the incarnation in force, if any."""

    def __init__(self) -> None:
        self.lease: Lease | None = None

    def valid(self) -> bool:
        """Whether the datanode may serve now."""
        return self.lease is not None and self.lease.valid()

    def left_ms(self) -> float:
        """How long it still may."""
        return self.lease.left_ms() if self.lease is not None else 0.0


class Incarnation:
    """See the module docstring. Driven on the loop."""

    def __init__(
        self, reply: nodes_pb2.RegisterReply, lanes: int, engine: Engine, link: MetasrvLink,
        heartbeats: HeartbeatSender, clock: Clock, metrics: Metrics, check_store: Callable[[], Awaitable[None]],
        compared: ObjectStore | None = None,
    ) -> None:  # fmt: skip
        """`check_store` comes before the lanes open. While it serves, `compared` must stay the store of metasrv."""
        self.token = reply.incarnation
        self.reporter = Reporter(link, self.token)
        self.started = False
        self.failure = ""  # why its lanes were not opened
        self._lanes = lanes
        self._engine = engine
        self._link = link
        self._heartbeats = heartbeats
        self._clock = clock
        self._metrics = metrics
        self._check_store = check_store
        self._compared = compared
        self._registered_ms = clock.now_ms()
        self._over = asyncio.Event()
        self._why_over: ForeignCluster | BadInput | None = None
        self._stall = StallWatch(float(reply.beat_ms))
        self._orders = OrderSubscription(link, self.token, clock, self._apply, self._superseded, metrics)
        self._admitted: frozenset[int] = frozenset()
        self._level = 1  # the feature level that those lanes were told
        self.lease = heartbeats.enrol(self.token, reply.lease_ms, reply.beat_ms, self._heartbeat)

    @property
    def admitted(self) -> bool:
        """Whether every lane is open and may acknowledge."""
        return self.started and len(self._admitted) == self._lanes

    async def serve(self) -> None:
        """Serve until the incarnation is over. Raises ForeignCluster when metasrv, or the object store, is another
        cluster's, and BadInput when the store is nobody's, or not that of metasrv.
        """
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(self._open_and_follow(), name="orders"),
                group.create_task(self.reporter.run(), name="reports"),
                group.create_task(self._keep_comparing(), name="same-store"),
            ]
            await self._over.wait()
            for task in tasks:
                task.cancel()
        if self._why_over is not None:
            raise self._why_over

    def heard(self, heard: HeartbeatResult) -> None:
        """An answer to a beat arrived."""
        if heard.incarnation != self.token:
            return
        if heard.standing is not Registration.REGISTERED:
            self._end(heard.standing, heard.replica)
            return
        if self.started and self._engine.out_of_lanes:
            self._end(Registration.REGISTER_AGAIN, heard.replica)
            return
        self._admit(heard.admitted)
        if heard.refusal is None and self.started:
            self._engine.read_ahead(heard.expected)
            if heard.prove:
                self._engine.prove()
        if heard.led:
            self._link.calls.prefer(heard.replica)  # any other would only pass on to it what it is asked
        if heard.leader_address and self._link.leader_is(heard.leader_address, heard.term):
            self._orders.switch("another replica leads")
            self.reporter.send_again()
        elif not self._orders.announced and self._stall.stalled(heard.awaited_revision, self._clock.now_ms()):
            self._link.chooser.failed(self._link.chooser.current)
            self._orders.switch(f"revision {heard.awaited_revision} was granted but its orders did not arrive")

    def _superseded(self, replica: str) -> None:
        self.lease.superseded()
        self._end(Registration.REGISTER_AGAIN, replica)

    def _end(self, standing: Registration, replica: str) -> None:
        if self._over.is_set():
            return
        log.warning("incarnation_over", incarnation=self.token, standing=standing.value, replica=replica)
        if standing is Registration.FOREIGN:
            self._why_over = ForeignCluster(f"metasrv at {replica} belongs to another cluster: correct `metasrv`")
        self._over.set()

    async def _open_and_follow(self) -> None:
        try:
            await self._patiently(self._check_store)
            await self._engine.start(self.token, self._lanes, self._patiently)
        except (BadInput, ForeignCluster) as error:
            await self._give_up(error)
            return
        except LaneError as error:
            self._not_opened(str(error))
            self._over.set()
            return
        self.started, self.failure = True, ""
        log.info("lanes_open", incarnation=self.token, lanes=self._lanes)
        self._heartbeats.nudge()
        self._admit(self.lease.keeper.admitted)
        await self._orders.run()

    async def _keep_comparing(self) -> None:
        if self._compared is None:
            return
        try:
            await keep_comparing(self._compared, self._link.calls, self._clock, lambda: self._engine.used_ms)
        except BadInput as error:
            await self._give_up(error)

    async def _give_up(self, error: BadInput | ForeignCluster) -> None:
        self._why_over = error
        with contextlib.suppress(MetasrvError):  # else its lease runs out
            await self._link.release(self.token, f"itself: its configuration is wrong: {error}", RELEASE_MS)
        self._over.set()

    async def _patiently(self, attempt: Callable[[], Awaitable[None]]) -> None:
        """A store is waited for under this registration (T6).

        Each new one would get the regions back, which puts off their failover and gives them one more lane to seal.
        """
        await while_unavailable(self._clock, RETRY_MS_FIRST, RETRY_MS_MAX, attempt, self._not_opened)

    def _not_opened(self, why: str) -> None:
        log.warning("lanes_not_opened", incarnation=self.token, why=why)
        self.failure = f"its lanes were not opened: {why}"

    def _apply(self, told: Orders) -> None:
        """Take what a replica ordered, unless that replica is behind what is applied already."""
        keeper = self.lease.keeper
        if not told.revision:
            self._engine.learn(told.tables)  # ahead of the orders that need them
            if not self._orders.was_let_down:  # a path may pass small messages, and lose all large ones
                self.lease.announced(ORDERS_SILENT_MS_MAX)
            return
        if told.revision < keeper.applied_revision:
            log.debug("orders_behind", revision=told.revision, applied=keeper.applied_revision)
            return
        self._engine.apply(told)
        self._stall.applied(told.revision)
        self.lease.applied(told.revision)
        self._admit(keeper.admitted)
        for order in told.orders:
            self._metrics.orders_applied.labels(order.kind.name.lower()).inc()
        self._metrics.orders_revision.set(told.revision)

    def _admit(self, lanes: frozenset[int]) -> None:
        lanes, level = lanes | self._admitted, self.lease.keeper.feature_level
        if self.started and lanes and (lanes, level) != (self._admitted, self._level):
            self._admitted, self._level = lanes, level
            log.info("lanes_admitted", incarnation=self.token, lanes=sorted(lanes), feature_level=level)
            self._engine.admit(sorted(lanes), level)

    def _heartbeat(self) -> Heartbeat:
        """Called on the heartbeat thread: reads plain numbers only."""
        if self.started:
            return self._engine.heartbeat()
        age_ms = int(self._clock.now_ms() - self._registered_ms)
        lanes = tuple(LaneHealth(index, False, age_ms) for index in range(self._lanes))
        return Heartbeat(self._link.calls.sender.node_id, self.token, lanes, age_ms)
