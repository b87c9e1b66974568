"""All sites start again, as after a power cut. The datanodes wait for the stores, and open their lanes one by one."""

import pytest

from metasrv.core.leases import LeaseBook
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World

NODES = ("dn-1", "dn-2", "dn-3")
CONFIG = Config(settle_ms=10_000_000)


def restarted(waited_ms: int) -> World:
    """Each has two regions, has registered anew, and has waited so long for the store."""
    world = World(config=CONFIG)
    for number, node_id in enumerate(NODES, 1):
        world.add(node_id, f"site-{number}/zone-a")
    world.run(600)
    world.create_table("cpu", 6)
    world.run(300)
    for agent in world.agents.values():
        agent.register()
        agent.lanes_are_open, agent.probe_age_ms = False, waited_ms
        world.deliver(agent)
    world.elect("metasrv-2")
    world.run(waited_ms)
    assert not world.all_serve()
    return world


def opens(world: World, *node_ids: str) -> None:
    """They open their lanes, one heartbeat apart."""
    for node_id in node_ids:
        world.agents[node_id].lanes_are_open, world.agents[node_id].probe_age_ms = True, 0
        world.run(CONFIG.beat_ms + CONFIG.tick_ms)


def shares(world: World) -> list[int]:
    """How many regions each has."""
    return [world.machine.state.node_region_count(node_id) for node_id in NODES]


@pytest.mark.parametrize("waited_ms", [500, 30_000])
def test_t23_each_datanode_gets_its_own_regions_back(waited_ms: int) -> None:
    """T23: the first one to open its lanes got those of all, and had to replay every log alone."""
    world = restarted(waited_ms)
    opens(world, *NODES)
    assert shares(world) == [2, 2, 2]
    assert world.all_serve()


@pytest.mark.parametrize("ready", [NODES[:2], NODES[:1]], ids=["one", "most"])
def test_those_that_cannot_open_their_lanes_are_not_waited_for_long(ready: tuple[str, ...]) -> None:
    """Half of unwell_ms after another one has opened its lanes, the fault is their own."""
    world = restarted(30_000)
    opens(world, *ready)
    assert any("regions waiting: their datanode has started again" in event.sentence for event in world.log)
    world.run(CONFIG.unwell_ms / 2)
    assert shares(world)[2] == 0
    assert world.all_serve()


def test_one_that_falls_silent_is_not_waited_for() -> None:
    """It is gone again, so nothing speaks for it."""
    world = restarted(30_000)
    world.agents["dn-3"].running = False
    world.run(CONFIG.dubious_ms)
    opens(world, "dn-1", "dn-2")
    assert world.all_serve()


@pytest.mark.parametrize("leader", ["", "metasrv-3"])
def test_a_datanode_that_alone_cannot_open_its_lanes_is_not_waited_for(leader: str) -> None:
    """P5, T2: nothing that all share was down. An election changes nothing about that."""
    world = restarted(30_000)
    opens(world, *NODES)
    world.run(CONFIG.unwell_ms)
    agent = world.agents["dn-3"]
    agent.register()
    agent.lanes_are_open = False
    world.deliver(agent)
    if leader:
        world.elect(leader)
    world.run(300)
    assert shares(world)[2] == 0
    assert world.all_serve()


def test_datanodes_that_are_not_heard_yet_are_not_called_full() -> None:
    """The operator was told that they have no room left."""
    world = World(config=CONFIG)
    first, second = (world.add(node_id, "site-1/zone-a") for node_id in NODES[:2])
    world.run(600)
    world.create_table("cpu", 2)
    world.run(300)
    first.register()
    first.probe_age_ms, second.running = 30_000, False
    world.books = {replica: LeaseBook(replica, world.replica_ids) for replica in world.replica_ids}
    world.elect("metasrv-2")
    world.run(300)
    said = " ".join(event.sentence for event in world.log)
    assert "1 region waiting: no datanode that has room has been heard yet" in said
