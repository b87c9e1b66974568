"""Hosts are found while their name server, or one of their addresses, does not answer."""

import asyncio
import secrets
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import grpc
import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.runtime.names import reach
from groundwork.runtime.rpc import aio_channel, aio_server, listen
from metactl.asking import Metasrv, Unreachable
from tests.integration.raft.cluster import until


class NameServer:
    """In the place of the C library's. It knows one name, which no other test has."""

    def __init__(self) -> None:
        self.name = f"{secrets.token_hex(4)}.example.net"
        self.addresses = ["127.0.0.1"]
        self.answers, self.asked = threading.Event(), 0
        self._others = socket.getaddrinfo

    def look_up(self, host: str, *more: Any, **named: Any) -> list[Any]:
        if host != self.name:
            return self._others(host, *more, **named)
        self.asked += 1
        self.answers.wait()
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, 0)) for address in self.addresses]


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    server = NameServer()
    server.answers.set()
    monkeypatch.setattr(socket, "getaddrinfo", server.look_up)
    yield server
    server.answers.set()


@pytest.fixture
def port() -> Iterator[int]:
    """Of 127.0.0.1, which takes connections."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


async def _reached(host: str, port: int) -> str:
    async with asyncio.timeout(10):
        with await reach(host, port) as connection:
            return str(connection.getpeername()[0])


async def test_a_host_is_sought_where_it_was_while_its_name_server_is_silent(names: NameServer, port: int) -> None:
    """With the name server in the lost site, nothing was written until that site was back."""
    assert await _reached(names.name, port) == "127.0.0.1"
    names.answers.clear()
    for _ in range(3):
        assert await _reached(names.name, port) == "127.0.0.1"
    assert names.asked <= 2, "each connection left a thread that waits"


async def test_every_replica_is_looked_up_before_it_is_needed(names: NameServer, port: int) -> None:
    """A frontend that had watched only the lost replica never heard of the failover."""
    ReplicaCalls([f"127.0.0.1:{port}", f"{names.name}:{port}"], "cluster")
    await until(lambda: names.asked == 1, "it has asked")


async def test_an_answer_that_comes_too_late_serves_the_next_try(names: NameServer, port: int) -> None:
    """So a program starts although each look-up takes longer than it waits for a connection."""
    names.answers.clear()
    first = asyncio.create_task(reach(names.name, port))
    await until(lambda: names.asked == 1, "it has asked")
    first.cancel()
    second = asyncio.create_task(_reached(names.name, port))
    await asyncio.wait([first])
    names.answers.set()
    assert (await second, names.asked) == ("127.0.0.1", 1)


async def test_a_host_is_found_at_its_new_address(names: NameServer, port: int) -> None:
    """Neither a name that was not known nor an address that is over is kept for good."""
    names.addresses = []
    with pytest.raises(OSError, match="cannot be looked up"):
        await reach(names.name, port)
    names.addresses = ["127.0.0.2"]
    with pytest.raises(ConnectionRefusedError):
        await reach(names.name, port)
    names.addresses = ["127.0.0.1"]
    async with asyncio.timeout(10):
        while await asyncio.gather(_reached(names.name, port), return_exceptions=True) != ["127.0.0.1"]:
            pass


async def test_an_address_that_drops_packets_does_not_hide_the_next(names: NameServer, port: int) -> None:
    """Where hosts had IPv6 addresses and these failed, the cluster stood still although IPv4 worked."""
    names.addresses = ["127.0.0.2", "127.0.0.1"]
    with socket.create_server(("127.0.0.2", port), backlog=0), socket.create_connection(("127.0.0.2", port)):
        assert await _reached(names.name, port) == "127.0.0.1"  # the queue of the other is full


async def test_a_known_host_is_reached_while_no_thread_can_be_started(
    names: NameServer, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Callers expect an OSError at worst: any other would end their programs."""
    await _reached(names.name, port)

    def start(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", start)
    assert await _reached(names.name, port) == "127.0.0.1"
    with pytest.raises(OSError, match="new thread"):
        await reach(f"other-{names.name}", port)


def test_an_operator_is_asked_whether_it_runs_where_nobody_listens() -> None:
    """That hint depends on the words of a connection that is refused."""
    with closing(Metasrv(["127.0.0.1:1"], deadline_s=1)) as metasrv, pytest.raises(Unreachable, match="Does it run"):
        metasrv.status()


async def test_calls_do_not_go_to_the_proxy_of_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """With `https_proxy` for a bucket, each program was ready and nothing could be written."""
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_grpc_proxy", "example.net")
    server = aio_server()
    address = f"127.0.0.1:{listen(server, '127.0.0.1:0', None)}"
    await server.start()
    try:
        async with aio_channel(address, None) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as answer:
                await channel.unary_unary("/no/such")(b"", timeout=10)
        assert answer.value.code() is grpc.StatusCode.UNIMPLEMENTED
    finally:
        await server.stop(None)
