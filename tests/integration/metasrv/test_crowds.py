"""Thousands of calls at once do not hold up a replica. Turns of the loop are counted, and no time is measured."""

import asyncio
import time
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

import grpc
import pytest

from groundwork.core.consensus import Leadership
from groundwork.protos.metasrv.v1 import admin_pb2, catalog_pb2, routes_pb2, types_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.protos.metasrv.v1.catalog_pb2_grpc import CatalogStub
from groundwork.protos.metasrv.v1.routes_pb2_grpc import RoutesStub
from groundwork.runtime.called_server import head_of
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.crowds import IN_A_TURN
from groundwork.runtime.served_calls import HEAD, answers
from metasrv.api.feeds import HURRY
from metasrv.config import MetasrvConfig
from metasrv.service import Service
from tests.integration.metasrv.world import CLUSTER, client, configs, replica
from tests.sim.solo import SoloConsensus

CROWD = 400


class Asked(SoloConsensus):
    """Each request of these tests asks who leads. So this sees when they begin, however late their answers arrive."""

    times = 0

    def leadership(self) -> Leadership:
        """It is counted."""
        Asked.times += 1
        return super().leadership()


def _replica(config: MetasrvConfig) -> AbstractAsyncContextManager[Service]:
    return replica(config, lambda machine, *_: Asked(machine, config.node_id))


async def _turns_of(calls: "asyncio.Future[Any]") -> int:
    """In how many turns of the loop the replica works on them."""
    seen = set()
    while not calls.done():
        await asyncio.sleep(0)
        seen.add(Asked.times)
    return len(seen)


@pytest.mark.parametrize("method", ["Get", "Status"])
async def test_a_burst_of_reads_takes_many_turns(tmp_path: Path, method: str) -> None:
    """A leader began all of them in one turn, and was silent until another one was elected."""
    (config,) = configs(tmp_path, 1)
    async with _replica(config), client([config.listen]) as routes:
        await routes.ready()
        channel = plain_calls(config.listen, None)
        call: Any = RoutesStub(channel).Get if method == "Get" else AdminStub(channel).Status
        request = routes_pb2.RoutesRequest(table="none") if method == "Get" else admin_pb2.StatusRequest()
        calls = asyncio.gather(*(call(request, timeout=60) for _ in range(CROWD)), return_exceptions=True)
        turns = await _turns_of(calls)
        await channel.close()
        assert all(("no table" if method == "Get" else CLUSTER) in str(one) for one in calls.result())
        assert turns >= CROWD / IN_A_TURN / 2


async def test_a_burst_of_changes_takes_many_turns(tmp_path: Path) -> None:
    """Also those that are passed on or refused, and so never wait for room at the leader."""
    (config,) = configs(tmp_path, 1)
    async with _replica(config), client([config.listen]) as routes:
        await routes.ready()
        channel = plain_calls(config.listen, None)
        call: Any = CatalogStub(channel).CreateTable
        request = catalog_pb2.CreateTableRequest(sender=types_pb2.Sender(cluster_id=CLUSTER), database="none")
        calls = asyncio.gather(*(call(request, timeout=60) for _ in range(CROWD)), return_exceptions=True)
        turns = await _turns_of(calls)
        await channel.close()
        assert all("no database" in str(one) for one in calls.result())
        assert turns >= CROWD / IN_A_TURN / 2


async def test_a_burst_over_http_takes_many_turns(tmp_path: Path) -> None:
    """Each has a connection of its own, and they ask at one instant."""
    (config,) = configs(tmp_path, 1)
    host, port = config.http_listen.split(":")
    async with _replica(config):
        fleet = [await asyncio.open_connection(host, int(port)) for _ in range(CROWD // 2)]
        for _, writer in fleet:
            writer.write(b"GET /v1/cluster HTTP/1.1\r\nHost: localhost\r\n\r\n")
        calls = asyncio.gather(*(reader.readline() for reader, _ in fleet))
        turns = await _turns_of(calls)
        for _, writer in fleet:
            writer.close()
        assert set(calls.result()) == {b"HTTP/1.1 200 OK\r\n"}
        assert turns >= len(fleet) / (IN_A_TURN * HURRY)


class Caller:
    """The server's end of a stream, on which nothing is sent."""

    names, holder, message_bytes_max, waiting_bytes = None, "", 0, 0

    def __init__(self, method: "Method") -> None:
        self.receive = method.accept(self)

    def send(self, *parts: bytes | memoryview) -> None:
        """It is dropped."""

    def close(self) -> None:
        """No test expects it."""
        raise AssertionError("the stream was ended")

    abort = close

    def ask(self, request: bytes, times: int = 1) -> None:
        """So many calls arrive at once. They are numbered from 0."""
        for number in range(times):
            self.receive(head_of(number, None) + request)


class Method:
    """It takes turns, and notes what was begun. No call ends before its stream."""

    def __init__(self) -> None:
        self.begun: list[bytes] = []
        self.accept = answers(grpc.unary_unary_rpc_method_handler(self._answer, bytes, bytes), in_turns=True)

    async def _answer(self, request: bytes, context: Any) -> None:
        self.begun.append(request)
        await asyncio.Event().wait()

    async def turns(self) -> list[int]:
        """How many begin in each turn, until all have had the time."""
        counts = []
        for _ in range(CROWD):
            before = len(self.begun)
            await asyncio.sleep(0)
            counts.append(len(self.begun) - before)
        return counts


async def test_the_limit_is_for_all_streams_together() -> None:
    """A fleet has a stream for each program. No call waits for the end of another, and a lone one does not wait."""
    method = Method()
    fleet = [Caller(method) for _ in range(CROWD)]
    for caller in fleet[1:]:
        caller.ask(b"fleet")
    assert max(await method.turns()) <= 2 * IN_A_TURN
    assert len(method.begun) == CROWD - 1
    fleet[0].ask(b"lone")
    assert (await method.turns())[0] == 1
    for caller in fleet:
        caller.receive(None)


async def test_a_call_does_not_wait_behind_the_burst_of_another_stream() -> None:
    """As that of a frontend, or of another replica."""
    method = Method()
    greedy, modest = Caller(method), Caller(method)
    greedy.ask(b"greedy", CROWD)
    modest.ask(b"modest")
    await method.turns()
    assert method.begun.index(b"modest") < 2 * IN_A_TURN
    assert len(method.begun) == CROWD + 1
    greedy.receive(None)
    modest.receive(None)


async def test_calls_that_nobody_waits_for_are_not_begun() -> None:
    """Those that were given up, and those of a stream that has ended."""
    method = Method()
    first, gone, impatient = Caller(method), Caller(method), Caller(method)
    first.ask(b"first", IN_A_TURN)
    gone.ask(b"gone", CROWD)
    gone.receive(None)
    impatient.ask(b"impatient", 2)
    impatient.receive(HEAD.pack(0, 0, 0))
    await method.turns()
    assert method.begun == [b"first"] * IN_A_TURN + [b"impatient"]
    first.receive(None)
    impatient.receive(None)


async def test_a_call_whose_time_ended_while_it_waited_does_not_begin() -> None:
    """A drop is proposed in its first step. Its caller has gone on, and behind a cut link he cannot say so."""
    method = Method()
    caller = Caller(method)
    caller.ask(b"patient", CROWD // 2)
    caller.receive(head_of(CROWD, 0.001) + b"late")
    caller.receive(head_of(CROWD + 1, 600) + b"in time")
    asyncio.get_running_loop().call_soon(time.sleep, 0.005)  # one long turn
    await method.turns()
    assert method.begun[CROWD // 2 :] == [b"in time"]
    caller.receive(None)
