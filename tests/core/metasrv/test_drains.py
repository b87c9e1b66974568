"""Drains that meet what else goes on: the drain before in a rolling restart, and a pause."""

import pytest

from groundwork.core.errors import Refused
from groundwork.core.reports import RegionFailed
from metasrv.core import commands as c
from metasrv.core.explain import explain_node
from metasrv.core.failed_targets import BACKOFF_MS_MAX
from metasrv.core.procedures import MOVE_AGAIN_MS, ended, running
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import Agent, World


def _three_nodes(*tables: str, capacity: int = 1_000) -> World:
    world = World(config=Config(settle_ms=10_000_000))
    for n in range(3):
        world.add(f"dn-{n + 1}", f"site-{n + 1}/zone-a", capacity=capacity)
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


def _pause(world: World, scope: str) -> None:
    world.propose(c.Pause(scope=scope, who="ops", for_ms=600_000, wall_ms=world.wall))


@pytest.mark.parametrize("scope", ["cluster", "site/site-1", "node/dn-1", "table/cpu"])
def test_a_drained_datanode_that_starts_again_gets_back_what_a_pause_holds(scope: str) -> None:
    """The pause allows no other datanode. The drain is not done before they have left."""
    world = _three_nodes("cpu")
    _pause(world, scope)
    _drain(world, "dn-1")
    world.agents["dn-1"].register()
    assert [p.state for p in running(world.machine.state) if p.kind == "drain"] == ["2 regions to go"]
    world.run(1_000)
    assert world.all_serve() and _left(world, "dn-1") == 2
    world.propose(c.Resume(scope=scope, wall_ms=world.wall))
    world.run(1_000)
    assert world.all_serve() and _left(world, "dn-1") == 0


def test_a_datanode_is_not_called_drained_while_it_has_regions() -> None:
    """Who reads that word switches the host off, and under a pause nobody takes its regions over."""
    world = _three_nodes("cpu")
    _pause(world, "site/site-1")
    _drain(world, "dn-1")
    world.run(1_000)
    assert explain_node(world.machine.state, "dn-1")[0] == "dn-1 is being drained, and still has 2 regions."


def test_a_drained_datanode_gets_back_only_what_the_others_have_no_room_for() -> None:
    """Two of its four regions fit elsewhere."""
    world = _three_nodes("cpu", "mem", capacity=5)
    _drain(world, "dn-1")
    world.agents["dn-1"].register()
    world.run(1_000)
    assert world.all_serve() and _left(world, "dn-1") == 2
    assert "migration" not in [event.kind for event in world.log]


def test_regions_that_only_drained_datanodes_have_room_for_wait_for_the_end_of_a_drain() -> None:
    """The operator is told what to type, and that helps at once."""
    world = _three_nodes("cpu")
    for node_id in ("dn-1", "dn-2"):
        _drain(world, node_id)
        world.run(1_000)
    world.agents["dn-3"].running = False
    world.run(6_000)
    assert world.log[-1].sentence.endswith("only drained datanodes have room (metactl drain dn-1 --undo)")
    world.propose(c.Undrain(node_id="dn-1"))
    world.run(500)
    assert world.all_serve()


@pytest.mark.parametrize("scope", ["site/site-2", "node/dn-2"])
def test_a_paused_datanode_is_the_last_to_get_regions(scope: str) -> None:
    """It is about to be switched off, and nothing would be failed over from it."""
    world = _three_nodes("cpu")
    _pause(world, scope)
    _drain(world, "dn-1")
    world.run(1_000)
    assert (_left(world, "dn-2"), _left(world, "dn-3")) == (2, 4)
    world.agents["dn-3"].running = False
    world.run(5_000)
    assert world.all_serve()


def test_a_move_to_a_paused_datanode_that_falls_silent_is_cancelled() -> None:
    """That one is never suspected. The move would hold up drains until its own deadline."""
    world = _three_nodes("cpu")
    _pause(world, "node/dn-2")
    _drain(world, "dn-3")
    world.run(1_000)
    world.agents["dn-2"].running = False
    _drain(world, "dn-1")
    world.run(200)
    assert world.machine.state.migrations
    world.run(4_000)
    assert not world.machine.state.migrations
    assert any("its target dn-2 is silent" in event.sentence for event in world.log)


def test_regions_that_can_go_home_leave_the_last_room_to_others() -> None:
    """dn-3 has room for the regions of only one of the two."""
    world = _three_nodes("cpu", capacity=4)
    _drain(world, "dn-1")
    back, lost = world.agents["dn-1"], world.agents["dn-2"]
    back.register()
    world.deliver(back)
    lost.running = False
    world.propose(c.Failover(ended=(c.Ended("dn-2", lost.incarnation, "operator"),)))
    world.run(1_000)
    assert world.all_serve()


def test_a_table_with_a_slash_in_its_name_takes_no_pause_away() -> None:
    """Any writer can make a table that is called as one of another database is."""
    world = _three_nodes("lab/t")
    world.propose(c.CreateDatabase(name="lab"))
    world.create_table("t", 6, database="lab")
    world.run(300)
    world.propose(c.Pause(scope="table/lab/t", who="ops", for_ms=60_000, wall_ms=world.wall))
    plan = world.plan(c.DrainRequest("dn-1"))
    assert (len(plan.steps), plan.unplaced) == (0, 4)


def test_an_operator_is_not_given_the_drain_of_a_datanode_that_stops() -> None:
    """That one ends with the process, and he would believe that the datanode stays empty."""
    world = _three_nodes("cpu")
    world.propose(c.Drain(node_id="dn-1", by_node=True))
    with pytest.raises(Refused, match="it is stopping"):
        world.plan(c.DrainRequest("dn-1"))


@pytest.mark.parametrize("kind", ["damaged", "trimmed"])
def test_a_drain_says_that_it_leaves_a_region_with_a_loss(kind: str) -> None:
    """It planned a move that never came. An operator waited for that, and so did a datanode that was to stop."""
    world = _three_nodes("cpu")
    state = world.machine.state
    stuck, other = (r for r, region in state.regions.items() if region.lane.node_id == "dn-1")
    region = state.regions[stuck]
    failed = RegionFailed("dn-1", region.lane.incarnation, stuck, region.epoch, kind, read_only=kind == "damaged")
    world.propose(c.Reports(items=(failed,)))
    plan = world.plan(c.DrainRequest("dn-1"))
    assert ([step.region_id for step in plan.steps], plan.unplaced) == ([other], 1)
    assert "metactl accept-loss 1." in plan.why_unplaced
    _drain(world, "dn-1")
    world.run(1_000)
    assert [p.state for p in running(state)] == [f"1 region to go; {plan.why_unplaced}"]
    world.add("dn-4", "site-1/zone-a")
    world.run(600)
    assert "to move to dn-4" in world.plan(c.RebalanceRequest()).sentence, "the other regions are evened out meanwhile"


def test_a_drain_passes_over_a_datanode_that_refuses_regions() -> None:
    """That one stays the emptiest, so it was chosen for ever."""
    world = _three_nodes("cpu", "mem", "disk")
    world.add("dn-4", "site-1/zone-a").refuses_moves = True
    world.run(600)
    _drain(world, "dn-1")
    world.run(30_000)
    assert (_left(world, "dn-1"), _left(world, "dn-4")) == (0, 0)


def _with_one_that_refuses(regions: int) -> tuple[World, Agent]:
    """dn-1 has all regions. dn-2 has just come, and refuses its share."""
    world = World(config=Config(settle_ms=1_000))
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", regions)
    late = world.add("dn-2", "site-2/zone-a")
    late.refuses_moves = True
    return world, late


@pytest.mark.slow
def test_a_datanode_that_refuses_its_share_is_asked_ever_more_rarely_and_gets_it_in_the_end() -> None:
    """Thousands of cancelled moves a minute pushed all else out of the audit trail."""
    world, late = _with_one_that_refuses(40)
    world.run(2 * BACKOFF_MS_MAX)
    assert sum(event.kind == "migration" for event in world.log) <= 8
    late.refuses_moves = False
    world.run(BACKOFF_MS_MAX + 10_000)
    assert _left(world, "dn-2") >= 19


@pytest.mark.parametrize("story", ["it starts again", "the other one stops"])
def test_a_drain_does_not_wait_for_the_end_of_a_backoff_where_it_cannot_or_need_not(story: str) -> None:
    """A datanode that stops has a minute to hand its regions over. One that has started again is another one."""
    world, late = _with_one_that_refuses(8)
    while sum(event.kind == "migration" for event in world.log) < 6:
        world.run(500)
    world.run(500)  # the sixth has failed, too: half a minute would pass until the next
    late.refuses_moves = False
    if story == "it starts again":
        late.register()
        world.run(600)
    plan = world.plan(c.DrainRequest("dn-1"), node_id="" if story == "it starts again" else "dn-1")
    assert plan.command is not None
    world.propose(plan.command)
    world.run(6_000)
    assert _left(world, "dn-1") == 0


def test_regions_that_cannot_move_hold_up_no_other_drain() -> None:
    """Each datanode that they failed to reach was passed over for all regions, for up to a minute."""
    world = _three_nodes("cpu")
    sick = {r for r, region in world.machine.state.regions.items() if region.lane.node_id == "dn-1"}
    for agent in world.agents.values():
        agent.refused_regions = sick
    _drain(world, "dn-1")
    world.run(50_000)
    assert sum(event.kind == "migration" for event in world.log) <= 7, "they are tried ever more rarely"
    _drain(world, "dn-2")
    world.run(1_000)
    assert (_left(world, "dn-1"), _left(world, "dn-2")) == (2, 0)
    sick.clear()
    world.run(6_000)
    assert _left(world, "dn-1") == 0


def test_a_datanode_gets_its_share_of_the_regions_that_can_move() -> None:
    """Their moves ran until the deadline. Then the same regions were chosen again."""
    world = World(config=Config(settle_ms=1_000, prepare_deadline_ms=6_000))
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 8)
    late = world.add("dn-2", "site-2/zone-a")
    late.obeys = False
    world.run(5_000)
    late.refused_regions = set(world.machine.state.migrations)
    assert len(late.refused_regions) == 4
    while world.machine.state.migrations:
        world.run(100)
    late.obeys = True
    world.run(MOVE_AGAIN_MS + 1_000)  # so often it looks whether regions are even
    assert _left(world, "dn-2") == 4


def test_a_move_to_a_datanode_that_is_unwell_is_cancelled() -> None:
    """Without regions it is never failed over. The drain waited for it for two minutes."""
    world = _three_nodes("cpu")
    target = world.add("dn-4", "site-2/zone-a")
    world.run(600)
    target.obeys = False
    _drain(world, "dn-1")
    world.run(200)
    assert {move.target.node_id for move in world.machine.state.migrations.values()} == {"dn-4"}
    target.append_age_ms = 60_000
    world.run(8_000)
    assert _left(world, "dn-1") == 0


def test_a_datanode_is_not_drained_while_a_region_moves_to_it() -> None:
    """Whoever reads `drained` switches it off."""
    world = _three_nodes("cpu")
    target = world.add("dn-4", "site-2/zone-a")
    world.run(600)
    target.obeys = False
    region_id, _ = next(world.machine.state.regions.items())
    move = world.plan(c.MigrateRequest((region_id,), "dn-4")).command
    assert move is not None
    world.propose(move)
    _drain(world, "dn-4")
    assert [one.state for one in running(world.machine.state) if one.kind == "drain"] == ["1 region to go"]
    target.obeys = True
    world.run(8_000)
    assert [one.state for one in running(world.machine.state)] == ["drained"]


@pytest.mark.parametrize(("lost", "level"), [("dn-1", 2), ("dn-2", 2), ("dn-2", 1)])
def test_a_move_that_ends_with_a_datanode_stays_among_the_procedures(lost: str, level: int) -> None:
    """P6: it left no trace. At feature level 1 it still leaves none, as on a replica of the release before."""
    world = _three_nodes("cpu")
    state = world.machine.state
    world.propose(c.Activate(to=level))
    regions = tuple(region_id for region_id, region in state.regions.items() if region.lane.node_id == "dn-1")
    move = world.plan(c.MigrateRequest(regions, "dn-2")).command
    assert move is not None
    attempt = world.propose(move).value
    world.propose(c.Release(node_id=lost, incarnation=world.agents[lost].incarnation, witness="a test"))
    said = f"the move of 2 regions from dn-1 to dn-2 was cancelled: a lane of {lost} has ended"
    found = [(one.state, one.why) for one in ended(state) if one.procedure_id == attempt]
    assert found == ([("cancelled", said)] if level == 2 else [])


def test_a_datanode_that_stops_is_drained_before_one_that_an_operator_drains() -> None:
    """It cannot wait for long. The drain of the name that sorted first took all moves, and it was failed over."""
    world = World(config=Config(settle_ms=10_000_000, moves_max=2))
    for n in range(3):
        world.add(f"dn-{n + 1}", f"site-{n + 1}/zone-a")
    world.run(600)
    world.create_table("cpu", 60)
    world.run(300)
    _drain(world, "dn-1")
    stops = world.plan(c.DrainRequest("dn-2"), who="dn-2", node_id="dn-2").command
    assert stops is not None
    world.propose(stops)
    for _ in range(1_000):
        if _left(world, "dn-2"):
            world.run(50)
    assert _left(world, "dn-2") == 0
    assert _left(world, "dn-1") > 10


def test_a_datanode_that_stalls_is_not_said_to_have_its_share() -> None:
    """It was drained, and has nothing. `rebalance --wait` ended with "done" before any region had moved."""
    world = _three_nodes("cpu")
    _drain(world, "dn-3")
    world.run(1_000)
    world.propose(c.Undrain(node_id="dn-3"))
    world.agents["dn-3"].running = False
    world.run(world.machine.state.config.dubious_ms + 100)
    with pytest.raises(Refused, match="dn-3 can be given no regions just now"):
        world.plan(c.RebalanceRequest())
    world.agents["dn-3"].running = True
    world.run(600)
    assert [step.to_node for step in world.plan(c.RebalanceRequest()).steps] == ["dn-3", "dn-3"]
    world.agents["dn-3"].probe_age_ms = 60_000
    world.run(600)
    assert not world.plan(c.RebalanceRequest()).steps, "nobody waits for one that is unwell, which may take days"


def test_who_ends_or_pauses_a_drain_is_told_of_the_regions_that_leave_all_the_same() -> None:
    """He read that the drain ends, and a moment later the datanode was empty."""
    world = _three_nodes("cpu")
    _drain(world, "dn-1")
    ends = c.CancelRequest(world.machine.state.drains["dn-1"].procedure_id), c.DrainRequest("dn-1", undo=True)
    pause = c.PauseRequest("node/dn-1", 60_000)
    assert not any("What is on the" in world.plan(end).sentence for end in (*ends, pause))
    while not world.machine.state.migrations:
        world.run(10)
    assert all("What is on the way still leaves it: 2 regions." in world.plan(end).sentence for end in ends)
    assert "What is on the move still arrives: 2 regions." in world.plan(pause).sentence
    world.propose(c.Undrain(node_id="dn-1"))
    world.run(1_000)
    assert _left(world, "dn-1") == 0
