"""What a balancer is told: to send nothing to a frontend that is cut off, and to send again once it is not."""

import asyncio
from collections.abc import AsyncIterator

from groundwork.client.routes import RouteClient
from groundwork.protos.datanode.v1 import datanode_pb2, datanode_pb2_grpc
from groundwork.protos.metasrv.v1 import routes_pb2, routes_pb2_grpc, types_pb2
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc import aio_server
from groundwork.runtime.shared_port import shared_server
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.readiness import DATANODES_AWAY_MS_MAX, METASRV_SILENT_MS_MAX, Readiness
from metasrv_frontend.regions.datanodes import Datanodes
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import Context
from tests.ports import free_ports

NODES = ("dn-1", "dn-2", "dn-3")


class Later(SystemClock):
    """A clock that a test puts forward."""

    ahead_ms = 0.0

    def now_ms(self) -> float:
        """The time, and what the test added."""
        return super().now_ms() + self.ahead_ms


class Metasrv(routes_pb2_grpc.RoutesServicer):
    """A replica that tells its watchers one thing, again and again."""

    event = routes_pb2.RoutesEvent()

    async def Watch(self, request: routes_pb2.WatchRequest, context: Context) -> AsyncIterator[routes_pb2.RoutesEvent]:
        """What is to be told now."""
        while True:
            yield self.event
            await asyncio.sleep(0.01)


class Node(datanode_pb2_grpc.DatanodeServicer):
    """A datanode that keeps everything."""

    async def Write(self, request: datanode_pb2.WriteRequest, context: Context) -> datanode_pb2.WriteReply:
        """Done."""
        done = [datanode_pb2.RegionOutcome(region_id=w.region_id, outcome=datanode_pb2.DONE) for w in request.writes]
        return datanode_pb2.WriteReply(outcomes=done)


async def _node(port: int) -> "aio_server":
    server = aio_server()
    datanode_pb2_grpc.add_DatanodeServicer_to_server(Node(), server)
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    return server


def _event(revision: int, ports: list[int], led_ago_ms: int = 0, **owners: str) -> routes_pb2.RoutesEvent:
    """Three regions, one at each datanode unless another owner is named."""
    event = routes_pb2.RoutesEvent(revision=revision, led_ago_ms=led_ago_ms)
    for n, name in enumerate(NODES):
        owner = NODES.index(owners.get(name.replace("-", "_"), name))
        event.routes.append(
            types_pb2.Route(
                region_id=n + 1, node_id=NODES[owner], incarnation=1, epoch=revision, phase=2,
                address=f"127.0.0.1:{ports[owner]}",
            )
        )  # fmt: skip
    return event


async def test_a_frontend_that_is_cut_off_says_so_until_it_is_not() -> None:
    """From metasrv's leader, or from most datanodes that it needs; not where one is lost, or where regions moved."""
    replica, server, clock = Metasrv(), shared_server((), None), Later()
    routes_pb2_grpc.add_RoutesServicer_to_server(replica, server)
    port, *ports = free_ports(4)
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    servers = [await _node(p) for p in ports]
    routes, nodes = RouteClient([f"127.0.0.1:{port}"], CLUSTER_ID, None, clock, "fe-1"), Datanodes(CLUSTER_ID, None)
    ready = Readiness(routes, nodes, clock)
    await routes.start()

    async def told(event: routes_pb2.RoutesEvent) -> None:
        replica.event = event
        await until(lambda: routes.revision == event.revision, clock, "the event is here")

    await told(_event(1, ports))
    for region_id in (1, 2, 3):
        route = routes.route(region_id)
        assert route is not None
        assert await nodes.write(route, Piece(region_id, 1, 1, b""), 20_000, retried=False) is None
    assert ready.why_not() == ""

    await told(_event(2, ports, led_ago_ms=10 * METASRV_SILENT_MS_MAX))  # nothing of before is on its way now
    clock.ahead_ms += METASRV_SILENT_MS_MAX + 1
    await told(_event(3, ports, led_ago_ms=10 * METASRV_SILENT_MS_MAX))
    assert "hears the leader" in ready.why_not()
    await told(_event(4, ports))
    assert ready.why_not() == ""
    await servers[0].stop(0)
    await until(lambda: len([1 for _, there in nodes.connections() if there]) == 2, clock, "dn-1 is away")
    assert ready.why_not() == ""
    clock.ahead_ms += DATANODES_AWAY_MS_MAX + 1
    await told(_event(5, ports))
    assert ready.why_not() == "", "one datanode is lost: that is no reason"
    await servers[1].stop(0)
    await until(lambda: len([1 for _, there in nodes.connections() if there]) == 1, clock, "dn-2 is away")
    assert ready.why_not() == ""
    clock.ahead_ms += DATANODES_AWAY_MS_MAX + 1
    await told(_event(6, ports))
    assert "2 of 3 datanodes cannot be reached from here" in ready.why_not()
    await told(_event(7, ports, dn_1="dn-3", dn_2="dn-3"))
    assert ready.why_not() == "", "their regions have moved"
    await told(_event(8, ports))
    clock.ahead_ms += DATANODES_AWAY_MS_MAX + 1
    await told(_event(9, ports))
    assert ready.why_not() == ""
    clock.ahead_ms += DATANODES_AWAY_MS_MAX + 1
    await told(_event(10, ports))
    assert "dn-1, dn-2" in ready.why_not()
    servers[1] = await _node(ports[1])
    await until(lambda: ready.why_not() == "", clock, "dn-2 is there again")

    await nodes.stop()
    await routes.stop()
    for one in (server, *servers):
        await one.stop(0)


async def test_a_frontend_that_cannot_read_its_routes_is_not_ready() -> None:
    """It counted such an event as news, went on with frozen routes, and asked again without a pause."""
    replica, server, clock = Metasrv(), shared_server((), None), Later()
    routes_pb2_grpc.add_RoutesServicer_to_server(replica, server)
    port, *ports = free_ports(4)
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    routes = RouteClient([f"127.0.0.1:{port}"], CLUSTER_ID, None, clock, "fe-1")
    replica.event = _event(1, ports)
    await routes.start()
    await routes.ready()
    replica.event = _event(2, ports)
    replica.event.tables.add(table_id=5, name="t", schema_version=1, partitions=1).columns.add(name="x", role=99)
    await until(lambda: "cannot be read" in routes.last_failure, clock, "it has met that event")
    clock.ahead_ms += METASRV_SILENT_MS_MAX + 1
    routes.last_failure = ""
    await until(lambda: "cannot be read" in routes.last_failure, clock, "it has met it again")
    assert "cannot be read" in Readiness(routes, Datanodes(CLUSTER_ID, None), clock).why_not()
    await routes.stop()
    await server.stop(0)
