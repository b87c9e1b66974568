"""Calls to replicas of which one hangs, is gone, or does not lead."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import MetasrvError, NotLeader, Refused, Unknown
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminServicer, AdminStub, add_AdminServicer_to_server
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc_errors import describe, trailing
from groundwork.runtime.shared_port import shared_server
from metactl.asking import Metasrv, Unreachable
from tests.integration.agent.replica import until

REQUEST = admin_pb2.StatusRequest()


class Replica(AdminServicer):
    """Says its name."""

    def __init__(self, name: str, error: MetasrvError | None = None, hangs: bool = False) -> None:
        self.name, self.error, self.hangs, self.asked = name, error, hangs, 0
        self.newest = 1
        self.followed = asyncio.Event()

    async def Status(self, request: admin_pb2.StatusRequest, context: Any) -> admin_pb2.StatusReply:
        """Or refuses, or says nothing, as a process does that is stopped."""
        self.asked += 1
        if self.hangs:
            await asyncio.get_running_loop().create_future()
        if self.error is not None:
            code, message, _, _ = describe(self.error)
            await context.abort(code, message, trailing(self.error))
        return admin_pb2.StatusReply(cluster_id=self.name)

    async def Events(self, request: admin_pb2.EventsRequest, context: Any) -> AsyncIterator[admin_pb2.Event]:
        """All after that revision, and then nothing."""
        for revision in range(request.from_revision, self.newest):
            yield admin_pb2.Event(revision=revision + 1)
        self.followed.set()
        await asyncio.get_running_loop().create_future()


@contextlib.asynccontextmanager
async def served(replica: Replica) -> AsyncIterator[str]:
    """Its address."""
    server = shared_server((), None)
    add_AdminServicer_to_server(replica, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(None)


async def ask(calls: ReplicaCalls, deadline_ms: float = 20_000, **more: Any) -> str:
    """Whoever answered."""
    reply = await calls.call(lambda c: AdminStub(c).Status, REQUEST, deadline_ms, **more)
    return reply.cluster_id


async def test_a_stopped_replica_holds_no_call() -> None:
    """SIGSTOP: another is asked beside it, and is asked first from then on."""
    good = Replica("good")
    async with served(Replica("hung", hangs=True)) as hung, served(good) as address:
        calls, clock = ReplicaCalls([hung, address], "c"), SystemClock()
        began = clock.now_ms()
        assert await ask(calls) == "good"
        first = clock.now_ms()
        assert [await ask(calls) for _ in range(20)] == ["good"] * 20
        print(f"first {first - began:.0f} ms, then {(clock.now_ms() - first) / 20:.1f} ms a call")
        assert good.asked == 21
        await calls.close()


async def test_what_must_not_be_done_twice_is_not_hedged() -> None:
    """Without a request id, another is asked only when the first has failed."""
    good = Replica("good")
    async with served(Replica("hung", hangs=True)) as hung, served(good) as address:
        calls = ReplicaCalls([hung, address], "c")
        with pytest.raises(Unknown):
            await ask(calls, 1_000, hedged=False)
        assert good.asked == 0
        await calls.close()


async def test_one_that_is_away_is_passed_over_and_a_refusal_is_an_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """A passing fault goes to the next replica at once; a refusal for good comes from the first that says so."""
    monkeypatch.setattr("groundwork.client.replica_calls.HEDGE_MS", 3_600_000)  # nobody is asked since another is slow
    away, good = Replica("away", Unknown("told by a test")), Replica("good")
    no = Replica("no", Refused("told", "told by a test"))
    async with served(away) as one, served(good) as two, served(no) as three:
        calls = ReplicaCalls([one, two], "c")
        assert await ask(calls) == "good" and away.asked == 1
        assert await ask(calls) == "good" and away.asked == 1
        await calls.close()
        calls = ReplicaCalls([three, two], "c")
        before = good.asked
        with pytest.raises(Refused, match="told by a test"):
            await ask(calls)
        assert good.asked == before
        await calls.close()


@pytest.mark.slow
async def test_an_operators_command_does_not_wait_for_a_stopped_replica() -> None:
    """metactl asks by the same client from a thread: the next replica beside the first, and first from then on."""
    good = Replica("good")
    async with served(Replica("hung", hangs=True)) as hung, served(good) as address:
        client = Metasrv([hung, address])
        for _ in range(3):
            assert (await asyncio.to_thread(client.status)).cluster_id == "good"
        assert good.asked == 3
        await asyncio.to_thread(client.close)


@pytest.mark.slow
def test_nobody_there_is_said_with_the_last_reason() -> None:
    """At the deadline metactl says who was asked, for how long, and what the last one said."""
    client = Metasrv(["127.0.0.1:1"])
    with pytest.raises(
        Unreachable, match=r"of 127.0.0.1:1 completed Status within 300 ms; the last was 127.0.0.1:1: "
    ) as asked:
        client.status(0.3)
    with pytest.raises(Unreachable, match="Whether it was done is not known"):
        client.operate("resume", {"scope": "cluster"}, "somebody", deadline_s=0.3)
    assert "Whether it was done" not in str(asked.value)
    client.close()
    told: list[str] = []
    client = Metasrv(["127.0.0.1:1"], deadline_s=2.0, waits=told.append)
    for _ in range(2):
        with pytest.raises(Unreachable):
            client.status()
    assert [why.partition(";")[0] for why in told] == ["no metasrv replica took its call Status"]
    client.close()
    client = Metasrv(["127.0.0.1:1"], deadline_s=0.3)
    with pytest.raises(Unreachable):  # and not waited for in silence
        next(client.events(follow=True))
    client.close()


@pytest.mark.parametrize("place", [0, 1, 2])
async def test_a_lost_majority_is_not_told_as_a_wrong_address(place: int) -> None:
    """The one replica that is left says that it knows no leader, in whatever turn it is asked."""
    async with served(Replica("left", NotLeader(None))) as left:
        addresses = ["127.0.0.1:1", "127.0.0.1:2"]
        client = Metasrv([*addresses[:place], left, *addresses[place:]])
        with pytest.raises(Unreachable, match=f"{left}: not the leader.*`metactl doctor`") as asked:
            await asyncio.to_thread(client.status, 1.0)
        assert "another cluster" not in str(asked.value)
        await asyncio.to_thread(client.close)


async def test_a_lost_majority_is_told_where_the_last_answer_comes_too_late() -> None:
    """The deadline may leave the last round only a moment."""

    class Late(Replica):
        async def Status(self, request: admin_pb2.StatusRequest, context: Any) -> admin_pb2.StatusReply:
            self.hangs = self.asked > 0
            return await super().Status(request, context)

    async with served(Late("left", NotLeader(None))) as left:
        calls = ReplicaCalls([left], "c")
        with pytest.raises(Unknown, match=f"{left}: not the leader"):
            await ask(calls, 1_500)
        await calls.close()


async def test_events_go_on_elsewhere_until_the_client_is_closed() -> None:
    """The replica that is followed goes away: the next one continues after the last event, and close() ends it."""
    heard: list[int] = []
    one, two = Replica("one"), Replica("two")
    two.newest = 2
    async with served(two) as second:
        async with served(one) as first:
            client = Metasrv([first, second])
            following = asyncio.create_task(asyncio.to_thread(_follow, client, heard))
            await one.followed.wait()
        await until(lambda: len(heard) == 2, SystemClock(), "both events are heard")
        await asyncio.to_thread(client.close)
        await following
    assert heard == [1, 2]


def _follow(client: Metasrv, heard: list[int]) -> None:
    for event in client.events(follow=True):
        heard.append(event.revision)


class Breaking(Replica):
    """Has four events, of which two are of one change, and the first stream breaks between these."""

    async def Events(self, request: admin_pb2.EventsRequest, context: Any) -> AsyncIterator[admin_pb2.Event]:
        """As metasrv tells them: whole changes, after the one that is named."""
        told = [(1, "a"), (2, "b"), (2, "c"), (3, "d")]
        left = [admin_pb2.Event(revision=r, sentence=s) for r, s in told if r > request.from_revision]
        self.asked += 1
        for event in left[: 2 if self.asked == 1 else None]:
            yield event
        if self.asked == 1:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "told by a test")


async def test_a_stream_that_breaks_loses_no_event() -> None:
    """Nor does it repeat one, also where it breaks between two events of one change."""
    async with served(Breaking("breaking")) as address:
        calls = ReplicaCalls([address], "c")
        assert [event.sentence async for event in calls.events()] == ["a", "b", "c", "d"]
        await calls.close()
