"""Lanes in a bucket put now and then only, since each put is paid for. No region is away for longer because of that."""

import asyncio
from typing import Any

import msgspec
import pytest

from datanode_agent.config import DatanodeConfig
from datanode_agent.engine.engine import Engine
from groundwork.core.ids import region_id
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Prepared, Stopped
from groundwork.lanes.places import LaneLimits
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import TABLE, Node, order, region_write
from tests.sim.objects import Bucket

ONE_WAY_MS = 10.0
OFTEN_S = 0.007
PUT_MS = 100.0


async def busy(bucket: Bucket, name: str, token: int, put_ms: float) -> tuple[Node, "asyncio.Task[None]"]:
    """A datanode whose lane never rests: another region of it is written to all the time."""
    node = await Node(bucket, name, token, limits=LaneLimits(put_ms=put_ms)).start()
    node.faults.latency_ms = (ONE_WAY_MS, ONE_WAY_MS)
    other = region_id(TABLE, token)
    await node.open(1, other)

    async def write() -> None:
        async with asyncio.TaskGroup() as writes:
            for n in range(1 << 62):
                writes.create_task(node.put(1, [("h1", n, 1.0)], other))
                await asyncio.sleep(OFTEN_S)

    return node, asyncio.create_task(write())


async def written(engine: Engine, epoch: int) -> None:
    """A client tries until its row is taken."""
    while True:
        [outcome] = await engine.write([region_write(epoch, [("h1", 1, 1.0)])], 5_000)
        if outcome.outcome == pb.DONE:
            return
        await asyncio.sleep(0.001)


async def away_ms(put_ms: float, after_ms: float) -> tuple[float, float]:
    """For how long a region takes no writes while it moves, and while it fails over to a datanode that is in use."""
    bucket = Bucket()
    nodes = [await busy(bucket, name, token, put_ms) for token, name in enumerate("abc", 1)]
    (a, _), (b, _), (c, _) = nodes
    await a.open(10)
    await written(a.engine, 10)  # the first one under an epoch is never put off
    b.tell(order(OrderKind.PREPARE, 10, attempt=11, from_lane=a.lane))
    await b.until(lambda: any(isinstance(report, Prepared) for report in b.reports))
    await asyncio.sleep(after_ms / 1_000)
    last = asyncio.create_task(written(a.engine, 10))
    await asyncio.sleep(0.001)
    began_ms = b.clock.now_ms()
    a.tell(order(OrderKind.STOP, 10, attempt=11))
    await a.until(lambda: a.state() == "stopped")
    await last
    stopped = a.last(Stopped)
    await b.open(12, ends=[(a.lane, stopped.stay_epoch, stopped.position)])
    await written(b.engine, 12)
    moved_ms = b.clock.now_ms() - began_ms
    await asyncio.sleep(after_ms / 1_000)
    killed_ms = c.clock.now_ms()
    b.faults.unreachable = True  # its host is gone, and what was on its way, too
    await c.open(13, over=[b.lane])
    await written(c.engine, 13)
    failed_over_ms = c.clock.now_ms() - killed_ms
    for node, writing in nodes:
        writing.cancel()
        await asyncio.gather(writing, return_exceptions=True)
        await node.kill()
    return moved_ms, failed_over_ms


def test_puts_are_kept_apart_in_a_bucket_only() -> None:
    """Elsewhere they cost nothing; and whoever asks for something gets that."""
    told: dict[str, Any] = {
        "cluster_id": "5" * 32, "node_id": "dn-1", "locality": "site-1/zone-a", "data_dir": "/x",
        "listen": "127.0.0.1:1", "http_listen": "127.0.0.1:2", "metasrv": ["127.0.0.1:3"],
    }  # fmt: skip

    def put_ms(store: dict[str, str], **asked: int) -> int:
        return msgspec.convert(told | {"object_store": store} | asked, DatanodeConfig).put_ms

    assert (put_ms({"s3_bucket": "metrics"}), put_ms({"directory": "/x"})) == (100, 0)
    assert (put_ms({"s3_bucket": "metrics"}, lane_put_ms=0), put_ms({"directory": "/x"}, lane_put_ms=50)) == (0, 50)


@pytest.mark.slow
async def test_p4_a_region_is_away_no_longer_where_lanes_put_now_and_then() -> None:
    """P3, P4: what a move waits for is put at once, and so is the first write to the next owner."""
    for after_ms in (0, 20, 60):  # the move begins anywhere between two puts
        at_full_speed, bounded = await away_ms(0.0, after_ms), await away_ms(PUT_MS, after_ms)
        # A put may be under way in either, and what comes behind it waits for that.
        for fast_ms, slow_ms in zip(at_full_speed, bounded, strict=True):
            assert slow_ms <= fast_ms + 2 * ONE_WAY_MS, f"{after_ms}: {at_full_speed} {bounded}"
