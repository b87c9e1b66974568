"""A log outside the object store may forget what it acknowledged. An owner that lives still has those rows."""

from datanode_agent.engine.orders import LAST_FLUSH_MS
from groundwork.lanes.objects import ObjectsLog
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core import commands as c
from tests.integration.engine.cluster import Node
from tests.integration.engine.test_accept_loss import World
from tests.integration.engine.test_lost_files import R, with_files
from tests.integration.engine.test_lost_log import FLUSHED, accept, key, taken_over
from tests.sim.clock import SimClock
from tests.sim.objects import Bucket, Faults, SimObjectStore
from tests.sim.workers import InlineWorkers


class LogElsewhere(ObjectsLog):
    """Lanes in a store of their own, as they are in Kafka."""

    in_store = False


async def written(bucket: Bucket, brokers: Bucket) -> tuple[World, Node]:
    """Its owner lives, and has not flushed the rows of the times 4 to 7. Its next append will end its lane."""
    world, a, _ = await with_files(
        bucket, logs=lambda: LogElsewhere(SimObjectStore(brokers, Faults()), SimClock(), InlineWorkers())
    )
    for n in range(4, 8):
        await a.put(a.info(R).epoch, [("h1", n, 1.0)], R)
    brokers.put(key(a.lane, 8), b"not what the writer expects")
    return world, a


async def end_lane(a: Node) -> None:
    """By a write, which is not acknowledged."""
    assert (await a.write(a.info(R).epoch, [("h1", 8, 1.0)], R)).outcome == pb.UNKNOWN_OUTCOME


async def test_p1_rows_that_the_log_forgot_are_flushed_and_an_operator_is_told(bucket: Bucket) -> None:
    """P1: the next owner found a shorter lane, and served without them."""
    world, a = await written(bucket, brokers := Bucket())
    await end_lane(a)
    await a.until(lambda: a.engine.out_of_lanes)
    await world.nodes.pop("a").kill()
    await SimObjectStore(brokers, Faults()).delete([key(a.lane, n) for n in (6, 7, 8)])
    b = await taken_over(world, a)
    assert await accept(world, b, "has gone back") == [*FLUSHED, 4, 5, 6, 7]
    await b.kill()


async def test_a_region_of_which_the_log_forgot_nothing_opens_by_itself(bucket: Bucket) -> None:
    """Its last flush covers the lane only up to its own last entry."""
    world, a = await written(bucket, brokers := Bucket())
    await SimObjectStore(brokers, Faults()).delete([key(a.lane, 8)])
    await a.engine._context.lanes[0].canary(print)
    brokers.put(key(a.lane, 9), b"not what the writer expects")
    await end_lane(a)
    await a.until(lambda: a.engine.out_of_lanes)
    await world.nodes.pop("a").kill()
    await SimObjectStore(brokers, Faults()).delete([key(a.lane, n) for n in (8, 9)])
    b = await world.start("b")
    world.propose(c.Failover(ended=(c.Ended("a", a.token, "operator"),), moves=(c.Move(a.lane, b.lane),)))
    await b.until(lambda: b.state(R) == "serving")
    assert [row[1] for row in await b.rows(b.info(R).epoch, R)] == [*FLUSHED, 4, 5, 6, 7]
    await b.kill()


async def test_a_store_that_hangs_keeps_the_regions_of_an_ended_lane_only_so_long(bucket: Bucket) -> None:
    """Until then the datanode does not register again: that would end the flush."""
    _, a = await written(bucket, Bucket())
    a.faults.hang = True
    await end_lane(a)
    await a.clock.sleep(LAST_FLUSH_MS - 100)
    assert a.state(R) == "serving" and not a.engine.out_of_lanes
    await a.clock.sleep(200)
    assert a.state(R) == "failed" and a.engine.out_of_lanes
    a.faults.heal()
    await a.kill()


async def test_a_last_flush_that_is_given_up_leaves_no_traceback(bucket: Bucket) -> None:
    """A datanode wakes from a pause, finds its lane sealed, and then hears that it was superseded."""
    _, a = await written(bucket, Bucket())
    a.faults.hang = True
    await end_lane(a)
    await a.clock.sleep(100)
    assert a.state(R) == "serving"
    await a.engine.abandon()
    assert a.state(R) == "closed"
    a.faults.heal()
    await a.kill()
