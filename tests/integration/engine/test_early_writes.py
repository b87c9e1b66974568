"""Where a replay takes long, a region takes writes while what its former owners wrote is still being read."""

import asyncio

import pytest

from datanode_agent.engine.opening import LONG_REPLAY_MS
from groundwork.core.ids import Lane
from groundwork.core.orders import OrderKind
from groundwork.core.reports import RegionFailed
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import V2, Node, order
from tests.sim.objects import Bucket

OLD = [(f"h{n}", 1, 1.0) for n in range(10)]  # a seal looks at the last eight objects of a lane
NEW = ("new", 1, 2.0)


class SlowLog:
    """Holds reads of a lane's first row until it is opened. A seal goes through."""

    def __init__(self, lane: Lane) -> None:
        self.first = f"lanes/{lane}/{1:020d}"
        self.open = asyncio.Event()

    async def __call__(self, operation: str, key: str, when: str) -> None:
        """Hold what was asked for."""
        if operation == "get" and key == self.first and when == "before":
            await self.open.wait()


async def replaying(bucket: Bucket) -> tuple[Node, SlowLog]:
    """`b` has claimed the region of `a`, and cannot read yet what that wrote."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    for row in OLD:
        await a.put(10, [row])
    await a.kill()
    log = SlowLog(a.lane)
    b = await Node(bucket, "b", 2, gate=log).start()
    b.tell(order(OrderKind.OPEN, 20, over=[a.lane]))
    await b.until(lambda: b.state() == "replaying")
    return b, log


async def test_p1_a_write_waits_for_no_replay_and_wins_over_what_is_replayed(bucket: Bucket) -> None:
    """P1: it is acknowledged at once. Reads and flushes wait until the region is whole, and miss nothing then."""
    b, log = await replaying(bucket)
    await b.put(20, [("h2", 1, 2.0), ("new", 1, 2.0)])
    reading = asyncio.create_task(b.rows(20))
    [refused] = await b.engine.flush([b.info().region_id])
    assert refused.outcome == pb.NOT_OWNER, "a flush would cover rows that are not here yet"
    await asyncio.sleep(1)
    assert not reading.done()
    log.open.set()
    whole = sorted([row for row in OLD if row[0] != "h2"] + [("h2", 1, 2.0), ("new", 1, 2.0)])
    assert await reading == whole
    await b.engine.flush([])
    assert await b.rows(20) == whole
    await b.kill()
    c = await Node(bucket, "c", 3).start()
    await c.open(30, over=[b.lane])
    assert await c.rows(30) == whole
    await c.kill()


async def test_p1_the_next_owner_has_what_was_written_during_a_replay_that_never_ended(bucket: Bucket) -> None:
    """P1: the new owner dies in turn before it has read anything."""
    b, _ = await replaying(bucket)
    await b.put(20, [NEW])
    await b.kill()
    c = await Node(bucket, "c", 3).start()
    await c.open(30, over=[Lane("a", 1, 0), b.lane])
    assert await c.rows(30) == [*OLD, NEW]
    await c.kill()


@pytest.mark.parametrize("turns", range(3))
async def test_p2_a_newer_order_takes_no_write_before_its_own_claim(bucket: Bucket, turns: int) -> None:
    """P2: also where it comes in the very moment in which the replay under the older order has taken long."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    for row in OLD:
        await a.put(10, [row])
    await a.kill()
    log, claimed, steps = SlowLog(a.lane), asyncio.Event(), list[str]()

    async def only_one_claim(operation: str, key: str, when: str) -> None:
        await log(operation, key, when)
        if "/manifest/" in key and claimed.is_set():
            await log.open.wait()
        elif "/manifest/" in key and when == "after":
            steps.append(operation)
            if steps[-2:] == ["create", "list"]:
                claimed.set()

    b = await Node(bucket, "b", 2, gate=only_one_claim).start()
    b.tell(order(OrderKind.OPEN, 20, over=[a.lane]))
    await claimed.wait()
    await asyncio.sleep(LONG_REPLAY_MS / 1000)
    for _ in range(turns):
        await asyncio.sleep(0)
    b.tell(order(OrderKind.OPEN, 30, over=[a.lane]))
    await asyncio.sleep(1)
    assert b.state() == "opening"
    log.open.set()
    await b.put(30, [NEW])
    assert await b.rows(30) == [*OLD, NEW]
    await b.kill()


async def test_a_column_that_is_new_can_be_written_during_a_replay(bucket: Bucket) -> None:
    """The manifest gets it before the row is appended, and the replay goes on."""
    b, log = await replaying(bucket)
    b.tell(schema=V2)
    await b.put(20, [(*NEW, "a note", "r1")], schema=V2)
    log.open.set()
    await b.until(lambda: b.state() == "serving")
    assert len(await b.rows(20)) == len(OLD) + 1
    await b.kill()


@pytest.mark.parametrize("written", [False, True])
async def test_p1_an_opening_is_tried_again_under_its_epoch_only_if_nothing_was_written(
    bucket: Bucket, written: bool
) -> None:
    """P1: the replay fails behind an acknowledged write. Its claim would be gone on with as if its stay were empty."""
    b, log = await replaying(bucket)
    if written:
        await b.put(20, [NEW])
    kept = bucket.objects.pop(log.first)
    marker = f"{log.first.rpartition('/')[0]}/trim/{2:020d}"
    bucket.put(marker, b"")
    log.open.set()
    await b.until(lambda: b.state() == "failed")
    assert b.last(RegionFailed).kind == "trimmed"
    bucket.objects[log.first] = kept
    del bucket.objects[marker]
    b.tell(order(OrderKind.OPEN, 20, over=[Lane("a", 1, 0), Lane("c", 3, 0)]))
    await b.until(lambda: b.state() in {"serving", "failed"})
    if written:
        assert b.last(RegionFailed).kind == "closed"
        await b.open(21, over=[Lane("a", 1, 0)])  # as metasrv answers that
    epoch = 21 if written else 20
    assert await b.rows(epoch) == [*OLD, *([NEW] if written else [])]
    await b.kill()
