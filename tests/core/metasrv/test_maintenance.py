"""Pauses, drains, moves, drops and faults in any order: no region waits that could be served."""

import random
from contextlib import suppress

import pytest

from groundwork.core.errors import BadInput, Refused
from groundwork.core.ids import table_of
from metasrv.core import commands as c
from metasrv.core.placement import pause_of
from metasrv.core.replicated.records import Config
from tests.core.metasrv.world import World
from tests.effort import LONG

NODES, TABLES = ("dn-1", "dn-2", "dn-3"), ("cpu", "mem", "net")
WHAT = ("stop", "start", "start", "drain", "drain", "pause", "resume", "move", "table", "elect", "store")


def _something_happens(world: World, chance: random.Random) -> None:
    state, agent = world.machine.state, world.agents[chance.choice(NODES)]
    name, table = agent.node_id, chance.choice(TABLES)
    request: c.Request | None = None
    match chance.choice(WHAT):
        case "elect":
            world.elect(chance.choice(world.replica_ids))
        case "store":
            agent.probe_age_ms = 0 if agent.probe_age_ms else 60_000
        case "stop":
            agent.running = False
        case "start":
            agent.running, agent.probe_age_ms = True, 0
            agent.register()
        case "drain":
            request = c.DrainRequest(name, undo=name in state.drains)
        case "pause":
            request = c.PauseRequest(chance.choice(("cluster", f"node/{name}", f"table/{table}")), 3_600_000)
        case "resume" if state.pauses:
            request = c.ResumeRequest(chance.choice(sorted(state.pauses)))
        case "move" if len(state.regions):
            request = c.MigrateRequest((chance.choice(sorted(r for r, _ in state.regions.items())),), name)
        case "table" if state.table_named(table):
            world.propose(c.DropTable(name=table))
        case "table":
            world.create_table(table, 3)
    if request and (command := world.plan(request).command):
        world.propose(command)


def _waiting_in_vain(world: World) -> list[str]:
    """Regions without a living owner, or on a drained one, although a datanode works that may have them."""
    state, found = world.machine.state, []
    well = {n for n, a in world.agents.items() if a.running and not a.probe_age_ms and state.is_alive(n, a.incarnation)}
    roomy = {n for n in well if state.node_region_count(n) < world.agents[n].capacity}
    for region_id, region in state.regions.items():
        home = region.lane.node_id
        lost = state.is_over(region.lane) or not world.agents[home].running
        if lost or home in state.drains:
            paused = pause_of(state, world.wall, home, state.tables[table_of(region_id)].title)
            takers = [n for n in roomy if (lost and n == home) or not (paused or n in state.drains)]
            found += [f"{taker} could have region {region_id:#x} of {home}" for taker in takers]
    return found


@pytest.mark.more
@pytest.mark.parametrize("seed", range(100) if LONG else (7, 8))
def test_no_region_waits_that_a_datanode_could_have(seed: int) -> None:
    """P3: whatever ends the reason for waiting, the leader notices."""
    chance = random.Random(seed)
    world = World(config=Config(settle_ms=2_000, stop_deadline_ms=1_000, prepare_deadline_ms=1_000))
    for n, name in enumerate(NODES):
        world.add(name, f"site-{n}/zone-a", lanes=2, capacity=chance.choice((3, 5, 9)))
    world.run(600)
    for table in TABLES:
        world.create_table(table, 3)
    for _ in range(15):
        for _ in range(chance.randint(1, 3)):
            with suppress(BadInput, Refused):
                _something_happens(world, chance)
            world.run(chance.choice((0, 30, 500)))
        world.run(8_000)
        assert not _waiting_in_vain(world), "\n".join(event.sentence for event in world.log[-8:])
