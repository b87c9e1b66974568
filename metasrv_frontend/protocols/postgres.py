"""The PostgreSQL protocol: who connects, with or without TLS, and whose statement somebody wants to end.

What a connection says after that is in postgres_session.py.
"""

import asyncio
import functools
import secrets
import socket
import ssl
from resource import RLIMIT_NOFILE, getrlimit

import structlog

from groundwork.core.errors import BadInput, MetasrvError
from groundwork.core.ports import Clock
from groundwork.core.table import DATABASE
from groundwork.runtime.listener import Listener, with_protocol
from groundwork.runtime.rpc import is_loopback
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.postgres import messages
from metasrv_frontend.core.postgres.messages import BadMessage, Cancel, Password, Startup, read_first
from metasrv_frontend.core.postgres.settings import Settings, of_options
from metasrv_frontend.core.users import ANYBODY, NotLetIn, User
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.protocols.postgres_errors import SlowLogin, Stopping, TooManyConnections, counted, refusal
from metasrv_frontend.protocols.postgres_session import Session
from metasrv_frontend.protocols.postgres_stream import Left, Stream
from metasrv_frontend.query import Queries
from metasrv_frontend.users import Users

log = structlog.get_logger()
LOGIN_TURNS = 20  # of the event loop, which a login may take
STARTUP_BYTES_MAX = 10_000
ENCRYPTIONS_ASKED_MAX = 2  # TLS and GSS, each once
# A client whose host has vanished says no goodbye. Its place is free again after two minutes of silence.
KEEPALIVE = {socket.TCP_KEEPIDLE: 60, socket.TCP_KEEPINTVL: 10, socket.TCP_KEEPCNT: 6}


class PostgresServer:
    """See the module docstring."""

    def __init__(
        self, config: FrontendConfig, queries: Queries, clock: Clock, metrics: Metrics, users: Users,
        tls: ssl.SSLContext | None,
    ) -> None:  # fmt: skip
        self._config = config
        self._queries = queries
        self._clock = clock
        self._metrics = metrics
        self._users = users
        self._tls = tls
        self._listener: Listener | None = None
        self._stopping = False
        self._connections: dict[asyncio.Task[None], Stream] = {}
        self._sessions: dict[int, Session] = {}  # by the number that a client names to cancel
        self._last = 0
        self._logins_max = min(config.postgres_logins_max, getrlimit(RLIMIT_NOFILE)[0] // 4)
        self._logins: dict[Stream, asyncio.Timeout] = {}  # who has not come in yet, in the order of their coming

    async def start(self) -> None:
        """Listen. Raises BadInput when the port is in use or not allowed."""
        host, _, port = self._config.postgres_listen.rpartition(":")
        try:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            bound = socket.create_server((host.strip("[]"), int(port)), family=family, backlog=128)
        except OSError as error:
            why = f"cannot listen on {self._config.postgres_listen}: {error.strerror}"
            raise BadInput("postgres_listen", why) from error
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # each connection inherits these
        for option, value in KEEPALIVE.items():
            bound.setsockopt(socket.IPPROTO_TCP, option, value)
        in_a_turn = max(1, self._logins_max // LOGIN_TURNS)  # more would push each other out
        self._listener = Listener(bound, with_protocol(lambda: Stream.protocol(self._accept)), in_a_turn)

    @property
    def busy(self) -> bool:
        """Whether a client is in the middle of its work."""
        return any(session.busy for session in self._sessions.values())

    async def take_no_more(self) -> None:
        """Stop listening. Statements and blocks may end, and no new one begins: the clients of a pool never rest."""
        self._stopping = True
        for session in self._sessions.values():
            session.stopping = True
        if self._listener is not None:
            await self._listener.close()

    async def stop(self) -> None:
        """Stop listening and end all connections."""
        await self.take_no_more()
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def _accept(self, stream: Stream) -> None:
        if self._stopping:
            stream.close()
            return
        task = asyncio.get_running_loop().create_task(self._serve(stream), name="postgres")
        self._connections[task] = stream
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._connections.pop(task).close()
        if not task.cancelled() and task.exception() is not None:
            self._metrics.requests.labels("postgres", "XX000").inc()
            log.error("postgres_connection_failed", exc_info=task.exception())

    async def _serve(self, stream: Stream) -> None:
        try:
            came = await self._log_in(stream)
            if came is not None:
                await self._talk(stream, *came)
        except Left:
            return
        except MetasrvError as error:
            self._metrics.requests.labels("postgres", counted(error)).inc()
            stream.write(refusal(error, "FATAL"))

    async def _log_in(self, stream: Stream) -> tuple[Settings, User] | None:
        """Who comes, and as whom; None for one who came to cancel. Where too many come, the slowest gives way.

        Raises Left, BadMessage, NotLetIn, TooManyTries, SlowLogin.
        """
        config = self._config
        if len(self._logins) >= self._logins_max:
            self._logins.pop(next(iter(self._logins))).reschedule(0)
        try:
            async with asyncio.timeout(config.postgres_login_ms_max / 1000) as limit:
                self._logins[stream] = limit
                startup = await self._startup(stream)
                if startup is None:
                    return None
                if not (stream.encrypted or is_loopback(config.postgres_listen) or config.serve_unprotected):
                    raise NotLetIn("this frontend is spoken to with TLS only: connect with sslmode=verify-full")
                settings = await self._settings(startup)
                return settings, await self._let_in(stream, settings.user) if self._users.needed else ANYBODY
        except TimeoutError as error:
            if stream in self._logins:
                raise SlowLogin(f"there was no login within {config.postgres_login_ms_max} ms "
                                "(postgres_login_ms_max): connect again") from error  # fmt: skip
            raise SlowLogin(f"{self._logins_max} others came to log in meanwhile (postgres_logins_max): "
                            "connect again") from error  # fmt: skip
        finally:
            self._logins.pop(stream, None)

    async def _startup(self, stream: Stream) -> Startup | None:
        """Who comes; None for one who came to cancel. Raises BadMessage."""
        for _ in range(ENCRYPTIONS_ASKED_MAX + 1):
            first = read_first(await stream.first(STARTUP_BYTES_MAX))
            if isinstance(first, Startup):
                options = [name for name in first.parameters if name.startswith("_pq_.")]
                if first.minor or options:
                    stream.write(messages.negotiation(options))
                return first
            if isinstance(first, Cancel):
                session = self._sessions.get(first.process)
                if session is not None and secrets.compare_digest(str(session.secret), str(first.secret)):
                    session.cancel.ask()
                return None
            if first == messages.TLS and self._tls is not None and not stream.encrypted:
                await stream.encrypt(self._tls)
            else:
                stream.write(b"N")
                await stream.flush()
        raise BadMessage("encryption was asked for again and again")

    async def _settings(self, startup: Startup) -> Settings:
        given = dict(startup.parameters)
        user = given.pop("user", "")
        database = given.pop("database", user)
        if given.pop("replication", "false").lower() not in ("false", "off", "no", "0"):
            raise BadMessage("there is no replication over this protocol")
        options = of_options(given.pop("options", ""))
        given = options | {name: value for name, value in given.items() if not name.startswith("_pq_.")}
        # Clients that name no database send the user's name, and many tools name the one that every PostgreSQL has.
        until_ms = self._clock.now_ms() + self._config.postgres_login_ms_max / 2
        other = database in (user, "postgres") and not await self._queries.has_database(database, until_ms)
        return Settings(user, DATABASE if other else database, given)

    async def _let_in(self, stream: Stream, name: str) -> User:
        """Have the client prove its password. Raises NotLetIn, TooManyTries, BadMessage."""
        exchange = self._users.scram(name, stream.address)
        stream.write(messages.authentication(10, b"SCRAM-SHA-256\0\0"))
        try:
            asked = exchange.challenge(messages.read_sasl_first(await self._proof(stream)))
            stream.write(messages.authentication(11, asked.encode()))
            proof = await self._proof(stream)
            self._users.check_tries(stream.address)  # again, for guesses that were begun all at once
            proven = exchange.finish(proof.decode("latin-1"))
        except NotLetIn:
            self._users.failed(stream.address)
            raise
        stream.write(messages.authentication(12, proven.encode()))
        return exchange.user

    async def _proof(self, stream: Stream) -> bytes:
        await stream.flush()
        message = await stream.next(STARTUP_BYTES_MAX)
        if not isinstance(message, Password):
            raise BadMessage("a password was expected")
        return message.body

    async def _talk(self, stream: Stream, settings: Settings, user: User) -> None:
        if self._stopping:  # since it began to log in
            raise Stopping
        if len(self._sessions) >= self._config.postgres_connections_max:
            raise TooManyConnections(self._config.postgres_connections_max)
        self._last = self._last % 0x7FFF_FFFF + 1
        number = self._last
        session = Session(
            self._config, self._queries, self._clock, self._metrics, stream, settings,
            functools.partial(self._users.now, user), secrets.randbits(31),
        )  # fmt: skip
        self._sessions[number], stream.let_in = session, True
        try:
            stream.write(messages.authentication(0))
            stream.write(messages.backend_key(number, session.secret))
            await session.run()
        finally:
            del self._sessions[number]
