"""Many regions move: how many begin together, and for how long they may wait for their turn."""

from groundwork.core.reports import Prepared
from metasrv.core import commands as c
from metasrv.core.replicated.records import MOVES_MAX, Config
from tests.core.metasrv.world import World


def _drained(config: Config, regions: int, capacity: int = 1_000) -> World:
    """The drain of dn-1 has begun. Its target reports only what the test tells it to."""
    world = World(config=config)
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", regions)
    world.add("dn-2", "site-2/zone-a", capacity=capacity).obeys = False
    world.run(600)
    world.propose(c.Drain(node_id="dn-1"))
    world.run(200)
    return world


def _take_one(world: World) -> None:
    state = world.machine.state
    region_id, move = min(state.migrations.items())
    report = Prepared("dn-2", move.target.incarnation, region_id, state.regions[region_id].epoch, move.attempt)
    world.propose(c.Reports(items=(report,), wall_ms=world.wall))
    world.run(200)


def test_the_next_batch_of_a_drain_begins_when_half_of_the_room_is_free() -> None:
    """Each region that arrived was replaced at once, and for each the target read the whole lane again."""
    world, moving = _drained(Config(moves_max=8), 20), []
    for _ in range(5):
        _take_one(world)
        moving.append(len(world.machine.state.migrations))
    assert moving == [7, 6, 5, 8, 7]


def test_regions_that_wait_for_their_turn_are_given_up_only_when_none_arrives() -> None:
    """Together they take longer than the deadline."""
    world = _drained(Config(prepare_deadline_ms=1_000), 12)
    for _ in range(10):
        _take_one(world)
    assert (world.machine.state.node_region_count("dn-2"), len(world.machine.state.migrations)) == (10, 2)
    assert not [event for event in world.log if event.kind == "cancel"]
    world.run(1_200)
    assert [len(event.region_ids) for event in world.log if event.kind == "cancel"] == [2]


def test_p3_the_room_for_moves_that_end_with_their_owner_is_free_for_its_failover() -> None:
    """Its regions counted twice, as moving and as lost. So there was no room for them, and it was not failed over."""
    world = _drained(Config(moves_max=MOVES_MAX), 100, capacity=100)
    assert len(world.machine.state.migrations) == 100
    world.agents["dn-1"].running = False
    world.run(Config().lease_ms + Config().tick_ms)
    assert world.machine.state.node_region_count("dn-2") == 100


def test_a_drain_keeps_up_with_a_target_that_is_short_of_memory() -> None:
    """It has room for ten more regions each half second. All others failed together, and waited five seconds."""
    world = _drained(Config(moves_max=MOVES_MAX), 200)
    state, target, began_ms = world.machine.state, world.agents["dn-2"], world.now_ms

    def refuse_what_does_not_fit() -> None:
        room = 10 * (1 + int(world.now_ms - began_ms) // 500) - state.node_region_count("dn-2")
        target.refused_regions = set(sorted(state.migrations)[min(10, room) :])

    world.each_step, target.obeys = refuse_what_does_not_fit, True
    world.run(30_000)
    assert state.node_region_count("dn-1") == 0
    assert sum(event.kind == "cancel" for event in world.log) < 500, "nor is the audit trail filled with them"
