"""Drains that meet what else goes on: the drain before in a rolling restart, and a pause."""

from metasrv.core import commands as c
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World


def _three_nodes(*tables: str) -> World:
    world = World(config=Config(settle_ms=10_000_000))
    for n in range(3):
        world.add(f"dn-{n + 1}", f"site-{n + 1}/zone-a")
    world.run(600)
    for name in tables:
        world.create_table(name, 6)
    world.run(300)
    return world


def _drain(world: World, node_id: str) -> c.Command:
    plan = world.plan(c.DrainRequest(node_id))
    assert plan.command is not None
    assert not world.propose(plan.command).refused
    return plan.command


def _left(world: World, node_id: str) -> int:
    return world.machine.state.node_region_count(node_id)


def test_the_next_datanode_of_a_rolling_restart_is_drained_at_once() -> None:
    """It has what the one before it had: those regions have just moved, and waited for seconds to move again."""
    world = _three_nodes("cpu")
    for node_id in ("dn-1", "dn-2", "dn-3"):
        _drain(world, node_id)
        world.run(1_000)
        assert _left(world, node_id) == 0
        world.agents[node_id].register()
        world.propose(c.Undrain(node_id=node_id))
        world.run(200)


def test_a_drain_leaves_a_paused_table_where_it_is() -> None:
    """A pause holds regions where they are; the plan says so, and they leave when it ends."""
    world = _three_nodes("cpu", "mem")
    world.propose(c.Pause(scope="table/mem", who="ops", for_ms=60_000, wall_ms=world.wall))
    plan = world.plan(c.DrainRequest("dn-1"))
    assert (len(plan.steps), plan.unplaced) == (2, 2)
    assert "table/mem is paused" in plan.why_unplaced
    _drain(world, "dn-1")
    world.run(1_000)
    assert _left(world, "dn-1") == 2
    world.propose(c.Resume(scope="table/mem", who="ops", wall_ms=world.wall))
    world.run(1_000)
    assert _left(world, "dn-1") == 0


def test_the_plan_of_a_drain_knows_that_its_datanode_is_paused() -> None:
    """It named moves that did not come: an operator waited for them, and so did a datanode that was to stop."""
    world = _three_nodes("cpu")
    world.propose(c.Pause(scope="site/site-1", who="ops", for_ms=60_000, wall_ms=world.wall))
    plan = world.plan(c.DrainRequest("dn-1"))
    assert (plan.steps, plan.why_unplaced) == ((), "it keeps 2 regions until a pause ends: site/site-1 is paused")
    _drain(world, "dn-1")
    world.run(1_000)
    assert _left(world, "dn-1") == 2
    world.propose(c.Resume(scope="site/site-1", who="ops", wall_ms=world.wall))
    world.run(1_000)
    assert _left(world, "dn-1") == 0
