"""P3 between far sites: what a lost site costs there is the way to the leaders, and nothing is waited for."""

import pytest

from groundwork.objects.sites import MESSAGE_BODY_MAX
from tests.sim.traps.stage import BEAT_S, Stage
from tests.sim.traps.told import told

ROUND_TRIP_S = 0.020
SITES = {"datanodes": (1, 1, 2, 2), "keys": 8, "regions": 16, "layout": "sites", "logged_bytes": MESSAGE_BODY_MAX}


async def _a_site_is_lost(stage: Stage) -> None:
    stage.fabric.delay_s = (0.0001, 0.0002)
    stage.apart(ROUND_TRIP_S)
    await stage.passes(2.0)
    site = stage.locality(stage.an_owner().name)
    lost = [host for host in stage.machines if stage.locality(host.name) == site]
    regions = {region_id for host in lost for region_id in stage.regions_on(host)}
    stage.kill(*lost)
    await stage.until(lambda: bool(stage.events("failover")), 8.0, "it is decided")
    took_s = await stage.until(lambda: all(stage.serves(r, but=lost) for r in regions), 2.0, "all regions serve")
    assert took_s < 15 * ROUND_TRIP_S, took_s
    opened_s = max(float(line.split()[0]) for line in stage.said("regions_serve"))
    assert stage.loop.time() - opened_s < 3 * ROUND_TRIP_S, "who opened a region tells the leader, and waits for nobody"


@pytest.mark.long
@told(**SITES)
async def test_p3_a_site_is_lost_with_its_store(stage: Stage) -> None:
    """P3: from the decision until all regions serve it takes 9 to 12 ways there and back, and no more than 15.

    The decision is told, the log is sealed in six steps and read, regions are claimed in three, and reported.
    That holds where the regions were spread over all datanodes. Where they were not, some seeds took up to 19.
    """
    await _a_site_is_lost(stage)


@pytest.mark.long
@told(seed=7, **SITES)
async def test_p3_whoever_reads_where_the_stores_are_led_waits_for_no_other_reader(stage: Stage) -> None:
    """P3: the same where the store that leads is next to the new owners, which have other work to do."""
    await _a_site_is_lost(stage)


@pytest.mark.long
@told(keys=2)
async def test_p3_a_datanode_comes_back_to_the_leader(stage: Stage) -> None:
    """P3: a follower that answered once is not asked for good, since it only passes reports on."""
    owner, follower = stage.an_owner(), stage.followers[0]
    stage.kill(stage.followers[1])
    calls = owner.agent._link.calls
    calls.prefer(follower.address)
    await stage.passes(2 * BEAT_S)
    assert calls.addresses[calls._preferred] == stage.leader.address
