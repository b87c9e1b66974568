"""Files that the store has lost: who finds that out, and which of them an operator gives up."""

import random

import msgspec
import pytest

from datanode_agent.engine.engine import EngineConfig
from groundwork.core.ids import region_id
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metasrv.core import commands as c
from tests.integration.engine.cluster import QUIET, V1, Node
from tests.integration.engine.test_accept_loss import Logs, World
from tests.sim.objects import Bucket

R = region_id(1, 0)


async def with_files(bucket: Bucket, config: EngineConfig = QUIET, logs: Logs = None) -> tuple[World, Node, list[str]]:
    """A region with three files of one row each, and their keys."""
    world = World(bucket, logs)
    a = await world.start("a", config)
    world.propose(c.CreateTable(name="cpu", columns=V1.columns, lanes=(a.lane,), placement=(0,)))
    await a.until(lambda: a.state(R) == "serving")
    for n in range(3):
        await a.put(a.info(R).epoch, [("h1", n, 1.0)], R)
        await a.engine.flush([R])
    return world, a, [key for key in bucket.objects if key.endswith(".parquet")]


@pytest.mark.parametrize("demanded", [True, False])
async def test_a_merge_that_meets_a_lost_file_says_so(bucket: Bucket, demanded: bool) -> None:
    """Else it fails again and again, and there is no loss that an operator could accept."""
    world, a, files = await with_files(
        bucket, msgspec.structs.replace(QUIET, tick_ms=50, flush_age_ms=100, files_max=3)
    )
    bucket.lost.add(files[1])
    if demanded:
        await a.engine.flush([R], merge=True)
    else:
        await a.put(a.info(R).epoch, [("h1", 3, 1.0)], R)
    await a.until(lambda: world.machine.state.reads_only(R))
    assert "files are lost, with 1 row" in world.machine.state.failures[R].message
    await a.kill()


async def test_a_merge_without_a_lease_takes_no_file_for_lost(bucket: Bucket) -> None:
    """Its datanode may have slept, and the next owner merged and deleted that file."""
    _, a, files = await with_files(bucket)
    await a.store.delete([files[1]])
    a.lease.on = False
    assert not await a.engine._orders.flusher.compact(a.engine._regions[R], files_max=0)
    await a.kill()


async def read_only(a: Node) -> None:
    """A query meets a lost file."""
    await a.scan(a.info(R).epoch, R)
    await a.until(lambda: a.state(R) == "read_only")


async def files_after_acceptance(world: World, a: Node, then: str = "serving") -> int:
    """How many the region has when it is open again, in that state."""
    outcome = world.propose(c.AcceptReportedLoss(region_id=R, lost=world.machine.state.failures[R].message))
    assert not outcome.refused
    await a.until(lambda: a.state(R) == then and a.info(R).epoch == outcome.value)
    return a.info(R).sst_files


@pytest.mark.parametrize("then", [[1], [0, 1]], ids=["another", "one more"])
async def test_p1_no_file_is_given_up_but_those_that_were_accepted(bucket: Bucket, then: list[int]) -> None:
    """P1: what is lost has changed since the report. The operator is asked again."""
    world, a, files = await with_files(bucket)
    bucket.lost = {files[0]}
    await read_only(a)
    bucket.lost = {files[n] for n in then}
    assert await files_after_acceptance(world, a, "read_only") == 3
    assert await files_after_acceptance(world, a) == 3 - len(then)
    await a.kill()


async def test_a_file_whose_first_piece_is_there_can_be_given_up(bucket: Bucket) -> None:
    """The store finds out that it is lost only when it is asked for the other piece."""
    world, a, files = await with_files(bucket)
    chance = random.Random(1)
    await a.put(a.info(R).epoch, [(chance.randbytes(500).hex(), 9, 1.0) for _ in range(3_000)], R)
    await a.engine.flush([R])
    [large] = [key for key in bucket.objects if key.endswith(".parquet") and key not in files]
    bucket.lost_from[large] = 1 << 20
    await read_only(a)
    assert await files_after_acceptance(world, a) == 3
    assert len(await a.rows(a.info(R).epoch, R)) == 3
    await a.kill()


async def test_each_refusal_is_final_and_names_the_way_on(bucket: Bucket) -> None:
    """A frontend repeated a flush and a strong read, as of TRUNCATE, until its deadline."""
    _, a, files = await with_files(bucket)
    bucket.lost.add(files[0])
    await read_only(a)
    epoch = a.info(R).epoch
    reads = [await a.scan(epoch, R, strong=strong) for strong in (False, True)]
    for refused in (*await a.engine.flush([R], merge=True), *reads, await a.write(epoch, [("h1", 9, 9.0)], R)):
        assert refused.outcome == pb.READ_ONLY and "metactl accept-loss 1.0" in refused.message
    await a.kill()
