"""A scan of an earlier incarnation while requests to the next one begin: each is answered for itself."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pyarrow as pa

from datanode_agent.core.rounds import Rounds
from groundwork.client.routes import RouteClient
from groundwork.core.arrow import END_OF_STREAM
from groundwork.core.errors import LATER_ROUND
from groundwork.core.routes import Phase, Route
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.core.wire import table_to_wire
from groundwork.protos.datanode.v1 import datanode_pb2, datanode_pb2_grpc
from groundwork.protos.metasrv.v1 import types_pb2
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import aio_server
from metasrv_frontend.core.budget import ByteBudget
from metasrv_frontend.core.outcomes import Then
from metasrv_frontend.core.pushdown import Read, everything_of
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.regions.datanodes import TOGETHER_MAX, Datanodes
from metasrv_frontend.regions.owners import Owners
from metasrv_frontend.regions.route_waits import RouteWaits
from metasrv_frontend.regions.scanner import RegionReader
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.frontend.harness import Context

R = 7 << 32


class SlowNode(datanode_pb2_grpc.DatanodeServicer):
    """A datanode whose scan sends the schema, and the rest when a test lets it."""

    def __init__(self) -> None:
        self.began = asyncio.Event()
        self.go_on = asyncio.Event()

    async def Scan(self, request: datanode_pb2.ScanRequest, context: Context) -> AsyncIterator[datanode_pb2.ScanReply]:
        """One row."""
        batch = pa.record_batch({"v": [1.5]})
        yield datanode_pb2.ScanReply(ipc=batch.schema.serialize().to_pybytes())
        self.began.set()
        await self.go_on.wait()
        yield datanode_pb2.ScanReply(ipc=batch.serialize().to_pybytes())
        yield datanode_pb2.ScanReply(ipc=END_OF_STREAM)


async def test_a_scan_outlasts_the_next_incarnation_of_its_node() -> None:
    """Its channel was closed as unused: the query ended as if its client had gone, instead of an answer or a retry."""
    node, server = SlowNode(), aio_server()
    datanode_pb2_grpc.add_DatanodeServicer_to_server(node, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    clock = SystemClock()
    routes = RouteClient(["127.0.0.1:1"], CLUSTER_ID, None, clock, "fe-1")
    table = Table(7, "t", Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),)))
    wire = types_pb2.Route(region_id=R, node_id="dn-1", incarnation=1, address=address, epoch=1, phase=2)
    routes.cache.merge(1, [table_to_wire(table)], [wire])
    nodes = Datanodes(CLUSTER_ID, None)
    waits = RouteWaits(routes, clock)
    scanner = RegionReader(Owners(routes, waits, clock, Metrics()), waits, nodes, Metrics())
    with ByteBudget(1 << 20, "queries_bytes_max").share() as budget:
        reading = scanner.read(Read(7, table, everything_of(table)), False, clock.now_ms() + 60_000, budget)
        scan = asyncio.create_task(reading)
        await node.began.wait()
        with nodes.calling(Route(R, "dn-1", 2, address, 2, Phase.SERVING, "")):
            await asyncio.gather(*nodes._closing)  # what is being closed is closed, with all that uses it
        node.go_on.set()
        [sent] = await scan
        assert isinstance(sent.stream, list)
        rows = pa.ipc.open_stream(b"".join(sent.stream)).read_all()
    assert rows.to_pydict() == {"v": [1.5]}
    await nodes.stop()
    await routes.stop()
    await server.stop(0)


class LosesAnswers(datanode_pb2_grpc.DatanodeServicer):
    """A datanode whose connection breaks under the first writes."""

    def __init__(self, lost: int) -> None:
        self.heard: list[datanode_pb2.WriteRequest] = []
        self._lost = lost

    async def Write(self, request: datanode_pb2.WriteRequest, context: Context) -> datanode_pb2.WriteReply:
        """Done, if anybody hears it."""
        self.heard.append(request)
        if len(self.heard) <= self._lost:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")
        done = [datanode_pb2.RegionOutcome(region_id=w.region_id, outcome=datanode_pb2.DONE) for w in request.writes]
        return datanode_pb2.WriteReply(outcomes=done)


async def test_p1_what_is_sent_after_a_connection_broke_takes_the_place_of_what_it_carried() -> None:
    """P1: the datanode knows by the round which attempt is late, should the network still bring it."""
    node, server = LosesAnswers(lost=1), aio_server()
    datanode_pb2_grpc.add_DatanodeServicer_to_server(node, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    nodes = Datanodes(CLUSTER_ID, None)
    route = Route(R, "dn-1", 1, address, 1, Phase.SERVING, "")
    answers = [await nodes.write(route, Piece(R, 1, 1, b"rows"), 20_000, retried=n > 0) for n in range(3)]
    assert [answer and answer.code for answer in answers] == ["UNREACHABLE", None, None]
    assert [request.round for request in node.heard] == [0, 1, 1]
    assert len({request.sender for request in node.heard} - {0}) == 1
    await nodes.stop()
    await server.stop(0)


async def test_a_write_is_tried_again_while_the_certificate_cannot_be_used(tmp_path: Path) -> None:
    """Its files are half replaced when a datanode is called for the first time. The request ended with a bare 500."""
    nodes = Datanodes(CLUSTER_ID, TlsConfig(*(str(tmp_path / name) for name in ("fe.pem", "fe.key", "authority.pem"))))
    route = Route(R, "dn-1", 1, "127.0.0.1:1", 1, Phase.SERVING, "")
    failed = await nodes.write(route, Piece(R, 1, 1, b""), 1_000, retried=False)
    assert failed is not None
    assert (failed.code, failed.then) == ("UNREACHABLE", Then.NEWER_ROUTE)


class KnowsRounds(datanode_pb2_grpc.DatanodeServicer):
    """A datanode that takes only the newest round of each sender."""

    def __init__(self) -> None:
        self.rounds, self.sender = Rounds(), 0

    async def Write(self, request: datanode_pb2.WriteRequest, context: Context) -> datanode_pb2.WriteReply:
        """Done, if it counts."""
        self.sender = request.sender
        outcome = datanode_pb2.RegionOutcome(region_id=R, outcome=datanode_pb2.DONE)
        if not self.rounds.heard(request.sender, request.round)():
            outcome.outcome, outcome.message = datanode_pb2.UNKNOWN_OUTCOME, LATER_ROUND
        return datanode_pb2.WriteReply(outcomes=[outcome])


async def test_p5_a_frontend_that_has_forgotten_its_rounds_writes_again() -> None:
    """P5: its machine was set back to a snapshot with its memory. That datanode refused all its writes, for good."""
    node, server = KnowsRounds(), aio_server()
    datanode_pb2_grpc.add_DatanodeServicer_to_server(node, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    nodes = Datanodes(CLUSTER_ID, None)
    route, piece = Route(R, "dn-1", 1, address, 1, Phase.SERVING, ""), Piece(R, 1, 1, b"rows")
    assert await nodes.write(route, piece, 20_000, retried=False) is None
    node.rounds.heard(node.sender, 100)
    answers = [await nodes.write(route, piece, 20_000, retried=n > 0) for n in range(2)]
    await nodes.stop()
    await server.stop(0)
    assert [answer and answer.code for answer in answers] == ["UNKNOWN_OUTCOME", None]


class HoldsSome(datanode_pb2_grpc.DatanodeServicer):
    """A datanode that never answers a request with a write of the second schema."""

    def __init__(self) -> None:
        self.heard: list[datanode_pb2.WriteRequest] = []
        self.holds = asyncio.Semaphore(0)

    async def Write(self, request: datanode_pb2.WriteRequest, context: Context) -> datanode_pb2.WriteReply:
        """Done, or no answer."""
        self.heard.append(request)
        if any(write.schema_version == 2 for write in request.writes):
            self.holds.release()
            await asyncio.Event().wait()
        done = [datanode_pb2.RegionOutcome(region_id=w.region_id, outcome=datanode_pb2.DONE) for w in request.writes]
        return datanode_pb2.WriteReply(outcomes=done)


@asynccontextmanager
async def holding_some() -> AsyncIterator[tuple[HoldsSome, Datanodes, Route]]:
    """Such a datanode, which has taken a write of the first schema."""
    node, server = HoldsSome(), aio_server()
    datanode_pb2_grpc.add_DatanodeServicer_to_server(node, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    nodes, route = Datanodes(CLUSTER_ID, None), Route(R, "dn-1", 1, address, 1, Phase.SERVING, "")
    assert await nodes.write(route, Piece(R, 1, 1, b"rows"), 20_000, retried=False) is None
    yield node, nodes, route
    await nodes.stop()
    await server.stop(0)


async def test_p1_a_request_that_timed_out_is_late_once_no_other_is_under_way() -> None:
    """P1: its connection may break while no call is there to notice, and the network may still bring it."""
    async with holding_some() as (node, nodes, route):
        late = await nodes.write(route, Piece(R, 1, 2, b"rows"), 200, retried=False)
        assert late is not None
        assert late.code == "NO_ANSWER"
        assert await nodes.write(route, Piece(R, 1, 1, b"rows"), 20_000, retried=True) is None
        assert [request.round for request in node.heard if request.writes[0].schema_version == 1] == [0, 1]


async def test_writes_that_wait_for_a_new_column_leave_room_for_others() -> None:
    """Their manifest may wait for a slow flush. They took all requests of their datanode, until their time was over."""
    async with holding_some() as (node, nodes, route):
        held = []
        for _ in range(TOGETHER_MAX):
            held.append(nodes.write(route, Piece(R, 1, 2, b"rows"), 20_000, retried=False))
            await node.holds.acquire()
        assert await nodes.write(route, Piece(R + 1, 1, 1, b"rows"), 20_000, retried=False) is None
        assert not any(write.done() for write in held)
