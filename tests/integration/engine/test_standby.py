"""A warm standby lives long: its regions move, their owners flush, and for hours nobody writes at all."""

import asyncio

from datanode_agent.engine.handover import LOOK_AGAIN_MS
from groundwork.core.heartbeat import Expected
from groundwork.core.ids import Lane
from groundwork.core.reports import Serving
from tests.integration.engine.cluster import Node, R
from tests.integration.engine.test_read_ahead import Asked
from tests.sim.objects import Bucket

BEAT_MS = 500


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
    assert b.memory_bytes == again.memory_bytes
    asked.keys.clear()
    await told(b, 5_000, a.lane, again.lane)  # the leader plans for one datanode after the other
    assert not asked.about(f"lanes/{a.lane}/") and not asked.about("/manifest/")
    await again.kill()
    await b.open(30, over=[again.lane])
    assert b.last(Serving).replayed_entries == 2
    assert await b.rows(30) == [("h1", 1, 1.0), ("h1", 2, 2.0)]
    await b.kill()


async def test_a_standby_lets_go_of_what_a_former_owner_wrote(bucket: Bucket) -> None:
    """The new owner has flushed those rows. Where nobody wrote to the region again, the standby kept them for ever."""
    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2).start()
    c = await Node(bucket, "c", 3).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.kill()
    await c.open(20, over=[a.lane])
    await told(b, 1_000, c.lane)
    assert b.memory_bytes > 0
    await c.engine.flush([])
    await told(b, LOOK_AGAIN_MS, c.lane)
    assert b.memory_bytes == 0
    await b.kill()
    await c.kill()
