"""The gauges behind the alerts about datanodes that are unwell or silent."""

from pathlib import Path

import pytest

from groundwork.core.heartbeat import Heartbeat, LaneHealth
from metasrv.api.gauges import refresh_gauges
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.core import commands as c
from metasrv.core.explain import explain_node
from metasrv.core.inventory import _unwell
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


async def _gauge(world: World, name: str = "metasrv_nodes_unwell") -> float:
    await (consensus := SoloConsensus(world.machine, "metasrv-1")).start()
    parts = Parts(configs(Path(), 1)[0], SimClock(), world.machine, consensus, Metrics())
    parts.book = world.book
    await parts.clock.sleep(world.now_ms - parts.clock.now_ms())
    refresh_gauges(parts)
    [line] = [one for one in parts.metrics.render().decode().splitlines() if one.startswith(f"{name} ")]
    return float(line.split()[1])


def test_a_datanode_counts_while_one_of_its_lanes_hangs() -> None:
    """T17: where that is so on most of them nothing is moved, and no other alert tells of the regions that wait."""
    world = _cluster()
    assert run_sim(_gauge(world)) == 0
    world.agents["dn-1"].lane_age_ms[0] = world.agents["dn-2"].lane_age_ms[1] = 60_000
    world.run(2_000)
    assert run_sim(_gauge(world)) == 2
    assert run_sim(_gauge(world, "metasrv_regions_unwell")) == 2, "the regions of their other lanes take writes"


def test_all_regions_count_while_the_log_hangs_for_everybody() -> None:
    """T17: no write was acknowledged, and only a warning said so."""
    world = _cluster()
    assert run_sim(_gauge(world, "metasrv_regions_unwell")) == 0
    for agent in world.agents.values():
        agent.lane_age_ms[0] = agent.lane_age_ms[1] = 60_000
    world.run(2_000)
    assert run_sim(_gauge(world, "metasrv_regions_unwell")) == 6


@pytest.mark.parametrize("drained", [False, True])
def test_the_silence_of_a_datanode_counts_only_while_it_has_regions(drained: bool) -> None:
    """One that was drained, paused and switched off woke somebody."""
    world = _cluster()
    if drained:
        world.propose(c.Drain(node_id="dn-1"))
        world.run(2_000)
    pause = world.plan(c.PauseRequest("node/dn-1", 3_600_000, "a new switch")).command
    assert pause is not None
    world.propose(pause)
    world.agents["dn-1"].running = False
    world.run(10_000)
    assert world.machine.state.nodes["dn-1"].status is NodeStatus.UP
    assert (run_sim(_gauge(world, "metasrv_silence_max_seconds")) < 3) is drained


def test_a_datanode_that_was_given_up_counts_no_more() -> None:
    """Its last heartbeat kept the alert firing during its repair, so that the next unwell datanode raised none."""
    world = _cluster()
    world.agents["dn-1"].probe_age_ms = 7_000
    world.run(1_000)
    world.agents["dn-1"].running = False
    state = world.machine.state
    assert state.nodes["dn-1"].status is NodeStatus.LOST
    assert run_sim(_gauge(world)) == 0
    said = explain_node(state, "dn-1", world.book.inventory(state, world.now_ms))
    assert not any(sentence.startswith("It is unwell") for sentence in said)


def test_a_datanode_that_cannot_open_its_lanes_does_not_blame_the_store_alone() -> None:
    """It has not probed the store yet, and Kafka may be what is away."""
    state = _cluster().machine.state
    node = state.nodes["dn-1"]
    beat = Heartbeat("dn-1", node.incarnation, (LaneHealth(0, False, 9_000),), 9_000)
    assert "its log or its object store" in _unwell(beat, state.config.unwell_ms)


def test_a_proof_that_is_expected_no_more_has_no_gauges() -> None:
    """They kept their last values, so ProofFailed and ProofTooOld went on until each replica was restarted."""
    world, metrics = World(), Metrics()

    async def shown() -> int:
        await (consensus := SoloConsensus(world.machine, "metasrv-1")).start()
        parts = Parts(configs(Path(), 1)[0], SimClock(), world.machine, consensus, metrics)
        parts.book = world.book
        refresh_gauges(parts)
        return metrics.render().count(b'{kind="sites"}')

    world.propose(c.NoteBackup(kind="sites", number=0, ended_ms=world.wall, took_ms=0, incomplete=1))
    assert run_sim(shown()) == 2
    world.propose(c.StopExpecting(kind="sites"))
    assert run_sim(shown()) == 0


def test_a_lane_that_nobody_needs_any_more_is_not_counted() -> None:
    """Each restart of a datanode added its lanes, up to a thousand, as if their logs were never deleted."""
    world = _cluster()
    world.add("dn-4", "site-1/zone-a", lanes=2)
    world.run(600)
    world.propose(c.Release(node_id="dn-4", incarnation=world.machine.state.nodes["dn-4"].incarnation))
    state = world.machine.state
    assert [state.is_finished(lane) for lane in state.lanes if state.is_over(lane)] == [True, True]
    assert run_sim(_gauge(world, 'metasrv_lanes{standing="over"}')) == 0


@pytest.mark.parametrize("leader_id", ["metasrv-2", None])
def test_a_follower_says_whether_it_knows_a_leader(leader_id: str | None) -> None:
    """With the state in etcd there is no metric of Raft. Two replicas were cut off from it, and no alert came."""
    world, metrics = World(), Metrics()

    async def shown() -> bytes:
        consensus = SoloConsensus(world.machine, "metasrv-1")
        consensus.set_leader(False, leader_id)
        refresh_gauges(Parts(configs(Path(), 1)[0], SimClock(), world.machine, consensus, metrics))
        return metrics.render()

    assert f"metasrv_leader_known {float(leader_id is not None)}".encode() in run_sim(shown())


def test_a_setting_counts_until_the_operator_lets_go_of_it() -> None:
    """SettingForgotten goes by that."""
    world = _cluster()
    world.propose(c.ChangeSetting(setting="moves_max", value=3))
    assert run_sim(_gauge(world, "metasrv_settings_by_hand")) == 1
    world.propose(c.ChangeSetting(setting="moves_max"))
    assert run_sim(_gauge(world, "metasrv_settings_by_hand")) == 0


def test_incomplete_regions_are_those_of_the_last_backup() -> None:
    """BackupIncomplete ends with a backup that is whole, and not with a proof of one that is not."""
    world = _cluster()
    for kind, number, incomplete, shown in (("backup", 1, 2, 2), ("proof", 1, 0, 2), ("backup", 2, 0, 0)):
        world.run(100)
        world.propose(c.NoteBackup(kind=kind, number=number, ended_ms=world.wall, took_ms=0, incomplete=incomplete))
        assert run_sim(_gauge(world, "metasrv_backup_regions_incomplete")) == shown
