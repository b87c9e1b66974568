"""A datanode fails in the same way for hours. That must neither grow in the state, nor hit healthy regions."""

import pytest

from groundwork.core.orders import Order
from groundwork.core.reports import RegionFailed, Report, Serving
from metasrv.core import commands as c
from metasrv.core.inventory import FALSE_STARTS_MAX
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import Agent, World


def _cluster(regions: int) -> World:
    world = World(config=Config(settle_ms=2_000, rebalance_moves_max=2))
    for n in (1, 2):
        world.add(f"dn-{n}", f"site-{n}/zone-a")
    world.run(600)
    world.create_table("cpu", regions)
    world.run(300)
    return world


def _dies(world: World, agent: Agent) -> None:
    """Its death is seen."""
    agent.running = False
    world.propose(c.Release(node_id=agent.node_id, incarnation=agent.incarnation, witness="its host"))


@pytest.mark.parametrize("beats", [False, True])
def test_a_datanode_that_ends_at_each_start_does_not_get_its_regions_each_time(beats: bool) -> None:
    """As with a store that is not mounted. Each start added a stay to each region, until no message held the orders."""
    world = _cluster(4)
    state, agent = world.machine.state, world.agents["dn-1"]
    world.propose(c.Pause(scope="node/dn-1", for_ms=3_600_000, wall_ms=world.wall))
    agent.lanes_are_open = agent.obeys = False
    for _ in range(20):
        _dies(world, agent)
        world.run(100)
        agent.register()
        world.lead()
        agent.running = beats
        world.run(100)
    assert max(len(region.stays) for _, region in state.regions.items()) <= FALSE_STARTS_MAX + 1
    agent.running = agent.lanes_are_open = agent.obeys = True
    world.run(1_000)
    assert world.all_serve()


def test_who_dies_from_each_share_waits_longer_for_the_next() -> None:
    """As for lack of memory. It got a third of all regions every minute, and each time they were failed over."""
    world = _cluster(9)
    state, agent, waited_ms = world.machine.state, world.add("dn-3", "site-3/zone-a"), []
    for _ in range(4):
        began_ms = world.now_ms
        while not state.node_region_count("dn-3"):
            world.run(100)
        waited_ms.append(world.now_ms - began_ms)
        world.run(1_000)
        _dies(world, agent)
        world.run(500)
        agent.running = True
        agent.register()
    assert waited_ms[0] < 4_000 <= waited_ms[1] < 8_000 <= waited_ms[2] < 16_000 <= waited_ms[3]


def test_a_datanode_that_opens_no_region_is_not_given_its_whole_share(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each hand-over went well, so rebalancing went on until a third of all regions were down."""
    world = _cluster(30)
    agent = world.add("dn-3", "site-3/zone-a")
    carry_out = agent.carry_out

    def failing(order: Order) -> Report | None:
        report = carry_out(order)
        failed = RegionFailed("dn-3", agent.incarnation, order.region_id, order.epoch, "internal")
        return failed if isinstance(report, Serving) else report

    with monkeypatch.context() as patched:
        patched.setattr(agent, "carry_out", failing)
        world.run(10_000)
        assert 0 < world.machine.state.node_region_count("dn-3") <= 4, "two batches: one may begin as the first opens"
    world.run(20_000)
    assert (world.machine.state.node_region_count("dn-3"), world.all_serve()) == (10, True)
