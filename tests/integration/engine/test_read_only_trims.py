"""A read-only region lets its lane be trimmed, since others write there. It keeps what nobody has given up."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.entry import Entry, EntryKind
from groundwork.core.manifest import manifest_folder
from metasrv.core import commands as c
from tests.integration.engine import test_early_writes as early
from tests.integration.engine.cluster import QUIET, V1, Node
from tests.integration.engine.gates import Hold
from tests.integration.engine.test_accept_loss import World, damaged
from tests.integration.engine.test_lost_files import R, files_after_acceptance, read_only, with_files
from tests.integration.engine.test_what_is_accepted import next_owner, spoil
from tests.sim.objects import Bucket


async def _flush_what_is_due(node: Node) -> None:
    """Once all rows are old enough for that."""
    await asyncio.sleep(QUIET.flush_age_ms / 1000 + 1)
    await node.engine._upkeep.consider()
    await asyncio.sleep(1)


async def _held_back(world: World, node: Node, writes: int = 2) -> int:
    """Another region is written, and all lanes are trimmed. How many positions are left in the lane of this node."""
    state = world.machine.state
    world.propose(c.CreateTable(name="mem", columns=V1.columns, lanes=(node.lane,), placement=(0,)))
    healthy = max(dict(state.regions.items()))
    await node.until(lambda: node.state(healthy) == "serving")
    for at in range(writes):
        await node.put(node.info(healthy).epoch, [("h1", at, 1.0)], healthy)
        await _flush_what_is_due(node)
    for lane in list(state.lanes):
        if lane.incarnation >= state.lowest_trimmed_incarnation():
            await node.logs.trim(lane, state.trim_limit(lane))
    assert node.state(R) == "read_only" and state.reads_only(R)
    return node.info(R).lane_end - state.trim_limit(node.lane)


@pytest.mark.parametrize("fails_over", [False, True])
async def test_p1_a_region_with_a_lost_file_is_flushed(bucket: Bucket, fails_over: bool) -> None:
    """P1: the row that only its log had is there afterwards."""
    world, node, files = await with_files(bucket)
    await node.put(node.info(R).epoch, [("h1", 3, 1.0)], R)
    bucket.lost.add(files[0])
    await read_only(node)
    if fails_over:
        await world.nodes.pop("a").kill()
        node = await next_owner(world, node)
    assert await _held_back(world, node) == 0
    assert await files_after_acceptance(world, node) == 3
    assert [at for _, at, _ in await node.rows(node.info(R).epoch, R)] == [1, 2, 3]
    await node.kill()


async def test_a_write_that_lands_in_a_read_only_region_is_flushed_too(bucket: Bucket) -> None:
    """Its writer is told that it was kept, and a copy of the log has it."""
    world, node, files = await with_files(bucket)
    node.store.gate = hold = Hold("lanes/")
    writing = asyncio.create_task(node.write(node.info(R).epoch, [("h1", 3, 1.0)], R))
    await hold.reached.wait()
    bucket.lost.add(files[0])
    await read_only(node)
    hold.open.set()
    assert "kept" in (await writing).message
    assert await _held_back(world, node) == 0
    assert await files_after_acceptance(world, node) == 3
    await node.kill()


async def test_old_manifests_of_a_read_only_region_go_and_its_files_stay(bucket: Bucket) -> None:
    """The files that were merged into the lost one may be the last that have its rows."""
    world, node, files = await with_files(bucket, replace(QUIET, manifests_kept=2))
    await node.engine.flush([R], merge=True)
    bucket.lost = {key for key in bucket.objects if key.endswith(".parquet")} - set(files)
    await read_only(node)
    await _held_back(world, node)
    assert len(await node.store.list(manifest_folder(R))) <= 3
    assert set(files) <= bucket.objects.keys()
    await node.kill()


@pytest.mark.parametrize("mended", [False, True])
async def test_p1_a_damaged_log_stays_while_the_lane_of_the_owner_is_trimmed(bucket: Bucket, mended: bool) -> None:
    """P1: the next owner finds the same loss, or all rows where the log was mended."""
    world, b, _ = await damaged(bucket)
    state = world.machine.state
    lane, said = state.regions[R].stays[0].lane, state.failures[R].message
    assert await _held_back(world, b) == 0
    if mended:
        spoil(bucket, lane, 2)
    await world.nodes.pop("b").kill()
    d = await next_owner(world, b)
    assert [at for _, at, _ in await d.rows(d.info(R).epoch, R)] == ([0, 1, 2] if mended else [0, 2])
    assert mended or state.failures[R].message == said
    await d.kill()


async def test_p1_rows_that_cannot_be_flushed_stay_in_the_lane(bucket: Bucket) -> None:
    """P1: a good row is among them. The flush is not tried again."""
    world, node, _ = await with_files(bucket)
    epoch, context = node.info(R).epoch, node.engine._context
    await node.put(epoch, [("h1", 3, 1.0)], R)
    await context.lanes[0].append(Entry(EntryKind.DATA, R, epoch, 9, 1, 1, b"x" * 64))
    await node.engine.flush([R])
    assert await _held_back(world, node) == 4
    assert not node.engine.heartbeat().hindrance
    await node.kill()


async def test_p1_a_write_during_the_replay_of_a_damaged_log_stays_in_the_lane(bucket: Bucket) -> None:
    """P1: it was acknowledged before the damage was found, and no file has it."""
    b, log = await early.replaying(bucket)
    await b.put(20, [early.NEW])
    body = bytearray(bucket.objects[log.first])
    body[len(body) // 2] ^= 0xFF
    bucket.objects[log.first] = bytes(body)
    log.open.set()
    await b.until(lambda: b.state() == "read_only")
    version = b.info().manifest_version
    await _flush_what_is_due(b)
    assert b.info().manifest_version == version
    await b.kill()


async def test_p1_a_damaged_log_stays_where_the_last_store_missed_the_acceptance(bucket: Bucket) -> None:
    """P1: metasrv had forgotten that stay, and had it deleted once the region freed the lane of its owner."""
    world, b, _ = await damaged(bucket)
    state, before = world.machine.state, dict(bucket.objects)
    lane = state.regions[R].stays[0].lane
    await files_after_acceptance(world, b)
    await b.engine.flush([R])
    assert all(stay.lane != lane for stay in state.regions[R].stays)
    await world.nodes.pop("b").kill()
    bucket.objects = before
    world.propose(c.Bootstrap(cluster_id="c1", generation=2))
    d = await next_owner(world, b)
    await d.until(lambda: d.state(R) == "read_only")
    assert await _held_back(world, d) == 0
    assert lane.incarnation < state.lowest_trimmed_incarnation()
    await files_after_acceptance(world, d)
    assert [at for _, at, _ in await d.rows(d.info(R).epoch, R)] == [0, 2]
    await d.engine.flush([R])
    assert state.lowest_trimmed_incarnation() == 0
    await d.kill()
