"""What an S3 server answers besides success, and what we make of it: a real socket, with answers that S3 documents."""

import asyncio
import contextlib
import os
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from datanode_agent.stores import check_access
from groundwork.core.errors import AlreadyExists, BadInput, NotFound, StoreRefused, StoreUnavailable
from groundwork.objects import link, s3
from groundwork.objects.s3 import ObstoreStore, open_s3
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.spool import Spool
from tests.integration.agent.harness import run_agent, write_config

Call = Callable[[ObstoreStore], Awaitable[object]]
CALLS: dict[str, Call] = {
    "get": lambda store: store.get("a/b"),
    "get_part": lambda store: store.get_part("a/b", 0, 9),
    "get_many": lambda store: store.get_many(["a/b"]),
    "list": lambda store: store.list("a/"),
    "create": lambda store: store.create("a/b", b"body"),
    "delete": lambda store: store.delete(["a/b"]),
}


def xml(code: str, message: str) -> str:
    """An error as S3 writes it."""
    return f"<?xml version='1.0'?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>"


@contextlib.contextmanager
def answering(
    status: int, body: str, monkeypatch: pytest.MonkeyPatch, etag: bool = True
) -> Iterator[tuple[ObstoreStore, str]]:
    """A store whose server gives this answer to everything, and the server's address."""

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            self.rfile.read(int(self.headers.get("content-length", 0)))
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            if etag:
                self.send_header("etag", '"1"')
            self.end_headers()
            self.wfile.write(body.encode())

        do_GET = do_PUT = do_POST = do_DELETE = answer

        def log_message(self, format: str, *args: object) -> None:
            """Say nothing."""

    with served(Handler, monkeypatch) as served_there:
        yield served_there


@contextlib.contextmanager
def served(
    handler: type[BaseHTTPRequestHandler], monkeypatch: pytest.MonkeyPatch
) -> Iterator[tuple[ObstoreStore, str]]:
    """A store at this server, and the server's address."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}).start()
        try:
            endpoint = f"http://127.0.0.1:{server.server_port}"
            yield open_s3(ObjectStoreConfig(s3_bucket="b", s3_endpoint=endpoint)), endpoint
        finally:
            server.shutdown()


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize(
    ("status", "body", "said"),
    [
        (403, xml("SignatureDoesNotMatch", "Check your key."), "403 SignatureDoesNotMatch"),
        (403, xml("RequestTimeTooSkewed", "The difference is too large."), "clock"),
        (404, xml("NoSuchBucket", "The specified bucket does not exist."), "404 NoSuchBucket"),
        (404, "404 page not found", "404"),
        (400, xml("AuthorizationHeaderMalformed", "The region is wrong."), "is wrong.*s3_region"),
        (301, xml("PermanentRedirect", "Use the specified endpoint."), "s3_region"),
        (403, xml("InvalidObjectState", "Not valid for its storage class."), "archived"),
    ],
    ids=["credentials", "clock", "bucket", "proxy", "region", "redirect", "archived"],
)
def test_a_store_that_lets_nobody_in_says_why(
    call: Call, status: int, body: str, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: a bucket that is not there, or a proxy without a way to it, never looks like an object that is absent."""
    with answering(status, body, monkeypatch) as (store, _), pytest.raises(StoreRefused, match=said) as caught:
        asyncio.run(_awaited(call(store)))
    assert "\n" not in str(caught.value)


def test_only_a_missing_key_is_not_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """NoSuchKey is what S3 says of an object that is absent."""
    with answering(404, xml("NoSuchKey", "The specified key does not exist."), monkeypatch) as (store, _):
        with pytest.raises(NotFound):
            asyncio.run(_awaited(store.get("a/b")))
        assert asyncio.run(_awaited(store.get_many(["a/b"]))) == [None]


def test_a_fault_that_passes_is_no_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    """A create that meets an overloaded server may be tried again: nothing is wrong with the configuration."""
    with answering(503, xml("SlowDown", "Please reduce your request rate."), monkeypatch) as (store, _):
        with pytest.raises(StoreUnavailable, match="503 SlowDown") as caught:
            asyncio.run(_awaited(store.create("a/b", b"body")))
        assert not isinstance(caught.value, StoreRefused)


async def test_a_store_that_knows_no_conditional_create_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some say so, instead of ignoring the condition. No write would ever succeed there."""
    refused = pytest.raises(BadInput, match="If-None-Match")
    with answering(501, xml("NotImplemented", "A header."), monkeypatch) as (store, _), refused:
        await check_access(store, "dn-1")


@pytest.mark.parametrize(("looked", "raised"), [(404, StoreUnavailable), (200, AlreadyExists)])
async def test_p1_a_conflict_does_not_say_that_an_object_is_there(
    looked: int, raised: type[Exception], monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: S3 says 409 while another create is under way, which may fail. A flush would name a file that is absent."""

    class Handler(SlowLink):
        def answer(self, status: int, body: str = "") -> None:
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        def do_HEAD(self) -> None:
            self.answer(looked)

        def do_PUT(self) -> None:
            self.answer(409, xml("ConditionalRequestConflict", "A conflicting operation occurred."))

    with served(Handler, monkeypatch) as (store, _), pytest.raises(raised):
        await store.create("a/b", b"")


@pytest.mark.parametrize("url", ["localhost:9000", "http://", "http://a b", "s3://b", "http://h:port"])
@pytest.mark.parametrize("setting", ["object_store.s3_endpoint", "AWS_ENDPOINT_URL"])
def test_an_endpoint_that_is_no_url_is_refused(url: str, setting: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a line that names the setting: the client would panic at its first request."""
    monkeypatch.setenv("AWS_ENDPOINT_URL", url)
    config = ObjectStoreConfig(s3_bucket="b", s3_endpoint=url if setting.startswith("object") else "")
    with pytest.raises(BadInput, match=f"^{setting}: {url} is no URL") as caught:
        open_s3(config)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize("other", ["", "http://elsewhere"])
def test_keys_in_an_endpoint_are_not_repeated(other: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The refusal is in the log of a service."""
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://key:hush/hush@host:9000")
    with pytest.raises(BadInput, match=r"^AWS_ENDPOINT_URL_S3: ") as caught:
        open_s3(ObjectStoreConfig(s3_bucket="b", s3_endpoint=other))
    assert "hush" not in str(caught.value)


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"])
async def test_the_environment_names_the_store_where_no_setting_does(
    variable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And only there: what was exported for another tool must not send objects to another store."""
    with answering(200, "here", monkeypatch) as (_, endpoint):
        monkeypatch.setenv(variable, endpoint)
        assert await open_s3(ObjectStoreConfig(s3_bucket="b")).get("a/b") == b"here"
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://[::1]:9")
        with pytest.raises(BadInput, match=r"^AWS_ENDPOINT_URL_S3: .* is not "):
            open_s3(ObjectStoreConfig(s3_bucket="b", s3_endpoint=endpoint))


@pytest.mark.parametrize(
    ("url", "said", "call"),
    [("http://no..where", "failed to lookup address", "create"), ("http://[::1]:9", "Connection refused", "get")],
)
async def test_a_store_that_cannot_be_reached_is_named(
    url: str, said: str, call: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the cause, and the setting that may be wrong."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    with pytest.raises(StoreUnavailable) as caught:
        await CALLS[call](open_s3(ObjectStoreConfig(s3_bucket="b", s3_endpoint=url)))
    line = str(caught.value)
    assert f"{url} cannot be reached: {said}" in line and "correct s3_endpoint" in line and "\n" not in line


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_no_request_waits_for_a_server_that_hangs(call: Call, monkeypatch: pytest.MonkeyPatch) -> None:
    """P3: it takes the connection and says nothing, as one does that is stopped; the next try may reach another one."""
    monkeypatch.setattr(s3, "REQUEST_TIMEOUT_MS", 200)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")

    async def story(port: int) -> None:
        store = open_s3(ObjectStoreConfig(s3_bucket="b", s3_endpoint=f"http://127.0.0.1:{port}"))
        async with asyncio.timeout(10):
            with pytest.raises(StoreUnavailable):
                await call(store)

    with socket.create_server(("127.0.0.1", 0)) as server:
        asyncio.run(story(server.getsockname()[1]))


class SlowLink(BaseHTTPRequestHandler):
    """Each of eight pieces of a body, sent or received, takes `each_s`. `pieces` go through, and then nothing does."""

    pieces, each_s = 8, 0.2

    def do_HEAD(self) -> None:
        self.send_error(404)

    def do_PUT(self) -> None:
        for _ in self._while_it_works():
            self.rfile.read(int(self.headers["content-length"]) // 8)
        self.send_response(200)
        self.send_header("etag", '"1"')
        self.send_header("content-length", "0")
        self.end_headers()

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("etag", '"1"')
        self.send_header("last-modified", "Sun, 20 Dec 2026 10:00:00 GMT")
        self.send_header("content-length", str(LARGE))
        self.end_headers()
        with contextlib.suppress(ConnectionError):  # nobody waits for it any more
            for _ in self._while_it_works():
                self.wfile.write(b"x" * (LARGE // 8))

    def _while_it_works(self) -> Iterator[None]:
        for _ in range(self.pieces):
            time.sleep(self.each_s)  # the link is slow
            yield
        if self.pieces < 8:
            self.connection.recv(1 << 30, socket.MSG_WAITALL)  # until the client hangs up

    def log_message(self, format: str, *args: object) -> None:
        """Say nothing."""


LARGE = 2 * s3.LARGE_BYTES


@pytest.mark.slow
async def test_a_large_file_gets_over_a_slow_link(monkeypatch: pytest.MonkeyPatch) -> None:
    """In both directions. Else no merged file would ever reach such a store, and no flush could follow."""
    monkeypatch.setattr(s3, "REQUEST_TIMEOUT_MS", 6_500)  # a piece takes less, however busy this machine is
    monkeypatch.setattr(link, "BYTES_A_SECOND_MIN", LARGE // 8)
    monkeypatch.setattr(SlowLink, "each_s", 0.9)
    with served(SlowLink, monkeypatch) as (store, _):
        body, _ = await asyncio.gather(store.get("a/b"), store.create("a/b", bytes(LARGE)))
    assert len(body) == LARGE


@pytest.mark.long
async def test_a_large_file_gets_over_a_link_that_is_slower_than_expected(monkeypatch: pytest.MonkeyPatch) -> None:
    """A try that was cut gives the next one more time: else all of them would end like the first."""
    monkeypatch.setattr(s3, "REQUEST_TIMEOUT_MS", 400)
    monkeypatch.setattr(link, "BYTES_A_SECOND_MIN", LARGE)
    monkeypatch.setattr(link, "SLOWNESS_MAX", 16)  # this machine may be busy
    cut = 0
    with served(SlowLink, monkeypatch) as (store, _):
        async with asyncio.timeout(40):
            while True:
                try:
                    await store.create("a/b", bytes(LARGE))
                    break
                except StoreUnavailable:
                    cut += 1
    assert cut


async def test_no_large_file_waits_for_a_store_that_hangs_in_the_middle(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever waits holds one of the few slots of flushes. Two that share a link have time for both."""
    monkeypatch.setattr(s3, "REQUEST_TIMEOUT_MS", 400)
    monkeypatch.setattr(link, "BYTES_A_SECOND_MIN", 2 * LARGE)
    monkeypatch.setattr(SlowLink, "pieces", 1)
    loop = asyncio.get_running_loop()
    with served(SlowLink, monkeypatch) as (store, _):
        calls = (store.get("a/b"), store.create("a/b", bytes(LARGE)), store.create("a/c", bytes(LARGE)))
        began_s = loop.time()
        async with asyncio.timeout(20):
            said = await asyncio.gather(*calls, return_exceptions=True)
    assert [type(error) for error in said] == 3 * [StoreUnavailable]
    assert loop.time() - began_s >= 0.4 + 2 * 0.5


async def test_a_large_file_that_landed_without_an_answer_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some servers refuse the next one before they have read it, and hang up: it would be sent again for ever."""

    class Handler(SlowLink):
        def do_HEAD(self) -> None:
            self.send_response(200)
            self.send_header("etag", '"1"')
            self.send_header("last-modified", "Sun, 20 Dec 2026 10:00:00 GMT")
            self.send_header("content-length", str(LARGE))
            self.end_headers()

        def do_PUT(self) -> None:
            self.connection.close()

    with served(Handler, monkeypatch) as (store, _), pytest.raises(AlreadyExists):
        await store.create("a/b", bytes(LARGE))


async def test_a_large_file_is_not_in_memory_while_it_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client signs it, and sends it from the disk, in one request: one that is cut leaves nothing to pay for."""
    piece, pieces = os.urandom(1 << 20), 64
    held_kib = list[int]()

    class Handler(SlowLink):
        def do_PUT(self) -> None:
            for _ in range(pieces):
                assert self.rfile.read(len(piece)) == piece
                held_kib.append(_held_kib())
            assert self.headers["if-none-match"] == "*"
            self.send_response(200)
            self.send_header("etag", '"1"')
            self.send_header("content-length", "0")
            self.end_headers()

    spool = Spool()
    for _ in range(pieces):
        spool.write(piece)
    with served(Handler, monkeypatch) as (store, _):
        before_kib = _held_kib()
        await store.create("a/b", spool.body())
    assert len(held_kib) == pieces
    assert max(held_kib) - before_kib < pieces * 1024 / 2, (before_kib, held_kib)


def _held_kib() -> int:
    """What this process has in memory and in no file."""
    return int(Path("/proc/self/status").read_text().partition("RssAnon:")[2].split()[0])


@pytest.mark.slow
def test_a_datanode_that_the_store_does_not_let_in_does_not_start(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """One line and status 2 before it registers, so that `systemctl start` fails and tells what to correct."""
    config = write_config(tmp_path, ["127.0.0.1:9"])
    with answering(403, xml("InvalidAccessKeyId", "It does not exist in our records."), monkeypatch) as (_, endpoint):
        folder = f'directory = "{tmp_path / "objects"}"'
        config.write_text(config.read_text().replace(folder, f's3_bucket = "b"\ns3_endpoint = "{endpoint}"'))
        done = run_agent("--config", str(config))
    assert done.status == 2, done.said
    assert done.said.count("\n") == 1, done.said
    assert done.said.startswith("error: object_store: ")
    assert "403 InvalidAccessKeyId" in done.said
    assert "correct AWS_ACCESS_KEY_ID" in done.said


async def _awaited(what: Awaitable[object]) -> object:
    return await what
