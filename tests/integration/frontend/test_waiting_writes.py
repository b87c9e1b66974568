"""Thousands of writes wait for one datanode: what that costs, and how soon they go on. In virtual time."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio
import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.routes import Phase
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.core.wire import table_to_wire
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from groundwork.protos.metasrv.v1 import types_pb2
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.regions import route_waits
from metasrv_frontend.regions.datanodes import APART_FEW, APART_REGIONS_MAX, TOGETHER_MAX, WAITING_MAX, Datanodes
from metasrv_frontend.regions.outages import LONG_MS
from metasrv_frontend.regions.writer import RegionWriter, Undone
from tests.integration.agent.harness import CLUSTER_ID
from tests.sim.clock import SimClock, run_sim

TABLE = Table(7, "t", Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),)), partitions=2_001)
*REGIONS, OTHER = TABLE.region_ids


@pytest.fixture
def run_async() -> Callable[[Coroutine[Any, Any, None]], None]:
    return run_sim


class Channel:
    """To a datanode that gives each write the same outcome. Without an outcome, nobody is there."""

    def __init__(self) -> None:
        self.outcome: Any = pb.DONE
        self.requests: list[int] = []  # the number of writes in each
        self.limits_s: list[float] = []
        self.last: Sequence[pb.RegionWrite] = ()
        self.takes_s = 0.001

    def unary_unary(self, *_: Any, **__: Any) -> Any:
        return self._write

    unary_stream = unary_unary

    async def _write(self, raw: bytes, timeout: float) -> pb.WriteReply:
        writes = self.last = pb.WriteRequest.FromString(raw).writes
        self.requests.append(len(writes))
        self.limits_s.append(timeout)
        await asyncio.sleep(self.takes_s)
        if self.outcome is None:
            raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata())
        return pb.WriteReply(outcomes=[pb.RegionOutcome(region_id=w.region_id, outcome=self.outcome) for w in writes])


def routes_to(node: str, regions: Sequence[int], epoch: int, phase: Any = Phase.SERVING) -> list[types_pb2.Route]:
    return [types_pb2.Route(region_id=r, node_id=node, address=node, epoch=epoch, phase=phase) for r in regions]


class Frontend:
    """The writer of a frontend. At first dn-1 has all regions but one, which dn-2 has."""

    def __init__(self) -> None:
        self.clock, self.channels = SimClock(), defaultdict[str, Channel](Channel)
        self.routes = RouteClient(["127.0.0.1:1"], CLUSTER_ID, None, self.clock, "fe-1")
        self.routes.cache.merge(
            1, [table_to_wire(TABLE)], routes_to("dn-1", REGIONS, 1) + routes_to("dn-2", [OTHER], 1)
        )
        self.waits = route_waits.RouteWaits(self.routes, self.clock)
        self.writer = RegionWriter(self.routes, self.waits, Datanodes(CLUSTER_ID, None), self.clock, Metrics())

    def write(self, regions: Sequence[int], within_ms: float = 30_000) -> "asyncio.Task[list[Undone]]":
        pieces = {region: [Piece(region, 1, 1, b"row")] for region in regions}
        return asyncio.create_task(self.writer.write(pieces, self.clock.now_ms() + within_ms))

    def fail_over(self) -> None:
        for route in routes_to("dn-2", REGIONS, 2, Phase.OPENING):
            self.routes.told(route)

    async def refuse_for(self, seconds: float, node: str, outcome: Any = None) -> None:
        self.channels[node].outcome = outcome
        await asyncio.sleep(seconds)
        self.channels[node].outcome = pb.DONE


@asynccontextmanager
async def frontend() -> AsyncIterator[Frontend]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(route_waits, "ASK_MS", 60_000)  # there is no metasrv to ask
        patch.setattr(grpc.aio, "insecure_channel", lambda address, *_, **__: made.channels[address])
        made = Frontend()
        yield made
        await made.waits.stop()


async def undone_after(writing: "asyncio.Task[list[Undone]]", seconds: float) -> list[Undone]:
    async with asyncio.timeout(seconds):
        return await writing


async def test_p3_a_failover_takes_few_attempts_and_fewer_requests() -> None:
    """P3: however long the pauses for the dead datanode are, a newer route ends them."""
    async with frontend() as f:
        writing = f.write(REGIONS)
        await f.refuse_for(3, "dn-1")
        assert sum(f.channels["dn-1"].requests) < 2 * len(REGIONS)
        f.fail_over()
        await asyncio.sleep(0.0005)
        assert sum(f.channels["dn-2"].requests) == WAITING_MAX
        assert await undone_after(writing, 0.01) == []
        assert f.channels["dn-2"].requests == [APART_REGIONS_MAX] * (len(REGIONS) // APART_REGIONS_MAX)


@pytest.mark.parametrize(("outcome", "away_s", "within_s"), [(None, 3, 0.51), (pb.NO_LEASE, 0.005, 0.02)])
async def test_p3_a_datanode_that_is_back_gets_all_that_waited(outcome: Any, away_s: float, within_s: float) -> None:
    """P3: no newer route tells of it. That takes no longer than for a single write, also the next time."""
    async with frontend() as f:
        for _ in range(2):
            writing = f.write(REGIONS)
            await f.refuse_for(away_s, "dn-1", outcome)
            assert await undone_after(writing, within_s) == []


async def test_p3_writes_that_rest_try_by_themselves_when_the_others_have_given_up() -> None:
    """P3: they do so before their deadline."""
    async with frontend() as f:
        impatient = f.write(REGIONS[:400], within_ms=500)
        patient = f.write(REGIONS[400:], within_ms=4_000)
        await f.refuse_for(1, "dn-1")
        assert (len(await impatient), await patient) == (400, [])


async def test_p1_no_write_waits_on_a_datanode_for_longer_than_its_client_does() -> None:
    """P1: it could undo the next write of that client. Nor does its short limit cut the attempts of others short."""
    async with frontend() as f:
        f.fail_over()
        limits_ms = (500, 480, 30_000, 10_000)
        await asyncio.gather(*(f.write(REGIONS[:5], within_ms) for within_ms in limits_ms))
        assert f.channels["dn-2"].requests == [10, 10]
        assert f.channels["dn-2"].limits_s == pytest.approx([0.48, 5], abs=0.001)


@pytest.mark.parametrize("outcome", [pb.OPENING, pb.NOT_OWNER])
async def test_p3_a_region_that_was_still_opening_is_asked_again_soon(outcome: Any) -> None:
    """P3: no newer route will come, and the pauses have grown while the old owner did not answer."""
    async with frontend() as f:
        writing = f.write(REGIONS[:200])
        await f.refuse_for(3, "dn-1")
        f.fail_over()
        await f.refuse_for(0.005, "dn-2", outcome)
        assert await undone_after(writing, 0.02) == []


@pytest.mark.parametrize(("opening", "requests"), [(APART_FEW, [1] * APART_FEW), (APART_FEW + 1, [APART_FEW + 1])])
async def test_a_region_that_serves_shares_no_request_with_those_that_open(opening: int, requests: list[int]) -> None:
    async with frontend() as f:
        f.fail_over()
        assert await f.write([*REGIONS[:opening], OTHER]) == []
        assert sorted(f.channels["dn-2"].requests) == [1, *requests]


async def test_p4_regions_that_are_handed_over_travel_alone() -> None:
    """P4: only then does their old owner keep the request until it can name the new one."""
    async with frontend() as f:
        writing = f.write(REGIONS[:50])
        await f.refuse_for(0.0015, "dn-1", pb.STOPPED)
        assert await writing == []
        assert f.channels["dn-1"].requests == [50] + [1] * 50


async def test_p1_each_write_carries_the_time_that_its_client_has_left() -> None:
    """P1: two writes wait in the frontend for a slow datanode, and then share a request."""
    async with frontend() as f:
        f.channels["dn-1"].takes_s = 1
        earlier = []
        for region in REGIONS[:TOGETHER_MAX]:
            earlier.append(f.write([region]))
            await asyncio.sleep(0.001)
        await asyncio.gather(*earlier, f.write(REGIONS[:1], 1_500), f.write(REGIONS[:1], 30_000))
        assert [write.within_ms for write in f.channels["dn-1"].last] == pytest.approx([500, 5_000], abs=20)
        assert f.channels["dn-1"].limits_s[-1] == 5


async def test_p1_a_write_whose_time_ran_out_in_the_queue_is_not_sent() -> None:
    """P1: after a stall of the frontend, its turn may come before its client gives it up."""
    async with frontend() as f:
        f.channels["dn-1"].takes_s = 1
        datanodes, route = Datanodes(CLUSTER_ID, None), f.routes.cache.route(REGIONS[0])
        assert route is not None
        answers = []
        for within_ms in (*[30_000] * TOGETHER_MAX, 500, 30_000):
            answers.append(datanodes.write(route, Piece(REGIONS[0], 1, 1, b"row"), within_ms, retried=False))
            await asyncio.sleep(0.001)
        *_, late, patient = await asyncio.gather(*answers)
        assert late is not None and patient is None
        assert len(f.channels["dn-1"].last) == 1


@pytest.mark.parametrize("is_owned", [True, False])
async def test_writes_for_a_region_that_stays_down_leave_room_for_others(is_owned: bool) -> None:
    """They held all memory until their deadline, and came again. Through a failover they wait all the same."""
    async with frontend() as f:
        region, crowded = REGIONS[:1], [True]
        f.writer.outages.is_crowded = lambda: crowded[0]
        f.channels["dn-1"].outcome = None
        if not is_owned:
            f.routes.told(routes_to("dn-1", region, 2, Phase.LOST)[0])
        first = f.write(region, 20_000)
        await asyncio.sleep(LONG_MS / 1000 - 0.1)
        assert not first.done()
        await asyncio.sleep(1)
        [undone] = await undone_after(f.write(region), 0.01)
        assert "other requests need the room" in undone.refusal.message
        crowded[0] = False
        waits = f.write(region)
        await asyncio.sleep(15)
        f.routes.told(routes_to("dn-2", region, 3)[0])
        assert await undone_after(waits, 0.01) == []
        assert region[0] not in f.writer.outages


async def test_writes_for_a_region_that_does_not_answer_travel_apart() -> None:
    """They filled all requests that may be under way together, and the other tables of that datanode waited."""
    async with frontend() as f:
        f.channels["dn-1"].outcome = None
        assert await f.write(REGIONS[:1], 100)
        f.channels["dn-1"].outcome, f.channels["dn-1"].takes_s = pb.DONE, 4
        stuck = []
        for _ in range(2 * TOGETHER_MAX):
            stuck.append(f.write(REGIONS[:1]))
            await asyncio.sleep(0.01)
        f.channels["dn-1"].takes_s = 0.001
        assert await undone_after(f.write(REGIONS[1:2]), 0.01) == []
        await asyncio.gather(*stuck)
