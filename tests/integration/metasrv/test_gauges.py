"""The gauge behind the alert DatanodeUnwell."""

from pathlib import Path

from metasrv.api.gauges import refresh_gauges
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.core.explain import explain_node
from metasrv.core.replicated.records import NodeStatus
from tests.core.metasrv.world import World
from tests.integration.metasrv.world import configs
from tests.sim.clock import SimClock, run_sim
from tests.sim.solo import SoloConsensus


def _cluster() -> World:
    world = World()
    for n in range(3):
        world.add(f"dn-{n + 1}", f"site-{n + 1}/zone-a", lanes=2)
    world.run(600)
    world.create_table("cpu", 6)
    world.run(300)
    return world


async def _unwell(world: World) -> float:
    await (consensus := SoloConsensus(world.machine, "metasrv-1")).start()
    parts = Parts(configs(Path(), 1)[0], SimClock(), world.machine, consensus, Metrics())
    parts.book = world.book
    refresh_gauges(parts)
    [line] = [one for one in parts.metrics.render().decode().splitlines() if one.startswith("metasrv_nodes_unwell ")]
    return float(line.split()[1])


def test_a_datanode_counts_while_one_of_its_lanes_hangs() -> None:
    """T17: where that is so on most of them nothing is moved, and no other alert tells of the regions that wait."""
    world = _cluster()
    assert run_sim(_unwell(world)) == 0
    world.agents["dn-1"].lane_age_ms[0] = world.agents["dn-2"].lane_age_ms[1] = 60_000
    world.run(2_000)
    assert run_sim(_unwell(world)) == 2


def test_a_datanode_that_was_given_up_counts_no_more() -> None:
    """Its last heartbeat kept the alert firing during its repair, so that the next unwell datanode raised none."""
    world = _cluster()
    world.agents["dn-1"].probe_age_ms = 7_000
    world.run(1_000)
    world.agents["dn-1"].running = False
    state = world.machine.state
    assert state.nodes["dn-1"].status is NodeStatus.LOST
    assert run_sim(_unwell(world)) == 0
    said = explain_node(state, "dn-1", world.book.inventory(state, world.now_ms))
    assert not any(sentence.startswith("It is unwell") for sentence in said)
