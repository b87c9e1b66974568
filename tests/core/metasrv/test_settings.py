"""A setting that an operator changes in the night: at once, on all replicas, and until he lets go of it."""

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput, Refused
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World


def _set(world: World, setting: str, value: str) -> str:
    """As `metactl set` does it; the plan that was shown."""
    plan = world.plan(c.SetRequest(setting, value))
    if plan.command is not None:
        assert not world.propose(plan.command).refused
    return plan.sentence


def test_it_counts_whatever_a_leader_is_configured_with() -> None:
    """Also against one that read the state before, and for replicas that begin with a snapshot. Then it is let go."""
    world, of_file = World(), Config(moves_max=8)
    seen_before = world.machine.state.config
    assert ": 1 region may be on the move" in _set(World(), "moves_max", "1")
    assert _set(world, "moves_max", "64").startswith("moves_max from 16 to 64: 64 regions may be on the move")
    world.propose(c.SetConfig(config=seen_before.then(of_file), who="metasrv-2"))
    state = world.machine.state
    assert (state.config.moves_max, state.config.by_hand) == (64, ("moves_max",))
    assert state.config.then(of_file) == state.config
    other = Machine()
    other.restore(list(world.machine.snapshot()))
    assert other.state.config == state.config
    assert _set(world, "moves_max", "default") == "moves_max from 64 to what metasrv.toml says"
    world.propose(c.SetConfig(config=state.config.then(of_file), who="metasrv-2"))
    assert state.config == of_file
    told = [event.sentence for event in world.log if event.kind == "config"]
    assert told[0] == "ops changed moves_max from 16 to 64"
    assert told[-1] == "metasrv-2 changed moves_max from 64 to 8"


def test_what_cannot_be_is_refused_before_it_is_committed() -> None:
    """And by every replica, should it be committed all the same."""
    world = World()
    for setting, value, said in (
        ("lease_ms", "1", "there is moves_max .16."), ("moves_max", "0", ">= 1"), ("moves_max", "many", "int"),
        ("breaker_fraction", "1.5", "<= 1"), ("breaker_fraction", "nan", "nan"), ("settle_ms", f"{2**64}", "too large"),
    ):  # fmt: skip
        with pytest.raises(BadInput, match=said):
            world.plan(c.SetRequest(setting, value))
    with pytest.raises(Refused, match="says already"):
        world.plan(c.SetRequest("moves_max", "default"))
    before = world.machine.state.config
    for command in (c.ChangeSetting(setting="lease_ms", value=1), c.ChangeSetting(setting="moves_max", value=0.5)):
        assert world.propose(command).refused
    assert world.machine.state.config == before


def test_rebalancing_is_switched_off_by_itself() -> None:
    """No pause is needed for that: whoever is lost is failed over."""
    world = World(config=replace(Config(), settle_ms=1_000))
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 6)
    world.run(300)
    off = world.plan(c.RebalanceRequest(off=True))
    assert off.command is not None
    world.propose(off.command)
    world.add("dn-2", "site-2/zone-a")
    world.run(5_000)
    assert world.machine.state.node_region_count("dn-2") == 0
    with pytest.raises(Refused, match="metactl rebalance --on"):
        world.plan(c.RebalanceRequest())
    assert "already" in world.plan(c.RebalanceRequest(off=True)).sentence
    world.agents["dn-1"].running = False
    world.run(5_000)
    assert world.machine.state.node_region_count("dn-2") == 6
    on = world.plan(c.RebalanceRequest(on=True))
    assert on.command is not None
    world.propose(on.command)
    assert not world.machine.state.config.by_hand


def test_rebalancing_is_stopped_half_way() -> None:
    """The regions that are on their way arrive, and no others follow until it is switched on again."""
    world = World(config=Config(settle_ms=1_000, rebalance_moves_max=2))
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.create_table("cpu", 12)
    world.run(300)
    world.add("dn-2", "site-2/zone-a")
    state = world.machine.state
    while not state.migrations:
        assert world.now_ms < 60_000
        world.run(10)
    off = world.plan(c.RebalanceRequest(off=True))
    assert off.command is not None and "still arrives: 2 regions" in off.sentence
    world.propose(off.command)
    world.run(5_000)
    assert (state.node_region_count("dn-2"), len(state.migrations), world.all_serve()) == (2, 0, True)
    _set(world, "rebalance_moves_max", "2")
    world.run(5_000)
    assert state.node_region_count("dn-2") == 6
