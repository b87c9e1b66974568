"""How regions are evened out, whatever the datanodes own, have room for, and have proved."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metasrv.core.commands import MigrateRequest
from metasrv.core.commands.rebalance import shifts
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World

ROOM = st.sampled_from((7, 100, 10_000, 10_000_000))


@given(st.lists(st.tuples(st.integers(0, 30), ROOM, st.booleans()), min_size=1))
def test_t16_everybody_gets_a_share_and_no_region_goes_round(nodes: list[tuple[int, int, bool]]) -> None:
    """T16: first those that have settled, then the others; nobody gives away what it got, and then all is quiet."""
    counts = {f"dn-{n}": count for n, (count, _, _) in enumerate(nodes)}
    capacity = {f"dn-{n}": room for n, (_, room, _) in enumerate(nodes)}
    settled = [f"dn-{n}" for n, (_, _, well) in enumerate(nodes) if well]
    gave, got = set[str](), set[str]()
    for takers in (settled, list(counts)):
        for source, target, count in shifts(counts, capacity, takers, spread=0.0):
            counts[source] -= count
            counts[target] += count
            gave.add(source)
            got.add(target)
    assert not gave & got
    total, room = sum(counts.values()), sum(capacity.values())
    assert all(abs(counts[name] * room - total * capacity[name]) <= room for name in counts)
    assert not list(shifts(counts, capacity, list(counts), spread=0.0))


@pytest.mark.parametrize(("sent", "staying"), [(1, 1), (3, 3), (6, 4)])
def test_what_an_operator_has_moved_is_moved_away_last(sent: int, staying: int) -> None:
    """The datanodes get their shares again. His regions stay, as far as the share of their new owner allows."""
    world = World(config=Config(settle_ms=1_000))
    for n in (1, 2, 3):
        world.add(f"dn-{n}", f"site-{n}/zone-a")
    world.run(600)
    world.create_table("cpu", 12)
    world.run(2_000)
    state = world.machine.state
    moved = sorted(r for r, region in state.regions.items() if region.lane.node_id != "dn-2")[:sent]
    command = world.plan(MigrateRequest(tuple(moved), "dn-2")).command
    assert command is not None and not world.propose(command).refused
    world.run(10_000)
    assert [state.node_region_count(f"dn-{n}") for n in (1, 2, 3)] == [4, 4, 4]
    assert sum(state.regions[r].lane.node_id == "dn-2" for r in moved) == staying
