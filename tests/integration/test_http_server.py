"""The HTTP server's end: nothing new comes in, what is under way gets a moment."""

import asyncio
import contextlib
import ssl
import time
from email.utils import parsedate_to_datetime
from pathlib import Path

import httpx
import pytest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from groundwork.runtime import http as served
from groundwork.runtime.certificates import Files, server_context
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.http import HttpServer
from groundwork.runtime.pages import served_under
from tests.authority import Authority
from tests.ports import free_ports
from tests.sim.clock import run_sim


async def test_requests_under_way_end_and_new_ones_are_refused() -> None:
    """stop(): the port is closed at once, and a request that was being answered is answered."""
    began, go_on = asyncio.Event(), asyncio.Event()

    async def slow(request: Request) -> PlainTextResponse:
        began.set()
        await go_on.wait()
        return PlainTextResponse("whole")

    [port] = free_ports(1)
    server = HttpServer(Starlette(routes=[Route("/slow", slow)]), f"127.0.0.1:{port}")
    await server.start()
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", timeout=60) as one, httpx.AsyncClient() as two:
        answer = asyncio.create_task(one.get("/slow"))
        await began.wait()
        stopping = asyncio.create_task(server.stop())
        await asyncio.sleep(0)
        with pytest.raises(httpx.ConnectError):
            await two.get(f"http://127.0.0.1:{port}/slow")
        go_on.set()
        assert (await answer).text == "whole"
        await stopping


def test_a_server_without_requests_stops_at_once() -> None:
    """uvicorn waited 100 ms in any case, and so did each program that stopped."""

    async def stopped_at_s() -> float:
        server = HttpServer(Starlette(), f"127.0.0.1:{free_ports(1)[0]}")
        await server.start()
        await server.stop()
        return asyncio.get_running_loop().time()

    assert run_sim(stopped_at_s()) == 0


async def test_what_never_ends_is_cut_off(caplog: pytest.LogCaptureFixture) -> None:
    """A request that hangs does not keep the process from stopping, and leaves no traceback in its log."""
    began, requests = asyncio.Event(), list[asyncio.Task[object] | None]()

    async def hang(request: Request) -> PlainTextResponse:
        requests.append(asyncio.current_task())
        began.set()
        await asyncio.get_running_loop().create_future()
        return PlainTextResponse("never")

    [port] = free_ports(1)
    server = HttpServer(Starlette(routes=[Route("/hang", hang)]), f"127.0.0.1:{port}", grace_s=0.2)
    await server.start()
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}") as one:
        answer = asyncio.create_task(one.get("/hang"))
        await began.wait()
        await server.stop()
        left = [answer, *filter(None, requests)]
        for task in left:
            task.cancel()  # as the end of the process does
        await asyncio.gather(*left, return_exceptions=True)
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"sec-fetch-site": "none"}, 200),
        ({"sec-fetch-site": "same-origin", "origin": "https://before-a-proxy"}, 200),
        ({"origin": "http://db.example:4000"}, 200),
        ({"origin": "http://db.example:4001"}, 403),
        ({"origin": "https://page.example"}, 403),
        ({"origin": "null"}, 403),
        ({"sec-fetch-site": "same-site", "origin": "http://db.example:4000"}, 403),
        ({"sec-fetch-site": "cross-site"}, 403),
    ],
)
async def test_pages_of_other_origins_are_refused(headers: dict[str, str], status: int) -> None:
    """What a page elsewhere makes a browser send is 403; own pages and programs that are no browsers are answered."""

    async def change(request: Request) -> PlainTextResponse:
        return PlainTextResponse("changed")

    [port], began_s = free_ports(1), int(time.time())
    server = HttpServer(Starlette(routes=[Route("/change", change, methods=["POST"])]), f"127.0.0.1:{port}")
    await server.start()
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", timeout=60) as http:
        answer = await http.post("/change", headers={"host": "db.example:4000", **headers})
    await server.stop()
    assert answer.status_code == status, answer.text
    assert began_s <= parsedate_to_datetime(answer.headers["date"]).timestamp() <= time.time()
    assert ("another origin" in answer.text) == (status == 403)


@pytest.mark.slow
async def test_the_server_keeps_a_connection_longer_than_its_clients_do() -> None:
    """Where both give it up after the same time, a request that leaves just then meets a closed connection."""
    clients_s = httpx.Limits().keepalive_expiry
    assert clients_s is not None
    [port] = free_ports(1)
    server = HttpServer(Starlette(), f"127.0.0.1:{port}")
    await server.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        for rest_s in (0, clients_s + 0.5):
            await asyncio.sleep(rest_s)
            writer.write(b"GET / HTTP/1.1\r\nhost: here\r\n\r\n")
            assert (await reader.readuntil(b"\r\n\r\nNot Found")).startswith(b"HTTP/1.1 404")
    finally:
        writer.close()
        await server.stop()


async def test_on_loopback_a_browser_is_answered_under_names_of_this_machine_only() -> None:
    """A page whose name was pointed at 127.0.0.1 is its own origin. Prometheus and balancers ask under any name."""
    [port] = free_ports(1)
    server = served_under(None)(Starlette(), f"127.0.0.1:{port}")
    await server.start()
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", timeout=60) as http:

        async def refused(host: str, headers: dict[str, str]) -> bool:
            return (await http.get("/", headers={"host": host, **headers})).status_code == 403

        for browser in ({"user-agent": "Mozilla/5.0"}, {"accept-language": ""}):
            for host in ("evil.example:4101", "localhost.evil.example", "127.0.0.1.evil.example"):
                assert await refused(host, browser)
                assert not await refused(host, {"user-agent": "Prometheus/2.42.0"})
            for host in ("localhost:8000", "127.0.0.1", "[::1]:4101", "192.168.0.7:4101"):
                assert not await refused(host, browser)
    await server.stop()


async def ended(reader: asyncio.StreamReader) -> None:
    """Return when the server has ended the connection."""
    with contextlib.suppress(ConnectionError):
        async with asyncio.timeout(20):
            await reader.read()


async def test_a_request_that_never_ends_its_headers_is_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    """As the first of its connection, or behind another. One that is being answered takes as long as it needs."""
    began, go_on = asyncio.Event(), asyncio.Event()

    async def slow(request: Request) -> PlainTextResponse:
        began.set()
        await go_on.wait()
        return PlainTextResponse("whole")

    [port] = free_ports(1)
    server = HttpServer(Starlette(routes=[Route("/slow", slow)]), f"127.0.0.1:{port}")
    monkeypatch.setattr(served, "KEEP_ALIVE_S", 0.1)
    await server.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET /slow HTTP/1.1\r\nhost: here\r\n\r\n")
    await began.wait()
    other, other_writer = await asyncio.open_connection("127.0.0.1", port)
    other_writer.write(b"GET / HT")
    await ended(other)
    go_on.set()
    await reader.readuntil(b"whole")
    writer.write(b"GET / HT")
    await ended(reader)
    writer.close()
    other_writer.close()
    await server.stop()


@pytest.mark.parametrize("encrypted", [False, True])
async def test_the_oldest_stranger_gives_way(encrypted: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """However many say nothing, also of TLS: the next one is answered, and who was let in keeps his connection."""

    async def door(request: Request) -> PlainTextResponse:
        served.let_in(request.scope)
        return PlainTextResponse("welcome")

    async def ask(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"GET / HTTP/1.1\r\nhost: here\r\n\r\n")
        await reader.readuntil(b"welcome")

    monkeypatch.setattr(served, "STRANGERS_MAX", 2)
    [port], files = free_ports(1), Authority(tmp_path).issue("there")
    tls = server_context(Files(TlsConfig(files.certificate, files.key, ""))) if encrypted else None
    trust = ssl.create_default_context(cafile=files.authority)
    trust.check_hostname = False
    server = HttpServer(Starlette(routes=[Route("/", door)]), f"127.0.0.1:{port}", tls=tls)
    await server.start()
    known = await asyncio.open_connection("127.0.0.1", port, ssl=trust if encrypted else None)
    await ask(*known)
    strangers = [await asyncio.open_connection("127.0.0.1", port) for _ in range(4)]
    late = await asyncio.open_connection("127.0.0.1", port, ssl=trust if encrypted else None)
    await ask(*late)
    await ask(*known)
    for reader, _ in strangers[:3]:
        await ended(reader)
    await server.stop()
    await ended(strangers[3][0])
    for _, writer in (known, late, *strangers):
        writer.close()


CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(
    ("rest", "status"),
    [
        (b"A:" + b" " * 60_000 + b"\0\r\n\r\n", b"400"),
        (CHUNKED + b"1;" + b" " * 60_000 + b"\n\r\n", b"400"),
        (CHUNKED + b"0\r\nA:" + b" " * 60_000 + b"\0\r\n\r\n", b"400"),
        (b"A: \t\r\nB:  b c \r\n" + CHUNKED + b"1;a b \r\nx\r\n1 \r\ny\r\n0;\r\n\r\n", b"200"),
        (b"Origin: http://[\r\n\r\n", b"403"),
    ],
    ids=["header", "chunk", "trailer", "right", "origin"],
)
async def test_odd_lines_are_answered_at_once(rest: bytes, status: bytes) -> None:
    """With many blanks in a wrong line, a stranger stopped the whole process."""

    async def echo(request: Request) -> PlainTextResponse:
        return PlainTextResponse(await request.body())

    [port] = free_ports(1)
    server = HttpServer(Starlette(routes=[Route("/", echo, methods=["POST"])]), f"127.0.0.1:{port}")
    await server.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    start_s = time.process_time()
    writer.write(b"POST / HTTP/1.1\r\nHost: x\r\n" + rest)
    line = await reader.readline()
    taken_s = time.process_time() - start_s
    writer.close()
    await server.stop()
    assert line.split()[1] == status and taken_s < 1
