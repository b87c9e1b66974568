"""The rows of a dropped region leave the lanes, also where nobody could read its manifest."""

from groundwork.core.manifest import Stay
from groundwork.core.reports import Closed, Covered
from metasrv.core import commands as c
from tests.core.metasrv.world import World


def test_a_drop_covers_a_lane_without_the_epoch_of_the_stay() -> None:
    """That epoch stood in the damaged manifest. Nobody else would ever cover a lane that is over."""
    world = World()
    world.add("dn-1", "site-1/zone-a")
    world.run(600)
    world.propose(c.Activate(to=2))
    world.create_table("cpu", 1)
    world.run(300)
    state = world.machine.state
    [(region_id, first)] = state.regions.items()
    world.agents["dn-1"].register()
    world.run(1_000)
    world.propose(c.DropTable(name="cpu"))
    region = state.regions[region_id]
    who = (region.lane.node_id, region.lane.incarnation, region_id, region.epoch)
    reports = (Covered(*who, (Stay(first.lane, region.epoch, 0, 101, 101),)), Closed(*who))
    assert not world.propose(c.Reports(items=reports)).rejected
    assert state.trim_limit(first.lane) == 101
