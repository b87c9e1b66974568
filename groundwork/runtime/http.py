"""An ASGI application served on the running event loop, beside gRPC.

No page of another origin gets an answer, whichever program serves: who only looks at a page must not change a cluster.

A connection is a stranger's until it has shown a certificate, or the application has let it in. Where strangers have
too many, the oldest gives way: they use up neither descriptors nor memory, and keep nobody out.
"""

import asyncio
import contextlib
import functools
import re
import resource
import socket
import ssl
from collections.abc import Callable, Iterator
from email.utils import formatdate
from typing import Protocol
from urllib.parse import urlsplit

import uvicorn
from h11 import _readers
from starlette.applications import Starlette
from starlette.datastructures import Headers
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from groundwork.core.errors import BadInput
from groundwork.runtime.clock import wall_ms
from groundwork.runtime.handshakes import Handshakes
from groundwork.runtime.listener import Listener
from groundwork.runtime.streams import names_on
from groundwork.runtime.unsent import Unsent

GRACE_S, CUT_OFF_S = 2.0, 0.2
LOOK_S = 0.005  # a server that stops looks this often whether its requests have ended
# An idle connection is kept so long. With uvicorn's 5 s it would close just when clients that wait as long use it.
KEEP_ALIVE_S = 75
UNREAD_S = 600  # a client that reads nothing of its answer for so long loses it
UNSENT_BYTES_MAX = 1 << 30
STRANGERS_MAX = 1_000  # and no more than a quarter of the descriptors
_NOT_BY_DNS = re.compile(r"(localhost|[0-9.]+|\[[0-9a-f:.]+\])(:[0-9]+)?")
# h11 0.16 tries each way to divide a run of blanks in a wrong line, so a stranger could stop the process for seconds.
# These patterns take the same lines, and look at each blank only once.
_readers.header_field_re = re.compile(_readers.header_field_re.pattern.replace(rb":[ \t]*(", rb":[ \t]*+("))
_readers.chunk_header_re = re.compile(_readers.chunk_header_re.pattern.replace(rb"?[ \t]*", rb"?(?<![ \t])[ \t]*"))


class _State(ServerState):
    """Makes the Date header when an answer needs it. uvicorn would wake up each second to renew it."""

    @property
    def default_headers(self) -> list[tuple[bytes, bytes]]:
        return [(b"date", _date(wall_ms() // 1_000)), (b"server", b"uvicorn")]

    @default_headers.setter
    def default_headers(self, _: list[tuple[bytes, bytes]]) -> None:
        """uvicorn's own are not used."""


@functools.lru_cache(maxsize=1)
def _date(second: int) -> bytes:
    return formatdate(second, usegmt=True).encode()


class _Server(uvicorn.Server):
    """uvicorn without signal handlers: the program that owns the loop owns the signals."""

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self.server_state = _State()
        self.ends = asyncio.Event()

    async def main_loop(self) -> None:
        """Until it ends. uvicorn's own loop looks ten times a second whether it should."""
        await self.ends.wait()

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        """Until all requests have ended, or are cut off. uvicorn's own takes 100 ms even where there are none."""
        state = self.server_state
        for connection in list(state.connections):
            connection.shutdown()
        while (state.connections or state.tasks) and not self.force_exit:  # noqa: ASYNC110  uvicorn has no event
            await asyncio.sleep(LOOK_S)

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave the process's signals alone."""
        yield


class _Connection(H11Protocol):
    """uvicorn does not tell an application who asks. Here each request has `names`, of a certificate, in its state.

    Nor does uvicorn wait for a request with any limit, once a byte of it has come, or where it is the first.
    The parser is always h11: with httptools, which uvicorn prefers if it is installed, headers may have any length.
    """

    def __init__(self, server: _Server, no_stranger: Callable[[], object]) -> None:
        super().__init__(config=server.config, server_state=server.server_state, app_state={})
        self._no_stranger = no_stranger
        self._patience: asyncio.TimerHandle
        self._unread: asyncio.TimerHandle | None = None
        self._lost = asyncio.Event()

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as uvicorn has it
        """Under TLS the other side is proven by now."""
        certificate = transport.get_extra_info("peercert")
        self.app_state = {"names": names_on(certificate) if certificate else None, "let_in": self._no_stranger}
        self.app_state |= {"break_off": transport.abort, "is_lost": self._lost.is_set}
        if certificate:
            self._no_stranger()
        self._patience = self.loop.call_later(KEEP_ALIVE_S, self._close_if_idle)
        super().connection_made(transport)

    def on_response_complete(self) -> None:
        """The wait for the next request begins."""
        self._patience.cancel()
        self._patience = self.loop.call_later(KEEP_ALIVE_S, self._close_if_idle)
        super().on_response_complete()

    def pause_writing(self) -> None:
        """The buffer is full. Abort the connection unless the client reads in time: close() would wait for it."""
        self._unread = self.loop.call_later(UNREAD_S, self.transport.abort)
        super().pause_writing()

    def resume_writing(self) -> None:
        """The client has read, so its time limit ends."""
        if self._unread is not None:
            self._unread.cancel()
        super().resume_writing()

    def eof_received(self) -> bool:  # type: ignore[override]  # uvicorn says None, but asyncio reads the result
        """Stay open for the rest of an answer that is ready. TLS transports cannot stay half open.

        Any other request ends here: a client that has left looks the same, and its query must stop.
        """
        if self.scheme == "https" or self.cycle is None or self.cycle.response_complete:
            return False
        self.cycle.keep_alive = False
        return bool(self.cycle.scope["state"].get("answer_is_ready"))

    def connection_lost(self, error: Exception | None) -> None:
        """Nothing is kept of it."""
        if self._unread is not None:
            self._unread.cancel()
        self._patience.cancel()
        self._lost.set()
        self._no_stranger()
        super().connection_lost(error)

    def _close_if_idle(self) -> None:
        if self.cycle is None or self.cycle.response_complete:
            self.transport.close()


def let_in(scope: Scope) -> None:
    """Who sent this request is no stranger: his connection gives way to no other."""
    if "let_in" in scope["state"]:
        scope["state"]["let_in"]()


def has_left(scope: Scope) -> bool:
    """Whether the connection of this request has ended.

    Starlette's is_disconnected() loads a library at its first call, which stops the loop and needs file descriptors.
    """
    return bool(scope["state"]["is_lost"]())


def _hang_up(connection: socket.socket) -> None:
    """Whoever serves it, TLS or HTTP, finds it ended and closes it."""
    with contextlib.suppress(OSError):  # it has ended already
        connection.shutdown(socket.SHUT_RDWR)


class HttpListener(Protocol):
    """What a program asks of the server of its pages; a simulated process has none."""

    async def start(self) -> None:
        """Listen. Raises BadInput when the port is in use or not allowed."""
        ...

    async def stop(self) -> None:
        """Stop listening and end what is open."""
        ...


def foreign_page(headers: Headers) -> str | None:
    """The page of another origin that makes a browser send this, as the browser names it; else None.

    Browsers send Sec-Fetch-Site with every request to HTTPS and to the machine itself, and Origin with every POST.
    Programs that are no browsers send neither.
    """
    site = headers.get("sec-fetch-site")
    if site is not None:
        return None if site in ("same-origin", "none") else headers.get("origin", f"one that is {site}")
    origin = headers.get("origin")
    try:
        return None if origin is None or urlsplit(origin).netloc == headers.get("host") else origin
    except ValueError:  # it is no URL
        return origin


def _foreign_name(headers: Headers) -> str | None:
    """The name under which a browser asks, where DNS may have pointed that of any page at this address; else None.

    Such a page is its own origin, and its GET has neither header of foreign_page(). It cannot drop Accept-Language.
    """
    browser = "accept-language" in headers or headers.get("user-agent", "").startswith("Mozilla/")
    host = headers.get("host", "")
    return host if browser and not _NOT_BY_DNS.fullmatch(host) else None


class _OwnPages:
    """The application for all but pages of other origins: these get 403."""

    def __init__(self, app: ASGIApp, any_name: bool) -> None:
        self._app, self._any_name = app, any_name
        self.is_cut_off = False  # the server has stopped, and no client is left

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = Headers(scope=scope)
        page = foreign_page(headers) or (None if self._any_name else _foreign_name(headers))
        if page is None:
            try:
                await self._app(scope, receive, send)
            except asyncio.CancelledError:
                if not self.is_cut_off:  # else the process ends, and uvicorn would print a traceback for each request
                    raise
            return
        reason = (
            f"a page of another origin ({page}) made the browser send this: open the address itself, or use a client"
        )
        await JSONResponse({"error": reason}, 403)(scope, receive, send)


class HttpServer:
    """uvicorn on this loop. Without `any_name` a browser is answered only at `localhost` or an IP address."""

    def __init__(
        self, app: Starlette, address: str, grace_s: float = GRACE_S, tls: ssl.SSLContext | None = None,
        any_name: bool = True, unsent_bytes_max: int = UNSENT_BYTES_MAX,
    ) -> None:  # fmt: skip
        self._address = address
        self._grace_s = grace_s
        self._pages = _OwnPages(Unsent(app, unsent_bytes_max), any_name)
        config = uvicorn.Config(
            self._pages, log_config=None, access_log=False, lifespan="off",
            ws="none", timeout_keep_alive=KEEP_ALIVE_S,
            proxy_headers=False,  # else whoever comes by a proxy on this host names his own address
        )  # fmt: skip
        config.load()
        self._tls = tls
        self._handshakes: Handshakes | None = None  # once it listens with TLS
        self._server = _Server(config)
        self._task: asyncio.Task[None] | None = None
        self._listener: Listener
        self._strangers: dict[socket.socket, None] = {}  # in the order of their coming

    async def start(self) -> None:
        """Listen. Raises BadInput when the port is in use or not allowed."""
        host, _, port = self._address.rpartition(":")
        try:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            bound = socket.create_server((host.strip("[]"), int(port)), family=family, backlog=1024)
        except OSError as error:
            raise BadInput("http_listen", f"cannot listen on {self._address}: {error.strerror}") from error
        self._handshakes = None if self._tls is None else Handshakes()
        self._task = asyncio.create_task(self._server.serve(sockets=[]), name="http")
        self._listener = Listener(bound, self._begin)

    async def _begin(self, connection: socket.socket) -> None:
        """Under TLS this lasts until the handshake is over."""
        if len(self._strangers) >= min(STRANGERS_MAX, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 4):
            oldest = next(iter(self._strangers))
            del self._strangers[oldest]
            _hang_up(oldest)
        self._strangers[connection] = None
        no_stranger = functools.partial(self._strangers.pop, connection, None)
        served = functools.partial(_Connection, self._server, no_stranger)
        if self._handshakes is not None:
            silent = asyncio.get_running_loop().call_later(KEEP_ALIVE_S, _hang_up, connection)
            await self._handshakes.take_turn(connection.fileno())
            silent.cancel()
        try:
            await asyncio.get_running_loop().connect_accepted_socket(served, connection, ssl=self._tls)
        except OSError:  # its handshake failed, or took more than a minute
            no_stranger()

    async def stop(self) -> None:
        """Stop listening at once; requests under way get a moment to end, then what is open is cut off."""
        if self._task is None or self._server.should_exit:
            return
        self._server.should_exit = True
        for connection in self._listener.beginning.values():
            _hang_up(connection)
        await self._listener.close()
        if self._handshakes is not None:
            self._handshakes.close()
        self._server.ends.set()
        await asyncio.wait({self._task}, timeout=self._grace_s)
        self._server.force_exit = self._pages.is_cut_off = True
        for served in list(self._server.server_state.connections):
            served.transport.abort()
        if self._server.server_state.tasks:  # those that waited for their clients end now
            await asyncio.wait(self._server.server_state.tasks, timeout=CUT_OFF_S)
        await self._task
