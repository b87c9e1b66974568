"""A file that somebody deleted from a bucket or a directory is a loss like any other."""

import asyncio

import pytest

from groundwork.core.ids import region_id
from groundwork.core.manifest import manifest_folder
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core import commands as c
from tests.integration.engine.cluster import V1, Node
from tests.integration.engine.test_accept_loss import World
from tests.sim.objects import Bucket

REGION = region_id(1, 0)
ROWS = [("h1", 1, 1.0), ("h1", 2, 2.0)]


async def _with_two_files(world: World) -> Node:
    node = await world.start("a")
    world.propose(c.CreateTable(name="cpu", columns=V1.columns, lanes=(node.lane,), placement=(0,)))
    await node.until(lambda: node.state(REGION) == "serving")
    for row in ROWS:
        await node.put(node.info(REGION).epoch, [row], REGION)
        await node.engine.flush([REGION])
    return node


@pytest.mark.parametrize("put_back", [False, True])
async def test_an_operator_hears_of_it_and_can_go_on(bucket: Bucket, put_back: bool) -> None:
    """The table could not be read, and there was no loss to accept. A file that is put back is not given up."""
    world = World(bucket)
    node = await _with_two_files(world)
    key = min(key for key in bucket.objects if key.endswith(".parquet"))
    body = bucket.objects.pop(key)
    assert isinstance(await node.scan(node.info(REGION).epoch, REGION), pb.RegionOutcome)
    await node.until(lambda: node.state(REGION) == "read_only")
    plan = c.AcceptLossRequest(REGION).plan(world.machine.state, {}, c.Caller("ops"))
    assert plan.command is not None and "1 of its 2 files are lost, with 1 row" in plan.sentence
    if put_back:
        bucket.objects[key] = body
    world.propose(plan.command)
    await node.until(lambda: node.state(REGION) == "serving")
    assert await node.rows(node.info(REGION).epoch, REGION) == (ROWS if put_back else ROWS[1:])
    await node.kill()


async def test_a_store_that_is_empty_for_a_while_has_lost_nothing(bucket: Bucket) -> None:
    """Its disk is not mounted. Afterwards nobody has to accept a loss for each region that was read."""
    node = await _with_two_files(World(bucket))
    away = {key: bucket.objects.pop(key) for key in list(bucket.objects)}
    assert isinstance(await node.scan(node.info(REGION).epoch, REGION), pb.RegionOutcome)
    await asyncio.sleep(1)
    bucket.objects.update(away)
    assert node.state(REGION) == "serving"
    assert await node.rows(node.info(REGION).epoch, REGION) == ROWS
    await node.kill()


async def test_a_disk_that_returns_during_the_search_has_lost_nothing(bucket: Bucket) -> None:
    """Its files were missing, and a moment later its manifest was there."""
    node = await _with_two_files(World(bucket))
    away = {key: bucket.objects.pop(key) for key in list(bucket.objects)}

    async def gate(operation: str, key: str, when: str) -> None:
        if key.startswith(manifest_folder(REGION)):
            bucket.objects.update(away)

    node.store.gate = gate
    assert isinstance(await node.scan(node.info(REGION).epoch, REGION), pb.RegionOutcome)
    await asyncio.sleep(1)
    assert node.state(REGION) == "serving"
    await node.kill()


async def test_a_merge_on_demand_reports_it_too(bucket: Bucket) -> None:
    """As a query does."""
    node = await _with_two_files(World(bucket))
    del bucket.objects[min(key for key in bucket.objects if key.endswith(".parquet"))]
    await node.engine.flush([REGION], merge=True)
    await node.until(lambda: node.state(REGION) == "read_only")
    await node.kill()
