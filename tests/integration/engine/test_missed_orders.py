"""A datanode may never get a second snapshot, so the changes alone must bring its regions to their end."""

import asyncio

from groundwork.core.reports import Closed, Prepared, RegionFailed, Stopped
from groundwork.core.wire import orders_from_wire
from metasrv.api.order_writer import OrderWriter
from metasrv.api.state_feeds import StateFeeds
from metasrv.core import commands as c
from tests.core.metasrv.world import World, lane_of, three_nodes
from tests.integration.engine.cluster import Node, simulate, snapshot_for
from tests.sim.objects import Bucket


async def _catch_up(world: World, node: Node, revision: int) -> int:
    """Give the node the first orders of a new stream; the revision that it has then."""
    with StateFeeds(world.machine).orders(node.name, revision) as feed:
        async for reply in OrderWriter(world.machine, asyncio.Lock(), node.name).replies(feed):
            told = orders_from_wire(reply)
            node.engine.learn(told.tables)
    node.engine.apply(told)
    return told.revision


def _has_reported(node: Node, kind: type) -> bool:
    return any(isinstance(report, kind) for report in node.reports)


def test_a_region_that_moved_and_was_dropped_between_two_streams_is_closed() -> None:
    """Metasrv knows no epoch of it any more."""

    async def main(bucket: Bucket) -> None:
        world = three_nodes()
        [(region_id, region)] = world.machine.state.regions.items()
        owner = await Node(bucket, region.lane.node_id, region.lane.incarnation).start()
        target = lane_of(world, next(name for name in world.agents if name != owner.name))
        revision = await _catch_up(world, owner, 0)
        await owner.until(lambda: owner.state(region_id) == "serving")
        attempt = world.propose(c.StartMigration(moves=(c.Placement(region_id, target),))).value
        prepared = Prepared(target.node_id, target.incarnation, region_id, region.epoch, attempt)
        world.propose(c.Reports(items=(prepared,)))
        revision = await _catch_up(world, owner, revision)
        await owner.until(lambda: _has_reported(owner, Stopped))
        world.propose(c.Reports(items=(owner.last(Stopped),)))
        world.propose(c.DropTable(name="cpu"))
        world.run(200)
        assert region_id not in world.machine.state.regions
        assert owner.state(region_id) != "closed"
        await _catch_up(world, owner, revision)
        assert owner.state(region_id) == "closed"
        await owner.kill()

    simulate(main)


def test_a_drop_that_met_an_unknown_stay_is_told_that_its_lane_is_over() -> None:
    """After a start from an older state, the table would keep its name for ever."""

    async def main(bucket: Bucket) -> None:
        world = three_nodes()
        state = world.machine.state
        [(region_id, region)] = state.regions.items()
        owner = await Node(bucket, region.lane.node_id, region.lane.incarnation).start()
        unknown = await Node(bucket, "dn-9", region.epoch - 1).start()
        unknown.engine.learn(snapshot_for(state, owner.name).tables)
        await unknown.open(region.epoch, region_id)
        await unknown.kill()
        world.propose(c.DropTable(name="cpu"))
        revision = await _catch_up(world, owner, 0)
        await owner.until(lambda: _has_reported(owner, RegionFailed))
        world.propose(c.Reports(items=(owner.last(RegionFailed),)))
        assert state.nodes[owner.name].orders_revision == revision, "a replica of release 0.5 has the same state"
        await _catch_up(world, owner, revision)
        await owner.until(lambda: _has_reported(owner, Closed))
        await owner.kill()

    simulate(main)
