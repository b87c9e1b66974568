"""A write with a new column waits until the manifest has that column, and the manifest may wait for a slow flush."""

import asyncio

import msgspec
from structlog.testing import capture_logs

from datanode_agent.engine.writing import LATE_MS
from groundwork.core.orders import OrderKind
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, V2, Node, R, order, region_write
from tests.integration.engine.gates import Hold
from tests.sim.objects import Bucket

ROWS, WIDE = [("h", 1, 1.0)], [("h", 1, 1.0, "note", "rack")]


async def behind_a_flush(node: Node, hold: Hold) -> "asyncio.Task[object]":
    """Two regions serve. The flush of the first one hangs, and then their table gets a column."""
    node.tell(order(OrderKind.OPEN, 10, R), order(OrderKind.OPEN, 10, R + 1), regions=2)
    await node.until(lambda: node.engine.serving() == 2)
    await node.put(10, ROWS)
    flush = asyncio.create_task(node.engine.flush([R]))
    await hold.reached.wait()
    node.tell(schema=V2, regions=2)
    return flush


async def test_a_write_to_another_region_is_held_back_for_a_moment_only(bucket: Bucket) -> None:
    hold = Hold(".parquet")
    node = await Node(bucket, "a", 1, gate=hold).start()
    flush = await behind_a_flush(node, hold)
    async with asyncio.timeout(2 * LATE_MS / 1000):
        outcomes = await node.engine.write([region_write(10, WIDE, R, V2), region_write(10, WIDE, R + 1, V2)], 5_000)
    assert [each.outcome for each in outcomes] == [pb.UNKNOWN_SCHEMA, pb.DONE]
    again = asyncio.create_task(node.engine.write([region_write(10, WIDE, R, V2)], 5_000))
    await asyncio.sleep(1)
    hold.open.set()
    async with asyncio.timeout(1):
        assert [each.outcome for each in await again] == [pb.DONE]
    await flush
    await node.kill()


async def test_such_writes_count_as_waiting(bucket: Bucket) -> None:
    hold = Hold(".parquet")
    node = await Node(bucket, "a", 1, gate=hold, config=msgspec.structs.replace(QUIET, waiting_requests_max=2)).start()
    flush = await behind_a_flush(node, hold)
    writes = asyncio.gather(*(node.engine.write([region_write(10, WIDE, R, V2)], 5_000) for _ in range(3)))
    await asyncio.sleep(1)
    hold.open.set()
    assert [each.outcome for [each] in await writes] == [pb.DONE, pb.DONE, pb.OVERLOADED]
    await flush
    await node.kill()


async def test_all_that_wait_are_answered_when_their_incarnation_ends(bucket: Bucket) -> None:
    """They wait for a manifest, for a schema that has not come, and for an order that has not come."""
    hold = Hold(".parquet")
    node = await Node(bucket, "a", 1, gate=hold).start()
    flush = await behind_a_flush(node, hold)
    newer = region_write(10, WIDE, R + 1, V2)
    newer.schema_version += 1
    waiting = [region_write(10, WIDE, R, V2), newer, region_write(10, ROWS, R + 2)]
    writes = asyncio.gather(*(node.engine.write([write], 60_000) for write in waiting))
    await asyncio.sleep(1)
    await node.engine.abandon()
    async with asyncio.timeout(1):
        assert [each.outcome for [each] in await writes] == [pb.NOT_OWNER] * 3
    await asyncio.gather(flush, return_exceptions=True)
    await node.kill()


async def test_a_manifest_that_fails_for_an_unforeseen_reason_is_told_of(bucket: Bucket) -> None:
    breaks = False

    async def gate(operation: str, key: str, _when: str) -> None:
        if breaks and operation == "create" and "/manifest/" in key:
            raise RuntimeError("a defect of the store's library")

    node = await Node(bucket, "a", 1, gate=gate).start()
    await node.open(10)
    breaks = True
    node.tell(schema=V2)
    with capture_logs() as logs:
        [outcome] = await node.engine.write([region_write(10, WIDE, R, V2)], 1_000)
    assert outcome.outcome == pb.UNKNOWN_SCHEMA
    assert "schema_not_widened" in [line["event"] for line in logs]
    await node.kill()
