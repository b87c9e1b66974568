"""Calls that break off, meet another object than they began with, or reach a store of another cluster."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path

import grpc
import grpc.aio
import pytest
from structlog.testing import capture_logs

from groundwork.core.errors import Lost, StoreUnavailable
from groundwork.objects.sites import PING_S, SILENT_S, SitesStore
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import ObjectsStub, OperatorsStub, SitesStub
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.uploads import upload
from sitestore.copies import PUTS_AT_ONCE
from sitestore.neighbours import Neighbours
from tests.integration.raft.cluster import until
from tests.stores import Stores

MIB = 1 << 20


@pytest.mark.slow
async def test_no_call_leaves_or_returns_half_an_object(tmp_path: Path) -> None:
    """P1: a put without its end gets no name; a get is answered with one whole object, also while it is replaced."""
    stores = Stores(tmp_path)
    await stores.start()
    address = stores.configs["store-1"].listen
    async with aio_channel(address, None) as channel:

        async def half(size: int = 2 * MIB) -> AsyncIterator[pb.PutRequest]:
            yield pb.PutRequest(key="half", size=size, piece=bytes(size // 2))

        plain = plain_calls(address, None)
        for home in (channel, plain):
            with pytest.raises(grpc.aio.AioRpcError, match="only 1048576 of 2097152 bytes came"):
                await upload(ObjectsStub(home).Put, half())
            with pytest.raises(grpc.aio.AioRpcError, match="an empty body is created"):
                await upload(ObjectsStub(home).Put, half(0))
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


@pytest.mark.slow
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
            assert "correct cluster_id" in said, "a store cannot know which of the two is mistyped"
    assert {line["address"] for line in logs if line["event"] == "store_not_used"} == {there}
    assert await other.list("") == ["k"]
    await asyncio.gather(store.close(), other.close(), ours.stop(), theirs.stop())


@pytest.mark.slow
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


@pytest.mark.long
async def test_a_large_answer_on_a_slow_link_is_not_taken_for_a_store_that_hangs(tmp_path: Path) -> None:
    """The answer to the ping must not wait behind it: the call would be given up, and begun again at the next site."""
    stores, keys, body = Stores(tmp_path), [f"k/{number}" for number in range(10)], bytes(200_000)
    await stores.start()
    near = stores.client()
    for key in keys:
        await near.create(key, body)
    carried: list[int] = []

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):  # either end hangs up when it likes
            while piece := await reader.read(64 << 10):
                await asyncio.sleep(len(piece) / (len(keys) * len(body)) * 2 * (SILENT_S + PING_S))
                writer.write(piece)
                await writer.drain()
                carried.append(len(piece))

    async def slowly(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection(*stores.configs["store-1"].listen.split(":"))
        await asyncio.gather(carry(reader, far_writer), carry(far_reader, writer))

    async with await asyncio.start_server(slowly, "127.0.0.1", 0) as link:
        store = SitesStore([f"127.0.0.1:{link.sockets[0].getsockname()[1]}", stores.configs["store-2"].listen], None)
        await store.list("")
        await until(lambda: all(site.is_there for site in store._sites), "both stores are connected")
        assert await store.get_many(keys) == [body] * len(keys)
        assert sum(carried) > len(keys) * len(body), "the other site answered"
        await asyncio.gather(store.close(), stores.hang_up(), stores.stop())


@pytest.mark.long
async def test_a_read_of_a_lost_object_leaves_no_connection_open(tmp_path: Path) -> None:
    """Each query of a region that misses a file reads one. A store without descriptors would refuse everybody."""
    stores = Stores(tmp_path)
    await stores.start()
    store, service = stores.client(), stores.running["store-1"]
    await store.create("k", bytes(MIB))
    await until(lambda: all(one._bodies.files() for one in stores.running.values()), "each site has it")
    (file,) = service._bodies.files()
    for name in stores.running:
        (tmp_path / name / "bodies" / "large" / file).unlink()
    with pytest.raises((StoreUnavailable, Lost)):  # from now on the stores look for it
        await store.get_part("k", 0, 1)
    sites = stores.running.values()  # the client may have gone on to any of them
    await until(lambda: all(one.status().lost == 1 for one in sites), "it counts as lost")
    before, reads = sum(len(one._server._streams) for one in sites), 50
    for _ in range(reads):
        with pytest.raises(Lost):
            await store.get_part("k", 0, 1)
    assert sum(len(one._server._streams) for one in sites) < before + reads / 2
    await asyncio.gather(store.close(), stores.stop())
