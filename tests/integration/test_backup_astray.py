"""Two hosts have swapped their addresses, and a backup has reached the wrong datanode."""

import grpc
import pytest

from datanode_agent.server import ExpectedTarget
from groundwork.client.routes import RouteClient
from groundwork.core.routes import Phase, Route
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.protos.datanode.v1 import datanode_pb2_grpc
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc import aio_server
from metasrv_backup.cluster import RunningCluster
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.frontend.harness import Context


class Swapped(datanode_pb2_grpc.DatanodeServicer):
    """The first connection leads to dn-2 for as long as it holds, and all later ones to dn-1."""

    def __init__(self) -> None:
        self.connections: dict[str, ExpectedTarget] = {}

    def _why_not(self, target: pb.Target, context: Context) -> str:
        reached = ExpectedTarget(CLUSTER_ID, "dn-1" if self.connections else "dn-2", lambda: 3_000)
        reached.incarnation = 1
        return self.connections.setdefault(context.peer(), reached).refuse(target) or ""

    async def Flush(self, request: pb.FlushRequest, context: Context) -> pb.FlushReply:
        """Done, if it is for the one who is reached."""
        why = self._why_not(request.target, context)
        outcome = pb.WRONG_NODE if why else pb.DONE
        return pb.FlushReply(outcomes=[pb.RegionOutcome(outcome=outcome, message=why, epoch=7)])

    async def Regions(self, request: pb.RegionsRequest, context: Context) -> pb.RegionsReply:
        """None, if it is for the one who is reached."""
        if why := self._why_not(request.target, context):
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, why)
        return pb.RegionsReply()


@pytest.mark.parametrize("first", ["_flush_at", "_held_by"])
async def test_a_connection_to_another_datanode_is_given_up(first: str) -> None:
    """It held, so the name was never looked up again for as long as a follower ran."""
    hosts, server = Swapped(), aio_server()
    datanode_pb2_grpc.add_DatanodeServicer_to_server(hosts, server)
    route = Route(7 << 32, "dn-1", 1, f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", 1, Phase.SERVING, "")
    await server.start()
    cluster = RunningCluster(RouteClient(["127.0.0.1:9"], CLUSTER_ID), None, SystemClock(), "backup", lambda _: None)
    await getattr(cluster, first)(route)
    answers = [await cluster._flush_at(route) for _ in range(2)]
    await cluster.close()
    await server.stop(0)
    assert (answers, len(hosts.connections)) == ([7, 7], 2)
