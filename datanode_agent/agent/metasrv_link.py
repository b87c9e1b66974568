"""What the agent asks of metasrv besides leases: registration, orders, reports, release, drain. On the event loop."""

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import partial

import grpc.aio
import structlog

from datanode_agent.core.links import ReplicaChooser
from datanode_agent.metrics import Metrics
from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import BadInput, MetasrvError, Refused, Unknown
from groundwork.core.orders import Orders
from groundwork.core.ports import Clock
from groundwork.core.reports import Report
from groundwork.core.wire import orders_from_wire, report_to_wire
from groundwork.protos.metasrv.v1 import admin_pb2, nodes_pb2, nodes_pb2_grpc, types_pb2
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import raise_if_cancelled
from groundwork.runtime.rpc_errors import typed

log = structlog.get_logger()

# A replica says something every second, be it that nothing changed: a stream that is silent for longer is dead.
ORDERS_SILENT_MS_MAX = 3_000.0


class MetasrvLink:
    """The agent's calls to metasrv. `chooser` is the replica of the orders stream; calls choose for themselves."""

    def __init__(
        self, replicas: tuple[str, ...], tls: TlsConfig | None, cluster_id: str, node_id: str, clock: Clock
    ) -> None:
        self.chooser = ReplicaChooser(replicas)
        self.calls = ReplicaCalls(replicas, cluster_id, tls, clock, node_id)
        self._registered = 0  # the last incarnation of this process
        self._told_of_another = False

    def sender(self, incarnation: int) -> types_pb2.Sender:
        """Who speaks, under an incarnation."""
        mine = self.calls.sender
        return types_pb2.Sender(cluster_id=mine.cluster_id, node_id=mine.node_id, incarnation=incarnation)

    def leader_is(self, address: str, term: int) -> bool:
        """A heartbeat's answer named the leader. Whether that moves the orders stream."""
        moves = self.chooser.leader_is(address, term)
        if moves:
            self.calls.prefer(address)
        return moves

    async def register(self, request: nodes_pb2.RegisterRequest) -> nodes_pb2.RegisterReply:
        """Register, however long no replica answers.

        Raises Refused when another live process holds the node id, ForeignCluster, BadInput.
        """
        request.sender.CopyFrom(self.calls.sender)
        reply: nodes_pb2.RegisterReply = await self.calls.call(
            lambda c: nodes_pb2_grpc.NodesStub(c).Register, request, None, hedged=False
        )
        if 0 < self._registered < reply.replaced < reply.incarnation and not self._told_of_another:
            self._told_of_another = True  # neither of the two can know that it is the copy, so neither ends
            log.warning(
                "node_id_used_twice", node_id=request.sender.node_id,
                means="another process has registered under this name meanwhile. If its machine is a clone, the two "
                "replace each other for ever: stop the clone, and give it an empty data_dir and a node_id of its own",
            )  # fmt: skip
        self._registered = reply.incarnation
        return reply

    async def release(self, incarnation: int, witness: str, deadline_ms: float) -> None:
        """Give the incarnation's lease back. Raises Refused, ForeignCluster, BadInput; Unknown at the deadline."""
        request = nodes_pb2.ReleaseRequest(sender=self.sender(incarnation), witness=witness)
        await self.calls.call(lambda c: nodes_pb2_grpc.NodesStub(c).Release, request, deadline_ms, hedged=False)

    async def drain(self, incarnation: int, request_id: str, deadline_ms: float) -> admin_pb2.PlanReply:
        """Ask for all regions to be moved away; the next registration undoes it. Raises as release() does."""
        me, sender = self.calls.sender.node_id, self.sender(incarnation)
        ask = partial(self.calls.operate, "drain", {"node_id": me}, me, deadline_ms, sender=sender)
        done = await ask(request_id=request_id)
        return done if done.steps else await ask(dry_run=True)  # the answer to a repeat has none

    async def none_can_leave(self, deadline_ms: float) -> bool:
        """Whether metasrv says that no region of this datanode can leave: nobody has room, or a pause holds them."""
        me = self.calls.sender.node_id
        try:
            plan = await self.calls.operate("drain", {"node_id": me}, me, deadline_ms, dry_run=True)
        except MetasrvError as error:
            return isinstance(error, BadInput)
        return not plan.steps

    async def report(self, incarnation: int, reports: list[Report]) -> nodes_pb2.ReportReply:
        """Deliver one batch, however long no replica answers. Raises Refused, ForeignCluster, BadInput."""
        request = nodes_pb2.ReportRequest(sender=self.sender(incarnation), regions=map(report_to_wire, reports))
        return await self.calls.call(lambda c: nodes_pb2_grpc.NodesStub(c).Report, request, None, hedged=False)

    def open_orders(self, incarnation: int, from_revision: int = 0) -> "OrderStream":
        """Open the orders stream at the replica of choice."""
        replica = self.chooser.current
        stub = nodes_pb2_grpc.NodesStub(self.calls.channel(replica))
        call = stub.Orders(nodes_pb2.OrdersRequest(sender=self.sender(incarnation), from_revision=from_revision))
        return OrderStream(replica, aiter(call), call.cancel)


class OrderStream:
    """One orders stream at one replica, until it breaks or is ended."""

    def __init__(self, replica: str, replies: AsyncIterator[nodes_pb2.OrdersReply], cancel: Callable[[], bool]) -> None:
        self.replica = replica
        self._replies = replies
        self._cancel = cancel

    async def next(self) -> Orders | None:
        """The next orders, or None once the stream ended. Raises MetasrvError for what the replica refused."""
        try:
            async with asyncio.timeout(ORDERS_SILENT_MS_MAX / 1000):
                reply = await anext(self._replies, None)
        except TimeoutError as error:
            raise Unknown(f"{self.replica} said nothing for {ORDERS_SILENT_MS_MAX:.0f} ms") from error
        except grpc.aio.AioRpcError as error:
            raise typed(error) from error
        return None if reply is None else orders_from_wire(reply)

    def end(self) -> None:
        """End it from here: next() then raises or returns None."""
        self._cancel()


class OrderSubscription:
    """Keeps one orders stream of one incarnation open, and goes to another replica when it breaks or stalls."""

    def __init__(
        self, link: MetasrvLink, incarnation: int, clock: Clock,
        apply: Callable[[Orders], None], superseded: Callable[[str], None], metrics: Metrics,
    ) -> None:  # fmt: skip
        self._link = link
        self._incarnation = incarnation
        self._clock = clock
        self._apply = apply
        self._superseded = superseded
        self._metrics = metrics
        self._stream: OrderStream | None = None
        self._switching = False
        self._revision = 0  # up to which orders have come; the next stream goes on from there
        self.announced = False  # the replica in use has said that orders are on their way
        self.was_let_down = False  # a stream broke after it had said so, and no orders have come since

    def switch(self, why: str) -> None:
        """Leave the replica in use for the one of choice now."""
        if self._stream is not None and not self._switching:
            self._switching = True
            log.info("orders_switch", replica=self._stream.replica, why=why)
            self._stream.end()

    async def run(self) -> None:
        """Apply orders until cancelled."""
        while True:
            self._stream = stream = self._link.open_orders(self._incarnation, self._revision)
            self._switching = self.announced = False
            self._metrics.orders_streams.inc()
            why = "stream ended"
            try:
                while (told := await stream.next()) is not None:
                    self._link.chooser.answered()
                    self._apply(told)
                    self._revision, self.announced = max(self._revision, told.revision), not told.revision
                    self.was_let_down &= self.announced
            except MetasrvError as error:
                why = str(error)
                if isinstance(error, Refused) and error.kind == "superseded":
                    self._superseded(stream.replica)
            except asyncio.CancelledError:
                if not self._switching:
                    stream.end()
                    raise
                task = asyncio.current_task()
                if task is not None and task.cancelling():
                    raise
            raise_if_cancelled()
            if self._switching:
                continue
            self.was_let_down |= self.announced
            wait_ms = self._link.chooser.failed(stream.replica)
            log.info("orders_broke", replica=stream.replica, why=why, next=self._link.chooser.current)
            await self._clock.sleep(wait_ms)
