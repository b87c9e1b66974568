"""An acceptance gives up what the operator was shown, and the replicated state knows what that is."""

import pytest

from datanode_agent.core.losses import damage_said, damaged_places
from datanode_agent.core.replay import Damage, Found
from groundwork.core.entry import Entry, EntryKind
from groundwork.core.ids import Lane
from metasrv.core import commands as c
from tests.integration.engine.cluster import Node
from tests.integration.engine.test_accept_loss import World, damaged
from tests.integration.engine.test_lost_files import R, read_only, with_files
from tests.integration.engine.test_lost_log import accept, key, taken_over, written
from tests.sim.objects import Bucket


def spoil(bucket: Bucket, lane: Lane, position: int) -> None:
    """Flip a byte of that object. A second call mends it."""
    body = bytearray(bucket.objects[key(lane, position)])
    body[len(body) // 2] ^= 0xFF
    bucket.objects[key(lane, position)] = bytes(body)


def planned(world: World) -> c.Command:
    """What accepts the loss that is reported now."""
    command = c.AcceptLossRequest(R).plan(world.machine.state, {}, c.Caller("ops")).command
    assert command is not None
    return command


async def next_owner(world: World, dead: Node) -> Node:
    """It has tried to open the region."""
    d = await world.start("d")
    world.propose(c.Failover(ended=(c.Ended(dead.name, dead.token, "operator"),), moves=(c.Move(dead.lane, d.lane),)))
    await d.until(lambda: d.state(R) in ("serving", "read_only", "failed"))
    return d


@pytest.mark.parametrize(
    ("flipped", "told", "left"),
    [([3], "2 damaged places", [0]), ([2, 3], "the first at 3", [0, 1])],
    ids=["one more", "another"],
)
async def test_p1_no_entry_is_given_up_but_those_that_were_accepted(
    bucket: Bucket, flipped: list[int], told: str, left: list[int]
) -> None:
    """P1: the damage has changed since the report. The operator is asked again, and the old plan is refused."""
    world, b, _ = await damaged(bucket)
    old = planned(world)
    for position in flipped:
        spoil(bucket, world.machine.state.regions[R].stays[0].lane, position)
    assert await accept(world, b, "1 damaged place") is None
    assert "another loss" in world.propose(old).refused
    assert await accept(world, b, told) == left
    assert not world.machine.state.losses, "an acceptance ends when the region serves"
    await b.kill()


async def test_an_acceptance_outlives_the_audit_trail_a_snapshot_and_its_owner(bucket: Bucket) -> None:
    """The trail has a bound, and a busy cluster fills it."""
    world, a = await written(bucket)
    await a.logs.trim(a.lane, 5)
    b = await taken_over(world, a)
    await world.nodes.pop("b").kill()
    world.propose(planned(world))
    world.machine.state.audit.clear()
    world.machine.restore(world.machine.snapshot())
    d = await next_owner(world, b)
    assert d.state(R) == "serving"
    await d.kill()


@pytest.mark.parametrize(("back", "state"), [(False, "read_only"), (True, "serving")])
async def test_the_next_owner_looks_for_a_lost_file_by_itself(bucket: Bucket, back: bool, state: str) -> None:
    """No query has to meet it again. Where the file is back, the region serves."""
    world, a, files = await with_files(bucket)
    bucket.lost = {files[0]}
    await read_only(a)
    await world.nodes.pop("a").kill()
    if back:
        bucket.lost.clear()
    d = await next_owner(world, a)
    assert (d.state(R), d.info(R).sst_files, world.machine.state.is_undecided(R)) == (state, 3, not back)
    await d.kill()


async def test_p1_an_acceptance_of_level_1_gives_up_nothing(bucket: Bucket) -> None:
    """P1: it does not say what was shown. The region asks again, and that can be accepted."""
    world, b, _ = await damaged(bucket)
    failures = world.machine.state.failures
    epoch = world.propose(c.AcceptLoss(region_id=R)).value
    await b.until(lambda: R not in failures or failures[R].epoch == epoch)
    assert b.state(R) == "read_only"
    assert await accept(world, b, "1 damaged place") == [0, 2]
    await b.kill()


def test_p1_damage_that_spreads_within_an_object_has_another_name() -> None:
    """P1. The name does not depend on the entries of other regions, which only some replays look at."""
    rows, one = [Entry(EntryKind.DATA, R, 5, sequence, 1, 1, b"", 7) for sequence in (1, 2)], Damage(7, "one")
    replays = Found(rows, [one]), Found(rows, [one, Damage(7, "of another region")]), Found(rows[:1], [one])
    first, shared, spread = (damage_said(damaged_places(Lane("a", 1, 0), found))[0] for found in replays)
    assert first == shared != spread
