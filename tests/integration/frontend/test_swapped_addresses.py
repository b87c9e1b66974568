"""Two hosts have swapped their addresses, and the name of one leads to the other for a while."""

import asyncio
from contextlib import suppress

from datanode_agent.server import ExpectedTarget
from groundwork.core.routes import Phase, Route
from groundwork.protos.datanode.v1 import datanode_pb2, datanode_pb2_grpc
from groundwork.runtime.rpc import aio_server
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.regions.datanodes import Datanodes
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.frontend.harness import Context

R = 7 << 32


class Swapped(datanode_pb2_grpc.DatanodeServicer):
    """The first connection leads to dn-2 for as long as it holds, and all later ones to dn-1."""

    def __init__(self) -> None:
        self.connections: dict[str, ExpectedTarget] = {}

    async def Write(self, request: datanode_pb2.WriteRequest, context: Context) -> datanode_pb2.WriteReply:
        """Done, if it is for the one who is reached."""
        reached = ExpectedTarget(CLUSTER_ID, "dn-1" if self.connections else "dn-2", lambda: 3_000)
        reached.incarnation = 1
        why = self.connections.setdefault(context.peer(), reached).refuse(request.target)
        outcome = datanode_pb2.WRONG_NODE if why else datanode_pb2.DONE
        return datanode_pb2.WriteReply(outcomes=[datanode_pb2.RegionOutcome(region_id=R, outcome=outcome, message=why)])


async def test_a_connection_to_another_datanode_is_given_up() -> None:
    """It held, so the name was never looked up again: those regions took no write until the frontend was restarted."""
    hosts, server = Swapped(), aio_server()
    datanode_pb2_grpc.add_DatanodeServicer_to_server(hosts, server)
    route = Route(R, "dn-1", 1, f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", 1, Phase.SERVING, "")
    await server.start()
    nodes, piece = Datanodes(CLUSTER_ID, None), Piece(R, 1, 1, b"rows")
    answer = await nodes.write(route, piece, 20_000, retried=False)
    assert answer is not None
    with suppress(TimeoutError):
        async with asyncio.timeout(10):
            while answer is not None:
                await asyncio.sleep(0.1)
                answer = await nodes.write(route, piece, 20_000, retried=True)
    await nodes.stop()
    await server.stop(0)
    assert answer is None
    assert len(hosts.connections) == 2
