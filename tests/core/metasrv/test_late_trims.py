"""A lane that is over is trimmed only when the regions that stay in it are open again."""

from groundwork.core.ids import Lane
from groundwork.core.manifest import Stay
from groundwork.core.orders import TrimOrder
from groundwork.core.reports import Covered, RegionFailed, Serving
from metasrv.core import commands as c
from metasrv.core.replicated.orders import trim_orders_of
from tests.core.metasrv.world import COLUMNS, World


def _restarted() -> tuple[World, Lane, int]:
    """A region has flushed its lane up to 7. Its datanode has started again, and is to open it."""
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

    writer.obeys = False
    writer.register()
    assert trim_orders_of(state, "dn-1") == []
    world.run(1_000)
    assert state.regions[region_id].lane != lane
    return world, lane, region_id


def test_p1_a_flush_into_another_store_does_not_trim_the_lane_in_the_right_one() -> None:
    """P1: the next owner found no such flush, and deleted the rows that were acknowledged long before it."""
    world, _, region_id = _restarted()
    state = world.machine.state
    assert trim_orders_of(state, "dn-1") == []
    owner = state.regions[region_id]
    gone_back = RegionFailed("dn-1", owner.lane.incarnation, region_id, owner.epoch, "trimmed")
    assert not world.propose(c.Reports(items=(gone_back,))).rejected
    world.run(10_000)
    assert trim_orders_of(state, "dn-1") == []


def test_the_trim_waits_for_no_flush_of_the_next_owner() -> None:
    """On a full disk that flush waited for the trim. After a restart, DROP TABLE never made room."""
    world, lane, region_id = _restarted()
    state = world.machine.state
    owner = state.regions[region_id]
    who = ("dn-1", owner.lane.incarnation, region_id, owner.epoch)
    assert world.propose(c.Reports(items=(Serving(*who),))).trims == ("dn-1",)
    assert trim_orders_of(state, "dn-1") == [TrimOrder(lane, 7, finished=False)]

    stays = (Stay(lane, owner.stays[0].epoch, 0, 7, 7), Stay(owner.lane, owner.stay_epoch, 0, None, 0))
    assert world.propose(c.Reports(items=(Covered(*who, stays),))).trims == ("dn-1",)
    assert trim_orders_of(state, "dn-1") == [TrimOrder(lane, 7, finished=True)]
