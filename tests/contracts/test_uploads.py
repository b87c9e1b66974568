"""What calls with many requests do over plain streams.

Not over gRPC, whose library hangs or crashes now and then where such a call is given up: those that reach a server of
the first release over it are held to their answers alone.
"""

import asyncio
import time
from collections.abc import AsyncIterator

import grpc
import grpc.aio
import pytest

from groundwork.protos.sitestore.v1.sitestore_pb2 import PutRequest
from groundwork.runtime import uploads
from groundwork.runtime.called_server import CalledServer, head_of, read
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.rpc_errors import leader_hint
from groundwork.runtime.uploads import WithPiece, upload
from tests.contracts.answering import LARGE, Served
from tests.integration.raft.cluster import until


async def each(*requests: bytes, then: Exception | None = None) -> AsyncIterator[bytes]:
    """One after the other."""
    for request in requests:
        yield request
    if then is not None:
        raise then


@pytest.mark.parametrize("size", [0, 1, 127, 128, 16_383, 16_384, 1 << 20, 1 << 21])
def test_a_piece_beside_its_request_arrives_in_it(size: int) -> None:
    """At each size at which its length takes another byte. The piece itself is not copied."""
    piece = memoryview(b"\xff" * size)
    beside = WithPiece(PutRequest(key="k", size=size, cluster_id="c"), piece)
    before, behind = beside.parts()
    wanted = PutRequest(key="k", size=size, cluster_id="c", piece=bytes(piece))
    assert PutRequest.FromString(before + behind) == beside.whole() == wanted
    assert behind is piece


async def test_many_requests_have_one_answer() -> None:
    """Whatever goes wrong on either side ends the call on both; the next one is none the worse for it."""
    served = Served()
    async with served.serve() as (address, _):
        channel = plain_calls(address, None)
        put = channel.stream_stream("/Test/Put", bytes, bytes)
        large = [bytes(LARGE)] * 5
        answers = await asyncio.gather(*(upload(put, each(b"a", *large[:count]), 30) for count in range(5)))
        assert answers == [b"%d of %d" % (count + 1, count * LARGE + 1) for count in range(5)]
        with pytest.raises(grpc.aio.AioRpcError) as why:
            await upload(put, each(b"a", b"refuse"), 30)
        assert (why.value.code(), leader_hint(why.value)) == (grpc.StatusCode.UNAVAILABLE, "there:1")
        served.asked.clear()
        while not served.asked.is_set():  # else nobody there has heard of it
            with pytest.raises(grpc.aio.AioRpcError) as why:
                await upload(put, each(b"hang"), 0.5)
            assert why.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        await served.given_up.wait()
        served.given_up.clear()
        with pytest.raises(LookupError):
            await upload(put, each(b"a", then=LookupError()), 30)
        served.asked.clear()
        leaves = asyncio.create_task(upload(put, each(b"hang")))
        await served.asked.wait()
        leaves.cancel()
        await served.given_up.wait()
        assert await upload(put, each(), 30) == b"0 of 0"
        await channel.close()


async def test_a_stream_that_is_being_given_up_takes_no_upload(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who uploads as often as streams are given up met one that was closing, and took the store for one that failed."""
    monkeypatch.setattr(uploads, "UNUSED_S", 0.05)
    async with Served().serve() as (address, _):
        channel = plain_calls(address, None)
        put = channel.stream_stream("/Test/Put", bytes, bytes)
        for turns in range(6):
            assert await upload(put, each(b"a"), 30) == b"1 of 1"
            time.sleep(0.06)  # noqa: ASYNC251  so that the time is over before the loop looks
            for _ in range(turns):
                await asyncio.sleep(0)
        await channel.close()


@pytest.mark.slow
async def test_who_takes_no_requests_gets_no_more() -> None:
    """A store that is slower than who sends does not hold all of a large body in memory."""
    served, sent, count = Served(), 0, 64

    async def requests() -> AsyncIterator[bytes]:
        nonlocal sent
        yield b"wait"
        for sent in range(count):  # noqa: B007  looked at from outside
            yield bytes(LARGE)

    async with served.serve() as (address, _):
        channel = plain_calls(address, None)
        putting = asyncio.create_task(upload(channel.stream_stream("/Test/Put", bytes, bytes), requests(), 30))
        seen = -1
        while seen < sent:
            seen = sent
            await asyncio.sleep(0.3)
        assert seen < count - 1, "the last one was sent, too"
        served.may_answer.set()
        assert await putting == b"%d of %d" % (count + 1, count * LARGE + 4)
        await channel.close()


async def test_who_is_refused_stops_sending() -> None:
    """An answer may come before the last request."""
    async with Served().serve() as (address, _):
        channel = plain_calls(address, None)
        put = channel.stream_stream("/Test/Put", bytes, bytes)
        with pytest.raises(grpc.aio.AioRpcError) as why:
            await upload(put, each(b"refuse", *[bytes(LARGE)] * 50), 30)
        assert (why.value.code(), leader_hint(why.value)) == (grpc.StatusCode.UNAVAILABLE, "there:1")
        assert await upload(put, each(b"a"), 30) == b"1 of 1"
        await channel.close()


async def test_many_requests_reach_a_server_of_the_first_release() -> None:
    """Sites are upgraded one after the other, and put files into each other meanwhile."""
    async with Served().serve() as (address, _):
        channel = plain_calls(address, None)
        assert await upload(channel.stream_stream("/Test/Old", bytes, bytes), each(b"a", b"b"), 30) == b"2 of 2"
        await channel.close()


async def test_a_stream_is_kept_for_the_next_upload(monkeypatch: pytest.MonkeyPatch) -> None:
    """Between far sites it takes several round trips to connect. Without uploads it is given up."""
    async with Served().serve() as (address, server):
        channel = plain_calls(address, None)
        put = channel.stream_stream("/Test/Put", bytes, bytes)
        streams = set()
        for unused_s in (30.0, 30.0, 0.1):
            monkeypatch.setattr(uploads, "UNUSED_S", unused_s)
            await upload(put, each(b"a"), 30)
            streams |= server._streams
        assert len(streams) == 1
        await until(lambda: not server._streams, "the end of the stream")
        assert await upload(put, each(b"a"), 30) == b"1 of 1"
        await channel.close()


@pytest.mark.parametrize(("method", "request_"), [("/Test/Put", b""), ("/Test/Many", b"0 hang")])
async def test_a_call_that_outlives_its_deadline_is_no_defect(method: str, request_: bytes) -> None:
    """Its caller is cut off and cannot say that it gave up, or the server itself was stopped for so long."""
    async with Served().serve() as (address, _):
        came = asyncio.Queue[bytes | None]()
        stream = await CalledServer(address, None, None).connect(method, came.put_nowait)
        stream.send(head_of(0, 0.01) + request_)
        if not request_:
            await came.get()  # that it takes requests
        with pytest.raises(grpc.aio.AioRpcError) as why:
            read(await came.get() or b"", bytes)
        stream.close()
        assert why.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
