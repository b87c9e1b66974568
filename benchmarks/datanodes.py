"""Datanodes without rows, so that one process can play a thousand. They talk to metasrv by the code of real ones."""

import asyncio
import random
from collections.abc import Callable
from typing import cast

from benchmarks.state_memory import LANES
from datanode_agent.agent.heartbeat import Heartbeats
from datanode_agent.agent.incarnation import Incarnation
from datanode_agent.agent.metasrv_link import MetasrvLink
from datanode_agent.engine.engine import Engine
from datanode_agent.metrics import Metrics
from groundwork.core.heartbeat import Heartbeat, LaneHealth
from groundwork.core.orders import OrderKind, Orders
from groundwork.core.reports import Report, Serving
from groundwork.protos.metasrv.v1 import nodes_pb2
from groundwork.runtime.clock import SystemClock
from metasrv.core.replicated.records import NodeRecord

CLUSTER = "51" * 16
LEASE_MS = 600_000  # one process takes its time to be so many datanodes
METRICS = Metrics()  # of all together


def streams_opened() -> int:
    """How many streams of orders all of them have opened so far."""
    return int(METRICS.registry.get_sample_value("datanode_orders_streams_total") or 0)


class _Beats(Heartbeats):
    """Of a host of its own: hosts began at different times, and so their heartbeats do not come at one instant."""

    async def _beat_on(self) -> None:
        await asyncio.sleep(random.uniform(0, self._beating.every_s))
        while self._beating.enrolled is not None:
            self.beat(self._beating.enrolled)
            await asyncio.sleep(self._beating.every_s)


class _EmptyEngine:
    """Opens a region at once. It serves those of its first snapshot already."""

    out_of_lanes = False

    def __init__(self, node: NodeRecord, report: Callable[[Report], None]) -> None:
        self._who, self._report = (node.node_id, node.incarnation), report
        self._heartbeat = Heartbeat(*self._who, tuple(LaneHealth(n, True, 0) for n in range(LANES)))
        self._is_told = False
        self.epochs: dict[int, int] = {}  # by region

    def heartbeat(self) -> Heartbeat:
        return self._heartbeat

    def apply(self, told: Orders) -> None:
        for order in told.orders:
            if order.kind is OrderKind.OPEN and self.epochs.get(order.region_id) != order.epoch:
                self.epochs[order.region_id] = order.epoch
                if self._is_told:
                    self._report(Serving(*self._who, order.region_id, order.epoch))
        self._is_told = True

    async def start(self, *_: object) -> None:
        """It has no store to wait for."""

    def learn(self, *_: object) -> None:
        """It has no use for that."""

    admit = read_ahead = prove = learn


class Datanode:
    """One that was registered before the leader was started."""

    def __init__(self, address: str, node: NodeRecord, beat_ms: int) -> None:
        self._beats = _Beats([address], None, CLUSTER, lambda heard: self._life.heard(heard))
        self._link = MetasrvLink((address,), None, CLUSTER, node.node_id, SystemClock())
        self._engine = _EmptyEngine(node, lambda report: self._life.reporter.add(report))
        reply = nodes_pb2.RegisterReply(incarnation=node.incarnation, lease_ms=LEASE_MS, beat_ms=beat_ms)
        self._life: Incarnation = Incarnation(
            reply,
            LANES,
            cast(Engine, self._engine),
            self._link,
            self._beats,
            SystemClock(),
            METRICS,
            self._engine.start,
        )

    @property
    def serves(self) -> bool:
        """Whether it may: it has its orders, and a lease."""
        return self._life.lease.valid()

    @property
    def regions(self) -> int:
        """How many it has opened."""
        return len(self._engine.epochs)

    def ask_anew(self) -> None:
        """Open a new stream of orders, as after an election."""
        self._life._orders.switch("benchmark")

    async def died(self) -> None:
        """Its host tells metasrv."""
        await self._link.release(self._life.token, "benchmark", LEASE_MS)

    async def run(self) -> None:
        """Until it is cancelled, which is its death."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._beats.run())
            group.create_task(self._life.serve())
