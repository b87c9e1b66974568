"""A manifest whose bytes are not what was written: nothing is guessed, the region says so and stays closed."""

import pytest

from groundwork.core.manifest import manifest_key
from groundwork.core.orders import OrderKind
from groundwork.core.reports import RegionFailed
from groundwork.objects import generations
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import Node, R, order
from tests.sim.objects import Bucket


@pytest.mark.parametrize("how", ["cut", "flipped", "empty"])
async def test_a_damaged_manifest_is_named_and_nothing_is_written(bucket: Bucket, how: str) -> None:
    """P1: the next owner reports `damaged` with the manifest's version, acknowledges nothing and creates nothing."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.kill()
    newest = max(key for key in bucket.objects if "/manifest/" in key)
    body = bytes(bucket.objects[newest])
    flipped = body[:40] + bytes([body[40] ^ 1]) + body[41:]
    damaged = {"cut": body[: len(body) // 2], "flipped": flipped, "empty": b""}
    bucket.objects[newest] = damaged[how]
    before = {key for key in bucket.objects if key.startswith("regions/")}
    b = await Node(bucket, "b", 2).start()
    b.tell(order(OrderKind.OPEN, 11, over=[a.lane]))
    await b.until(lambda: b.state() == "failed")
    failed = b.last(RegionFailed)
    assert failed.kind == "damaged"
    assert "manifest" in failed.message
    assert "\n" not in failed.message
    assert (await b.write(11, [("h1", 2, 2.0)])).outcome != pb.DONE
    assert {key for key in bucket.objects if key.startswith("regions/")} == before
    await b.kill()


async def test_p1_a_store_that_lists_nothing_makes_no_region_begin_anew(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: to the client of S3, an error page with the status 200 is an empty listing. The first name is free again."""
    a = await Node(bucket, "a", 1).start()
    await a.open(10)
    await a.put(10, [("h1", 1, 1.0)])
    await a.engine.flush([R])
    await a.kill()
    del bucket.objects[manifest_key(R, 1)]  # as the clean-up does

    async def nothing(prefix: str, *_: str) -> list[str]:
        return [generations.key_of(1)] if prefix == generations.PREFIX else []  # else it stops before its claim

    b = await Node(bucket, "b", 2).start()
    with monkeypatch.context() as for_a_while:
        for_a_while.setattr(b.store, "list", nothing)
        b.tell(order(OrderKind.OPEN, 11, over=[a.lane]))
        await b.clock.sleep(2_000)
        assert b.state() == "opening"
    await b.until(lambda: b.state() == "serving")
    assert len(await b.rows(11)) == 1
    await b.kill()
