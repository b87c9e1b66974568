"""Only one link is cut, or one store hangs: there is a way around it, so nobody has to be given up."""

import pytest

from groundwork.objects.sites import PING_S, SILENT_S
from metasrv.core.replicated.records import Config
from tests.sim.traps.stage import HAND_OFF_S, Stage
from tests.sim.traps.test_disasters import Simulated
from tests.sim.traps.told import told


@pytest.mark.slow
@told(seed=1, datanodes=(1, 2, 3), keys=6, regions=6, layout="sites", unwell_ms=Config().unwell_ms)
async def test_a_datanode_whose_store_hears_no_leader_goes_to_the_third_site(stage: Stage) -> None:
    """It gets there before its last proof of work is so old that it counts as unwell.

    It loses no time with the store behind the cut, though its link to that one looks whole.
    """
    (leading,) = (n for n, host in enumerate(stage.stores, 1) if (s := host.status()) and s.leader_id == host.name)
    assert leading != 3, "each datanode asks its own store, then the others by number: this seed would prove nothing"
    await Simulated(stage).cut("1-2")
    await stage.passes(3 * Config().unwell_ms / 1000)
    assert stage.events("failover") == []
    retried = stage.said("lane_put_retried")
    assert retried and not [line for line in retried if f" at store-{leading}:" in line]


@pytest.mark.slow
@told(seed=2, datanodes=(1, 2, 3), keys=6, regions=6, layout="sites", unwell_ms=Config().unwell_ms)
async def test_a_datanode_whose_store_hangs_goes_on_with_another_one(stage: Stage) -> None:
    """It does not wait until the silence has ended its connection, which takes longer than a failover."""
    # Nobody would wait for the store of a datanode that has none of the keys.
    used = (store for store, datanode in zip(stage.stores, stage.datanodes, strict=True) if stage.keys_on(datanode))
    hangs = next(host for host in used if (s := host.status()) and s.leader_id != host.name)
    stage.pause(hangs)
    await stage.writes_go_on(SILENT_S + PING_S + HAND_OFF_S)
    assert stage.events("failover") == []
    assert [line for line in stage.said("lane_put_retried") if "that store hangs" in line]
    stage.resume(hangs)
