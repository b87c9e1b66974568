"""Calls that break off, meet another object than they began with, or reach a store of another cluster."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import grpc
import grpc.aio
import pytest
from structlog.testing import capture_logs

from groundwork.core.errors import StoreUnavailable
from groundwork.objects.sites import PING_S, SILENT_S, SitesStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import ObjectsStub, OperatorsStub, SitesStub
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.uploads import upload
from sitestore.copies import PUTS_AT_ONCE
from sitestore.neighbours import Neighbours
from tests.stores import Stores

MIB = 1 << 20


async def test_no_call_leaves_or_returns_half_an_object(tmp_path: Path) -> None:
    """P1: a put without its end gets no name; a get is answered with one whole object, also while it is replaced."""
    stores = Stores(tmp_path)
    await stores.start()
    address = stores.configs["store-1"].listen
    async with aio_channel(address, None) as channel:

        async def half():  # type: ignore[no-untyped-def]
            yield pb.PutRequest(key="half", size=2 * MIB, piece=bytes(MIB))

        plain = plain_calls(address, None)
        for home in (channel, plain):
            with pytest.raises(grpc.aio.AioRpcError, match="only 1048576 of 2097152 bytes came"):
                await upload(ObjectsStub(home).Put, half())
        await plain.close()
        store = stores.client()
        assert await store.list("") == []

        await store.create("k", b"a" * MIB * 9)
        (found,) = (await ObjectsStub(channel).Get(pb.GetRequest(keys=["k"]))).found
        await store.delete(["k"])
        await store.create("k", b"b" * MIB * 10)
        assert await store._found("k", found) == b"b" * MIB * 10

        site = SitesStub(channel)
        for call in (site.Propose(pb.ProposeRequest()), site.Latest(pb.LatestRequest())):
            with pytest.raises(grpc.aio.AioRpcError, match="this is a store of cluster"):
                await call
        told: list[int] = []

        async def caught_up() -> None:
            raise AssertionError("it missed nothing")

        witness = pb.StatusReply(cluster_id="another", witness=True)
        neighbours = Neighbours(lambda: witness, {"store-1": OperatorsStub(channel)}, 0, told.append, caught_up)
        await neighbours.look()
        assert (neighbours.away, told) == (1, [0])
    await stores.stop()


async def test_p1_a_mistyped_address_of_another_cluster_takes_no_write(tmp_path: Path) -> None:
    """P1: it is asked only once the own site is away, and nobody would ever read what it acknowledged."""
    ours, theirs = Stores(tmp_path / "ours"), Stores(tmp_path / "theirs")
    await asyncio.gather(ours.start(), theirs.start())
    here, there = ours.configs["store-1"].listen, theirs.configs["store-2"].listen
    store, other = SitesStore([here, there], None), theirs.client()
    await other.create("k", b"theirs")
    assert await store.list("") == []
    await ours.stop("store-1")
    calls = (
        lambda: store.create("small", b"x"), lambda: store.create("large", bytes(MIB)), lambda: store.delete(["k"]),
        lambda: store.get("k"), lambda: store.get_part("k", 0, 1), lambda: store.list(""),
    )  # fmt: skip
    with capture_logs() as logs:
        for call in calls:
            said = ""
            while there not in said:  # the first may still go to the store that has gone
                with pytest.raises(StoreUnavailable) as refused:
                    await call()
                said = str(refused.value)
                await asyncio.sleep(0)
            assert "correct this address in object_store.sites" in said
    assert {line["address"] for line in logs if line["event"] == "store_not_used"} == {there}
    assert await other.list("") == ["k"]
    await asyncio.gather(store.close(), other.close(), ours.stop(), theirs.stop())


async def test_a_call_that_takes_long_is_not_given_up_while_its_store_lives(tmp_path: Path) -> None:
    """On a slow link a large body would else be begun again and again, and never arrive."""
    stores = Stores(tmp_path)
    await stores.start()
    store = stores.client()
    async with AsyncExitStack() as places:
        for _ in range(PUTS_AT_ONCE):
            await places.enter_async_context(stores.running["store-1"]._copies._puts)
        put = asyncio.create_task(store.create("large", bytes(MIB)))
        done, _ = await asyncio.wait([put], timeout=SILENT_S + 2 * PING_S)
        assert not done
    await put
    assert await store.get("large") == bytes(MIB)
    await asyncio.gather(store.close(), stores.stop())
