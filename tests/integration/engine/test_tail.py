"""A tail that cannot go on: whoever waits for it hears why. One that has much to read: others have their turns."""

import asyncio
import itertools

from structlog.testing import capture_logs
from zlib_ng.zlib_ng import crc32

from groundwork.core.orders import OrderKind
from groundwork.core.reports import Prepared, RegionFailed
from groundwork.lanes.format import FORMAT_VERSION, ObjectKind, encode_object
from tests.integration.engine.cluster import Node, R, order, region_write
from tests.integration.engine.test_read_ahead import COUNT, REGIONS, Asked, loaded
from tests.sim.objects import Bucket


async def test_a_target_that_cannot_read_the_owners_lane_says_so_at_once(bucket: Bucket) -> None:
    """The owner runs a newer release: the move is to be cancelled with its reason, not by its deadline without one."""
    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    b.tell(order(OrderKind.PREPARE, 10, attempt=11, from_lane=a.lane))
    await b.until(lambda: any(isinstance(r, Prepared) for r in b.reports))
    newer = bytearray(encode_object(ObjectKind.DATA, a.lane, 2, bytes(16), [b"what a newer release writes"]))
    newer[3] = FORMAT_VERSION + 1
    newer[56:60] = crc32(newer[:56] + newer[64:]).to_bytes(4, "little")
    await a.store.create(f"lanes/{a.lane}/{2:020d}", bytes(newer))
    await b.until(lambda: b.state() == "failed", ms=5_000)
    failed = b.last(RegionFailed)
    assert failed.kind == "damaged" and "run the newer release" in failed.message
    b.tell(order(OrderKind.CLOSE, 10))
    assert b.state(R) == "closed"
    await a.kill()
    await b.kill()


async def test_an_idle_lane_is_looked_at_now_and_then(bucket: Bucket) -> None:
    """A move that waits for its turn asks the object store some ten times a second, not two hundred."""
    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2).start()
    await a.open(10)
    b.tell(order(OrderKind.PREPARE, 10, attempt=11, from_lane=a.lane))
    await b.until(lambda: any(isinstance(r, Prepared) for r in b.reports))
    before = bucket.gets
    await asyncio.sleep(10)
    assert bucket.gets - before < 300
    await a.kill()
    await b.kill()


async def test_a_target_goes_on_serving_while_it_reads_a_long_tail(bucket: Bucket) -> None:
    """Between two turns of another task it takes in some hundred rows, not all that was fetched ahead."""
    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2).start()
    await a.open(10)
    write = region_write(10, [("h1", 1, 1.0)])
    for _ in range(16):  # objects of some 200 entries
        await asyncio.gather(*(a.engine.write([write], 5_000) for _ in range(200)))
    seen = [0]
    b.tell(order(OrderKind.PREPARE, 10, attempt=11, from_lane=a.lane))
    while not b.reports:
        await asyncio.sleep(0)
        seen.append(b.memory_bytes)
    steps = [later - earlier for earlier, later in itertools.pairwise(seen)]
    assert max(steps) < seen[-1] / 3
    await a.kill()
    await b.kill()


async def test_who_follows_a_log_that_is_gone_asks_ever_more_slowly(bucket: Bucket) -> None:
    """No newer manifest comes. It was looked for hundreds of times a second."""
    a = await Node(bucket, "a", 1).start()
    b = await Node(bucket, "b", 2).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.logs.trim(a.lane, 2)
    b.tell(order(OrderKind.PREPARE, 10, attempt=11, from_lane=a.lane))
    await asyncio.sleep(5)
    assert bucket.gets < 50
    await a.engine.flush([R])
    await b.until(lambda: any(isinstance(r, Prepared) for r in b.reports))
    await a.kill()
    await b.kill()


async def test_regions_that_move_together_share_one_pass_of_their_former_lane(bucket: Bucket) -> None:
    """A drain follows a failover at once. Their manifests come one after another, and each region read that lane."""
    a, c = await loaded(bucket), await Node(bucket, "c", 3).start()
    await a.kill()
    c.tell(*(order(OrderKind.OPEN, 20, r, over=[a.lane]) for r in REGIONS))
    await c.until(lambda: c.engine.serving() == COUNT)
    b = await Node(bucket, "b", 2, gate=Asked().note).start()
    with capture_logs() as logs:
        b.tell(*(order(OrderKind.PREPARE, 20, r, attempt=21, from_lane=c.lane) for r in REGIONS))
        await b.until(lambda: sum(isinstance(r, Prepared) for r in b.reports) == COUNT)
        await c.kill()
        b.tell(*(order(OrderKind.OPEN, 30, r, over=[c.lane]) for r in REGIONS))
        await b.until(lambda: b.engine.serving() == COUNT)
    assert sum(line["event"] == "lane_read" and line["lane"] == str(a.lane) for line in logs) == 1
    assert [len(await b.rows(30, r)) for r in REGIONS] == [40] * COUNT
    await b.kill()


async def test_a_move_whose_former_lane_is_gone_keeps_what_it_read_of_the_present_one(bucket: Bucket) -> None:
    """It asks for a newer manifest again and again, and is not prepared until a flush brings one."""
    a, c, asked = await Node(bucket, "a", 1).start(), await Node(bucket, "c", 3).start(), Asked()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.kill()
    await c.open(20, over=[a.lane])
    await c.put(20, [("h1", 2, 2.0)])
    await c.logs.trim(a.lane, 2)
    b = await Node(bucket, "b", 2, gate=asked.note).start()
    b.tell(order(OrderKind.PREPARE, 20, attempt=21, from_lane=c.lane))
    await asyncio.sleep(10)
    assert not b.reports
    assert asked.keys.count(("get", f"lanes/{c.lane}/{1:020d}")) == 1
    await c.engine.flush([R])
    await b.until(lambda: any(isinstance(r, Prepared) for r in b.reports))
    await c.kill()
    await b.open(30, over=[c.lane])
    assert await b.rows(30) == [("h1", 1, 1.0), ("h1", 2, 2.0)]
    await b.kill()
