"""Three replicas over real gRPC and the real consensus: relay, forwarding, failover, watching."""

import asyncio
from collections.abc import Awaitable
from pathlib import Path

import httpx
import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import Refused
from groundwork.core.routes import Phase
from groundwork.protos.metasrv.v1 import heartbeat_pb2, routes_pb2, routes_pb2_grpc
from tests.integration.metasrv.world import CLUSTER, CPU, beating, datanode, eventually, leader_of, trio
from tests.sim.admin import AdminClient


@pytest.mark.slow
async def test_a_follower_relays_and_forwards(tmp_path: Path) -> None:
    """T21's cure: an agent that reaches only a follower registers, gets leases and reports through it."""
    async with trio(tmp_path) as (services, routes):
        leader = await leader_of(services)
        follower = next(s for s in services if s is not leader)

        async with datanode(follower.config.listen, "dn-1") as node:

            async def granted() -> heartbeat_pb2.BeatReply | None:
                reply = await node.beat()
                return reply if reply.HasField("grant") else None

            reply = await eventually(granted)
            assert reply.relayed
            assert reply.leader_address == leader.config.listen
            table = await routes.create_table("cpu", CPU)
            orders = node.orders()

            async def ordered() -> int | None:
                told = await orders.read()
                return told.orders[0].epoch if told.orders else None

            epoch = await eventually(ordered)
            await node.serve(*table.region_ids, epoch=epoch)

            async def serving() -> bool:
                route = routes.route(table.region_ids[0])
                return route is not None and route.phase is Phase.SERVING

            await eventually(serving)
            orders.cancel()


@pytest.mark.slow
async def test_a_table_made_through_another_replica_is_known_to_all(tmp_path: Path) -> None:
    """Whoever made a table through one replica finds it at once through any other, however far behind that one is.

    A replica whose disk or leader is slow says for a moment that it knows of no leader: then clients ask it again.
    """
    async with trio(tmp_path) as (services, routes):
        leader = await leader_of(services)
        followers = [s.config for s in services if s is not leader]
        others = [ReplicaCalls([c.listen], CLUSTER) for c in followers]
        node, client = datanode(leader.config.listen, "dn-1"), httpx.AsyncClient(timeout=20)

        def told(by: ReplicaCalls, table: str) -> Awaitable[routes_pb2.RoutesReply]:
            request = routes_pb2.RoutesRequest(sender=by.sender, table=table)
            return by.call(lambda channel: routes_pb2_grpc.RoutesStub(channel).Get, request, 20_000)

        async with node as dn_1, beating(dn_1), client:

            async def page() -> httpx.Response | None:
                url = f"http://{followers[0].http_listen}/v1/routes"
                answer = await client.get(url, params={"table": table.name})
                return None if answer.status_code == 503 else answer

            for n in range(20):
                table = await routes.create_table(f"cpu-{n}", CPU)
                replies = await asyncio.gather(*(told(calls, table.name) for calls in others))
                assert {r.table.table_id for r in replies} == {table.table_id}
                found = await eventually(page)
                assert found.status_code == 200, found.text
            with pytest.raises(Refused, match="no table 'no'"):
                await told(others[0], "no")
        for calls in others:
            await calls.close()


async def test_silence_is_failed_over(tmp_path: Path) -> None:
    """A datanode that falls silent loses its regions to the one that goes on beating, and the watch says so."""
    async with trio(tmp_path, lease_ms=600) as (services, routes):
        leader = await leader_of(services)
        async with datanode(leader.config.listen, "dn-1") as victim:
            async with beating(victim):
                table = await routes.create_table("cpu", CPU, partitions=4)
            before = [routes.route(r) for r in table.region_ids]
            assert {r.node_id for r in before if r} == {"dn-1"}
            async with datanode(leader.config.listen, "dn-2", site="site-2") as survivor, beating(survivor):
                for route in before:
                    assert route is not None
                    newer = await routes.wait_newer(route.region_id, route.epoch, deadline_ms=20_000)
                    assert newer.node_id == "dn-2"
                    assert newer.epoch > route.epoch

                async def superseded() -> bool:
                    return (await victim.beat()).refusal == heartbeat_pb2.SUPERSEDED

                await eventually(superseded)


@pytest.mark.slow
async def test_leadership_moves_and_the_client_does_not_notice(tmp_path: Path) -> None:
    """Leadership is handed over, and each new leader is an event; leases go on, and any replica takes a change."""

    async def told() -> bool:
        leader = await leader_of(services)
        said = f"{leader.config.node_id} leads metasrv, in term {leader.consensus.leadership().term}"
        return [(e.kind, e.sentence) for e in leader.machine.state.audit].count(("leader", said)) == 1

    async with trio(tmp_path) as (services, routes):
        first = await leader_of(services)
        other = next(s for s in services if s is not first)
        async with datanode(other.config.listen, "dn-1") as node:
            plan = await AdminClient(routes.calls).transfer_leader(other.config.node_id)
            assert plan.committed

            async def leads() -> bool:
                return other.consensus.leadership().is_leader

            await eventually(leads)
            await routes.create_table("cpu", CPU)

            async def granted() -> bool:
                return (await node.beat()).HasField("grant")

            await eventually(granted)
            await eventually(told)
            assert (await AdminClient(routes.calls).transfer_leader(first.config.node_id)).committed
            await eventually(told)

            async def seen() -> bool:
                status = await AdminClient(routes.calls).status()
                return len([r for r in status.replicas if r.reachable]) == 3 and status.leader_id != ""

            await eventually(seen)
