"""Regions that failed on a datanode that lives: they are opened again, elsewhere if need be, a few at a time."""

from groundwork.core.heartbeat import Heartbeat
from groundwork.core.ids import Lane
from groundwork.core.manifest import sst_folder
from groundwork.core.reports import RegionFailed
from metasrv.core import commands as c
from metasrv.core.explain import explain_node, explain_region
from metasrv.core.procedures import RETRY_MS_MAX
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World, three_nodes


def test_a_region_goes_to_another_lane_of_a_full_datanode() -> None:
    """Its place in the lane that ends was counted as taken: with nowhere else to go it was stuck for ever."""
    world = World()
    agent = world.add("dn-1", "site-1/zone-a", lanes=2, capacity=2)
    world.run(600)
    world.create_table("cpu", 2)
    world.run(300)
    state = world.machine.state
    [(region_id, region)] = [(r, x) for r, x in state.regions.items() if x.lane.index == 0]
    out = RegionFailed("dn-1", agent.incarnation, region_id, region.epoch, "lane_over", "its writer is out")
    assert not world.propose(c.Reports(items=(out,))).rejected
    world.run(1_000)
    assert state.regions[region_id].lane == Lane("dn-1", agent.incarnation, 1)
    assert world.all_serve()


def test_regions_are_opened_again_in_commands_of_a_bounded_size() -> None:
    """However many failed, one apply stalls nobody for long (0030), and each gets its turn."""
    world = World(config=Config(failover_regions_max=2))
    agent = world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 5)
    world.run(300)
    state = world.machine.state
    failed = [RegionFailed("dn-1", agent.incarnation, r, x.epoch, "fenced") for r, x in state.regions.items()]
    assert not world.propose(c.Reports(items=tuple(failed))).rejected
    first = len(world.log)
    world.run(3_000)
    again = [e.region_ids for e in world.log[first:] if e.kind == "reopen"]
    assert max(map(len, again)) == 2
    assert len({r for regions in again for r in regions}) == 5
    assert world.all_serve()


def test_a_region_that_has_failed_for_days_is_still_tried_once_a_minute() -> None:
    """The doubling of its wait overflowed after 17 hours. The count is replicated, so that ended every leader."""
    world = three_nodes()
    state = world.machine.state
    [(region_id, region)] = state.regions.items()
    lane = region.lane
    world.agents[lane.node_id].obeys = False
    for _ in range(2_000):
        world.propose(c.Reopen(region_ids=(region_id,)))
        failed = RegionFailed(lane.node_id, lane.incarnation, region_id, state.regions[region_id].epoch, "internal")
        assert not world.propose(c.Reports(items=(failed,))).rejected
    assert state.failures[region_id].times == 2_000
    first = len(world.log)
    world.run(RETRY_MS_MAX + 1_000)
    assert [event.kind for event in world.log[first:]] == ["reopen"]


def test_p6_the_first_sentence_of_an_explanation_says_that_a_region_has_failed() -> None:
    """P6: it said that the datanode is well, and that it opens the region. So an operator would have waited."""
    world = three_nodes()
    state = world.machine.state
    [(region_id, region)] = state.regions.items()
    failed = RegionFailed("dn-1", region.lane.incarnation, region_id, region.epoch, "internal")
    world.propose(c.Reports(items=(failed,)))
    assert explain_node(state, "dn-1")[0] == "dn-1 takes no writes for 1 region: `metactl explain 1.0` says why."
    assert explain_region(state, region_id)[0].endswith("dn-1 could not open it, and tries again.")
    world.run(2_000)
    assert explain_node(state, "dn-1")[0] == "dn-1 is well, and has 1 region."


def test_p6_a_serving_region_is_explained_with_its_own_unreadable_file() -> None:
    """P6: a bad sector failed each query, and the explanation said only that the region takes reads."""
    state = three_nodes().machine.state
    [(region_id, region)] = state.regions.items()
    for of_region in (region_id, region_id + 1):
        why = f"get {sst_folder(of_region)}a.parquet: Input/output error"
        said = explain_region(state, region_id, beat=Heartbeat("dn-1", region.lane.incarnation, hindrance=why))
        assert any(why in sentence for sentence in said) is (of_region == region_id)


def test_p6_a_region_of_an_unwell_datanode_is_explained_with_the_answer_of_its_store() -> None:
    """P6: all stores had become empty and said so. The explanation named only the age of a probe."""
    world = three_nodes()
    for agent in world.agents.values():
        agent.append_age_ms = 60_000
    world.run(1_000)
    state, why = world.machine.state, "the stores have become empty"
    [(region_id, region)] = state.regions.items()
    beat = Heartbeat(region.lane.node_id, region.lane.incarnation, hindrance=why)
    assert why in " ".join(explain_region(state, region_id, world.book.inventory(state, world.now_ms), beat))


def test_the_plan_of_a_drain_knows_that_a_region_fails_to_open() -> None:
    """It named a move that never came."""
    world = three_nodes()
    world.create_table("more", 6)
    world.run(300)
    region_id, region = next((r, x) for r, x in world.machine.state.regions.items() if x.lane.node_id == "dn-1")
    failed = RegionFailed("dn-1", region.lane.incarnation, region_id, region.epoch, "internal", "a defect")
    assert not world.propose(c.Reports(items=(failed,))).rejected
    plan = world.plan(c.DrainRequest("dn-1"))
    assert (plan.unplaced, region_id in [step.region_id for step in plan.steps]) == (1, False)
    assert "it keeps 1 region that it fails to open" in plan.why_unplaced
