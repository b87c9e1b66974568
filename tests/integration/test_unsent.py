"""Clients of HTTP that do not read their answers hold only so much memory, and only for so long."""

import asyncio
import random
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import httpx
import pytest
import uvloop
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

from groundwork.runtime.certificates import Files, server_context
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.http import HttpServer
from groundwork.runtime.unsent import PIECE_BYTES, Unsent
from tests.authority import Authority
from tests.integration.raft.cluster import until
from tests.ports import free_ports

COPIES, PATTERN = 24_000, random.Random(1).randbytes(1_001)  # more than the buffers of the kernel take


@pytest.fixture
def run_async() -> Callable[..., Any]:
    """The loop of the programs, which has transports of its own."""
    return uvloop.run


@pytest.fixture(params=["http", "https"])
def scheme(request: pytest.FixtureRequest) -> str:
    """TLS has buffers of its own."""
    return str(request.param)


@asynccontextmanager
async def _served(folder: Path, scheme: str, answers_max: float) -> AsyncIterator[tuple[HttpServer, httpx.AsyncClient]]:
    [port], files, body = free_ports(1), Authority(folder).issue("there"), PATTERN * COPIES
    tls = server_context(Files(TlsConfig(files.certificate, files.key, ""))) if scheme == "https" else None
    trust = ssl.create_default_context(cafile=files.authority)
    trust.check_hostname = False
    app, address = Starlette(routes=[Route("/", Response(body))]), f"127.0.0.1:{port}"
    server = HttpServer(app, address, grace_s=0.01, tls=tls, unsent_bytes_max=int(answers_max * len(body)))
    await server.start()
    async with httpx.AsyncClient(base_url=f"{scheme}://{address}", verify=trust, timeout=60, trust_env=False) as client:
        yield server, client
    await server.stop()


async def _is_whole(answer: httpx.Response) -> bool:
    try:
        is_right = await answer.aread() == PATTERN * COPIES
    except (httpx.RemoteProtocolError, httpx.ReadError):
        return False
    assert is_right, "a part of an answer passed for all of it"
    return True


@pytest.mark.parametrize(("answers_max", "whole"), [(0.5, 1), (2, 2)])
async def test_only_so_many_answers_wait(tmp_path: Path, scheme: str, answers_max: float, whole: int) -> None:
    """The newest one is always among them."""
    async with _served(tmp_path, scheme, answers_max) as (_, client):
        answers = [await client.send(client.build_request("GET", "/"), stream=True) for _ in range(3)]
        came = [await _is_whole(answer) for answer in answers]
        assert (sum(came), came[-1]) == (whole, True)


async def test_none_waits_for_ever(tmp_path: Path, scheme: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection that is merely closed stays until its client has read everything."""
    monkeypatch.setattr("groundwork.runtime.http.UNREAD_S", 0.05)
    async with _served(tmp_path, scheme, 9) as (server, client), client.stream("GET", "/") as answer:
        await until(lambda: not server._server.server_state.tasks, "the server has let go of the answer")
        assert not await _is_whole(answer)


async def test_none_outlasts_the_server(tmp_path: Path, scheme: str) -> None:
    """The end of the process would log a traceback for each."""
    async with _served(tmp_path, scheme, 9) as (server, client), client.stream("GET", "/"):
        await server.stop()
        await until(lambda: not server._server.server_state.tasks, "the server has let go of the answer")


async def test_reading_ends_the_time_limit(tmp_path: Path, scheme: str) -> None:
    """Otherwise a connection in use would be broken off ten minutes after its first large answer."""
    async with _served(tmp_path, scheme, 9) as (server, client), client.stream("GET", "/") as answer:
        [connection] = server._server.server_state.connections
        await until(lambda: connection._unread, "the server waits for the client")
        limit = connection._unread
        assert await _is_whole(answer)
        assert limit.cancelled()


async def test_a_client_that_reads_outlasts_a_later_one_that_does_not() -> None:
    """There is room for two answers, and a third one comes."""
    app, broken_off = Unsent(Response(bytes(9 * PIECE_BYTES)), 18 * PIECE_BYTES), list[str]()
    sent, tasks = {name: asyncio.Queue[Any](1) for name in ("reads", "stalls", "third")}, []

    async def ask(name: str) -> None:
        scope = {"type": "http", "state": {"break_off": lambda: broken_off.append(name)}}
        tasks.append(asyncio.create_task(app(scope, asyncio.Future, sent[name].put)))
        await until(sent[name].full, "its answer has begun")

    await ask("reads")
    await ask("stalls")
    for _ in range(3):
        await sent["reads"].get()
    await ask("third")
    for task in tasks:
        task.cancel()
    assert broken_off == ["stalls"]


async def test_a_client_that_half_closes_gets_an_answer_that_is_ready(tmp_path: Path) -> None:
    """It got only the headers. The connection ends with the answer, since no other request can come."""
    async with _served(tmp_path, "http", 9) as (_, client), asyncio.timeout(30):
        reader, writer = await asyncio.open_connection(client.base_url.host, client.base_url.port)
        with closing(writer):
            writer.write(b"GET / HTTP/1.1\r\nhost: there\r\n\r\n")
            await reader.readuntil(b"\r\n\r\n")
            writer.write_eof()
            is_whole = await reader.read() == PATTERN * COPIES
        assert is_whole


async def test_a_client_that_leaves_is_not_waited_for(tmp_path: Path, scheme: str) -> None:
    """The server cannot tell it from one that half-closes, until a write fails."""
    async with _served(tmp_path, scheme, 9) as (server, client):
        async with client.stream("GET", "/"):
            pass
        state = server._server.server_state
        await until(lambda: not (state.tasks or state.connections), "the server has let go of the answer")
