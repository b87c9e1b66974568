"""An operator configures a shorter lease: datanodes hold the longer one still, and serve reads by it."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from groundwork.protos.metasrv.v1.admin_pb2 import Node, StatusReply
from metasrv.core.commands import SetConfig
from metasrv.core.explain import explain_node, explain_region
from metasrv.core.silence import of_silence
from tests.core.metasrv.world import World, three_nodes

LONG_MS, SHORT_MS = 3_000, 600


def _shorten(world: World) -> None:
    """As a leader does it that was started with the new configuration."""
    config = world.machine.state.config
    world.propose(SetConfig(config=config.then(replace(config, lease_ms=SHORT_MS, beat_ms=100))))


def _restart_of_the_leader(world: World) -> None:
    """It forgets whatever is not in the replicated state."""
    world.kill_leader()
    world.deaf.clear()
    world.elect("metasrv-2")


@pytest.mark.parametrize(
    "meanwhile",
    [lambda world: None, lambda world: world.elect("metasrv-3"), _restart_of_the_leader],
    ids=["same leader", "another leader", "the leader restarts"],
)
def test_the_longer_lease_counts_until_it_has_run_out(meanwhile: Callable[[World], None]) -> None:
    """P2 for reads: who was granted 3,000 ms is not failed over within them, whoever leads by then."""
    world = three_nodes()
    owner = next(a for a in world.agents.values() if world.machine.state.node_region_count(a.node_id))
    world.run(500)
    _shorten(world)
    owner.running = False
    assert owner.lease_until_ms > world.now_ms + LONG_MS - 600
    world.run(300)
    meanwhile(world)
    while "Failover" not in (kind for _, kind in world.times):
        world.run(10)
    assert owner.lease_until_ms <= world.now_ms < owner.lease_until_ms + 600


def test_then_the_shorter_one_counts() -> None:
    """Once every longer lease has run out, silence is judged by the shorter one."""
    world = three_nodes()
    _shorten(world)
    world.run(LONG_MS + 200)
    assert world.machine.state.config.lease_ms_max == SHORT_MS
    owner = next(a for a in world.agents.values() if world.machine.state.node_region_count(a.node_id))
    owner.running = False
    world.run(SHORT_MS + 200)
    assert "Failover" in (kind for _, kind in world.times)


def test_p3_other_settings_do_not_put_that_off() -> None:
    """P3: each change of any setting began the wait anew, and failovers took the longer lease meanwhile."""
    world = three_nodes()
    _shorten(world)
    for moves_max in range(1, 5):
        world.propose(SetConfig(config=replace(world.machine.state.config, moves_max=moves_max)))
        world.run(LONG_MS // 4 + 50)
    assert world.machine.state.config.lease_ms_max == SHORT_MS


def test_a_longer_lease_counts_at_once() -> None:
    """The next beat may be granted it."""
    config = three_nodes().machine.state.config
    short = config.then(replace(config, lease_ms=SHORT_MS))
    assert (short.lease_ms, short.lease_ms_max) == (SHORT_MS, LONG_MS)
    assert short.then(replace(config, lease_ms=1_000)).lease_ms_max == LONG_MS
    assert short.then(replace(config, lease_ms=9_000)).lease_held_ms == 0


def test_who_is_silent_meanwhile_is_not_called_well() -> None:
    """P6: its own lease is over, and it is not failed over yet."""
    world = three_nodes()
    _shorten(world)
    world.run(600)
    state = world.machine.state
    region_id, region = next(iter(state.regions.items()))
    owner = region.lane.node_id
    assert "is well" in explain_node(state, owner, world.book.inventory(state, world.now_ms))[0]
    world.agents[owner].running = False
    world.run(SHORT_MS + 200)
    inventory = world.book.inventory(state, world.now_ms)
    assert explain_node(state, owner, inventory)[0] == (
        f"{owner} is silent, and is not failed over while an earlier lease of 3,000 ms may still run."
    )
    assert "is silent" in explain_region(state, region_id, inventory)[0]


def test_the_doctor_names_the_lease_that_is_waited_for() -> None:
    """It promised a failover after the shorter one."""
    silent = Node(node_id="dn-1", locality="site-1/a", status="up", silent_ms=1_000, regions=4)
    (found,) = of_silence(StatusReply(leader_id="m-1", nodes=[silent], lease_ms=SHORT_MS, lease_held_ms=LONG_MS))
    assert found.cure.startswith("wait: after 3.0 s")
