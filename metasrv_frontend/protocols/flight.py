"""Arrow Flight SQL, as ADBC and JDBC speak it: rows leave in the form in which the engine gives them.

The calls are those of gRPC, so they are served on this program's own loop, as datanodes and metasrv serve theirs: a
client that leaves ends its query, and a slow one holds no thread.
"""

import asyncio
import base64
import copy
import functools
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, closing
from resource import RLIMIT_NOFILE, getrlimit
from typing import Any, TypeVar
from urllib.parse import unquote

import grpc
import grpc.aio
import pyarrow as pa
from google.protobuf.message import Message
from starlette.datastructures import Headers

from groundwork.core.errors import BadInput, MetasrvError
from groundwork.core.ports import Clock
from groundwork.protos.flight.v1 import flight_pb2 as flight
from groundwork.protos.flight.v1 import sql_pb2 as sql
from groundwork.protos.flight.v1.flight_pb2_grpc import FlightServiceServicer, add_FlightServiceServicer_to_server
from groundwork.runtime.rpc import aio_server
from metasrv_frontend.bodies import TooSlow
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core import flight_sql, flight_values
from metasrv_frontend.core.budget import Share
from metasrv_frontend.core.flight_texts import SETTINGS, change_something, check_one_row, checked, first_settings
from metasrv_frontend.core.flight_values import Prepared, statement_of
from metasrv_frontend.core.influx_ticket import read_influx_ticket
from metasrv_frontend.core.postgres.parameters import BOOL, DATE, FLOAT4, FLOAT8, INT2, INT4, with_stand_ins
from metasrv_frontend.core.postgres.rows import INT8, TIMESTAMP, TIMESTAMPTZ
from metasrv_frontend.core.results import QueryFailed, messages, sent_schema
from metasrv_frontend.core.session import Session, zone_of
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.text import PLANNED, READS
from metasrv_frontend.core.users import ANYBODY, NotLetIn
from metasrv_frontend.flow import Flow
from metasrv_frontend.ingest import Ingest
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.protocols.databases import database_of_call
from metasrv_frontend.protocols.flight_changes import run_each
from metasrv_frontend.protocols.flight_errors import TooManyCalls, counted, status_of, status_of_cancelled
from metasrv_frontend.protocols.flight_memory import abort, received
from metasrv_frontend.protocols.flight_sending import send_all
from metasrv_frontend.protocols.guard import credentials
from metasrv_frontend.query import Queries
from metasrv_frontend.selects import Affected, Asker, as_arrow
from metasrv_frontend.users import Users

T = TypeVar("T")
Context = grpc.aio.ServicerContext[Any, Any]
GRACE_S = 2.0
CONNECTIONS_MAX = 10_000
OPTIONS = {
    "grpc.max_connection_idle_ms": 300_000, "grpc.server_handshake_timeout_ms": 10_000,
    "grpc.keepalive_time_ms": 60_000, "grpc.http2.ping_timeout_ms": 60_000,  # on a slow line a ping waits behind rows
}  # fmt: skip
PARAMETERS: dict[int, pa.DataType] = {
    BOOL: pa.bool_(), INT2: pa.int16(), INT4: pa.int32(), INT8: pa.int64(), FLOAT4: pa.float32(), FLOAT8: pa.float64(),
    TIMESTAMP: pa.timestamp("us"), TIMESTAMPTZ: pa.timestamp("us", "UTC"), DATE: pa.date32(),
}  # fmt: skip
AFFECTED = pa.schema([("affectedrows", pa.int64())])


class FlightServer(FlightServiceServicer):
    """See the module docstring."""

    def __init__(
        self, config: FrontendConfig, queries: Queries, ingest: Ingest, clock: Clock, metrics: Metrics,
        users: Users, tls: grpc.ServerCredentials | None,
    ) -> None:  # fmt: skip
        self._config = config
        self._queries = queries
        self._ingest = ingest
        self._clock = clock
        self._metrics = metrics
        self._users = users
        self._tls = tls
        self._calls = 0
        self._server: grpc.aio.Server | None = None
        self._ending: asyncio.Task[None] | None = None

    @property
    def busy(self) -> bool:
        """Whether a call is under way."""
        return self._calls > 0

    async def start(self) -> None:
        """Listen. Raises BadInput when the port is in use or not allowed."""
        address = self._config.flight_listen
        limits = {
            "grpc.max_receive_message_length": self._config.request_bytes_max,
            # Whoever fills this port leaves descriptors to the others.
            "grpc.max_allowed_incoming_connections": min(CONNECTIONS_MAX, getrlimit(RLIMIT_NOFILE)[0] // 4),
        }
        self._server = aio_server(options=OPTIONS | limits)
        add_FlightServiceServicer_to_server(self, self._server)
        try:
            if self._tls is None:
                self._server.add_insecure_port(address)
            else:
                self._server.add_secure_port(address, self._tls)
        except RuntimeError as error:
            raise BadInput("flight_listen", f"cannot listen on {address}: it is in use or not allowed") from error
        await self._server.start()

    def take_no_more(self, within_s: float) -> None:
        """Stop listening, and send the clients elsewhere. What is under way has so long, and a moment more."""
        if self._server is not None and self._ending is None:
            self._ending = asyncio.create_task(self._server.stop(within_s + GRACE_S))

    async def stop(self) -> None:
        """Stop listening, and end what is under way after a moment."""
        self.take_no_more(0)
        if self._ending is not None:
            await self._ending

    async def Handshake(self, _requests: Any, context: Context) -> AsyncIterator[flight.HandshakeResponse]:
        """Let somebody in who sends a password once, and later what this answers."""
        async with self._asked(context):
            found = self._credentials(context)
            if found is not None:
                token = base64.b64encode(":".join(found).encode()).decode()
                await context.send_initial_metadata((("authorization", f"Bearer {token}"),))
            yield flight.HandshakeResponse()

    async def GetFlightInfo(
        self, requests: AsyncIterator[flight.FlightDescriptor], context: Context
    ) -> flight.FlightInfo:
        """The columns of a result, which is then fetched by the same command: nothing is kept here.

        What changes something is done now, and once: a client may never fetch what it came to.
        """
        async with self._asked(context) as asker:
            request = await self._only(requests, asker)
            command, ticket = flight_sql.unpacked(request.cmd), request.cmd
            if query := await self._behind_changes(command, asker):
                command = sql.CommandStatementQuery(query=query)
                ticket = flight_sql.packed(command)
            schema = await self._schema(command, asker)
            if schema is None:
                changed = str(await self._change(statement_of(command), asker)).encode()
                ticket = flight_sql.packed(sql.TicketStatementQuery(statement_handle=changed))
            place = flight.FlightEndpoint(ticket=flight.Ticket(ticket=ticket))
            return flight.FlightInfo(
                schema=_written(schema), flight_descriptor=request, endpoint=[place], total_records=-1, total_bytes=-1
            )

    async def GetSchema(
        self, requests: AsyncIterator[flight.FlightDescriptor], context: Context
    ) -> flight.SchemaResult:
        """The columns of a result alone."""
        async with self._asked(context) as asker:
            request = await self._only(requests, asker)
            return flight.SchemaResult(schema=_written(await self._schema(flight_sql.unpacked(request.cmd), asker)))

    async def DoGet(self, requests: AsyncIterator[flight.Ticket], context: Context) -> None:  # type: ignore[override]
        """Run a command, and send its rows at the pace of the client.

        It uses `context.write`, which can be given a time limit. The generated stub knows only handlers that yield.
        """
        with self._queries.memory.share() as unread:  # this lasts until the refusal has left, too
            async with self._asked(context) as asker:
                if not await send_all(self._pieces(await self._only(requests, asker), asker), context, unread):
                    raise TooSlow("the client stopped reading, so the rest of its answer was dropped")

    async def _pieces(self, request: flight.Ticket, asker: Asker) -> AsyncGenerator[bytes]:
        command = _influx_query(request.ticket, asker) or flight_sql.unpacked(request.ticket)
        found = await self._result(command, asker)
        if isinstance(found, Flow):
            with closing(found):
                async for piece in found:
                    yield piece
            return
        with self._queries.memory.share() as share:
            share.take(len(found))
            reader = pa.ipc.open_stream(found)
            listed = isinstance(command, flight_sql.LISTINGS)  # these have a schema that stays what it is
            for piece in messages(reader.schema if listed else sent_schema(reader.schema), reader):
                yield piece

    async def DoPut(
        self, requests: AsyncIterator[flight.FlightData], context: Context
    ) -> AsyncIterator[flight.PutResult]:
        """Take values for a prepared statement; and run what changes something, with the values that come."""
        async with self._asked(context) as asker:
            with self._ingest.memory.share() as share:
                command, messages = await self._taken(requests, share, asker)
                read = functools.partial(flight_values.rows_of, messages, self._config.request_bytes_max)
                rows = await self._queries.beside(share.held, read) if messages else pa.table({})
                answer = await self._put(command, rows, max(share.held, rows.num_rows * rows.num_columns), asker)
            yield flight.PutResult(app_metadata=answer.SerializeToString())

    async def _only(self, requests: AsyncIterator[T], asker: Asker) -> T:
        """The request of a call that has one: taken in once it is known who sends it. Raises TooSlow, BadInput."""
        async with self._in_time(asker), received(requests) as each:
            async for request in each:
                return request
        raise BadInput("request", "the call has none")

    @asynccontextmanager
    async def _in_time(self, asker: Asker) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(max(0.0, asker.until_ms - self._clock.now_ms()) / 1000):
                yield
        except TimeoutError as error:
            raise TooSlow("what the client sends did not come within the deadline of the call") from error
        for right in asker.user.mode:  # it may have come minutes behind the password
            self._users.now(asker.user).check(right)

    async def _taken(
        self, requests: AsyncIterator[flight.FlightData], share: Share, asker: Asker
    ) -> tuple[Message | None, list[bytes]]:
        """The command that a client sends, and the messages of its rows. Raises TooSlow, Overloaded, BadInput."""
        command, messages = None, []
        async with self._in_time(asker), received(requests) as each:
            async for data in each:
                command = command or flight_sql.unpacked(data.flight_descriptor.cmd)
                if data.data_header:
                    messages.append(flight_values.framed(data.data_header, data.data_body))
                    if share.held + len(messages[-1]) > self._config.request_bytes_max:
                        raise flight_values.too_many_rows(self._config.request_bytes_max)
                    share.take(len(messages[-1]))
        return command, messages

    async def DoAction(self, requests: AsyncIterator[flight.Action], context: Context) -> AsyncIterator[flight.Result]:
        """Prepare a statement, or forget it, which takes nothing."""
        async with self._asked(context) as asker:
            request = await self._only(requests, asker)
            if request.type == "CreatePreparedStatement":
                made = await self._prepared(flight_sql.unpacked(request.body), asker)
                yield flight.Result(body=flight_sql.packed(made))
            elif request.type != "ClosePreparedStatement":
                raise Unsupported(f"the Flight SQL action {request.type}")

    @asynccontextmanager
    async def _asked(self, context: Context) -> AsyncIterator[Asker]:
        """Who asks, until when, and of which database; refusals become those of gRPC."""
        start_ms, status = self._clock.now_ms(), grpc.StatusCode.OK.name
        try:
            asker = await self._asker(context, start_ms)
            self._calls += 1  # only now: a stranger takes no user's place
            try:
                if self._calls > self._config.flight_calls_max:
                    raise TooManyCalls(self._config.flight_calls_max)
                yield asker
            finally:
                self._calls -= 1
        except asyncio.CancelledError:
            status = status_of_cancelled(context.time_remaining()).name
            raise
        except MetasrvError as error:
            status = counted(error)
            await abort(context, status_of(error), str(error))
        except Exception:
            status = grpc.StatusCode.INTERNAL.name
            raise
        finally:
            self._metrics.requests.labels("flight", status).inc()
            self._metrics.query_seconds.observe((self._clock.now_ms() - start_ms) / 1000)

    async def _asker(self, context: Context, start_ms: float) -> Asker:
        user = ANYBODY
        if self._users.needed:
            found = self._credentials(context)
            if found is None:
                raise NotLetIn("say who you are: by a handshake, or authorization: Basic")
            address = unquote(context.peer()).partition(":")[2].rpartition(":")[0].strip("[]")
            user = await self._users.by_password(*found, address)
        headers = _headers(context)
        session = Session(database_of_call(headers), zone_of(headers.get("x-greptime-timezone", "")))
        left_s = context.time_remaining()
        asked_ms = self._config.deadline_ms if left_s is None else 1000 * left_s
        gone: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        # Also where a client leaves rows that it asked for.
        context.add_done_callback(lambda _: gone.cancel())  # type: ignore[arg-type]  # the stub's own class
        return Asker(session, False, True, start_ms + min(asked_ms, self._config.deadline_ms_max), gone, user)

    def _credentials(self, context: Context) -> tuple[str, str] | None:
        headers = _headers(context)
        scheme, _, value = headers.get("authorization", "").partition(" ")
        if scheme.lower() == "bearer" and ":" not in value:  # as the handshake gave it
            headers = Headers({"authorization": f"Basic {value}"})
        return credentials(headers, "")

    async def _behind_changes(self, command: Message, asker: Asker) -> str:
        """Where changes stand before a query in one text, make them. What is then left to ask; else ""."""
        if isinstance(command, flight_sql.LISTINGS):
            return ""
        statement = statement_of(command)
        *before, last = checked(await self._queries.read(next(statement.texts())))
        if last.verb not in READS or not change_something(before):
            return ""
        check_one_row(statement)
        await run_each(self._queries, [*before, last], asker, but_last=True)
        settings = {one.verb: one for one in before if one.verb in SETTINGS}  # the last of each kind
        return ";\n".join(one.text for one in (*settings.values(), last))

    async def _schema(self, command: Message, asker: Asker) -> pa.Schema | None:
        """The columns of what a command gives; None where it changes something."""
        if isinstance(command, flight_sql.LISTINGS):
            return flight_sql.listing(command, await self._queries.known(asker)).schema
        return await self._columns(next(statement_of(command).texts()), asker)

    async def _columns(self, text: str, asker: Asker) -> pa.Schema | None:
        """The columns of a statement; None for one that changes something."""
        *before, statement = await self._queries.read(text)
        if statement.verb not in READS:
            return None
        for setting in (one for one in before if one.verb in SETTINGS):  # its columns depend on these
            await self._queries.execute(setting, asker)
        if statement.verb in PLANNED:
            return sent_schema(await self._queries.columns(statement, asker))
        return sent_schema(pa.ipc.open_stream(as_arrow(await self._queries.execute(statement, asker))).schema)

    async def _result(self, command: Message, asker: Asker) -> bytes | Flow:
        """An Arrow stream, where it is a query's as it comes."""
        if isinstance(command, flight_sql.LISTINGS):
            return as_arrow(flight_sql.listing(command, await self._queries.known(asker)))
        if isinstance(command, sql.TicketStatementQuery):
            return as_arrow(Affected(int(command.statement_handle)))
        statement = statement_of(command)
        check_one_row(statement)
        (text,) = statement.texts()
        read = checked(await self._queries.read(text))
        flows = read[-1].verb in PLANNED
        outputs = await run_each(self._queries, read, asker, but_last=flows)
        return await self._queries.flow(read[-1], asker) if flows else as_arrow(outputs[-1])

    async def _put(self, command: Message | None, rows: pa.Table, size: int, asker: Asker) -> Message:
        if command is None:
            raise BadInput("command", "the first message of a DoPut says what it is for")
        statement = statement_of(command)
        if isinstance(command, sql.CommandPreparedStatementQuery):
            statement = await self._queries.beside(size, functools.partial(flight_values.with_values, statement, rows))
            return sql.DoPutPreparedStatementResult(prepared_statement_handle=flight_values.handle_of(statement))
        if not isinstance(command, sql.CommandPreparedStatementUpdate) or not rows.num_rows:
            return sql.DoPutUpdateResult(record_count=await self._change(statement, asker))
        changed, parts = 0, flight_values.in_parts(statement, rows)
        while part := await self._queries.beside(size, lambda: next(parts, None)):
            changed += await self._change(part, asker)
        return sql.DoPutUpdateResult(record_count=changed)

    async def _change(self, prepared: Prepared, asker: Asker) -> int:
        """Run what changes something; how many rows it changed."""
        changed = 0
        for text in prepared.texts():
            anew = asker._replace(session=copy.copy(asker.session))  # a USE ends with its text
            outputs = await run_each(self._queries, checked(await self._queries.read(text)), anew)
            changed += sum(output.rows for output in outputs if isinstance(output, Affected))
        return changed

    async def _prepared(self, request: Message, asker: Asker) -> sql.ActionCreatePreparedStatementResult:
        if not isinstance(request, sql.ActionCreatePreparedStatementRequest):
            raise BadInput("action", "there is no statement in it")
        handle = flight_values.handle_of(flight_values.prepared(request.query))
        text = flight_values.kept(handle).sql
        statements = await self._queries.read(text)
        for setting in first_settings(checked(statements)):  # the types depend on these
            await self._queries.execute(setting, asker)
        types = await self._queries.parameter_types(text, asker.session, widens=False)  # Arrow has no NUMERIC
        try:
            columns = await self._columns(with_stand_ins(text, types), asker)
        except QueryFailed:
            if not change_something(statements[:-1]):
                raise
            columns = None  # they may depend on these changes: when it is run, it tells them, or what is wrong
        fields = [(f"${n}", PARAMETERS.get(kind, pa.string())) for n, kind in enumerate(types, 1)]
        return sql.ActionCreatePreparedStatementResult(
            prepared_statement_handle=handle,
            dataset_schema=b"" if columns is None else _written(columns),
            parameter_schema=_written(pa.schema(fields)),
        )


def _headers(context: Context) -> Headers:
    """The metadata of a call, those parts that are text."""
    return Headers({name: value for name, value in context.invocation_metadata() or () if isinstance(value, str)})


def _influx_query(ticket: bytes, asker: Asker) -> Message | None:
    """The query of an InfluxDB 3 client, which sends its ticket as JSON without having been given one."""
    if not ticket.startswith(b"{"):
        return None
    asker.session.database, text = read_influx_ticket(ticket)
    return sql.CommandStatementQuery(query=text)


def _written(schema: pa.Schema | None) -> bytes:
    return (AFFECTED if schema is None else schema).serialize().to_pybytes()
