"""A file that cannot be decoded is a loss. It is given up only while it has the very bytes that were reported."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.errors import StoreUnavailable
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import QUIET
from tests.integration.engine.test_lost_files import R, files_after_acceptance, read_only, with_files
from tests.sim.objects import Bucket


@pytest.mark.parametrize(
    ("damage", "met_by"),
    [("cut", "query"), ("empty", "query"), ("name", "query"), ("page", "query"), ("page", "merge"), ("cut", "demand"),
     ("value", "query"), ("value", "merge")],
)  # fmt: skip
async def test_an_operator_hears_of_it_and_can_go_on(bucket: Bucket, damage: str, met_by: str) -> None:
    """It only failed queries, and there was no loss to accept."""
    world, a, files = await with_files(bucket, replace(QUIET, tick_ms=50, flush_age_ms=100, files_max=3))
    body, state = bucket.objects[files[0]], world.machine.state
    bucket.objects[files[0]] = {
        "cut": body[:-9],
        "empty": b"",
        "name": body.replace(b"host", b"\xffost"),
        "value": body.replace(b"h1", b"h3", 1),
        "page": bytes(40) + body[40:],
    }[damage]
    if met_by == "query":
        await a.scan(a.info(R).epoch, R)
    elif met_by == "demand":
        await a.engine.flush([R], merge=True)
    else:
        await a.put(a.info(R).epoch, [("h1", 3, 1.0)], R)
    await a.until(lambda: state.is_undecided(R), 5_000)
    assert f"{files[0]} cannot be decoded, with 1 row" in state.failures[R].message
    await files_after_acceptance(world, a)
    assert [at for _, at, _ in await a.rows(a.info(R).epoch, R)] == ([1, 2, 3] if met_by == "merge" else [1, 2])
    await a.kill()


@pytest.mark.parametrize("lengths", [[9], [9, 9], [9, 20, 30]], ids=["once", "twice", "it grows"])
async def test_reads_that_go_wrong_for_a_moment_are_no_loss(bucket: Bucket, lengths: list[int]) -> None:
    """Answers are cut short, or somebody is just putting the file back."""
    _, a, files = await with_files(bucket)
    body, answers = bucket.objects[files[0]], iter(lengths)

    def cut(key: str) -> None:
        if key == files[0]:
            bucket.objects[key] = body[: next(answers, None)]

    bucket.on_get = cut
    assert isinstance(await a.scan(a.info(R).epoch, R), pb.RegionOutcome)
    await asyncio.sleep(10)
    assert a.state(R) == "serving" and len(await a.rows(a.info(R).epoch, R)) == 3
    await a.kill()


@pytest.mark.parametrize("then", ["put back", "half put back", "no answer"])
async def test_p1_a_file_is_kept_unless_the_accepted_damage_is_seen_again(bucket: Bucket, then: str) -> None:
    """P1: all rows are there once the file is whole."""
    world, a, files = await with_files(bucket)
    body = bucket.objects[files[0]]
    bucket.objects[files[0]] = body[:9]
    await read_only(a)

    async def gate(operation: str, key: str, when: str) -> None:
        if key == files[0] and then == "no answer":
            raise StoreUnavailable("no answer")

    a.store.gate = gate
    bucket.objects[files[0]] = body[:99] if then == "half put back" else body
    assert await files_after_acceptance(world, a) == 3
    bucket.objects[files[0]], a.store.gate = body, None
    assert len(await a.rows(a.info(R).epoch, R)) == 3
    await a.kill()
