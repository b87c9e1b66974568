"""A leader whose peers hang behind living connections decides all the same, and says who they are."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from groundwork.core.consensus import Leadership
from groundwork.protos.metasrv.v1 import admin_pb2, replica_pb2, types_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminServicer, AdminStub, add_AdminServicer_to_server
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasServicer, add_ReplicasServicer_to_server
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.shared_port import shared_server
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.api.status import StatusFace
from metasrv.core.machine import Machine
from metasrv.core.replicated.records import NodeStatus
from tests.integration.metasrv.world import CLUSTER, configs, datanode, eventually, replica
from tests.sim.solo import SoloConsensus

LEASE_MS = 1_000


class Hanging(ReplicasServicer, AdminServicer):
    """It takes every question, and answers none."""

    async def Status(self, request: admin_pb2.StatusRequest, context: Any) -> admin_pb2.StatusReply:
        """Never."""
        await asyncio.get_running_loop().create_future()
        return admin_pb2.StatusReply()

    async def Heard(self, request: replica_pb2.HeardRequest, context: Any) -> replica_pb2.HeardReply:
        """Never."""
        await asyncio.get_running_loop().create_future()
        return replica_pb2.HeardReply()


@pytest.mark.slow
async def test_p3_a_new_leader_waits_for_no_replica_that_hangs(tmp_path: Path) -> None:
    """P3: it asks the others what they heard, for a moment, and then suspects a datanode that is silent."""
    mine, *others = configs(tmp_path, 3, LEASE_MS)
    servers = []
    for other in others:
        server = shared_server((), None)
        add_ReplicasServicer_to_server(Hanging(), server)
        add_AdminServicer_to_server(Hanging(), server)
        server.add_insecure_port(other.listen)
        await server.start()
        servers.append(server)
    try:
        async with replica(mine) as service:
            nodes = service.machine.state.nodes

            async def begun() -> bool:
                return bool(service.machine.state.cluster_id)

            async def suspect() -> bool:
                return nodes["dn-1"].status is not NodeStatus.UP

            await eventually(begun)
            async with datanode(mine.listen, "dn-1"):
                await eventually(suspect)
            request = admin_pb2.StatusRequest(sender=types_pb2.Sender(cluster_id=CLUSTER))
            async with aio_channel(mine.listen, None) as channel:
                status = await AdminStub(channel).Status(request, timeout=20)
            known = {replica.node_id: replica.reachable for replica in status.replicas}
            assert known == {mine.node_id: True, others[0].node_id: False, others[1].node_id: False}
    finally:
        for server in servers:
            await server.stop(None)


async def test_a_follower_whose_leader_does_not_answer_tells_what_it_knows_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A line that drops large packets passes the heartbeats of a leader. `metactl doctor` then said nothing at all."""
    mine, leader, _ = configs(tmp_path, 3, LEASE_MS)

    class Following(SoloConsensus):
        def leadership(self) -> Leadership:
            return Leadership(1, leader.node_id, False)

    monkeypatch.setattr("metasrv.api.status.LEADER_S", 0.1)
    server, machine = shared_server((), None), Machine()
    add_AdminServicer_to_server(Hanging(), server)
    server.add_insecure_port(leader.listen)
    await server.start()
    parts = Parts(mine, SystemClock(), machine, Following(machine), Metrics())
    try:
        status = await StatusFace(parts).of_cluster(admin_pb2.StatusRequest(), None)
        assert [replica.node_id for replica in status.replicas if replica.reachable] == [mine.node_id]
    finally:
        await parts.peers.close()
        await server.stop(None)
