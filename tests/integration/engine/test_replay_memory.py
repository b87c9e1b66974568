"""Regions whose unflushed rows do not fit into the memory budget open some at a time, with flushes in between."""

import asyncio
import tracemalloc

import pytest
from msgspec.structs import replace

from datanode_agent.engine.replaying import ROOM_WAIT_MS
from groundwork.core.errors import StoreUnavailable
from groundwork.core.orders import OrderKind
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, Node, R, order
from tests.integration.engine.test_memory import TEXTS
from tests.sim.objects import Bucket

REGIONS = range(R, R + 24)
ROWS, ROW_BYTES, BUDGET = 10, 10_000, 600_000  # four times the budget in all
SMALL = replace(QUIET, memory_budget_bytes=BUDGET, tick_ms=200)


async def dead_owner(bucket: Bucket, row_bytes: int = ROW_BYTES) -> Node:
    """It has flushed nothing. Each object of its two lanes has rows of several regions."""
    a = await Node(bucket, "a", 1).start(lanes=2)
    for region in REGIONS:
        await a.open(10, region, schema=TEXTS, lane_index=region % 2)
    for n in range(ROWS):
        await asyncio.gather(*(a.put(10, [(str(r), n, "x" * row_bytes)], r, schema=TEXTS) for r in REGIONS))
    await a.kill()
    return a


def take_over(node: Node, epoch: int, *dead: Node) -> None:
    over = [replace(one.lane, index=index) for one in dead for index in range(2)]
    node.tell(*(order(OrderKind.OPEN, epoch, region, over=over) for region in REGIONS), schema=TEXTS)


def serving(node: Node) -> int:
    return sum(region.state == "serving" for region in node.engine.regions())


async def most_until_all_serve(node: Node) -> int:
    """The most bytes that its memory budget has counted."""
    seen = [0]

    def all_serve() -> bool:
        seen.append(node.memory_bytes)
        return serving(node) == len(REGIONS)

    await node.until(all_serve, ms=20 * ROOM_WAIT_MS)
    return max(seen)


async def assert_all_rows(node: Node, epoch: int) -> None:
    for region in REGIONS:
        assert [row[:2] for row in await node.rows(epoch, region)] == [(str(region), n) for n in range(ROWS)]


async def test_p1_a_replay_of_four_budgets_stays_near_the_budget_and_loses_nothing(bucket: Bucket) -> None:
    """All was held at once. Under a limit of memory the datanode was killed, and again at each start."""
    a = await dead_owner(bucket)
    b = await Node(bucket, "b", 2, SMALL).start()
    take_over(b, 20, a)
    assert await most_until_all_serve(b) < 1.5 * BUDGET
    await assert_all_rows(b, 20)
    await b.kill()


@pytest.mark.slow
async def test_p1_a_datanode_that_dies_between_two_passes_leaves_all_rows_to_the_next(bucket: Bucket) -> None:
    """The regions that were put off have claimed, and have taken writes: they have rows in the lanes of both."""
    a = await dead_owner(bucket)
    b = await Node(bucket, "b", 2, SMALL).start(lanes=2)
    take_over(b, 20, a)
    await b.until(lambda: any(b.state(r) == "replaying" for r in REGIONS) and b.memory_bytes < BUDGET - ROW_BYTES)
    late = next(r for r in REGIONS if b.state(r) == "replaying")
    await b.put(20, [(str(late), 0, "newer")], late, schema=TEXTS)
    assert 0 < serving(b) < len(REGIONS)
    await b.kill()
    c = await Node(bucket, "c", 3, SMALL).start()
    take_over(c, 30, a, b)
    assert await most_until_all_serve(c) < 1.5 * BUDGET
    await assert_all_rows(c, 30)
    assert (await c.rows(30, late))[0][2] == "newer"
    await c.kill()


async def test_writes_to_regions_that_wait_for_their_rows_leave_room_for_the_regions_that_serve(bucket: Bucket) -> None:
    """They cannot be flushed. They took the whole budget, and all other writes were refused until the last pass."""

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "get" and key.startswith("lanes/a"):
            await asyncio.sleep(1)

    a = await dead_owner(bucket)
    b = await Node(bucket, "b", 2, SMALL, gate).start()
    own = REGIONS.stop
    await b.open(20, own, schema=TEXTS)
    take_over(b, 20, a)
    await b.until(lambda: all(b.state(r) == "replaying" for r in REGIONS))
    outcomes = [await b.write(20, [(str(r), 0, "x" * 3 * ROW_BYTES)], r, schema=TEXTS) for r in REGIONS]
    assert (outcomes[0].outcome, outcomes[-1].outcome) == (pb.DONE, pb.OVERLOADED)
    assert serving(b) == 1
    await b.put(20, [("own", 0, "x" * 3 * ROW_BYTES)], own, schema=TEXTS)
    b.store.gate = None
    await b.until(lambda: serving(b) == len(REGIONS) + 1)
    await assert_all_rows(b, 20)
    assert b.engine._context.memory.early_bytes == 0
    await b.kill()


@pytest.mark.parametrize("budget", [BUDGET, ROW_BYTES])
async def test_all_regions_open_in_the_end_where_nothing_can_be_flushed(bucket: Bucket, budget: int) -> None:
    """Also where each of them alone is larger than the budget."""

    async def gate(operation: str, key: str, when: str) -> None:
        if operation == "create" and "/sst/" in key:
            raise StoreUnavailable("it takes no files")

    a = await dead_owner(bucket)
    b = await Node(bucket, "b", 2, replace(SMALL, memory_budget_bytes=budget), gate).start()
    take_over(b, 20, a)
    await b.until(lambda: serving(b) > 0)
    await asyncio.sleep(5 * ROOM_WAIT_MS / 1000)
    await assert_all_rows(b, 20)
    await b.kill()


async def test_p3_what_fits_into_the_budget_waits_for_no_flush(bucket: Bucket) -> None:
    a = await dead_owner(bucket)
    b = await Node(bucket, "b", 2, replace(QUIET, memory_budget_bytes=5 * BUDGET)).start()
    take_over(b, 20, a)
    await b.until(lambda: serving(b) == len(REGIONS), ms=1_000)
    await b.kill()


async def test_the_rows_of_regions_that_were_put_off_are_not_kept_by_the_others(bucket: Bucket) -> None:
    """They came in the same objects, and an entry that is no copy keeps its whole object. Only copies are traced."""
    a = await dead_owner(bucket, 10 * ROW_BYTES)
    b = await Node(bucket, "b", 2, replace(QUIET, memory_budget_bytes=10 * BUDGET)).start()
    tracemalloc.start()
    try:
        take_over(b, 20, a)
        await asyncio.sleep(ROOM_WAIT_MS / 2_000)
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert b.memory_bytes < held < 1.5 * 10 * BUDGET
    await b.kill()
