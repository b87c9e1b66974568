"""A lane that is over is trimmed only when no region stays in it."""

from groundwork.core.manifest import Stay
from groundwork.core.orders import TrimOrder
from groundwork.core.reports import Covered
from metasrv.core import commands as c
from metasrv.core.replicated.orders import trim_orders_of
from tests.core.metasrv.world import COLUMNS, World


def test_p1_a_flush_into_another_store_does_not_trim_the_lane_in_the_right_one() -> None:
    """P1: the next owner found no such flush, and deleted the rows that were acknowledged long before it."""
    world = World()
    writer = world.add("dn-1", "site-1/z", lanes=1)
    state = world.machine.state
    [lane] = state.open_lanes("dn-1")
    world.propose(c.CreateTable(name="t", columns=COLUMNS, partitions=1, lanes=(lane,), placement=(0,)))
    world.run(1_000)
    [(region_id, first)] = state.regions.items()
    flushed = Covered("dn-1", lane.incarnation, region_id, first.epoch, (Stay(lane, first.stay_epoch, 0, None, 7),))
    assert not world.propose(c.Reports(items=(flushed,))).rejected
    assert not world.propose(c.Trim(points=(c.TrimPoint(lane, 7),))).rejected
    assert trim_orders_of(state, "dn-1") == [TrimOrder(lane, 7, finished=False)]

    writer.register()
    assert trim_orders_of(state, "dn-1") == []

    world.run(1_000)
    owner = state.regions[region_id]
    stays = (Stay(lane, first.stay_epoch, 0, 7, 7), Stay(owner.lane, owner.stay_epoch, 0, None, 0))
    taken = Covered("dn-1", owner.lane.incarnation, region_id, owner.epoch, stays)
    assert world.propose(c.Reports(items=(taken,))).trims == ("dn-1",)
    assert trim_orders_of(state, "dn-1") == [TrimOrder(lane, 7, finished=True)]
