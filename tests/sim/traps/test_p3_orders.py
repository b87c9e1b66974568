"""P3 in a large cluster, where a snapshot of orders may wait for hundreds of others."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from datanode_agent.agent.metasrv_link import ORDERS_SILENT_MS_MAX
from groundwork.protos.metasrv.v1 import nodes_pb2
from metasrv.api.feeds import Feed
from metasrv.api.order_writer import OrderWriter
from metasrv.api.state_feeds import Key
from tests.sim.traps.stage import BEAT_S, HAND_OFF_S, LEASE_S, Stage
from tests.sim.traps.told import told


@contextlib.asynccontextmanager
async def _snapshots_wait(stage: Stage) -> AsyncIterator[None]:
    async with contextlib.AsyncExitStack() as stack:
        for replica in (stage.leader, *stage.followers):
            await stack.enter_async_context(replica.service._faces._nodes._one_snapshot)
        yield


@told(keys=2)
async def test_p3_a_failover_after_an_election_waits_for_no_snapshot(stage: Stage) -> None:
    """P3: a lost site takes the leader with it, so every datanode opens a new stream just before the failover."""
    owner = stage.an_owner()
    regions = stage.regions_on(owner)
    async with _snapshots_wait(stage):
        stage.kill(stage.leader, owner)
        await stage.until(lambda: all(stage.serves(r, but=[owner]) for r in regions), 5.0, "all regions serve")


@told(keys=2)
async def test_p3_a_datanode_keeps_its_place_while_it_waits_for_its_snapshot(stage: Stage) -> None:
    """P3: each one gave up after a heartbeat, since its grant named a revision. Then it had to queue again."""
    owner = stage.an_owner()
    async with _snapshots_wait(stage):
        stage.kill(owner, again=True)
        await stage.until(lambda: bool(stage.said("lanes_open", by=owner)), 5.0, "it is back")
        await stage.passes(5 * BEAT_S)
        assert stage.lease_left_s(owner) == 0
        assert not [line for line in stage.said("orders_switch", by=owner) if "did not arrive" in line]
    await stage.until(lambda: stage.lease_left_s(owner) > 0, BEAT_S, "its lease counts")


@told(keys=2)
async def test_a_datanode_that_waits_for_its_snapshot_keeps_its_regions(stage: Stage) -> None:
    """In a cold start of hundreds, the last ones in the queue counted as unwell, and had to register again."""
    owner = stage.an_owner()
    async with _snapshots_wait(stage):
        stage.kill(owner, again=True)
        await stage.until(lambda: bool(stage.said("lanes_open", by=owner)), 5.0, "it is back")
        regions, incarnation = stage.regions_on(owner).keys(), stage.state.nodes[owner.name].incarnation
        await stage.passes(LEASE_S + 2 * BEAT_S)
        assert not stage.leader.service.book._inventory[owner.name].ails
        assert regions and stage.regions_on(owner).keys() == regions, [e.sentence for e in stage.events()]
    await stage.until(lambda: all(map(stage.serves, regions)), HAND_OFF_S, "its regions serve")
    assert stage.state.nodes[owner.name].incarnation == incarnation


@told(keys=2)
async def test_t21_a_datanode_whose_announced_orders_never_come_is_failed_over(stage: Stage) -> None:
    """T21: its path passes small messages and loses large ones. Each new stream announces the orders once more."""
    owner, replies = stage.an_owner(), OrderWriter.replies
    regions = stage.regions_on(owner)

    async def only_small(writer: OrderWriter, feed: Feed[Key]) -> AsyncIterator[nodes_pb2.OrdersReply]:
        async for reply in replies(writer, feed):
            if reply.revision and writer._node_id == owner.name:
                await asyncio.Event().wait()
            yield reply

    with pytest.MonkeyPatch.context() as path:
        path.setattr(OrderWriter, "replies", only_small)
        stage.kill(owner, again=True)
        within_s = 2 + ORDERS_SILENT_MS_MAX / 1000 + 4 * BEAT_S + HAND_OFF_S
        await stage.until(lambda: all(stage.serves(r, but=[owner]) for r in regions), within_s, "others serve")
