"""A warm standby lives long: its regions move, their owners flush, and for hours nobody writes at all."""

import asyncio
import cProfile
import pstats

import pytest
from msgspec.structs import replace

from datanode_agent.engine.handover import LOOK_AGAIN_MS
from groundwork.core.heartbeat import Expected
from groundwork.core.ids import Lane, region_id
from groundwork.core.orders import OrderKind
from groundwork.core.reports import Prepared, Serving
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, TABLE, Node, R, order, region_write
from tests.integration.engine.test_read_ahead import COUNT, REGIONS, Asked, loaded
from tests.sim.objects import Bucket

BEAT_MS = 500
OTHER = region_id(TABLE, COUNT)
MANY_ROWS = [("h1", n, 1.0) for n in range(5_000)]  # they take as much as several of REGIONS


async def told(standby: Node, ms: float, *lanes: Lane) -> None:
    """For so long each grant of its lease says that the region is to be expected from there."""
    for _ in range(int(ms / BEAT_MS)):
        standby.engine.read_ahead([Expected(lane, (R,)) for lane in lanes])
        await asyncio.sleep(BEAT_MS / 1000)


async def test_a_standby_follows_its_region_to_another_lane(bucket: Bucket) -> None:
    """The owner started again. Its standby went on reading the lane that was over, and kept those rows for ever."""
    a = await Node(bucket, "a", 1).start()
    asked = Asked()
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await told(b, 1_000, a.lane)
    await a.kill()
    again = await Node(bucket, "a", 3).start()
    await again.open(20, over=[a.lane])
    await again.put(20, [("h1", 2, 2.0)])
    await told(b, 1_000, again.lane)
    assert 2 * b.memory_bytes == again.memory_bytes, "it has the row of the new lane, and no other"
    asked.keys.clear()
    await told(b, 5_000, a.lane, again.lane)  # the leader plans for one datanode after the other
    assert not asked.about(f"lanes/{a.lane}/") and not asked.about("/manifest/")
    await again.kill()
    await b.open(30, over=[again.lane])
    assert b.last(Serving).replayed_entries == 2
    assert await b.rows(30) == [("h1", 1, 1.0), ("h1", 2, 2.0)]
    await b.kill()


@pytest.mark.parametrize("flushed", [False, True])
async def test_a_standby_leaves_the_lane_of_a_former_owner_to_the_failover(bucket: Bucket, flushed: bool) -> None:
    """After each failover it read that lane once for each region, and kept every copy outside its budget."""
    a = await Node(bucket, "a", 1).start()
    asked = Asked()
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    c = await Node(bucket, "c", 3).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.kill()
    await c.open(20, over=[a.lane])
    await told(b, 1_000, c.lane)
    assert not asked.about(f"lanes/{a.lane}/")
    if flushed:
        await c.engine.flush([])
        await told(b, LOOK_AGAIN_MS, c.lane)
    await c.kill()
    asked.keys.clear()
    await b.open(30, over=[c.lane])
    assert ("get" in asked.about("/manifest/")) is not flushed, "it knows the manifest behind the flush"
    assert await b.rows(30) == [("h1", 1, 1.0)]
    await b.kill()


async def test_a_standby_holds_what_it_counts_and_shows(bucket: Bucket) -> None:
    """A view of its region's rows kept the whole object of the lane in memory, with the rows of all other regions."""
    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2).start()
    await a.open(10)
    await a.put(10, MANY_ROWS)
    await told(b, 1_000, a.lane)
    [warm] = b.engine._orders._warm.of(R).values()
    assert [type(row.payload) for row in warm.rows] == [bytes]
    b.engine.refresh_gauges()
    [shown] = b.engine._context.metrics.read_ahead.collect()
    assert shown.samples[0].value == b.memory_bytes > 0
    await a.kill()
    await b.kill()


async def test_a_region_that_moves_keeps_no_whole_objects_of_a_former_lane(bucket: Bucket) -> None:
    """As in a rolling restart, where it moves again before its flush."""
    a, b, c = [await Node(bucket, name, number).start() for number, name in enumerate("abc", 1)]
    await a.open(10)
    await a.put(10, MANY_ROWS)
    await a.kill()
    await c.open(20, over=[a.lane])
    b.tell(order(OrderKind.PREPARE, 20, attempt=21, from_lane=c.lane))
    await b.until(lambda: bool(b.reports))
    assert [type(row.payload) for warm in b.engine._orders._warm.of(R).values() for row in warm.rows] == [bytes]
    await c.kill()
    await b.kill()


async def test_a_standby_is_no_further_behind_than_the_page_says(bucket: Bucket) -> None:
    """docs/failover.md: 0.1 s, and after a pause longer by as much, up to 2 s. A look at the log takes no time here."""
    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2).start()
    await a.open(10)
    await told(b, BEAT_MS, a.lane)
    [warm] = b.engine._orders._warm.of(R).values()
    # Some pauses end just after a look, which is the worst. Those of 0 show that a standby keeps up again at once.
    for written, pause_ms in enumerate((2_000, 0, 0, 110, 310, 710, 1_510, 3_110, 0, 0, 13_110, 0), 1):
        b.engine.read_ahead([Expected(a.lane, (R,))])
        await b.clock.sleep(pause_ms)
        await a.put(10, [("h1", written, 1.0)])
        due_ms = b.clock.now_ms() + min(100 + pause_ms, 2_000)
        while len(warm.rows) < written:
            assert b.clock.now_ms() <= due_ms, f"after a pause of {pause_ms} ms"
            await b.clock.sleep(5)
    await a.kill()
    await b.kill()


async def full_standby(bucket: Bucket) -> tuple[Node, Node]:
    """An owner at rest, and its standby, whose memory is nearly full of its rows."""
    a = await loaded(bucket)
    b = await Node(bucket, "b", 2, replace(QUIET, memory_budget_bytes=a.memory_bytes + 1_000)).start()
    b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
    await b.until(lambda: b.memory_bytes == a.memory_bytes)
    return a, b


async def test_a_standby_gives_way_to_a_write_at_once(bucket: Bucket) -> None:
    """It gave up one region with each look at the lane, and so refused a write for seconds. No row is lost by it."""
    a, b = await full_standby(bucket)
    await b.open(10, OTHER)
    assert (await b.write(10, MANY_ROWS, OTHER)).outcome == pb.OVERLOADED
    await b.put(10, MANY_ROWS, OTHER)
    assert b.memory_bytes > a.memory_bytes / 2, "most regions stay warm"
    await a.kill()
    b.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await b.until(lambda: b.engine.serving() == COUNT + 1)
    assert [len(await b.rows(20, region)) for region in REGIONS] == [40] * COUNT
    await b.kill()


@pytest.mark.parametrize("whose", ["of its owner", "of a former owner"])
async def test_a_standby_gives_way_to_a_planned_move(bucket: Bucket, whose: str) -> None:
    """The move failed for want of memory, though the target held nothing but rows that it may never need."""
    a, b = await full_standby(bucket)
    c = await Node(bucket, "c", 3).start()
    await c.open(9, OTHER)
    await c.put(9, MANY_ROWS, OTHER)
    epoch = 9
    if whose == "of a former owner":
        await c.kill()
        over, c, epoch = c.lane, await Node(bucket, "c", 4).start(), 10
        await c.open(epoch, OTHER, over=[over])
    b.tell(order(OrderKind.PREPARE, epoch, OTHER, attempt=11, from_lane=c.lane))
    await b.until(lambda: bool(b.reports))
    assert isinstance(b.reports[0], Prepared), b.reports
    for node in (a, b, c):
        await node.kill()


@pytest.mark.slow
async def test_a_standby_that_was_full_once_has_room_again(bucket: Bucket) -> None:
    """Each region that it gave up put off the others' look at what was flushed. So it stayed full of such rows."""
    regions = [region_id(TABLE, number) for number in range(12)]
    a = await Node(bucket, "a", 1).start()
    a.tell(*(order(OrderKind.OPEN, 10, region) for region in regions), regions=len(regions))
    await a.until(lambda: a.engine.serving() == len(regions))
    writes = [region_write(10, MANY_ROWS[:100], region) for region in regions]
    await a.engine.write(writes, 5_000)
    budget = 12 * a.memory_bytes  # for the writes of a minute
    b = await Node(bucket, "b", 2, replace(QUIET, memory_budget_bytes=budget)).start()
    held = []
    for second in range(300):
        b.engine.read_ahead([Expected(a.lane, tuple(regions))])
        if second % 5 == 0 or (65 <= second < 90 and second % 5 < 3):
            await a.engine.write(writes, 5_000)
        if second % 10 == 0:
            await a.engine.flush([])
        await asyncio.sleep(1)
        held.append(b.memory_bytes / budget)
    assert max(held[:120]) > 0.9
    assert max(held[-100:]) < 0.75
    await a.kill()
    await b.kill()


async def test_a_standby_that_had_no_room_forgets_its_manifests_and_gives_up_in_one_go(bucket: Bucket) -> None:
    """A replay took its memory. Then it looked for the largest region anew for each one that it gave up."""
    a, c, asked = await loaded(bucket), await Node(bucket, "c", 3).start(), Asked()
    c.tell(order(OrderKind.OPEN, 10, OTHER))
    await c.until(lambda: c.engine.serving() == 1)
    await c.put(10, MANY_ROWS, OTHER)
    await c.kill()
    b = await Node(bucket, "b", 2, replace(QUIET, memory_budget_bytes=10_000), asked.note).start()
    b.tell(order(OrderKind.OPEN, 20, OTHER, over=[c.lane]))
    await b.until(lambda: b.engine.serving() == 1)
    with cProfile.Profile() as profile:
        b.engine.read_ahead([Expected(a.lane, tuple(REGIONS))])
        await asyncio.sleep(1)
    assert int(pstats.Stats(profile).get_stats_profile().func_profiles["held_by"].ncalls) <= 3 * COUNT
    await a.kill()
    asked.keys.clear()
    b.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await b.until(lambda: b.engine.serving() == 1 + COUNT)
    assert asked.about("/manifest/").count("get") == COUNT, "nobody saw whether their owner flushed"
    await b.kill()
