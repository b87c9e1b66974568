"""How long a datanode waits for others, and how often it asks: neither for ever nor without rest."""

import pytest
from msgspec.structs import replace

from datanode_agent.stores import RACES
from groundwork.core.errors import Damaged, StoreUnavailable
from groundwork.lanes.places import LaneLimits
from metasrv.core.commands import SetConfig
from tests.sim.traps.stage import BEAT_S, DRIFT, HAND_OFF_S, LANES, LEASE_S, NO_LANES, Stage
from tests.sim.traps.told import told

ASKS_S = 5.0  # that it may move its regions away, and later that it is released
REPORTS_S = 3.0
NO_LEASE_S = 10.0  # without a lease, until a stop waits for no flush
PAUSE_S = 5.0  # the longest between two registrations
RETRY_S = 2.0  # the longest between two tries to open a lane


@pytest.mark.long
@told(datanodes=3)
async def test_p7_a_datanode_that_is_told_to_stop_ends_though_nobody_answers(stage: Stage) -> None:
    """P7: neither metasrv nor its store does: it is gone before its service manager would have to kill it."""
    victim = stage.an_owner()
    stage.cut(victim, *stage.metasrvs)
    await stage.hears("region_flushed", 10.0)  # which nobody will hear of
    stage.befalls("store_hangs", victim)
    victim.faults.hang = True
    assert victim.process is not None
    victim.process.call(victim.agent.stop)
    flush_s = stage.sizes.stop_deadline_ms / 1000
    await stage.until(lambda: not victim.up, DRIFT * (2 * ASKS_S + flush_s + REPORTS_S) + 1.0, "it ends")
    for left in ("not_all_flushed", "reports_left", "not_released"):
        assert stage.said(left, by=victim), left
    stage.mend_links()
    stage.store_heals(victim)


@pytest.mark.slow
@told(datanodes=3)
async def test_p7_a_datanode_does_not_hold_up_its_host_where_all_are_shut_down(stage: Stage) -> None:
    """P7: systemd stops metasrv and the stores at the same moment. Each host waited a minute for a hopeless flush."""
    victim = stage.an_owner()
    victim.agent._config = replace(victim.agent._config, stop_deadline_ms=60_000)
    stage.cut(victim, *stage.metasrvs)
    stage.befalls("store_hangs", victim)
    victim.faults.hang = True
    assert victim.process is not None
    victim.process.call(victim.agent.stop)
    await stage.until(lambda: not victim.up, DRIFT * (LEASE_S + NO_LEASE_S + REPORTS_S + ASKS_S) + 1.0, "it ends")
    assert stage.said("not_all_flushed", by=victim)
    stage.mend_links()
    stage.store_heals(victim)


@pytest.mark.long
@told(datanodes=3, keys=1, regions=1)
async def test_t06_a_datanode_whose_lanes_are_all_taken_registers_now_and_then(stage: Stage) -> None:
    """T6: each registration is a commit, and lanes that nobody uses; once a lane is its own, the datanode is back."""
    victim = stage.an_owner()
    stage.befalls("lanes_taken", victim, silent_s=60.0)
    victim.away, victim.refusal = LANES, Damaged
    stage.kill(victim, again=True)
    await stage.passes(28)
    assert 5 < len(stage.said("registered", by=victim)) < 20
    victim.away = ()
    back = len(stage.said("lanes_admitted", by=victim)) + 1
    within_s = DRIFT * PAUSE_S + LEASE_S + HAND_OFF_S
    await stage.until(lambda: len(stage.said("lanes_admitted", by=victim)) == back, within_s, "it is back")


@pytest.mark.slow
@told(datanodes=1, keys=1, regions=1, lanes=2)
async def test_t06_a_datanode_waits_for_its_store_under_one_registration(stage: Stage) -> None:
    """T6: each further one would give its regions one more lane, which has to be sealed before they serve again."""
    victim = stage.an_owner()
    stage.sizes.lanes = LaneLimits(settle_ms=500)
    stage.befalls("store_unreachable", victim, silent_s=60.0)
    victim.away = LANES + NO_LANES
    stage.kill(victim, again=True)
    await stage.passes(5)
    victim.away = LANES
    await stage.passes(20)
    victim.away = ()
    await stage.writes_go_on(DRIFT * RETRY_S + HAND_OFF_S)
    assert len(stage.said("registered", by=victim)) == 1


@pytest.mark.slow
@told(datanodes=3, keys=1, regions=1)
async def test_t06_a_datanode_that_starts_without_its_store_loses_its_regions(stage: Stage) -> None:
    """T6: however long the lease is. One that registered again and again would get them back each time."""
    victim, config = stage.an_owner(), replace(stage.state.config, lease_ms=10_000)
    assert await stage.proposes(stage.leader, SetConfig(config=config, who="an operator"))
    stage.befalls("store_unreachable", victim, silent_s=60.0)
    victim.faults.unreachable = True
    stage.power_off(victim)
    victim.start()
    await stage.hears("registered", 5.0)
    await stage.writes_go_on(config.unwell_ms / 1000 + BEAT_S + HAND_OFF_S)
    assert not stage.regions_on(victim)
    stage.store_heals(victim)


@pytest.mark.slow
@told(datanodes=3, keys=1, regions=1)
async def test_p2_a_store_that_was_away_at_the_start_is_tried_before_a_lane_opens(stage: Stage) -> None:
    """P2: a datanode that starts sooner than its store had never found out whether that refuses a second create."""
    victim, probes, watching = stage.an_owner(), list[str](), stage.bucket.on_put

    def note(key: str, body: bytes) -> None:
        if key.startswith(f"probes/{victim.name}-"):
            probes.append(key)
            if len(probes) == 1:
                raise StoreUnavailable("a store that has just come back may fail once more")
        if watching is not None:
            watching(key, body)

    stage.bucket.on_put = note
    stage.befalls("store_unreachable", victim, silent_s=60.0)
    victim.faults.unreachable = True
    stage.power_off(victim)
    victim.start()
    await stage.hears("registered", 5.0)
    victim.agent._is_store_untried = True  # as run() leaves it, which the simulator begins behind
    assert not probes
    stage.store_heals(victim)
    await stage.hears("lanes_open", 2 * DRIFT * RETRY_S + 1.0)
    assert sum(key.endswith(f"-{RACES - 1}") for key in probes) == 1
