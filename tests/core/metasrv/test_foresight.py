"""What a datanode is told with its lease that it may get soon, so that it can read ahead."""

import cProfile
import pstats

import pytest

from groundwork.core.heartbeat import Grant
from groundwork.core.ids import Lane
from groundwork.core.manifest import Stay
from groundwork.core.reports import Covered, RegionFailed
from metasrv.core import foresight
from metasrv.core.commands import Reports
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World


def _expected(world: World, node_id: str) -> dict[Lane, tuple[int, ...]]:
    """What a datanode's next grant would name."""
    grant = world.book.decide(world.machine.state, world.agents[node_id].beat())
    assert isinstance(grant, Grant)
    return {e.lane: e.region_ids for e in grant.expected}


def test_the_next_owners_are_told_before_the_lease_is_over() -> None:
    """P3: half a lease after the last beat they know what they may get, and the failover gives them just that."""
    world = World(config=Config(settle_ms=0))
    for number in (1, 2, 3):
        world.add(f"dn-{number}", f"site-{number}/zone-a")
    world.run(600)
    world.create_table("cpu", 9)
    world.run(1_000)
    state = world.machine.state
    lost = {r for r, region in state.regions.items() if region.lane.node_id == "dn-1"}
    assert not _expected(world, "dn-2") and not _expected(world, "dn-3")
    world.agents["dn-1"].running = False
    world.run(2_200)
    told = {n: _expected(world, n) for n in ("dn-2", "dn-3")}
    assert {r for lanes in told.values() for ids in lanes.values() for r in ids} == lost
    assert all(state.regions[r].lane.node_id == "dn-1" for r in lost), "nothing is decided yet"
    world.run(2_000)
    for node_id, lanes in told.items():
        for ids in lanes.values():
            assert {state.regions[r].lane.node_id for r in ids} == {node_id}
    assert not _expected(world, "dn-2")


def test_who_is_heard_again_is_not_expected_to_be_lost() -> None:
    """The next owners are told so with their next grant."""
    world = World(config=Config(settle_ms=0))
    world.add("dn-1", "site-1/zone-a")
    world.add("dn-2", "site-2/zone-a")
    world.run(600)
    world.create_table("cpu", 4)
    world.run(1_000)
    world.agents["dn-1"].running = False
    world.run(2_200)
    assert _expected(world, "dn-2")
    world.agents["dn-1"].running = True
    world.run(700)
    assert not _expected(world, "dn-2")


def test_who_is_quiet_is_expected_to_get_nothing() -> None:
    """P3: a site is lost, with a datanode that had no regions and so has the most room: it reads nothing ahead."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 4)
    world.run(1_000)
    world.add("dn-2", "site-1/zone-a")
    world.add("dn-3", "site-2/zone-a")
    world.run(1_000)
    for node_id in ("dn-1", "dn-2"):
        world.agents[node_id].running = False
    world.run(2_200)
    lost = {region_id for region_id, _ in world.machine.state.regions.items()}
    assert {r for ids in _expected(world, "dn-3").values() for r in ids} == lost


def test_a_lost_site_is_read_ahead_elsewhere() -> None:
    """P3: several datanodes go together. At half a lease their regions are expected where they will go."""
    world = World(config=Config(settle_ms=0), standbys=True)
    for number in range(1, 5):
        world.add(f"dn-{number}", f"site-{(number + 1) // 2}/zone-a")
    world.run(600)
    world.create_table("cpu", 12)
    world.run(1_000)
    state = world.machine.state
    lost = {r for r, region in state.regions.items() if region.lane.node_id in ("dn-1", "dn-2")}
    for node_id in ("dn-1", "dn-2"):
        world.agents[node_id].running = False
    world.run(2_200)
    told = {r: n for n in ("dn-3", "dn-4") for ids in _expected(world, n).values() for r in ids}
    assert lost and lost <= told.keys()
    assert all(state.regions[r].lane.node_id in ("dn-1", "dn-2") for r in lost), "nothing is decided yet"
    world.run(2_000)
    assert {r: state.regions[r].lane.node_id for r in lost} == {r: told[r] for r in lost}


def test_with_standbys_somebody_else_expects_each_region_all_the_time() -> None:
    """And gets it when its datanode is lost. A region that moves has another standby soon."""
    world = World(config=Config(settle_ms=0), standbys=True)
    for number in (1, 2, 3):
        world.add(f"dn-{number}", f"site-{number}/zone-a")
    world.run(600)
    world.create_table("cpu", 9)
    world.run(1_000)
    state = world.machine.state

    def standbys() -> dict[int, str]:
        found = {}
        for node_id in (name for name, agent in world.agents.items() if agent.running):
            for lane, ids in _expected(world, node_id).items():
                found |= dict.fromkeys(ids, node_id)
                assert {state.regions[r].lane for r in ids} == {lane}
        return found

    told = standbys()
    assert told.keys() == set(dict(state.regions.items()))
    lost = [r for r, region in state.regions.items() if region.lane.node_id == "dn-1"]
    assert lost and all(told[r] != region.lane.node_id for r, region in state.regions.items())
    world.agents["dn-1"].running = False
    world.run(4_200)
    assert {r: state.regions[r].lane.node_id for r in lost} == {r: told[r] for r in lost}
    told = standbys()
    assert all(told[r] != region.lane.node_id for r, region in state.regions.items())


def test_a_standby_is_in_another_site_while_there_is_one() -> None:
    """It is there even where a neighbour has more room, and the failover goes there, too."""
    world = World(config=Config(settle_ms=0, rebalance_moves_max=0), standbys=True)
    world.add("dn-1", "site-1/zone-a")
    world.add("dn-3", "site-2/zone-a")
    world.run(600)
    world.create_table("cpu", 8)
    world.add("dn-2", "site-1/zone-b")
    world.add("dn-4", "site-1/zone-b")
    world.run(1_000)
    state = world.machine.state
    assert sum(map(len, _expected(world, "dn-3").values())) == state.node_region_count("dn-1") == 4
    for lost, heirs in (("dn-1", ["dn-3"]), ("dn-3", ["dn-2", "dn-4"]), ("dn-2", ["dn-4"])):
        world.agents[lost].running = False
        world.run(4_200)
        assert sum(map(state.node_region_count, heirs)) == 8


def _sites(*sizes: int) -> World:
    """Sites of so many datanodes, which have eight regions each, and standbys."""
    world = World(config=Config(settle_ms=0, rebalance_moves_max=0), standbys=True)
    for site, size in enumerate(sizes, 1):
        for number in range(size):
            world.add(f"dn-{site}-{number}", f"site-{site}/zone-a")
    world.run(600)
    world.create_table("cpu", 8 * sum(sizes))
    world.run(2_000)
    return world


def test_standbys_are_spread_over_the_cluster() -> None:
    """Each plan chose the emptiest datanodes, so a few had to follow all others, and had no memory for it."""
    world = _sites(20, 20, 20)
    followed = {node_id: _expected(world, node_id) for node_id in world.agents}
    regions = [sum(map(len, lanes.values())) for lanes in followed.values()]
    assert sum(regions) == 8 * 60 and max(regions) <= 8 * 6
    assert all(lane.node_id[:4] != node_id[:4] for node_id, lanes in followed.items() for lane in lanes)


def test_a_small_site_does_not_get_all_that_a_large_one_loses() -> None:
    """Once it has more than twice its share, the neighbours of the lost datanodes take the rest."""
    world = _sites(10, 1)
    for number in range(4):
        world.agents[f"dn-1-{number}"].running = False
    world.run(4_200)
    assert not world.machine.state.lost
    share = 8 * 11 / 7  # of each datanode that is left
    assert 2 * share < world.machine.state.node_region_count("dn-2-0") <= 2 * share + 8


def test_a_lane_that_is_ended_for_a_failed_region_goes_to_its_standby() -> None:
    world = _sites(3, 3)
    state, owner = world.machine.state, world.agents["dn-1-0"]
    [lane] = state.open_lanes(owner.node_id)
    told = {region_id: node_id for node_id in world.agents for region_id in _expected(world, node_id).get(lane, ())}
    failed = RegionFailed(lane.node_id, lane.incarnation, min(told), state.regions[min(told)].epoch, "lane_over", "")
    world.propose(Reports(items=(failed,)))
    world.run(200)
    assert {region_id: state.regions[region_id].lane.node_id for region_id in told} == told


@pytest.mark.parametrize(("nodes_a_look", "plans"), [(800, foresight.PLANS_A_LOOK), (5, 1)])
def test_a_large_cluster_plans_fewer_standbys_at_a_look(
    monkeypatch: pytest.MonkeyPatch, nodes_a_look: int, plans: int
) -> None:
    """Each plan looks at every datanode, and the leader answers nobody meanwhile."""
    world = _sites(3, 3)
    monkeypatch.setattr(foresight, "NODES_A_LOOK", nodes_a_look)
    state = world.machine.state
    told = foresight.Foresight(standbys=True).look(state, world.book.inventory(state, world.now_ms), 0)
    assert len({each.lane for lanes in told.values() for each in lanes}) == plans


def test_standbys_are_planned_anew_for_new_regions_and_not_for_each_commit() -> None:
    """A busy cluster commits reports of flushes all the time, and a plan may look at each region of its datanode."""
    world = _sites(3, 3)
    state = world.machine.state
    with cProfile.Profile() as profile:
        for region_id, region in list(state.regions.items())[:10]:
            lane, revision = region.lane, state.revision
            stays = (Stay(lane, region.epoch, 0, None, 1),)
            world.propose(Reports(items=(Covered(lane.node_id, lane.incarnation, region_id, region.epoch, stays),)))
            assert state.revision > revision
            world.run(100)
    assert "plan_failover" not in pstats.Stats(profile).get_stats_profile().func_profiles
    world.create_table("mem", 6)
    world.run(1_000)
    followed = (ids for node_id in world.agents for ids in _expected(world, node_id).values())
    assert set[int]().union(*followed) == {region_id for region_id, _ in state.regions.items()}
