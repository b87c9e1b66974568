"""What is done and told at an incident does not depend on an earlier one, be that over or not."""

import pytest

from metasrv.core import commands as c
from metasrv.core.explain import explain_node, explain_region
from metasrv.core.replicated.records import Config, NodeStatus
from tests.core.metasrv.world import World

NEVER_MS = 10**7


def _cluster(datanodes: int, regions: int, capacity: int = 2) -> World:
    world = World(config=Config(settle_ms=NEVER_MS))
    for number in range(datanodes):
        world.add(f"dn-{number + 1}", f"site-{number % 3 + 1}/a", capacity=capacity, lanes=1)
    world.run(600)
    world.create_table("cpu", regions)
    world.run(600)
    return world


def _runs(world: World, name: str, running: bool) -> None:
    world.agents[name].running = running
    world.run(6_000)


def _does(world: World, command: c.Command) -> None:
    assert not world.propose(command).refused
    world.run(300)


def _explained(world: World, name: str) -> list[str]:
    return explain_node(world.machine.state, name, world.book.inventory(world.machine.state, world.now_ms))


@pytest.mark.parametrize("later_ms", [1_000, 6_000])
def test_a_deaf_leader_gives_way_although_a_datanode_is_dead(later_ms: int) -> None:
    """It asked the others when four datanodes were only late, and failed those over without asking again."""
    world = _cluster(6, 1, capacity=50)
    _does(world, c.Pause(scope="table/cpu", for_ms=NEVER_MS, wall_ms=world.wall))  # so dn-1 stays suspect
    world.create_table("mem", 5)
    world.relays, deaf, well = False, world.leader, ("dn-2", "dn-3", "dn-4", "dn-5")
    world.agents["dn-1"].running = False
    world.run(later_ms)
    for name in well:
        world.agents[name].cut = {deaf}
    world.run(20_000)
    assert {world.machine.state.nodes[name].status for name in well} == {NodeStatus.UP}
    assert world.leader != deaf


def test_a_pause_that_is_over_is_not_blamed() -> None:
    """P6: there is no room either, and that is the reason again. The history has the end of the pause."""
    world = _cluster(3, 6)
    _runs(world, "dn-1", False)
    _does(world, c.Pause(scope="node/dn-1", for_ms=NEVER_MS, wall_ms=world.wall))
    _does(world, c.Resume(scope="node/dn-1"))
    verdict, *history = _explained(world, "dn-1")
    assert "no room left" in verdict
    assert "ended the pause of node/dn-1" in history[-2]


@pytest.mark.parametrize("is_back", [False, True])
def test_each_datanode_that_waits_has_a_reason_of_its_own(is_back: bool) -> None:
    """P6: a second one got no event while the first still waited, and that of the first in its history."""
    world = _cluster(6, 12)
    _runs(world, "dn-1", False)
    _runs(world, "dn-1", is_back)
    _runs(world, "dn-2", False)
    verdict, *history = _explained(world, "dn-2")
    assert "dn-2" in verdict and "no room left" in verdict
    assert sum("is not failed over" in sentence for sentence in history) == 1


def test_advice_names_a_datanode_that_is_still_there() -> None:
    """Names that differ in a digit are not the same."""
    world = _cluster(3, 6)
    for name, capacity in (("dn-4", 3), ("dn-5", 2)):
        world.add(name, "site-1/a", capacity=capacity)
        _does(world, c.Drain(node_id=name))
    _runs(world, "dn-1", False)
    assert "drain dn-4 --undo" in _explained(world, "dn-1")[0]
    world.agents["dn-4"].running = False
    _does(world, c.Release(node_id="dn-4", incarnation=world.agents["dn-4"].incarnation))
    assert "drain dn-5 --undo" in _explained(world, "dn-1")[0]


def test_each_spell_of_an_unwell_datanode_is_told() -> None:
    """P6: also while another one stays unwell."""
    world = _cluster(6, 12)
    for name, age_ms in (("dn-1", NEVER_MS), ("dn-2", NEVER_MS), ("dn-2", 0), ("dn-2", NEVER_MS)):
        world.agents[name].probe_age_ms = age_ms
        world.run(20_000)
    told = [event.node_ids for event in world.machine.state.audit if event.kind == "not_failed_over"]
    assert told == [("dn-1",), ("dn-2",), ("dn-2",)]


def test_the_history_of_a_region_has_each_of_its_failovers() -> None:
    """P6: the second one hid the first."""
    world, region_id = _cluster(3, 1), 1 << 32
    for _ in range(2):
        _runs(world, world.machine.state.regions[region_id].lane.node_id, False)
    assert sum("silent for" in sentence for sentence in explain_region(world.machine.state, region_id)) == 2


def test_a_sentence_that_has_its_full_stop_gets_no_second_one() -> None:
    """Those of operators' plans have one."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.propose(c.Note(kind="transfer", sentence="Leadership goes from metasrv-1 to metasrv-2."))
    assert explain_node(world.machine.state, "dn-1")[-1].endswith("to metasrv-2.")
