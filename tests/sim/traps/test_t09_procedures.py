"""T9: what may happen to one region at a time."""

import asyncio

import pytest
from msgspec.structs import replace

from tests.sim.hosts import RESTART_S
from tests.sim.traps.stage import HAND_OFF_S, Stage
from tests.sim.traps.told import told

MOVED_S = 3.0  # a move of a small region: its target tails, its owner stops, the hand-over, and what the agents report
RESTARTED_S = RESTART_S + HAND_OFF_S


@pytest.mark.slow
@told(datanodes=4)
async def test_t09_two_procedures_for_one_region(stage: Stage) -> None:
    """T9: two procedures for one region: a second move waits, a drain leaves it alone, and a failover ends it."""
    owner = stage.an_owner()
    region_id, admin = stage.region_of(stage.keys_on(owner)[0]), stage.operators.admin
    first, second = [h for h in stage.datanodes if h is not owner][:2]

    # Everybody wants the region moved at the same moment: to two places, and away.
    first.faults.latency_ms = second.faults.latency_ms = (100.0, 200.0)  # so that the target tails for a while
    answers = await asyncio.gather(
        stage.asks(admin.migrate([region_id], first.name, request_id="to-the-first")),
        stage.asks(admin.migrate([region_id], second.name, request_id="to-the-second")),
        return_exceptions=True,
    )
    [refused] = [answer for answer in answers if isinstance(answer, Exception)]
    assert "is being moved already" in str(refused)
    attempt = stage.state.migrations[region_id].attempt
    target = stage.node(stage.state.migrations[region_id].target.node_id)
    await stage.asks(admin.drain(owner.name, request_id="away"))
    assert stage.state.migrations[region_id].attempt == attempt
    await stage.asks(admin.drain(owner.name, undo=True, request_id="no"))
    stage.store_heals()
    await stage.until(lambda: not stage.state.migrations, MOVED_S, "the one move ends, and those of the drain")
    await stage.until(lambda: stage.serves(region_id), MOVED_S, "it serves")
    assert region_id in stage.regions_on(target)

    # Its new owner dies just when it has stopped for the next move, and is back before that move is given up.
    other = second if target is first else first
    keys, before = stage.keys_on(target), stage.state.regions[region_id]
    stage.trace.on_line["region_stopped"] = lambda: stage.kill(target, again=True)
    await stage.asks(admin.migrate([region_id], other.name, request_id="on"))
    await stage.until(lambda: not target.up, MOVED_S, "its owner dies when it has stopped")
    assert region_id in stage.state.migrations
    await stage.writes_go_on(RESTARTED_S, keys, "an owner had died within a hand-over, and was started again")
    await stage.until(lambda: stage.serves(region_id), HAND_OFF_S, "its owner says that it serves")
    after = stage.state.regions[region_id]
    assert stage.events("failover") != []
    [cancel] = stage.events("cancel")
    assert cancel.sentence.endswith(f"a lane of {target.name} has ended"), "the failover ended the move"
    assert region_id not in stage.state.migrations
    assert after.epoch > before.epoch


@pytest.mark.slow
@told(datanodes=3)
async def test_a_pause_that_is_renewed_as_it_expires_stays(stage: Stage) -> None:
    """The leader's command that ends the old pause came behind the new one, and ended that."""
    admin = stage.operators.admin
    stage.apart(0.04)
    stage.befalls("far", *stage.datanodes)
    for n in range(20):
        await stage.asks(admin.pause("node/dn-1", 1_000, "old", request_id=f"old-{n}"))
        left_ms = stage.state.pauses["node/dn-1"].expires_wall_ms - stage.leader.clock.wall_ms()
        await stage.passes((left_ms - 100 + 10 * n) / 1000)
        await stage.asks(admin.pause("node/dn-1", 3_600_000, "renewed", request_id=f"new-{n}"))
        await stage.passes(0.5)
        assert "node/dn-1" in stage.state.pauses


@pytest.mark.slow
@told(datanodes=3)
async def test_datanodes_that_stop_together_do_not_wait_for_each_other(stage: Stage) -> None:
    """All but the last waited out their deadline for moves that had no target any more."""
    for host in stage.datanodes:
        host.agent._config = replace(host.agent._config, stop_deadline_ms=60_000)
        host.wanted = False
        stage.befalls("stop", host, silent_s=70)
        assert host.process is not None
        host.process.call(host.agent.stop)
    await stage.until(lambda: not any(host.up for host in stage.datanodes), 10.0, "all have ended")


async def _stops_while_regions_arrive(stage: Stage, *, paused: bool) -> None:
    """dn-2 is told to stop when it is about to take over all regions of dn-1."""
    host, admin = stage.node("dn-2"), stage.operators.admin
    host.agent._config = replace(host.agent._config, stop_deadline_ms=60_000)
    host.faults.latency_ms = (20.0, 40.0)  # so that it tails for a while
    await stage.asks(admin.migrate([*stage.regions_on(stage.node("dn-1"))], host.name, request_id="to-it"))
    if paused:
        await stage.asks(admin.pause("node/dn-2", 10_000, "maintenance", request_id="pause"))
    await stage.hears("region_prepared", MOVED_S)
    stage.befalls("stop", host, silent_s=70)
    assert host.process is not None
    host.process.call(host.agent.stop)
    await stage.until(lambda: not host.up, 2 * MOVED_S, "it has ended")


@pytest.mark.slow
@told(datanodes=3, regions=12)
async def test_a_datanode_that_stops_hands_on_the_regions_that_were_on_their_way_to_it(stage: Stage) -> None:
    """It waited only for those that it had when it was told to stop. The others were failed over."""
    await _stops_while_regions_arrive(stage, paused=False)
    assert [event.sentence for event in stage.events("failover") if int(event.fields["moved"])] == []


@pytest.mark.slow
@told(datanodes=3, regions=12)
async def test_a_datanode_that_stops_does_not_wait_long_for_regions_that_a_pause_holds(stage: Stage) -> None:
    """A pause lets them arrive, and lets none leave."""
    await _stops_while_regions_arrive(stage, paused=True)
    assert stage.regions_on(stage.node("dn-2"))
