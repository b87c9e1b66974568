"""A part of a region's log is gone: it stays closed until an operator has accepted exactly that loss."""

import pytest

from groundwork.core.errors import Refused
from groundwork.core.ids import Lane
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core import commands as c
from metasrv.core.procedures import undecided
from tests.integration.engine.cluster import Node
from tests.integration.engine.test_accept_loss import Logs, World
from tests.integration.engine.test_lost_files import R, with_files
from tests.sim.objects import Bucket

FLUSHED = [0, 1, 2]


async def written(bucket: Bucket, logs: Logs = None) -> tuple[World, Node]:
    """Its owner has ended. The rows of the times 4 to 7 are only in its lane, each at that position."""
    world, a, _ = await with_files(bucket, logs=logs)
    for n in range(4, 8):
        await a.put(a.info(R).epoch, [("h1", n, 1.0)], R)
    await world.nodes.pop("a").engine.stop(flush=False)
    return world, a


def key(lane: Lane, position: int) -> str:
    """Of an object of the lane."""
    return f"lanes/{lane}/{position:020d}"


async def taken_over(world: World, dead: Node) -> Node:
    """The next owner, which cannot open it."""
    b = await world.start("b")
    world.propose(c.Failover(ended=(c.Ended("a", dead.token, "operator"),), moves=(c.Move(dead.lane, b.lane),)))
    await b.until(lambda: b.state(R) == "failed")
    return b


async def accept(world: World, node: Node, told: str) -> list[int] | None:
    """Accept a plan that says this. The times of the region's rows, if it serves then."""
    state = world.machine.state
    assert undecided(state) == [R]
    plan = c.AcceptLossRequest(R).plan(state, {}, c.Caller("ops"))
    assert plan.command is not None and told in plan.sentence
    epoch = world.propose(plan.command).value
    with pytest.raises(Refused, match="on its way"):
        c.AcceptLossRequest(R).plan(state, {}, c.Caller("ops"))
    await node.until(lambda: node.state(R) == "serving" or state.is_undecided(R))
    return [row[1] for row in await node.rows(epoch, R)] if node.state(R) == "serving" else None


async def test_a_region_whose_lane_was_deleted_goes_on_with_its_files(bucket: Bucket) -> None:
    """Until then its manifest stays as it is: the datanode may be looking in the wrong log store."""
    world, a = await written(bucket)
    await a.store.delete(await a.store.list(f"lanes/{a.lane}/"))
    before = await a.store.list("regions/")
    b = await taken_over(world, a)
    assert await a.store.list("regions/") == before
    assert await accept(world, b, "is gone from one lane") == FLUSHED
    await b.put(b.info(R).epoch, [("h1", 9, 1.0)], R)
    await b.engine.flush([R])
    assert [stay.lane for stay in world.machine.state.regions[R].stays] == [b.lane]
    await b.kill()


async def test_p1_no_more_of_a_log_is_given_up_than_was_accepted(bucket: Bucket) -> None:
    """P1: more is gone since the report, so the operator is asked again. The rows around the gaps are kept."""
    world, a = await written(bucket)
    await a.logs.trim(a.lane, 5)
    b = await taken_over(world, a)
    await a.store.delete([key(a.lane, 6)])
    assert await accept(world, b, "at 1 position,") is None
    assert await accept(world, b, "at 2 positions,") == [*FLUSHED, 5, 7]
    await b.kill()


async def test_p1_what_only_seemed_gone_is_not_given_up(bucket: Bucket) -> None:
    """P1: the log is read again after the acceptance."""
    world, a = await written(bucket)
    bucket.put(marker := f"lanes/{a.lane}/trim/{6:020d}", b"")
    b = await taken_over(world, a)
    await a.store.delete([marker])
    assert await accept(world, b, "at 2 positions,") == [*FLUSHED, 4, 5, 6, 7]
    await b.kill()


async def test_p1_another_attempt_is_no_acceptance(bucket: Bucket) -> None:
    """P1: also where its sentence quotes the failure."""
    world, a = await written(bucket)
    await a.logs.trim(a.lane, 5)
    b, failures = await taken_over(world, a), world.machine.state.failures
    epoch = world.propose(c.Reopen(region_ids=(R,), sentence=f"again after {failures[R].message}")).value
    await b.until(lambda: R not in failures or failures[R].epoch == epoch)
    assert b.state(R) == "failed"
    await b.kill()


async def test_p1_damage_beside_a_gap_is_accepted_by_itself(bucket: Bucket) -> None:
    """P1: the first plan did not tell of it. In the end the region serves."""
    world, a = await written(bucket)
    await a.logs.trim(a.lane, 5)
    body = bytearray(bucket.objects[key(a.lane, 6)])
    body[len(body) // 2] ^= 0xFF
    bucket.objects[key(a.lane, 6)] = bytes(body)
    b = await taken_over(world, a)
    assert await accept(world, b, "at 1 position,") is None
    assert await accept(world, b, "1 damaged place") == [*FLUSHED, 5, 7]
    await b.kill()


@pytest.mark.parametrize(("kind", "cure"), [("trimmed", "metactl accept-loss 1.0"), ("damaged", "metactl explain 1.0")])
async def test_who_asks_a_closed_region_is_refused_for_good_and_told_why(bucket: Bucket, kind: str, cure: str) -> None:
    """To ask for the route again does not help, unless the lease is over: then another node may have the region."""
    world, a = await written(bucket)
    if kind == "trimmed":
        await a.logs.trim(a.lane, 5)
    else:
        bucket.objects[max(name for name in bucket.objects if "manifest" in name)] = b"no manifest"
    b = await taken_over(world, a)
    assert world.machine.state.failures[R].kind == kind
    epoch = b.info(R).epoch
    for refusal in (await b.write(epoch, [("h1", 9, 1.0)], R), await b.scan(epoch, R), *await b.engine.flush([R])):
        assert refusal.outcome == pb.READ_ONLY and cure in refusal.message
    b.lease.on = False
    assert (await b.write(epoch, [("h1", 9, 1.0)], R)).outcome == pb.NOT_OWNER
    await b.kill()
