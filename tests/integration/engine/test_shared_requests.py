"""One request has writes for several regions, which may still be opening, and there is one answer for all of them."""

import asyncio
from collections.abc import Coroutine
from typing import Any

import msgspec
import pytest
from structlog.testing import capture_logs

from datanode_agent.engine.opened_log import REGIONS_MAX
from datanode_agent.engine.writing import LATE_MS, SHARED_BYTES_MAX
from groundwork.core.ids import Lane
from groundwork.core.manifest import manifest_folder
from groundwork.core.orders import OrderKind
from groundwork.lanes.places import LaneLimits
from groundwork.objects.manifests import newest_manifest
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, V2, Node, R, order, region_write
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


async def test_writes_that_wait_for_one_region_keep_their_order(bucket: Bucket) -> None:
    """The later one came by itself, and would else be quicker than one that shares its request."""
    hold = Hold("/manifest/")
    node, request = await writing(bucket, hold)
    await asyncio.sleep(1)
    later = asyncio.create_task(node.put(10, [("h", 1, 2.0)]))
    await asyncio.sleep(1)
    hold.open.set()
    await asyncio.gather(request, later)
    assert await node.rows(10) == [("h", 1, 2.0)]
    await node.kill()


async def test_a_schema_that_has_not_come_holds_the_others_back_for_a_moment_only(bucket: Bucket) -> None:
    node = await Node(bucket, "a", 1).start()
    await node.open(10)
    known, newer = region_write(10, ROWS), region_write(10, ROWS)
    newer.schema_version += 1
    async with asyncio.timeout(2 * LATE_MS / 1000):
        assert [each.outcome for each in await node.engine.write([known, newer], 5_000)] == [pb.DONE, pb.UNKNOWN_SCHEMA]
    await node.kill()


async def test_a_write_waits_for_a_schema_that_is_on_its_way_and_the_manifest_gets_it_first(bucket: Bucket) -> None:
    """P1: else the next owner would find rows in the lane whose columns nobody knows."""
    node = await serving(bucket, 2)
    wide = [("h", 1, 1.0, "note", "rack")]
    request = asyncio.create_task(node.engine.write([region_write(10, ROWS), region_write(10, wide, R + 1, V2)], 5_000))
    await asyncio.sleep(LATE_MS / 2_000)
    node.tell(schema=V2, regions=2)
    assert [each.outcome for each in await request] == [pb.DONE, pb.DONE]
    manifest = await newest_manifest(node.store, R + 1)
    assert manifest is not None
    assert manifest.schema == V2
    await node.kill()


async def serving(bucket: Bucket, regions: int, lanes: int = 1, **options: Any) -> Node:
    """A datanode whose regions are spread over its lanes."""
    node = await Node(bucket, "a", 1, **options).start(lanes)
    node.tell(*(order(OrderKind.OPEN, 10, R + n, lane_index=n % lanes) for n in range(regions)), regions=regions)
    await node.until(lambda: node.engine.serving() == regions)
    return node


async def test_p1_each_write_has_its_own_outcome_and_the_next_owner_finds_it_in_its_lane(bucket: Bucket) -> None:
    """P1: two lanes take the request. A batch that is refused takes nothing from those that share its append."""
    a = await serving(bucket, 6, lanes=2)
    writes = [region_write(10, [("h", n, 1.0)], R + n % 6) for n in range(8)]
    writes[2].rows, writes[3].epoch = 2, 9
    outcomes = await a.engine.write(writes, 5_000)
    assert [each.region_id for each in outcomes] == [write.region_id for write in writes]
    assert [each.outcome for each in outcomes] == [pb.DONE] * 2 + [pb.BAD_REQUEST, pb.STALE_EPOCH] + [pb.DONE] * 4
    assert a.memory_bytes == a.memtable_bytes
    await a.kill()
    b = await Node(bucket, "b", 2).start()
    for n, times in enumerate([(0, 6), (1, 7), (), (), (4,), (5,)]):
        await b.open(11, R + n, over=[Lane("a", 1, n % 2)])
        assert await b.rows(11, R + n) == [("h", time, 1.0) for time in times]
    await b.kill()


@pytest.mark.parametrize(
    ("kind", "turns", "outcome"),
    [(OrderKind.CLOSE, 1, pb.NOT_OWNER), (OrderKind.STOP, 1, pb.STOPPED), (OrderKind.CLOSE, 3, pb.UNKNOWN_OUTCOME)],
)
async def test_p2_a_region_that_is_taken_away_meanwhile_acknowledges_nothing(
    bucket: Bucket, kind: OrderKind, turns: int, outcome: int
) -> None:
    """P2: after one turn of the loop the write was found ready, and after three it is appended. The other goes on."""
    node = await serving(bucket, 2)
    node.faults.latency_ms = (20.0, 20.0)
    request = asyncio.create_task(node.engine.write([region_write(10, ROWS, R + n) for n in range(2)], 5_000))
    for _ in range(turns):
        await asyncio.sleep(0)
    node.tell(order(kind, 10, R, attempt=1), regions=2)
    assert [each.outcome for each in await request] == [outcome, pb.DONE]
    assert node.memory_bytes == node.memtable_bytes
    await node.kill()


async def test_p1_a_request_that_is_cancelled_before_its_append_leaves_writes_nothing(bucket: Bucket) -> None:
    """P1: one write is queued behind a put that hangs, and the other waits for its region. Their memory is free."""
    hold = Hold("lanes/")
    hold.open.set()
    node = await serving(bucket, 1, gate=hold)
    hold.open.clear()
    first = asyncio.create_task(node.put(10, ROWS))
    await hold.reached.wait()
    request = asyncio.create_task(node.engine.write([region_write(10, [("h", 2, 2.0)], R + n) for n in (0, 1)], 5_000))
    await asyncio.sleep(0.1)
    request.cancel()
    await asyncio.wait([request])
    hold.open.set()
    await first
    await asyncio.sleep(1)
    assert await node.rows(10) == ROWS
    assert node.memory_bytes == node.memtable_bytes
    await node.kill()


async def test_few_writes_of_one_request_wait_and_none_beyond_its_deadline(bucket: Bucket) -> None:
    """Those beyond the limit are told to come back. No order ever comes for the others."""
    node = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, waiting_requests_max=2)).start()
    for _ in range(2):
        outcomes = await node.engine.write([region_write(10, ROWS, R + n) for n in range(3)], 5_000)
        assert [each.outcome for each in outcomes] == [pb.NOT_OWNER, pb.NOT_OWNER, pb.OVERLOADED]
    began_ms = node.clock.now_ms()
    outcomes = await node.engine.write([region_write(10, ROWS, R + n) for n in range(2)], 5_000)
    assert [each.outcome for each in outcomes] == [pb.NOT_OWNER] * 2
    assert node.clock.now_ms() - began_ms == pytest.approx(5_000)
    assert node.memory_bytes == 0
    await node.kill()


async def test_the_lane_can_put_a_large_request_in_parts(bucket: Bucket) -> None:
    """Over a thin line it puts little at once, and it cannot cut an append."""
    node = await serving(bucket, 1, limits=LaneLimits(object_bytes=SHARED_BYTES_MAX))
    writes = [region_write(10, [("h" * (SHARED_BYTES_MAX // 5), n, 1.0)]) for n in range(12)]
    assert {each.outcome for each in await node.engine.write(writes, 5_000)} == {pb.DONE}
    assert SHARED_BYTES_MAX / 2 < max(map(len, bucket.objects.values())) < SHARED_BYTES_MAX
    await node.kill()


async def test_hundreds_of_regions_share_their_tasks_and_the_lines_of_the_log(bucket: Bucket) -> None:
    """A task and a timer for each write, and a line for each region, slowed down a large takeover."""
    hold, regions, tasks = Hold("/manifest/"), range(R, R + 250), 0

    def counted(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, Any], **how: Any) -> "asyncio.Task[Any]":
        nonlocal tasks
        tasks += 1
        return asyncio.Task(work, loop=loop, **how)

    node = await Node(bucket, "a", 1, gate=hold).start()
    node.tell(*(order(OrderKind.OPEN, 10, region) for region in regions), regions=len(regions))
    asyncio.get_running_loop().set_task_factory(counted)
    request = asyncio.create_task(node.engine.write([region_write(10, ROWS, region) for region in regions], 5_000))
    await asyncio.sleep(1)
    with capture_logs() as logs:
        hold.open.set()
        assert {each.outcome for each in await request} == {pb.DONE}
    assert tasks < len(regions) / 10
    lines = [line["region_ids"] for line in logs if line["event"] == "regions_serve"]
    assert sorted(region for line in lines for region in line) == list(regions)
    assert len(lines) == -(-len(regions) // REGIONS_MAX)
    await node.kill()
