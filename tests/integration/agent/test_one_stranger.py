"""Another cluster answers at the address of one replica in three. That costs no more than a replica that is away."""

import asyncio

import pytest

from datanode_agent.core.lease import Registration
from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.routes import RouteClient
from groundwork.core.errors import ForeignCluster, Unknown
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.agent.replica import replica, until
from tests.integration.agent.test_heartbeat import _Agent
from tests.ports import free_ports

OTHER = CLUSTER_ID[::-1]


def _dead() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


async def test_calls_routes_and_events_come_from_the_others() -> None:
    """It was asked first each time: no table was made, and no datanode or frontend started."""
    async with replica(cluster_id=OTHER) as stranger, replica() as own:
        routes = RouteClient([stranger.address, _dead(), own.address], CLUSTER_ID)
        await routes.start()
        try:
            assert [event async for event in routes.calls.events()]
            assert (await routes.calls.status(10_000)).cluster_id == CLUSTER_ID
            await routes.ready()
            assert not routes._foreign.is_set()
        finally:
            await routes.stop()


async def test_p7_a_datanode_outlives_an_election() -> None:
    """P7: while nobody granted, the stranger's answer ended all datanodes."""
    async with replica(cluster_id=OTHER) as stranger:
        agent = _Agent(stranger.address, _dead(), _dead())
        try:
            lease = agent.enrol(5, 200, 50)
            await until(lambda: agent.beats.beats_sent > 30, stranger.clock, "many leases")
            assert lease.keeper.standing is Registration.REGISTERED
        finally:
            await agent.stop()


async def test_the_connection_to_a_stranger_is_not_kept() -> None:
    """It held for as long as it was used, so a name that was put right was never looked up."""
    async with replica(cluster_id=OTHER) as stranger, replica() as own:
        hosts = [stranger.address]

        async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            while piece := await reader.read(1 << 16):
                writer.write(piece)
            writer.close()

        async def lead_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            far_reader, far_writer = await asyncio.open_connection(*(hosts or [own.address]).pop().split(":"))
            await asyncio.gather(carry(reader, far_writer), carry(far_reader, writer), return_exceptions=True)

        name = await asyncio.start_server(lead_on, "127.0.0.1", 0)
        calls = ReplicaCalls([f"127.0.0.1:{name.sockets[0].getsockname()[1]}"], CLUSTER_ID)
        said = [(await asyncio.gather(calls.tables(10_000), return_exceptions=True))[0] for _ in range(2)]
        await calls.close()
        name.close()
        assert [isinstance(one, ForeignCluster) for one in said] == [True, False]


@pytest.mark.slow
async def test_a_stranger_is_named_where_nobody_else_answers() -> None:
    """The id was wrong and two replicas were away: only their silence was told."""
    async with replica(cluster_id=OTHER) as stranger:
        calls = ReplicaCalls([stranger.address, _dead(), _dead()], CLUSTER_ID)
        for _ in range(3):
            with pytest.raises(Unknown, match=f"this is cluster {OTHER}"):
                await calls.status(1_000)
        await calls.close()
