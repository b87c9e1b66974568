"""What calls with one request do, by the same tests: over gRPC, and over plain streams."""

import asyncio
import contextlib
import shutil
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from groundwork.protos.sitestore.v1.sitestore_pb2 import StatusReply
from groundwork.runtime import called_server, calls, certificates, served_calls
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import aio_channel, aio_server, listen
from groundwork.runtime.rpc_errors import LEADER, leader_hint
from tests.authority import Authority
from tests.contracts.answering import LARGE, MUCH, Served, homes
from tests.integration.raft.cluster import until


async def _all(call: Any) -> list[bytes]:
    async with asyncio.timeout(30):
        return [answer async for answer in call]


@homes
async def test_answers_and_refusals_arrive(home: Any) -> None:
    """Each call gets its own answer, in whatever order; a typed error arrives with all that it says."""
    async with Served().serve() as (address, _):
        channel = home(address, None)
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)
        bodies = [b"%d" % number * 1_000 for number in range(50)]
        assert await asyncio.gather(*(ask(body, timeout=30) for body in bodies)) == bodies
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await ask(b"refuse", timeout=30)
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
        assert leader_hint(refused.value) == "there:1", LEADER
        with pytest.raises(grpc.aio.AioRpcError) as unknown:
            await channel.unary_unary("/Test/Nothing", bytes, bytes)(b"", timeout=30)
        assert unknown.value.code() is grpc.StatusCode.UNIMPLEMENTED, "a newer release asks"
        with pytest.raises(grpc.aio.AioRpcError) as unknown:
            await channel.unary_stream("/Test/Nothing", bytes, bytes)(b"", timeout=30).read()
        assert unknown.value.code() is grpc.StatusCode.UNIMPLEMENTED
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await ask(b"fail", timeout=30)
        assert failed.value.code() is grpc.StatusCode.UNKNOWN
        await channel.close()


async def test_calls_that_wait_for_one_connection_share_what_comes_of_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of them dialled a dead server in its turn. One that gives up while it dials leaves that to the next."""
    dialled, connect = [], called_server.connect

    async def counted(*given: Any) -> Any:
        dialled.append(given)
        return await connect(*given)

    monkeypatch.setattr(called_server, "connect", counted)
    async with Served().serve() as (address, _):
        channel = plain_calls(address, None)
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)
        first, *others = (asyncio.ensure_future(ask(b"one", timeout=30)) for _ in range(50))
        await asyncio.sleep(0)
        first.cancel()
        assert (await asyncio.gather(*others), len(dialled)) == ([b"one"] * 49, 2)
        await channel.close()
    ask = plain_calls(address, None).unary_unary("/Test/Ask", bytes, bytes)
    failed = await asyncio.gather(*(ask(b"one", timeout=30) for _ in range(50)), return_exceptions=True)
    assert [error.code() for error in failed if isinstance(error, grpc.aio.AioRpcError)] == [
        grpc.StatusCode.UNAVAILABLE
    ] * 50
    assert len(dialled) == 3


async def test_an_answer_that_cannot_be_read_is_a_failed_call() -> None:
    """One process of another release must not end those that ask it."""
    async with Served().serve() as (address, _):
        channel = plain_calls(address, None)
        with pytest.raises(grpc.aio.AioRpcError, match="not one of this release"):
            await channel.unary_unary("/Test/Ask", bytes, StatusReply.FromString)(b"\xff", timeout=30)
        await channel.close()


@homes
async def test_a_certificate_that_is_being_replaced_is_an_outage(home: Any, tmp_path: Path) -> None:
    """Whoever asks tries again, as after any other: it is no mistake in the request, and no reason to end."""
    tls = Authority(tmp_path).issue("here")
    there = Path(tls.key)
    async with Served().serve() as (address, _):
        channel = home(address, tls)
        await asyncio.to_thread(there.unlink)
        with pytest.raises(grpc.aio.AioRpcError) as away:
            await channel.unary_unary("/Test/Ask", bytes, bytes)(b"", timeout=30)
        assert away.value.code() is grpc.StatusCode.UNAVAILABLE
        await channel.close()


@homes
async def test_certificates_are_renewed_without_a_restart(
    home: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On either side, and by another authority too: whoever connects from then on shows the new one, or is refused."""
    monkeypatch.setattr(certificates, "LOOK_MS", 0)
    old, new = Authority(tmp_path / "old"), Authority(tmp_path / "new")
    here, there = old.issue("here"), old.issue("there")
    for name in ("here", "there"):
        new.issue(name)
    async with Served().serve(tls=there) as (address, _):
        before = home(address, here)
        ask = before.unary_unary("/Test/Ask", bytes, bytes)
        assert await ask(b"before", timeout=30) == b"before"
        kept = shutil.copytree(tmp_path / "old", tmp_path / "kept")
        shutil.copytree(tmp_path / "new", tmp_path / "old", dirs_exist_ok=True)
        after = home(address, here)
        assert await after.unary_unary("/Test/Ask", bytes, bytes)(b"after", timeout=30) == b"after"
        late = home(address, TlsConfig(str(kept / "here.pem"), str(kept / "here.key"), here.authority))
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await late.unary_unary("/Test/Ask", bytes, bytes)(b"late", timeout=30)
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
    async with Served().serve(address, tls=there), asyncio.timeout(30):
        answer = b""
        while not answer:  # the first call may find out that the old connection is gone
            with contextlib.suppress(grpc.aio.AioRpcError):
                answer = await ask(b"again", timeout=30)
    for channel in (before, after, late):
        await channel.close()


@pytest.mark.parametrize("proven", [False, True])
async def test_a_channel_that_closes_lets_its_calls_end(proven: bool, tmp_path: Path) -> None:
    """A frontend leaves the channel of a datanode that was restarted: with certificates, too."""
    authority, served = Authority(tmp_path), Served()
    here, there = (authority.issue(name) if proven else None for name in ("here", "there"))
    server = aio_server()
    handler = grpc.unary_unary_rpc_method_handler(served.answer, bytes, bytes)
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Test", {"Ask": handler})])
    channel = aio_channel(f"127.0.0.1:{listen(server, '127.0.0.1:0', there)}", here)
    await server.start()
    answer = asyncio.ensure_future(channel.unary_unary("/Test/Ask", bytes, bytes)(b"wait", timeout=30))
    await served.asked.wait()
    closing = asyncio.create_task(channel.close(grace=30))
    await asyncio.sleep(0)
    served.may_answer.set()
    assert await answer == b"wait"
    await closing
    await server.stop(None)


@homes
async def test_who_gives_up_ends_the_call_there(home: Any) -> None:
    """At its deadline, and where the caller is cancelled: the other side does no work for nobody."""
    served = Served()
    async with served.serve() as (address, _):
        channel = home(address, None)
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)
        assert await ask(b"first", timeout=30) == b"first"  # it may have to start gRPC's server
        served.asked.clear()
        while not served.asked.is_set():  # else nobody there has heard of it
            with pytest.raises(grpc.aio.AioRpcError) as late:
                await ask(b"hang", timeout=0.2)
            assert late.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        await served.given_up.wait()
        served.given_up.clear()
        served.asked.clear()

        async def call() -> None:
            await ask(b"hang", timeout=30)

        waiting = asyncio.create_task(call())
        await served.asked.wait()
        waiting.cancel()
        await served.given_up.wait()
        assert await ask(b"goes on", timeout=30) == b"goes on"
        await channel.close()


@homes
async def test_a_server_that_comes_back_is_found_again(home: Any) -> None:
    """Calls under way fail as unavailable when it goes, and so do new ones, until it is there again."""
    served = Served()
    async with served.serve() as (address, server):
        channel = home(address, None)
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)

        async def code() -> grpc.StatusCode:
            with pytest.raises(grpc.aio.AioRpcError) as gone:
                await ask(b"hang", timeout=30)
            return gone.value.code()

        waiting = asyncio.create_task(code())
        await served.asked.wait()
        await server.stop(None)
        assert await waiting in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED)
        assert await code() is grpc.StatusCode.UNAVAILABLE
    async with served.serve(address):
        async with asyncio.timeout(30):
            while True:
                try:
                    assert await ask(b"again", timeout=30) == b"again"
                    break
                except grpc.aio.AioRpcError:
                    await asyncio.sleep(0.02)
        await channel.close()


@homes
async def test_many_answers_come_in_order_and_end(home: Any) -> None:
    """All of them, then the end, or what went wrong; a caller that leaves ends the work there."""
    served = Served()
    async with served.serve() as (address, _):
        channel = home(address, None)
        many = channel.unary_stream("/Test/Many", bytes, bytes)
        assert [answer async for answer in many(b"3", timeout=30)] == [b"0", b"1", b"2"]
        call = many(b"1")
        assert [await call.read(), await call.read()] == [b"0", grpc.aio.EOF]
        refused = many(b"1 refuse")
        assert await refused.read() == b"0"
        with pytest.raises(grpc.aio.AioRpcError) as why:
            await refused.read()
        assert (why.value.code(), leader_hint(why.value)) == (grpc.StatusCode.UNAVAILABLE, "there:1")
        served.asked.clear()
        while not served.asked.is_set():
            late = many(b"1 hang", timeout=0.5)
            with pytest.raises(grpc.aio.AioRpcError) as why:
                [answer async for answer in late]
            assert why.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        await served.given_up.wait()
        served.given_up.clear()
        served.asked.clear()
        left = many(b"1 hang")
        assert await left.read() == b"0"
        await served.asked.wait()  # the first answer can be here before the work begins that is to be ended
        left.cancel()
        await served.given_up.wait()
        await channel.close()


@homes
async def test_who_takes_no_answers_gets_no_more(home: Any) -> None:
    """A slow reader fills neither its memory nor that of the other side; when it reads on, all of them come."""
    served, count = Served(), 64
    async with served.serve() as (address, _):
        channel = home(address, None)
        call = channel.unary_stream("/Test/Many", bytes, bytes)(b"%d large" % count)
        assert len(await call.read()) == LARGE
        told = 0
        while told < served.told:
            told = served.told
            await asyncio.sleep(0.3)
        assert told < count - 1, "the last one was made, too"
        assert [len(await call.read()) for _ in range(count - 1)] == [LARGE] * (count - 1)
        assert await call.read() is grpc.aio.EOF
        await channel.close()


async def test_large_answers_to_many_calls_at_once_all_come(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who opens many regions reads much at once: where the way is slow, calls wait. None fails the others."""
    monkeypatch.setattr(served_calls, "UNSENT_BYTES_MAX", 0)
    async with Served().serve() as (address, _):
        channel = plain_calls(address, None)
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)
        found = await asyncio.gather(*(ask(b"much", timeout=30) for _ in range(8)))
        assert found == [bytes(MUCH)] * 8
        await channel.close()


async def test_a_stream_without_calls_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else each method that was ever used would keep two processes awake. The next call opens another."""
    monkeypatch.setattr(calls, "UNUSED_S", 0.1)
    async with Served().serve() as (address, server):
        channel = plain_calls(address, None)
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)
        for _ in range(2):
            assert await ask(b"?", timeout=30) == b"?"
            assert await _all(channel.unary_stream("/Test/Many", bytes, bytes)(b"1")) == [b"0"]
            await until(lambda: not server._streams, "the end of the stream")
        await channel.close()


@pytest.mark.parametrize("is_older", [False, True])
async def test_calls_with_many_answers_follow_each_other_on_one_stream(
    is_older: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each part of a file is such a call. A server of an older release takes only one on a stream."""
    if is_older:
        monkeypatch.setattr(served_calls, "END_AND_FREE", served_calls.HEAD.pack(0, served_calls.END, 0))
    async with Served().serve() as (address, server):
        channel, used = plain_calls(address, None), set()
        for _ in range(4):
            call = channel.unary_stream("/Test/Many", bytes, bytes)(b"3 large")
            assert await call.read() == bytes(LARGE)
            used |= server._streams
            assert await _all(call) == [bytes(LARGE)] * 2
            call.cancel()
        assert len(used) == (4 if is_older else 1)
        await channel.close()
        await until(lambda: not server._streams, "the end of the stream")


async def test_small_answers_of_many_calls_do_not_fill_their_stream() -> None:
    """Both sides count what was taken from call to call."""
    async with Served().serve() as (address, _):
        channel, body = plain_calls(address, None), b"x" * (served_calls.UNTAKEN_BYTES_MAX // 4)
        for _ in range(12):
            assert await _all(channel.unary_stream("/Test/Many", bytes, bytes)(b"0 " + body)) == [body]
        await channel.close()


@homes
async def test_p1_no_call_gets_the_answers_that_another_left(home: Any) -> None:
    """P1: a reader would take the pieces of one file for those of another."""
    served = Served()
    async with served.serve() as (address, _):
        channel = home(address, None)
        many = channel.unary_stream("/Test/Many", bytes, bytes)
        slow = many(b"1 wait")  # its second answer is yet to come, so its stream looks free
        assert await slow.read() == b"0"
        mine = asyncio.create_task(_all(many(b"0 mine")))
        await asyncio.sleep(0)
        served.may_answer.set()
        assert (await mine, await slow.read()) == ([b"mine"], b"wait")
        slow.cancel()
        left = many(b"3")
        assert await left.read() == b"0"
        assert await _all(many(b"0 mine")) == [b"mine"]
        left.cancel()
        assert await asyncio.gather(_all(many(b"0 one")), _all(many(b"0 other"))) == [[b"one"], [b"other"]]
        await channel.close()


async def test_few_free_streams_are_kept_and_none_that_has_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first read from a store that was restarted does not fail."""
    monkeypatch.setattr(calls, "FREE_MAX", 2)
    async with Served().serve() as (address, server):
        channel: Any = plain_calls(address, None)
        many = channel.unary_stream("/Test/Many", bytes, bytes)
        await asyncio.gather(*(_all(many(b"1")) for _ in range(5)))
        await until(lambda: len(server._streams) == 2, "two streams are left")
        free = list(channel._lines["/Test/Many"]._free)
    await until(lambda: all(line.stream.is_over for line in free), "their end has come")
    async with Served().serve(address):
        assert await _all(many(b"1")) == [b"0"]
        await channel.close()
