"""One request has writes for several regions that are still opening, and there is one answer for all of them."""

import asyncio

import pytest

from datanode_agent.engine.writing import LATE_MS
from groundwork.core.manifest import manifest_folder
from groundwork.core.orders import OrderKind
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import Node, R, order, region_write
from tests.integration.engine.gates import Hold
from tests.sim.objects import Bucket

ROWS = [("h", 1, 1.0)]


async def writing(bucket: Bucket, hold: Hold, regions: int = 2) -> "tuple[Node, asyncio.Task[list[pb.RegionOutcome]]]":
    """A datanode with orders to open two regions, and a request that writes to `regions` regions."""
    node = await Node(bucket, "a", 1, gate=hold).start()
    node.tell(order(OrderKind.OPEN, 10, R), order(OrderKind.OPEN, 10, R + 1), regions=3)
    writes = [region_write(10, ROWS, R + number) for number in range(regions)]
    return node, asyncio.create_task(node.engine.write(writes, 5_000))


async def test_p3_a_region_that_does_not_open_holds_the_others_back_for_a_moment_only(bucket: Bucket) -> None:
    """P3: the claim of one hangs, and the order of another has not come. What is refused is not written later."""
    hold = Hold(manifest_folder(R + 1))
    node, request = await writing(bucket, hold, regions=3)
    async with asyncio.timeout(2 * LATE_MS / 1000):
        assert [each.outcome for each in await request] == [pb.DONE, pb.OPENING, pb.NOT_OWNER]
    hold.open.set()
    await asyncio.sleep(1)
    assert (await node.rows(10, R), await node.rows(10, R + 1)) == (ROWS, [])
    await node.kill()


@pytest.mark.parametrize(("held", "for_ms"), [("/manifest/", 10 * LATE_MS), (manifest_folder(R + 1), LATE_MS / 2)])
async def test_regions_that_open_at_about_the_same_time_need_no_second_request(
    bucket: Bucket, held: str, for_ms: float
) -> None:
    hold = Hold(held)
    node, request = await writing(bucket, hold)
    await asyncio.sleep(for_ms / 1000)
    hold.open.set()
    assert [each.outcome for each in await request] == [pb.DONE, pb.DONE]
    await node.kill()


async def test_p1_a_request_that_is_cancelled_while_it_waits_writes_nothing(bucket: Bucket) -> None:
    """P1: it would undo what its sender has written since."""
    hold = Hold("/manifest/")
    node, request = await writing(bucket, hold)
    await asyncio.sleep(1)
    request.cancel()
    await asyncio.wait([request])
    hold.open.set()
    await asyncio.sleep(1)
    assert (await node.rows(10, R), await node.rows(10, R + 1)) == ([], [])
    await node.kill()


async def test_p1_a_write_whose_own_deadline_has_passed_is_not_written(bucket: Bucket) -> None:
    """P1: it would undo its client's correction. The request goes on, because another client has more time."""
    hold = Hold("/manifest/")
    node = await Node(bucket, "a", 1, gate=hold).start()
    node.tell(order(OrderKind.OPEN, 10, R), order(OrderKind.OPEN, 10, R + 1), regions=2)
    hasty, patient = region_write(10, ROWS, R), region_write(10, ROWS, R + 1)
    hasty.within_ms, patient.within_ms = 900, 1_500
    request = asyncio.create_task(node.engine.write([hasty, patient], 5_000))
    await asyncio.sleep(1)
    hold.open.set()
    assert [each.outcome for each in await request] == [pb.UNKNOWN_OUTCOME, pb.DONE]
    assert (await node.rows(10, R), await node.rows(10, R + 1)) == ([], ROWS)
    await node.kill()


async def test_a_schema_that_has_not_come_holds_the_others_back_for_a_moment_only(bucket: Bucket) -> None:
    node = await Node(bucket, "a", 1).start()
    await node.open(10)
    known, newer = region_write(10, ROWS), region_write(10, ROWS)
    newer.schema_version += 1
    async with asyncio.timeout(2 * LATE_MS / 1000):
        assert [each.outcome for each in await node.engine.write([known, newer], 5_000)] == [pb.DONE, pb.UNKNOWN_SCHEMA]
    await node.kill()
