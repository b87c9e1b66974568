"""What a frontend sends to one datanode at once, and what all queries together may hold, is bounded."""

import asyncio
import math
from contextlib import ExitStack
from typing import Any

import grpc.aio
import pytest

from groundwork.core.large_writes import LARGE_BYTES, LargeRequest, decode_request
from groundwork.core.routes import Phase, Route
from groundwork.protos.datanode.v1 import datanode_pb2
from metasrv_frontend.core.budget import ByteBudget, Overloaded, TooMuchData
from metasrv_frontend.core.outcomes import FailedAttempt
from metasrv_frontend.core.rows import Piece
from metasrv_frontend.regions.datanodes import (
    REQUEST_BYTES_MAX,
    REQUEST_REGIONS_MAX,
    TOGETHER_MAX,
    Datanodes,
    _Item,
    _Link,
)


class Node:
    """A datanode that takes everything, a moment later."""

    def __init__(self) -> None:
        self.requests: list[tuple[int, int]] = []  # regions and bytes
        self.now = self.most = 0
        self.in_place = 0  # requests whose batch a datanode need not copy

    def unary_unary(self, *_: Any, **__: Any) -> Any:
        """As a channel: it is asked for nothing but writes."""
        return self._write

    unary_stream = unary_unary

    async def _write(self, raw: bytes, timeout: float) -> datanode_pb2.WriteReply:
        request = datanode_pb2.WriteRequest.FromString(raw)
        self.in_place += isinstance(decode_request(raw), LargeRequest)
        self.requests.append((len(request.writes), request.ByteSize()))
        self.now += 1
        self.most = max(self.most, self.now)
        await asyncio.sleep(0.01)
        self.now -= 1
        done = [datanode_pb2.RegionOutcome(region_id=w.region_id, outcome=datanode_pb2.DONE) for w in request.writes]
        return datanode_pb2.WriteReply(outcomes=done)


async def test_requests_to_a_datanode_are_of_a_size_that_it_takes() -> None:
    """P1: one request for all that waits would be more than a connection takes, however often it is tried."""
    node: Any = Node()
    route = Route(1, "dn-1", 1, "a:1", 1, Phase.SERVING, "site-1/zone-a")
    link = _Link(node, datanode_pb2.Target(), route)
    loop = asyncio.get_running_loop()
    bodies = [bytes(1 << 20)] * 40 + [b"row"] * 15_000
    items = [_Item(Piece(n, 1, 1, body), 1, math.inf, loop.create_future()) for n, body in enumerate(bodies)]
    for item in items:
        link.submit(item, link.together)
    answers: list[FailedAttempt | None] = await asyncio.gather(*(item.answer for item in items))
    assert set(answers) == {None}
    assert max(regions for regions, _ in node.requests) <= REQUEST_REGIONS_MAX
    assert max(size for _, size in node.requests) <= REQUEST_BYTES_MAX + (1 << 20)
    assert node.most <= TOGETHER_MAX


async def test_large_batches_travel_so_that_a_datanode_reads_them_in_place(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each has a request of its own, whatever the length of what comes before it. Small ones share one."""
    node = Node()
    monkeypatch.setattr(grpc.aio, "insecure_channel", lambda *_, **__: node)
    datanodes, route = Datanodes("c" * 32, None), Route(1, "dn-1", 1, "127.0.0.1:1", 1, Phase.SERVING, "site-1/zone-a")
    pieces = [Piece(128**n, 1, 1, body) for n in range(8) for body in (bytes(LARGE_BYTES), b"row")]
    assert await asyncio.gather(*(datanodes.write(route, piece, 5_000.0, False) for piece in pieces)) == [None] * 16
    assert (len(node.requests), node.in_place) == (9, 8)


def test_all_queries_together_hold_no_more_than_their_pool() -> None:
    """Each alone may be small enough; what one gives back another may take."""
    pool = ByteBudget(100, "queries_bytes_max")
    with pool.share(70) as one:
        one.take(60)
        with pytest.raises(TooMuchData):
            one.take(20)
        with pool.share(70) as other:
            with pytest.raises(Overloaded):
                other.take(50)
            other.take(40)
        one.give_back(60)
    assert pool.held == 0


def test_a_request_that_is_larger_than_the_budget_gets_in_beside_small_ones() -> None:
    """A busy frontend is never without those. Its client sent it again and again, and nothing else."""
    pool = ByteBudget(1 << 20, "in_flight_bytes_max")
    with pool.share() as small, pool.share() as large, pool.share() as second:
        small.take(100)
        large.take(2 << 20)
        with pytest.raises(Overloaded):
            second.take(2 << 20)


def test_four_heavy_queries_do_not_stop_a_light_one() -> None:
    """What holds little finds room beside those that hold all there is, up to a bound."""
    pool = ByteBudget(1 << 20, "queries_bytes_max")
    with ExitStack() as stack:
        for _ in range(4):
            stack.enter_context(pool.share(1 << 18)).take(1 << 18)
        light = [stack.enter_context(pool.share(1 << 18)) for _ in range(65)]
        for one in light[:64]:
            one.take(1 << 10)
        with pytest.raises(Overloaded):
            light[0].take(1)
        with pytest.raises(Overloaded):
            light[64].take(1)
    assert pool.held == 0
