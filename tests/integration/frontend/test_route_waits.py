"""Thousands of regions wait for new owners at a frontend whose watch tells it nothing."""

import asyncio
from contextlib import AsyncExitStack

from groundwork.client.routes import RouteClient
from groundwork.protos.metasrv.v1 import routes_pb2, routes_pb2_grpc, types_pb2
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.shared_port import SharedServer
from metasrv_frontend.regions.route_waits import ASK_REGIONS_MAX, SAMPLE_REGIONS_MAX, RouteWaits
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.frontend.harness import Context

REGIONS = [(7 << 32) + number for number in range(2 * ASK_REGIONS_MAX + SAMPLE_REGIONS_MAX)]


class Replica(routes_pb2_grpc.RoutesServicer):
    """All regions have their new owners from the third question on."""

    def __init__(self) -> None:
        self.asked: list[list[int]] = []

    async def Get(self, request: routes_pb2.RoutesRequest, context: Context) -> routes_pb2.RoutesReply:
        """Note the question, and answer it."""
        self.asked.append(list(request.region_ids))
        epoch = 1 if len(self.asked) < 3 else 2
        routes = [
            types_pb2.Route(region_id=region, node_id="dn-1", address="dn-1:1", epoch=epoch, phase=types_pb2.SERVING)
            for region in request.region_ids
        ]
        return routes_pb2.RoutesReply(revision=epoch, routes=routes)


async def test_a_few_regions_are_asked_for_until_there_is_news_and_then_all() -> None:
    """A hundred frontends that each asked for a thousand would keep a replica from its heartbeats."""
    replica, server, clock = Replica(), SharedServer((), None), SystemClock()
    routes_pb2_grpc.add_RoutesServicer_to_server(replica, server)
    routes = RouteClient([f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"], CLUSTER_ID, None, clock, "fe-1")
    waits = RouteWaits(routes, clock)
    async with AsyncExitStack() as ends:
        await server.start()
        ends.push_async_callback(server.stop, None)
        ends.push_async_callback(routes.stop)
        ends.push_async_callback(waits.stop)
        found = await asyncio.gather(*(waits.newer(region, 1, 20_000) for region in REGIONS))
    assert {route and route.epoch for route in found} == {2}
    first, second, third, *others = replica.asked
    assert max(map(len, (first, second, third))) <= SAMPLE_REGIONS_MAX
    assert not set(first) & set(second)
    assert max(map(len, others)) == ASK_REGIONS_MAX
