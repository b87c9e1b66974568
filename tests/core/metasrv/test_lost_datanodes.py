"""Datanodes that are lost, one or a whole site: each is ended, and its regions serve elsewhere once there is room."""

import pytest

from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import Lane
from metasrv.core import commands as c
from metasrv.core.explain import explain_node, explain_region
from metasrv.core.procedures import Procedures
from metasrv.core.replicated.audit import SAID_MAX
from metasrv.core.replicated.records import NodeStatus
from tests.core.metasrv.world import World


def test_a_lost_datanode_without_an_open_lane_can_be_forgotten() -> None:
    """No command was made for it, so it stayed suspect for ever, and only a lost one can be taken off the books."""
    world = World()
    for n, place in enumerate(("site-1/zone-a", "site-1/zone-b")):
        world.add(f"dn-{n + 1}", place)
    world.run(600)
    world.create_table("cpu", 2)
    world.run(300)
    lane, other = (Lane(name, world.agents[name].incarnation, 0) for name in ("dn-1", "dn-2"))
    assert not world.propose(c.Failover(lanes=(lane,), moves=(c.Move(lane, other),))).refused
    world.agents["dn-1"].running = False
    world.run(5_000)
    node = world.machine.state.nodes["dn-1"]
    assert node.status is NodeStatus.LOST, node
    assert any(e.kind == "failover" and "dn-1" in e.node_ids for e in world.log[-3:])
    assert not world.propose(c.Forget(node_id="dn-1")).refused


def test_a_failover_that_changes_something_is_not_refused() -> None:
    """What is refused must have changed nothing; and the same again, which changes nothing, is."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    incarnation = world.agents["dn-1"].incarnation
    assert not world.propose(c.Failover(lanes=(Lane("dn-1", incarnation, 0),))).refused
    again = c.Failover(ended=(c.Ended("dn-1", incarnation, "unwell"),))
    assert not world.propose(again).refused
    assert world.machine.state.nodes["dn-1"].status is NodeStatus.LOST
    assert "nothing left" in world.propose(again).refused


def test_t18_a_site_of_many_datanodes_is_failed_over() -> None:
    """The sentence named each of them and each target: from twenty on it was too long for a command, for ever."""
    world = World()
    lost = [f"site-1-datanode-{n:03d}" for n in range(40)]
    for name in (*lost, *(f"site-2-datanode-{n:03d}" for n in range(40))):
        world.add(name, f"{name[:6]}/zone-a")
    world.run(600)
    world.create_table("cpu", 80)
    world.run(300)
    for name in lost:
        world.agents[name].running = False
    world.run(5_000)
    assert all(world.machine.state.nodes[name].status is NodeStatus.LOST for name in lost)
    assert world.all_serve()
    [told] = [e for e in world.log if e.kind == "failover"]
    assert set(lost) <= set(told.node_ids), "the audit trail still finds it by each of them"
    assert f"and {40 - SAID_MAX} more" in told.sentence


def test_regions_that_wait_are_given_to_a_datanode_that_is_heard_at_last() -> None:
    """It was known and unheard when nothing else had room: its first beat changed no figure that was looked at."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 2)
    world.run(300)
    world.agents["dn-1"].running = False
    world.run(2_500)
    late = world.add("dn-2", "site-1/zone-b")  # its leader goes before its first beat
    late.running = False
    world.kill_leader()
    world.deaf.clear()
    world.elect("metasrv-2")
    world.run(900)
    assert world.log[-1].kind == "not_failed_over"
    late.running = True
    world.run(1_000)
    assert world.all_serve()


def test_regions_that_wait_are_given_to_a_datanode_that_is_well_again() -> None:
    """Nothing changes but what its heartbeats say."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 2)
    world.run(300)
    other = world.add("dn-2", "site-2/zone-a")
    world.agents["dn-1"].running, other.append_age_ms = False, 30_000
    world.run(5_000)
    assert world.log[-1].kind == "not_failed_over"
    other.append_age_ms = 0
    world.run(1_000)
    assert world.all_serve()


def test_a_standalone_forgets_the_datanodes_of_the_cluster_that_it_was() -> None:
    """They stayed lost for ever, and an alert with them. Another home of the metadata waits for all of them."""
    for alone in (False, True):
        world = World()
        for n in (1, 2, 3):
            world.add(f"dn-{n}", f"site-{n}/zone-a")
        world.run(600)
        world.create_table("cpu", 3)
        world.run(300)
        given_up = world.plan(c.ExportRequest()).command
        assert given_up is not None
        world.propose(given_up)
        world.run(4_000)
        world.procedures = Procedures(alone)
        world.propose(c.Close(closed=False))
        world.run(1_000)
        assert len(world.machine.state.nodes) == 3, "it has not begun itself"
        world.agents["dn-1"].register()
        world.run(1_000)
        assert set(world.machine.state.nodes) == ({"dn-1"} if alone else {"dn-1", "dn-2", "dn-3"})
        assert world.all_serve()


def test_a_datanode_whose_regions_have_nowhere_to_go_is_explained() -> None:
    """P6: the doctor and the alerts send an operator to `metactl explain` for the reason."""
    world = World()
    for n in (1, 2):
        world.add(f"dn-{n}", f"site-{n}/zone-a")
    world.run(600)
    world.create_table("cpu", 2)
    world.run(300)
    world.propose(c.Pause(scope="table/cpu", who="ops", for_ms=60_000, wall_ms=world.wall))
    world.agents["dn-1"].running = False
    world.run(4_000)
    state = world.machine.state
    assert explain_node(state, "dn-1")[0].endswith("it is not failed over; 1 region waiting: table/cpu is paused.")
    assert not any("waiting" in line for line in explain_node(state, "dn-2"))
    assert any(line.startswith("table/cpu is paused by ops until") for line in explain_region(state, 1 << 32))


def test_whoever_meets_a_pause_is_told_of_it() -> None:
    """P6: as it is now, also after somebody else has replaced it."""
    world = World()
    world.add("dn-1", "site-1/zone-a").running = False
    world.propose(c.Pause(scope="cluster", who="ann", reason="disks", for_ms=60_000, wall_ms=world.wall))
    world.run(10_000)
    plan = world.plan(c.PauseRequest("cluster", 5_000, "switch"), who="bob")
    assert plan.command and plan.sentence.endswith("This replaces the pause by ann (disks), which has 50 s left.")
    world.propose(plan.command)
    state = world.machine.state
    told = explain_node(state, "dn-1", world.book.inventory(state, world.now_ms))
    assert told[0] == "dn-1 is silent and is not failed over: bob paused cluster (switch)."
    assert "cluster is paused by bob until 1970-01-01 00:00:16Z: switch." in told
    with pytest.raises(Refused, match="metactl resume cluster"):
        world.plan(c.ForgetRequest("dn-1"))


def test_no_move_is_begun_from_a_datanode_that_is_off_under_a_pause() -> None:
    """It can hand nothing over, so the move was told as begun, and then cancelled by its deadline."""
    world = World()
    owner = world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 1)
    world.add("dn-2", "site-2/zone-a")
    world.propose(c.Pause(scope="node/dn-1", for_ms=60_000, wall_ms=world.wall))
    world.run(600)
    move = c.MigrateRequest((1 << 32,), "dn-2")
    assert world.plan(move).command
    owner.running = False
    world.run(10_000)
    with pytest.raises(BadInput, match=r"is on dn-1, which is silent .* metactl explain dn-1"):
        world.plan(move)
