"""One PostgreSQL connection from statement to statement, in the simple protocol and in the extended one."""

import functools
from array import array
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

import pyarrow as pa

from groundwork.core.errors import BadInput, MetasrvError
from groundwork.core.ports import Clock
from metasrv_frontend.administration import columns_of_order
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.postgres import messages
from metasrv_frontend.core.postgres.catalog_sql import can_flow, is_of_system, with_session
from metasrv_frontend.core.postgres.endings import checked_text
from metasrv_frontend.core.postgres.messages import (
    BadMessage,
    Bind,
    Close,
    CopyPart,
    Describe,
    Execute,
    Flush,
    Message,
    Parse,
    Password,
    Query,
    Sync,
    Terminate,
)  # fmt: skip
from metasrv_frontend.core.postgres.parameters import (
    has_untyped_bytes,
    is_empty,
    parameters,
    with_stand_ins,
    with_values,
)
from metasrv_frontend.core.postgres.rows import columns_of, data_rows, with_cast_titles
from metasrv_frontend.core.postgres.safeguards import check_safe, may_be_unsafe
from metasrv_frontend.core.postgres.settings import (
    REPORTED,
    Block,
    Done,
    Settings,
    about_settings,
    as_path,
    config_column,
)
from metasrv_frontend.core.results import Code, NoDatabase, QueryFailed
from metasrv_frontend.core.session import Session as Asking
from metasrv_frontend.core.session import zone_of
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.statements import CopyIn, CopyOut
from metasrv_frontend.core.sql.text import QUERIES, READS, SHOWS, Statement
from metasrv_frontend.core.users import NotLetIn, User
from metasrv_frontend.flow import Flow
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.protocols.postgres_cancel import Cancel
from metasrv_frontend.protocols.postgres_copy import ROWS_AT_ONCE, give_rows, take_rows
from metasrv_frontend.protocols.postgres_drops import WaitingDrop
from metasrv_frontend.protocols.postgres_errors import OtherColumns, Stopping, counted, refusal, warning
from metasrv_frontend.protocols.postgres_kept import Kept, Portal
from metasrv_frontend.protocols.postgres_outcomes import Outcome, outcome_of, tag_of
from metasrv_frontend.protocols.postgres_stream import Left, Stream
from metasrv_frontend.query import Queries
from metasrv_frontend.selects import Affected, Asker, Output

T = TypeVar("T")


class Session:
    """See the module docstring."""

    def __init__(
        self, config: FrontendConfig, queries: Queries, clock: Clock, metrics: Metrics,
        stream: Stream, settings: Settings, user: Callable[[], User], secret: int,
    ) -> None:  # fmt: skip
        self._config = config
        self._queries = queries
        self._clock = clock
        self._metrics = metrics
        self._stream = stream
        self._settings = settings
        self._user = user
        self.secret = secret
        self.stopping = False  # then nothing new is begun
        self._block = Block()
        self._drop = WaitingDrop(queries, self._block, self._within)
        self._kept = Kept()
        self.cancel = Cancel()
        self._told: dict[str, str] = {}  # the settings that the client knows of

    @property
    def busy(self) -> bool:
        """Whether a statement runs, or a block has made some of its changes."""
        return self.cancel.runs or (self._block.status == "T" and (self._block.changed or self._drop.waits))

    async def run(self) -> None:
        """Until the client leaves. Raises Left, BadMessage, NotLetIn, Stopping."""
        self._stream.gone.add_done_callback(lambda _: self.cancel.ask())
        try:
            await self._converse()
        finally:
            self._kept.close_portals()

    async def _converse(self) -> None:
        self._tell_settings()
        self._stream.write(messages.ready("I"))
        await self._stream.flush()
        skipping, at_rest = False, True
        while not isinstance(message := await self._stream.next(), Terminate):
            if self.stopping and at_rest and self._block.status == "I":
                raise Stopping
            at_rest = isinstance(message, Query | Sync)
            if isinstance(message, Sync):
                skipping = False
            elif skipping or isinstance(message, CopyPart):
                continue
            self.cancel.begin_message()
            try:
                await self._answer(message)
            except MetasrvError as error:
                if isinstance(error, BadMessage | NotLetIn) or self._stream.gone.done():
                    raise
                self._fail(error)
                skipping = not isinstance(message, Query)
            finally:
                self.cancel.end_message(is_answered=isinstance(message, Query | Sync | Flush))
            if isinstance(message, Query | Sync):
                if self._block.status == "I":
                    self._kept.close_portals()
                    self._settings.end_block()
                    self._tell_settings()
                self._stream.write(messages.ready(self._block.ready()))
            if isinstance(message, Query | Sync | Flush):
                await self._stream.flush()

    def _fail(self, error: MetasrvError) -> None:
        self._metrics.requests.labels("postgres", counted(error)).inc()
        self._stream.write(refusal(error, also=self._block.failed()))

    async def _answer(self, message: Message) -> None:
        describes = False
        if isinstance(message, Describe) and message.kind == "P":
            then = await self._stream.peek()
            if isinstance(then, Execute) and then.portal == message.name:  # so one plan gives both columns and rows
                message, describes = await self._stream.next(), True
        if isinstance(message, Query | Execute):
            self._user()  # who was removed gets no more rows of a portal, either
        match message:
            case Query(sql):
                await self._simple(sql)
            case Parse():
                self._kept.keep(message)
                self._stream.write(messages.PARSED)
            case Bind():
                await self._bind(message)
            case Describe(kind, name):
                await self._describe(kind, name)
            case Execute(name, rows):
                await self._execute(name, rows, describes)
            case Close(kind, name):
                self._kept.forget(kind, name)
                self._stream.write(messages.CLOSED)
            case Password():
                raise BadMessage("nobody asked for a password")

    async def _simple(self, sql: str) -> None:
        if is_empty(sql):
            self._stream.write(messages.EMPTY)
            return
        for statement in await self._queries.read(sql):
            outcome = await self._run(statement, flows=True)
            try:
                if outcome.schema is not None:
                    self._stream.write(messages.row_description(columns_of(outcome.schema)))
                await self._send(outcome, (), 0)
            finally:
                outcome.close()

    async def _bind(self, bind: Bind) -> None:
        kept = self._kept.statement(bind.statement)
        if has_untyped_bytes(kept, bind):  # asyncpg without its cache parses anew, and sends the types that it was told
            kept = self._kept.statements[bind.statement] = await self._typed(kept)
        size = len(kept.sql) + sum(len(value or b"") for value in bind.values)
        sql = await self._queries.beside(size, functools.partial(with_values, kept, bind))
        self._kept.bind(bind, sql)
        self._stream.write(messages.BOUND)

    async def _describe(self, kind: str, name: str) -> None:
        """What the columns are. A portal that only shows something runs for it, and its rows wait for Execute."""
        if kind == "P":
            portal = self._kept.portal(name)
            read = [] if portal.outcome is not None or is_empty(portal.sql) else await self._queries.read(portal.sql)
            if len(read) == 1 and (can_flow(read[0]) or read[0].verb not in SHOWS):
                schema = await self._columns(portal.sql)
            else:
                schema = (outcome := await self._outcome(portal)).schema
                outcome.rest(self._config.postgres_cursor_rest_ms_max)
            self._tell_of(portal, schema)
        else:
            kept = self._kept.statements[name] = await self._typed(self._kept.statement(name))
            self._stream.write(messages.parameter_description(kept.types))
            sql = with_stand_ins(kept.sql, kept.types)
            schema = await self._columns(sql)
            self._kept.described[name] = self._kept.told(sql, schema)
            self._tell_columns(schema, ())

    def _tell_of(self, portal: Portal, schema: pa.Schema | None) -> None:
        self._kept.note_columns(portal, schema)
        self._tell_columns(schema, portal.formats)

    def _tell_columns(self, schema: pa.Schema | None, formats: tuple[int, ...]) -> None:
        columns = None if schema is None else columns_of(schema, formats)
        self._stream.write(messages.NO_DATA if columns is None else messages.row_description(columns))

    async def _typed(self, kept: Parse) -> Parse:
        """With a type for each parameter: the client's own, or the one that its place tells."""
        count = parameters(kept.sql)
        if all(kept.types) and len(kept.types) >= count:
            return kept
        self._kept.check_room(0, 0)  # the types of others have grown, too
        session = Asking(self._settings.schema, zone_of(self._settings.get("TimeZone")))
        told = await self._queries.parameter_types(kept.sql, session)
        given = [*kept.types, *[0] * (count - len(kept.types))]
        return kept._replace(types=array("I", (own or found for own, found in zip(given, told, strict=True))))

    async def _execute(self, name: str, rows: int, describes: bool) -> None:
        portal = self._kept.portal(name)
        if is_empty(portal.sql):
            if describes:
                self._tell_of(portal, None)
            self._stream.write(messages.EMPTY)
        else:
            outcome = await self._outcome(portal, flows=rows <= 0)
            try:
                if describes:
                    self._tell_of(portal, outcome.schema)
                elif (told := portal.described) is not None and not told.is_like(outcome.schema):
                    now = await self._columns(portal.sql)  # its table may have been changed back since it ran
                    if not told.is_like(await self._columns(told.sql)) or now is None or now.names != outcome.names:
                        raise OtherColumns
                    outcome.schema = told.schema  # it is the values that made them others
                await self._send(outcome, portal.formats, rows)
            except MetasrvError:  # it may have lost rows, and must not go on behind them after ROLLBACK TO
                self._kept.forget("P", name)
                raise
            finally:
                if rows <= 0 or name not in self._kept.portals:
                    outcome.close()
                else:
                    outcome.rest(self._config.postgres_cursor_rest_ms_max)

    async def _outcome(self, portal: Portal, flows: bool = False) -> Outcome:
        if portal.outcome is None:
            read = [] if is_empty(portal.sql) else await self._queries.read(portal.sql)
            if len(read) > 1:
                raise BadInput("statement", "only one can be prepared at a time")
            portal.outcome = await self._run(read[0], flows) if read else Outcome("")
        else:
            self._block.check("FETCH")
        return portal.outcome

    async def _columns(self, sql: str) -> pa.Schema | None:
        """The columns of a statement that has no values yet."""
        if is_empty(sql):
            return None
        statement = (await self._queries.read(sql))[0]
        if name := config_column(statement.text):  # to describe it must set nothing
            return pa.schema([(name, pa.string())])
        if can_flow(statement):
            statement = await self._plain(statement)
            return with_cast_titles(await self._within(functools.partial(self._queries.columns, statement)), statement)
        if statement.verb not in SHOWS:
            return columns_of_order(await self._queries.parsed(statement)) if statement.verb == "ADMIN" else None
        outcome = await self._run(statement)
        outcome.close()
        return outcome.schema

    async def _send(self, outcome: Outcome, formats: tuple[int, ...], rows: int) -> None:
        """Send rows, at most so many where that is not 0, at the pace of the client."""
        if outcome.copy is not None:
            self._complete(await self._copy(outcome, outcome.copy))
            return
        left = rows if rows > 0 else None
        columns = columns_of(outcome.schema, formats) if outcome.schema is not None else []
        while left is None or left > 0:
            batch = await outcome.next(ROWS_AT_ONCE if left is None else min(left, ROWS_AT_ONCE))
            if batch is None:
                self._complete(outcome.tag)
                return
            make = functools.partial(data_rows, batch, columns)
            await self._stream.send(await self._queries.beside(batch.nbytes, make))
            left = None if left is None else left - batch.num_rows
        self._stream.write(messages.SUSPENDED)

    async def _copy(self, outcome: Outcome, copy: CopyIn | CopyOut) -> str:
        """Rows to the client, or from it; how PostgreSQL calls it."""
        if isinstance(copy, CopyOut):
            await give_rows(outcome, copy.form, self._stream, self._queries)
            return outcome.tag
        self._block.changed = True
        take = functools.partial(take_rows, copy, self._stream, self._queries, self._clock, self._user)
        return f"COPY {await self._within(take)}"

    def _complete(self, tag: str) -> None:
        self._block.completed()
        self._stream.write(messages.complete(tag))
        self._metrics.requests.labels("postgres", "00000").inc()

    async def _run(self, statement: Statement, flows: bool = False) -> Outcome:
        """Run a statement, unless it is about this connection alone. With `flows` its rows may still come."""
        verb, sql = statement.verb, checked_text(statement)
        self._block.check(verb)
        await self._drop.before(statement)
        if verb in ("BEGIN", "START", "SET"):  # by its words, since a comment may say anything
            self._settings.take_access(verb, " ".join(word.text for word in statement.words))
        done = self._block.step(verb, sql) or about_settings(verb, sql, self._settings)
        if done is not None:
            return self._own(done)
        if may_be_unsafe(statement, self._settings):
            check_safe(verb, await self._queries.parsed(statement), self._settings)
        if await self._drop.takes(statement):
            return Outcome("DROP TABLE")
        if verb == "COPY":
            copy = await self._queries.parsed(statement)
            if isinstance(copy, CopyIn):
                return Outcome("COPY", copy=copy)
            if isinstance(copy, CopyOut):
                return await self._copied(copy)
        self._block.changed |= verb not in READS  # one that fails may be done in part
        output = await self._within(functools.partial(self._ask, statement, flows))
        if isinstance(output, Affected):
            return Outcome(tag_of(verb, sql, output.rows))
        return await outcome_of("SELECT", statement, output, self._queries.memory)

    async def _copied(self, copy: CopyOut) -> Outcome:
        """What the query of a COPY finds."""
        (query,) = await self._queries.read(copy.sql)
        if query.verb not in QUERIES:
            raise Unsupported(f"COPY ({query.verb} ...) is not supported: it takes a query")
        output = await self._within(functools.partial(self._ask, query, True))
        return await outcome_of("COPY", query, output, self._queries.memory, copy)

    async def _within(self, ask: Callable[[Asker], Coroutine[Any, Any, T]]) -> T:
        """Ask for this client: until its deadline, until it cancels, and until it has gone."""
        start_ms = self._clock.now_ms()
        if self._stream.gone.done():
            raise Left
        stop = self.cancel.begin_statement()
        within_ms = min(self._settings.timeout_ms or self._config.deadline_ms, self._config.deadline_ms_max)
        asking = Asking(self._settings.schema, zone_of(self._settings.get("TimeZone")))
        try:
            found = await ask(Asker(asking, False, True, start_ms + within_ms, stop, self._user()))
            self._stream.write(b"".join(map(warning, asking.warnings())))
            if asking.database != self._settings.schema:  # by USE
                self._settings.set("search_path", as_path(asking.database))
            return found
        finally:
            self._metrics.query_seconds.observe((self._clock.now_ms() - start_ms) / 1000)

    async def _ask(self, statement: Statement, flows: bool, asker: Asker) -> Output | Flow:
        if statement.verb in QUERIES and is_of_system(statement.text):
            session, settings = self._settings.session, self._settings.all()
            try:
                return await self._queries.ask_system(statement.text, session, settings, asker)
            except QueryFailed as refused:
                if refused.code is not Code.TABLE_NOT_FOUND:
                    raise
                # It also reads tables of people, beside which information_schema is there, and pg_catalog is not.
                try:
                    return await self._queries.execute(await self._plain(statement), asker)
                except NoDatabase:
                    raise refused from None
        plain = await self._plain(statement)
        flows = flows and can_flow(plain)
        return await (self._queries.flow(plain, asker) if flows else self._queries.execute(plain, asker))

    async def _plain(self, statement: Statement) -> Statement:
        """The same statement, with what a query asks of the session written in."""
        plain = with_session(statement.text, self._settings.session) if statement.verb in QUERIES else statement.text
        return statement if plain == statement.text else (await self._queries.read(plain))[0]

    def _own(self, done: Done) -> Outcome:
        self._kept.clean(done)
        if done.warning:
            self._stream.write(warning(done.warning))
        if done.tag in ("COMMIT", "ROLLBACK") and self._block.status == "I":
            self._settings.end_block()
        self._tell_settings()
        return Outcome(done.tag, None if done.shown is None else pa.table({done.shown[0]: [done.shown[1]]}))

    def _tell_settings(self) -> None:
        for name in REPORTED:
            if self._told.get(name) != self._settings.get(name):
                self._told[name] = self._settings.get(name)
                self._stream.write(messages.parameter_status(name, self._told[name]))
