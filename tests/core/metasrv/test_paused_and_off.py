"""A datanode that is off under a pause stays up. A new leader counts its silence anew, but has not heard it."""

import pytest

from metasrv.core import commands as c
from metasrv.core.leases import LeaseBook
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World


def _with_dn_1_off(scope: str = "node/dn-1") -> World:
    """Two datanodes with two regions each."""
    world = World(config=Config(settle_ms=10_000_000))
    for n in (1, 2):
        world.add(f"dn-{n}", f"site-{n}/zone-a")
    world.run(600)
    world.create_table("cpu", 4)
    world.run(300)
    assert not world.propose(c.Pause(scope=scope, who="ops", for_ms=3_600_000, wall_ms=world.wall)).refused
    world.agents["dn-1"].running = False
    world.run(10_000)
    return world


def _change_leader(world: World, all_restart: bool = False) -> None:
    world.kill_leader()
    if all_restart:
        world.books = {name: LeaseBook(name, world.replica_ids) for name in world.replica_ids}
    world.run(300)
    world.elect("metasrv-2")


@pytest.mark.parametrize("fault", ["silent", "released", "unwell"])
def test_a_new_leader_fails_nothing_over_to_it(fault: str) -> None:
    """It got the regions of dn-2, and they stayed there until the pause ended, although dn-2 was back."""
    world = _with_dn_1_off()
    other = world.agents["dn-2"]
    other.running, other.probe_age_ms = fault == "unwell", 7_000 if fault == "unwell" else 0
    if fault == "released":
        world.propose(c.Release(node_id="dn-2", incarnation=other.incarnation))
    world.run(4_000)
    _change_leader(world)
    world.run(4_000)
    other.running, other.probe_age_ms = True, 0
    other.register()
    world.run(2_000)
    assert world.machine.state.node_region_count("dn-2") == 2


@pytest.mark.parametrize("all_restart", [False, True])
def test_a_new_leader_gives_it_nothing_of_a_new_table(all_restart: bool) -> None:
    """Under a pause of the cluster no datanode comes after another."""
    world = _with_dn_1_off("cluster")
    _change_leader(world, all_restart)
    world.run(100)
    world.create_table("mem", 4)
    assert world.machine.state.node_region_count("dn-2") == 6
