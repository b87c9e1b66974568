"""Only the link between two sites is cut: the third reaches both, so nobody has to be given up."""

import pytest

from metasrv.core.replicated.records import Config
from tests.sim.traps.stage import Stage
from tests.sim.traps.test_disasters import Simulated
from tests.sim.traps.told import told


@pytest.mark.long
@told(seed=2, datanodes=(1, 2, 3), keys=6, regions=6, layout="sites", unwell_ms=Config().unwell_ms)
async def test_a_datanode_whose_store_hears_no_leader_goes_to_the_third_site(stage: Stage) -> None:
    """It gets there before its last proof of work is so old that it counts as unwell."""
    (leading,) = (n for n, host in enumerate(stage.stores, 1) if (s := host.status()) and s.leader_id == host.name)
    await Simulated(stage).cut(f"{leading}-{leading % 3 + 1}")
    await stage.passes(3 * Config().unwell_ms / 1000)
    assert stage.events("failover") == []
