"""Claims, epochs and names in the wrong order: what an owner must not take for its own, and what counts for nothing."""

import asyncio

import msgspec

from datanode_agent.engine.cleaning import clean
from groundwork.core.manifest import manifest_key
from groundwork.core.orders import OrderKind
from groundwork.core.reports import RegionFailed, Serving, Stopped
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET, Node, R, order
from tests.integration.engine.gates import Hold
from tests.sim.objects import Bucket

CLEANING = msgspec.structs.replace(QUIET, manifests_kept=2)


async def test_p2_a_late_first_claim_under_a_freed_name_does_not_count(bucket: Bucket) -> None:
    """P2: B's first manifest is put when A's versions have been cleaned up: it is void."""
    gate = Hold(manifest_key(R, 1))
    b = await Node(bucket, "b", 2, gate=gate).start()
    b.tell(order(OrderKind.OPEN, 11))
    await gate.reached.wait()
    a = await Node(bucket, "a", 1, CLEANING).start()
    await a.open(12)
    for n in range(6):
        await a.put(12, [("h1", 1, float(n))])
        await a.engine.flush([])
        await clean(a.engine._regions[R])
    assert manifest_key(R, 1) not in bucket.objects, "the name that B's claim will take is free"
    gate.open.set()
    await b.until(lambda: b.state() != "opening")
    assert b.state() == "failed" and b.last(RegionFailed).kind == "newer_epoch"
    assert (await b.write(11, [("h1", 1, 99.0)])).outcome != pb.DONE
    assert await a.rows(12) == [("h1", 1, 5.0)]
    await a.kill()
    await b.kill()


async def test_p1_a_region_that_served_is_not_opened_again_under_the_same_epoch(bucket: Bucket) -> None:
    """P1: a region fails with rows only in its lane; the same epoch again must not stand on the claim it had, empty."""
    c = await Node(bucket, "c", 3).start()
    await c.open(9)
    a = await Node(bucket, "a", 1).start()
    c.tell(order(OrderKind.STOP, 9, attempt=1))
    await c.until(lambda: c.state() == "stopped")
    told = c.last(Stopped)
    await a.open(10, ends=[(c.lane, told.stay_epoch, told.position)])
    await a.put(10, [("h1", 1, 1.0)])
    a.engine._orders.fail(a.engine._regions[R], "internal", "a defect in one of its tasks")
    # The same order, but for the lane of C, which has died since.
    a.tell(order(OrderKind.OPEN, 10, over=[c.lane], ends=[(c.lane, told.stay_epoch, told.position)]))
    await a.until(lambda: a.state() in ("serving", "failed"))
    await asyncio.sleep(1)
    if a.state() == "serving":
        assert await a.rows(10) == [("h1", 1, 1.0)]
    await a.open(13)  # what metasrv does about a region that failed
    assert await a.rows(13) == [("h1", 1, 1.0)]
    await a.kill()
    await c.kill()


async def test_a_failed_region_that_is_told_to_resume_asks_for_a_new_epoch(bucket: Bucket) -> None:
    """RESUME goes on in the stay that a region has: one that failed has none, and a claim would make one unknown."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    a.tell(order(OrderKind.STOP, 10, attempt=11))
    await a.until(lambda: a.state() == "stopped")
    a.engine._orders.fail(a.engine._regions[R], "internal", "a defect in one of its tasks")
    a.reports.clear()
    a.tell(order(OrderKind.RESUME, 12))
    await a.until(lambda: any(isinstance(r, RegionFailed | Serving) for r in a.reports))
    assert a.state() == "failed" and a.last(RegionFailed).epoch == 12
    await a.open(13)
    assert await a.rows(13) == [("h1", 1, 1.0)]
    await a.put(13, [("h2", 2, 2.0)])
    await a.kill()


async def test_a_flush_that_lost_against_the_regions_own_next_claim_fails_nobody(bucket: Bucket) -> None:
    """A slow flush of epoch 10 meets the version that the same node claimed at 12: the region of 12 serves on."""
    gate = Hold(manifest_key(R, 2))
    a = await Node(bucket, "a", 1, gate=gate).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    flushing = asyncio.create_task(a.engine.flush([R]))
    await gate.reached.wait()
    gate.part = "held is only what waits already"
    await a.open(12)
    gate.open.set()
    await flushing
    assert a.state() == "serving" and not any(isinstance(r, RegionFailed) for r in a.reports)
    assert await a.rows(12) == [("h1", 1, 1.0)]
    [outcome] = await a.engine.flush([R])
    assert outcome.outcome == pb.DONE
    await a.kill()


async def test_a_region_that_failed_says_so_until_it_is_told_what_to_do(bucket: Bucket) -> None:
    """A Serving report that was held up on its way comes in behind the Failed one: metasrv must hear of it again."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, tick_ms=200)).start()
    await a.open(10)
    a.engine._orders.fail(a.engine._regions[R], "internal", "a defect in one of its tasks")
    a.reports.clear()
    await a.until(lambda: any(isinstance(r, RegionFailed) and r.epoch == 10 for r in a.reports))
    await a.open(11)
    a.reports.clear()
    await asyncio.sleep(30)
    assert not any(isinstance(r, RegionFailed) for r in a.reports)
    await a.kill()


async def test_p2_a_void_version_is_no_predecessor_for_a_second_zombie(bucket: Bucket) -> None:
    """P2: two zombies put versions 1 and 2 late under freed names: the first must not vouch for the second."""
    first, second = Hold(manifest_key(R, 1)), Hold(manifest_key(R, 2))
    z1 = await Node(bucket, "z1", 1, gate=first).start()
    z1.tell(order(OrderKind.OPEN, 10))
    await first.reached.wait()
    a = await Node(bucket, "a", 2, CLEANING).start()
    await a.open(11)
    z2 = await Node(bucket, "z2", 3, gate=second).start()
    z2.tell(order(OrderKind.OPEN, 12, over=[a.lane]))  # seals A's lane, and its claim is on its way
    await second.reached.wait()
    c = await Node(bucket, "c", 4, CLEANING).start()
    await c.open(13, over=[a.lane])
    for n in range(6):
        await c.put(13, [("h1", 1, float(n))])
        await c.engine.flush([])
        await clean(c.engine._regions[R])
    assert not {manifest_key(R, 1), manifest_key(R, 2)} & bucket.objects.keys(), "both names are free"
    first.open.set()
    await z1.until(lambda: z1.state() == "failed")
    assert manifest_key(R, 1) in bucket.objects, "a void version: nobody built on it"
    second.open.set()
    await z2.until(lambda: z2.state() != "opening")
    assert z2.state() == "failed" and z2.last(RegionFailed).kind == "newer_epoch"
    assert await c.rows(13) == [("h1", 1, 5.0)]
    for node in (z1, a, z2, c):
        await node.kill()
