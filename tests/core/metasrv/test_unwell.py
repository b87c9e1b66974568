"""A datanode lives and does no work, while something else goes on: a pause, or a lack of room."""

import pytest
from msgspec.structs import replace

from groundwork.core.ids import table_of
from groundwork.core.reports import RegionFailed
from metasrv.core import commands as c
from metasrv.core.explain import explain_node
from metasrv.core.replicated.records import Config, NodeStatus
from tests.core.metasrv.world import World, lane_of


def _cluster(capacity: int = 1_000) -> World:
    world = World(config=Config(settle_ms=10_000_000))
    for n in range(3):
        world.add(f"dn-{n + 1}", f"site-{n + 1}/zone-a", lanes=2, capacity=capacity)
    world.run(600)
    world.create_table("cpu", 9)
    world.create_table("mem", 3)
    world.run(300)
    return world


def _pause(world: World, scope: str) -> None:
    assert not world.propose(c.Pause(scope=scope, who="ops", for_ms=3_600_000, wall_ms=world.wall)).refused


@pytest.mark.parametrize("fault", ["all lanes hang", "one lane hangs", "one lane is over"])
def test_the_maintenance_of_one_datanode_holds_up_no_failover_of_another(fault: str) -> None:
    """The regions of dn-3 wait under its pause. That was taken for a lack of room, and dn-1 kept its own."""
    world = _cluster()
    state, agent, lane = world.machine.state, world.agents["dn-1"], lane_of(world, "dn-1")
    _pause(world, "node/dn-3")
    world.agents["dn-3"].running = False
    world.propose(c.Release(node_id="dn-3", incarnation=world.agents["dn-3"].incarnation))
    regions = state.regions_of(lane)
    if fault == "all lanes hang":
        agent.append_age_ms = 60_000
    elif fault == "one lane hangs":
        agent.lane_age_ms[0] = 60_000
    else:
        failed = RegionFailed("dn-1", agent.incarnation, regions[0], state.regions[regions[0]].epoch, "lane_over")
        world.propose(c.Reports(items=(failed,)))
    world.run(2_000)
    assert state.is_over(lane)
    assert regions
    assert not any(state.is_over(state.regions[region_id].lane) for region_id in regions)
    assert state.regions_left_on("dn-3") == 4


def test_only_the_regions_of_a_paused_table_stay_behind() -> None:
    """The others go, as they do from a datanode that is dead."""
    world = _cluster()
    _pause(world, "table/mem")
    world.agents["dn-1"].append_age_ms = 60_000
    world.run(2_000)
    state = world.machine.state
    left = [table_of(region_id) for region_id, region in state.regions.items() if region.lane.node_id == "dn-1"]
    assert [state.tables[table_id].name for table_id in left] == ["mem"]


def test_it_is_not_ended_where_all_its_regions_are_paused() -> None:
    """Nothing of it would move, and it still answers reads. That another one is failed over changes nothing."""
    world = _cluster()
    state = world.machine.state
    for table in ("cpu", "mem"):
        _pause(world, f"table/{table}")
    world.agents["dn-1"].append_age_ms = 60_000
    world.run(2_000)
    world.create_table("disk", 2)
    world.run(300)
    world.agents["dn-2"].running = False
    world.run(5_000)
    assert (state.nodes["dn-1"].status, state.nodes["dn-2"].status) == (NodeStatus.UP, NodeStatus.LOST)


def test_p6_it_is_said_once_why_it_keeps_its_regions() -> None:
    """P6: a decision against a failover can be explained, too."""
    world = _cluster(capacity=4)
    world.agents["dn-1"].append_age_ms = 60_000
    world.run(5_000)
    [said] = [event.sentence for event in world.log if event.kind == "not_failed_over"]
    assert said.startswith("dn-1 is unwell: no append on any lane became durable for 60,000 ms; it keeps its regions")
    assert "have no room left" in said
    assert said in explain_node(world.machine.state, "dn-1")[-1]


def test_p6_a_new_reason_why_it_keeps_its_regions_is_said_too() -> None:
    """P6: after the resume, the only advice was still that of the pause."""
    world = _cluster(capacity=4)
    _pause(world, "table/cpu")
    _pause(world, "table/mem")
    world.agents["dn-1"].append_age_ms = 60_000
    world.run(5_000)
    for table in ("cpu", "mem"):
        world.propose(c.Resume(scope=f"table/{table}", who="ops", wall_ms=world.wall))
    world.run(5_000)
    _pause(world, "table/cpu")  # reasons that come and go must not fill the audit trail
    _pause(world, "table/mem")
    world.run(5_000)
    first, last = [event.sentence for event in world.log if event.kind == "not_failed_over"]
    assert ("is paused" in first, "is paused" in last, "have no room left" in last) == (True, False, True)


@pytest.mark.parametrize("unwell", [1, 2])
def test_p6_a_datanode_tells_that_what_they_share_is_down(unwell: int) -> None:
    """P6: the alert sends operators there, and only the list of all events had it."""
    world = _cluster(capacity=4)
    for agent in list(world.agents.values())[:unwell]:
        agent.probe_age_ms = 60_000
    world.run(5_000)
    state = world.machine.state
    said = " ".join(explain_node(state, "dn-1", world.book.inventory(state, world.now_ms)))
    assert ("what they share is down" in said) is (unwell == 2)


def test_who_falls_ill_from_each_share_waits_longer_for_the_next() -> None:
    """It got its regions back every minute, and each time they stood still until it was found unwell."""
    world = World(config=Config(settle_ms=2_000))
    for n in range(3):
        world.add(f"dn-{n + 1}", f"site-{n + 1}/zone-a")
    world.run(600)
    world.create_table("cpu", 9)
    state, agent, waited_ms = world.machine.state, world.agents["dn-1"], []
    for _ in range(4):
        waited_ms.append(0)
        while state.node_region_count("dn-1") < 3 or not world.all_serve():
            world.run(100)
            waited_ms[-1] += 100
        world.run(2_000)
        agent.append_age_ms = 60_000
        while state.node_region_count("dn-1"):
            world.run(100)
        agent.append_age_ms = 0
        agent.running = True
        agent.register()
    assert 4_000 <= waited_ms[1] < 8_000 <= waited_ms[2] < 16_000 <= waited_ms[3]
    world.run(60_000)  # it stays well now, so after a plain restart it waits no longer than any other
    agent.register()
    world.run(4_000)
    assert world.book.inventory(state, world.now_ms)["dn-1"].settled


def _two_sites() -> World:
    """dn-1 and dn-2 are in site-1, which is paused. dn-3 and dn-4 are in site-2."""
    world = World(config=Config(settle_ms=10_000_000))
    for n in range(4):
        world.add(f"dn-{n + 1}", f"site-{n // 2 + 1}/zone-a")
    world.run(600)
    world.create_table("cpu", 8)
    world.run(300)
    _pause(world, "site/site-1")
    return world


def test_a_paused_site_that_is_off_does_not_count_as_well() -> None:
    """The store of all others hung. They were taken for only half of the datanodes, and failed over to each other."""
    world = _two_sites()
    world.agents["dn-1"].running = world.agents["dn-2"].running = False
    world.run(4_000)
    world.agents["dn-3"].probe_age_ms, world.agents["dn-4"].probe_age_ms = 6_100, 5_900
    world.run(1_000)
    assert world.machine.state.nodes["dn-3"].status is NodeStatus.UP
    assert "2 of 2 datanodes are unwell at once" in world.log[-1].sentence


def test_a_paused_site_that_is_off_does_not_count_as_unwell() -> None:
    """Its last beats said that its store hung. For as long as the pause lasted, no unwell datanode was failed over."""
    world = _two_sites()
    world.agents["dn-1"].probe_age_ms = world.agents["dn-2"].probe_age_ms = 3_500
    world.run(600)
    world.agents["dn-1"].running = world.agents["dn-2"].running = False
    world.run(10_000)
    world.agents["dn-3"].append_age_ms = 60_000
    world.run(1_000)
    assert world.machine.state.node_region_count("dn-4") == 4


def test_a_drained_datanode_under_repair_does_not_count_as_unwell() -> None:
    """Its store was unplugged. So the next unwell one made two of three, and kept its regions."""
    world = World(config=Config(settle_ms=10_000_000))
    for n in (1, 2, 3):
        world.add(f"dn-{n}", f"site-{n}/zone-a")
    world.run(600)
    assert not world.propose(c.Drain(node_id="dn-1", who="ops")).refused
    world.create_table("cpu", 4)
    world.agents["dn-1"].probe_age_ms = 60_000
    world.run(10_000)
    world.agents["dn-2"].append_age_ms = 60_000
    world.run(1_000)
    assert world.machine.state.node_region_count("dn-3") == 4


def _with_dn_1_drained(datanodes: int, *unwell: str) -> World:
    """dn-1 is empty, and well."""
    world = World(config=Config(settle_ms=10_000_000))
    for n in range(1, datanodes + 1):
        world.add(f"dn-{n}", f"site-{n}/zone-a")
    world.run(600)
    assert not world.propose(c.Drain(node_id="dn-1", who="ops")).refused
    world.create_table("cpu", 6)
    world.run(300)
    for node_id in unwell:
        world.agents[node_id].probe_age_ms = 60_000
    world.run(1_000)
    return world


def test_a_drained_datanode_that_is_well_shows_that_the_store_works() -> None:
    """Two of four were taken for two of three, and kept their regions."""
    assert _with_dn_1_drained(4, "dn-2", "dn-3").machine.state.node_region_count("dn-4") == 6


def test_the_operator_hears_that_a_drained_datanode_could_take_over() -> None:
    """He was told that the store was down."""
    assert "metactl drain dn-1 --undo" in _with_dn_1_drained(2, "dn-2").log[-1].sentence


@pytest.mark.parametrize("recovers", [True, False])
def test_a_new_leader_lets_datanodes_recover_from_what_they_shared(recovers: bool) -> None:
    """Stores and metasrv get their majority back together. Whose next beat had not come yet was failed over."""
    world = _cluster()
    for agent in world.agents.values():
        agent.append_age_ms = 10_000
    world.run(1_000)
    world.agents["dn-2"].append_age_ms = world.agents["dn-3"].append_age_ms = 0
    world.run(600)
    world.elect("metasrv-2")
    world.run(1_000)
    world.agents["dn-1"].append_age_ms = 0 if recovers else 10_000
    world.run(world.machine.state.config.unwell_ms / 2)
    assert world.machine.state.node_region_count("dn-1") == (4 if recovers else 0)


def test_a_long_unwell_ms_holds_nothing_back_once_it_is_short_again() -> None:
    """A new leader waits for half of it. It went on waiting by the value that it was elected under."""
    world = _cluster()
    config = world.machine.state.config
    world.propose(c.SetConfig(config=replace(config, unwell_ms=3_600_000)))
    world.elect("metasrv-2")
    world.run(5_000)
    world.propose(c.SetConfig(config=config))
    world.run(5_000)
    world.agents["dn-1"].append_age_ms = 60_000
    lane = lane_of(world, "dn-1")
    world.run(2_000)
    assert world.machine.state.is_over(lane)
