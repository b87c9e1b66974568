"""SELECT: planned, run over what its regions send, and ended with whoever asked."""

import asyncio
import functools
import secrets
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple, TypeVar

import pyarrow as pa
from msgspec.structs import replace

from groundwork.core.errors import MetasrvError
from groundwork.core.ports import Clock
from groundwork.core.table import INFORMATION_SCHEMA, Table
from groundwork.runtime.workers import ThreadWorkers
from metasrv_frontend.catalog import Catalog
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.budget import ByteBudget, Share, TooMuchData
from metasrv_frontend.core.explaining import Sent, in_words
from metasrv_frontend.core.information_schema import streams
from metasrv_frontend.core.postgres.catalog_sql import with_session
from metasrv_frontend.core.postgres.settings import session_words
from metasrv_frontend.core.pushdown import Planned, Read, Split, reads_of, regions_apart
from metasrv_frontend.core.results import Code, NoSuchTable, QueryFailed, arrow_stream
from metasrv_frontend.core.session import Session, TableName
from metasrv_frontend.core.sql.aligned import Aligned
from metasrv_frontend.core.sql.catalogs import without_catalogs
from metasrv_frontend.core.sql.column_names import is_about_names, with_unique_names
from metasrv_frontend.core.sql.errors import Unchecked
from metasrv_frontend.core.sql.spellings import with_engine_names
from metasrv_frontend.core.sql.text import Statement, statements
from metasrv_frontend.core.sql.whole_times import times_of, with_days, with_whole_times
from metasrv_frontend.core.users import ANYBODY, User
from metasrv_frontend.flow import Flow
from metasrv_frontend.ingest import Ingest
from metasrv_frontend.places import Places
from metasrv_frontend.query_engine.processes import Engines
from metasrv_frontend.query_engine.rewriting import for_the_engine
from metasrv_frontend.query_engine.wire import Query, SystemQuestion, ViewText
from metasrv_frontend.regions.owners import RegionUnreachable
from metasrv_frontend.regions.scanner import NotComputed, RegionReader
from metasrv_frontend.regions.streams import Disk, disk_of_query

T = TypeVar("T")
TABLE_BYTES = 1_000  # what information_schema says of a table, about
TABLES_OF_QUERY_MAX = 64
TELL_MS = 250.0


class Asker(NamedTuple):
    """Whoever asked, and how: in which form, until when, and what is done once nobody waits any more."""

    session: Session
    strong: bool
    arrow: bool
    until_ms: float
    gone: asyncio.Future[None]
    user: User = ANYBODY
    expired_at_ms: int = 0  # where given, the catalog STORED also has the rows that have expired by this wall time
    deletes: Table | None = None  # the query finds keys to delete in this table, so its name must mean no other
    present_ns: int = 0  # where given, what `now()` is: for several queries that make one answer
    in_parts: bool = False  # a query for which regions would send their rows raises NotComputed, and reads nothing
    chars: int = 0  # of the text of a change, which is held while a query of that change waits
    holds: Share | None = None  # what the request holds of the memory of queries, beside this query


class Result(NamedTuple):
    """Of a query: its rows in the form that was asked for."""

    rows: int
    body: bytes


class Affected(NamedTuple):
    """Of a change."""

    rows: int = 0


Output = Result | Affected | pa.Table


def as_arrow(output: Output) -> bytes:
    """As an Arrow stream; that of a query that ran with `arrow` is there already."""
    if isinstance(output, Result):
        return output.body
    if isinstance(output, Affected):
        output = pa.table({"affectedrows": pa.array([output.rows], pa.int64())})
    return arrow_stream(output)


class Gone(MetasrvError):
    """Nobody waits for the answer any more."""


class Selects:
    """See the module docstring."""

    def __init__(
        self,
        config: FrontendConfig,
        catalog: Catalog,
        scanner: RegionReader,
        ingest: Ingest,
        clock: Clock,
        engines: Engines,
    ) -> None:
        self._config = config
        self._catalog = catalog
        self._scanner = scanner
        self._ingest = ingest
        self._clock = clock
        self._engines = engines
        self._disk_worker = ThreadWorkers("spills", 1)
        self.memory = ByteBudget(config.queries_bytes_max, "queries_bytes_max")
        self._places = Places(config.in_flight_queries_max)
        self._running: set[asyncio.Task[Any]] = set()

    @property
    def running(self) -> int:
        """How many queries run now."""
        return len(self._running)

    @property
    def waiting(self) -> int:
        """How many queries wait for their turn."""
        return self._places.waiting

    async def stop(self) -> None:
        """Give up what runs."""
        tasks = list(self._running)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._disk_worker.close(wait=False)

    async def read(self, sql: str) -> list[Statement]:
        """The statements of a text. Raises SqlSyntax."""
        return await self.beside(len(sql), functools.partial(statements, sql))

    async def beside(self, size: int, work: Callable[[], T]) -> T:
        """Do some work on so many bytes that is no query's, however long queries take."""
        return await self._ingest.worked(size, work)

    async def columns(self, statement: Statement, asker: Asker) -> pa.Schema:
        """The columns of a query's result, before it runs. Raises as `execute` does."""
        return (await self.planned(statement, asker))[1]

    async def planned(self, statement: Statement, asker: Asker) -> tuple[Query, pa.Schema]:
        """A query with all that it reads, and the columns of its result. Raises as `execute` does."""
        asker.user.check("r")
        query, planned = await self._while_wanted(lambda: self._planned(statement, asker), statement.sql, asker)
        return query, planned.schema

    async def ask_system(self, sql: str, session: dict[str, str], settings: dict[str, str], asker: Asker) -> Result:
        """Run a query of PostgreSQL's system tables. Raises as `execute` does."""
        asker.user.check("r")
        await self._catalog.heard(asker.until_ms)
        known = self._catalog.known()
        question = SystemQuestion(sql, list(known.tables), list(known.views), list(known.databases), session, settings)
        return await self._while_wanted(lambda: self._asked_system(question), sql, asker)

    async def _asked_system(self, question: SystemQuestion) -> Result:
        return Result(*await self._engines.ask_system(question))

    async def _while_wanted(
        self, query: Callable[[], Coroutine[Any, Any, T]], sql: str, asker: Asker, flow: Flow | None = None
    ) -> T:
        """The query's result in its turn, or its refusal. It is over at its deadline, and when nobody waits for it.

        That of a flow is later for what its client has taken: else no large answer would pass a slow line.
        """
        chars = max(len(sql), asker.chars)
        if not await self._places.take(chars, asker.until_ms - self._clock.now_ms(), asker.gone):
            raise Gone
        task = asyncio.get_running_loop().create_task(query())
        self._running.add(task)
        task.add_done_callback(self._running.discard)  # not below: whoever waits there may be cancelled meanwhile
        task.add_done_callback(lambda _: self._places.give_back())
        start_ms = self._clock.now_ms()
        # A little longer: whoever waits for regions says which when the deadline comes.
        until_ms = max(start_ms, asker.until_ms) + TELL_MS
        last_ms = max(until_ms, start_ms + self._config.deadline_ms_max)
        try:
            ends: set[asyncio.Future[Any]] = {task, asker.gone}
            while not (task.done() or asker.gone.done()):
                longer_ms = 0.0 if flow is None else flow.longer_ms()
                left_ms = min(until_ms + longer_ms, last_ms) - self._clock.now_ms()
                if left_ms <= 0:
                    break
                await asyncio.wait(ends, timeout=left_ms / 1000, return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
            if asker.gone.done():
                raise Gone
            raise QueryFailed(Code.ENGINE_EXECUTE_QUERY, "the deadline of the request is over")
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def table(self, sql: str, asker: Asker) -> pa.Table:
        """What a query of our own finds."""
        (statement,) = await self.read(sql)
        found = await self.select(statement, asker._replace(arrow=True))
        return pa.ipc.open_stream(as_arrow(found)).read_all()

    async def select(self, statement: Statement, asker: Asker) -> Result | pa.Table:
        """The result of a query, or what EXPLAIN says of it. Raises as `execute` does."""
        return await self._while_wanted(lambda: self._select(statement, asker), statement.sql, asker)

    async def flow(self, statement: Statement, asker: Asker) -> Flow:
        """The rows of a query that is no EXPLAIN, as they come.

        Raises as `execute` does, and so does the flow later: what came before is then no answer.
        """
        asker.user.check("r")
        flow = Flow(self.memory)
        query = self._while_wanted(lambda: self._select(statement, asker, flow), statement.sql, asker, flow)
        flow.follow(asyncio.get_running_loop().create_task(query))
        try:
            await flow.first()
        except BaseException:
            flow.close()
            raise
        return flow

    async def _select(self, statement: Statement, asker: Asker, flow: Flow | None = None) -> Result | pa.Table:
        """Planned, and run. Where a table was changed in between, both once more, unless rows have left already."""
        while True:
            query, planned = await self._planned(statement, asker)
            if asker.deletes is not None:
                _check_same(asker.deletes, query)
            if asker.in_parts and planned.split.why:
                raise NotComputed(planned.split.why)
            try:
                return await self._computed(statement, query, planned, asker, flow)
            except (RegionUnreachable, QueryFailed, TooMuchData):
                if (flow is not None and flow.begun) or not await self._catalog.changed(query.tables, asker.until_ms):
                    raise

    async def _computed(
        self, statement: Statement, query: Query, planned: Planned, asker: Asker, flow: Flow | None
    ) -> Result | pa.Table:
        try:
            return await self._run(statement, query, planned, asker, flow)
        except TooMuchData:
            regions = [] if flow is None else regions_apart(query.tables, planned)
            if len(regions) < 2:
                raise
            for region in regions:
                await self._computed(statement, query, region, asker, flow)
            return Result(0, b"")
        except NotComputed as error:
            # The engine here may hold more, and says what is wrong where it is the query that cannot be computed.
            return await self._run(statement, query, planned._replace(split=Split(why=str(error))), asker, flow)

    async def _run(
        self, statement: Statement, query: Query, planned: Planned, asker: Asker, flow: Flow | None
    ) -> Result | pa.Table:
        explained, split = statement.verb == "EXPLAIN", planned.split
        reads = reads_of(query.tables, planned.needs, split)
        runs = not explained or query.analyzes
        disk_max = self._config.query_disk_bytes_max if runs else 0
        async with disk_of_query(self._engines.folder, disk_max, self._disk_worker) as disk:
            with self.memory.share(self._config.query_bytes_max, asker.holds) as budget:
                data = await self._read_all(reads if runs else [], asker, budget, disk)
                streams = {number: [sent.stream for sent in regions] for number, regions in data.items()}
                parts, left = split if runs else Split(), disk_max - disk.held if disk else 0
                query = query if parts.parts else await self._exact(query)  # parts are planned already
                give = None if flow is None else functools.partial(_give, flow, budget)
                found = Result(*await self._engines.run(query, streams, asker.arrow or explained, parts, left, give))
        if not explained:
            return found
        told = pa.table({"plan_type": ["regions"], "plan": ["\n".join(in_words(reads, data, split.why))]})
        return pa.concat_tables([told, pa.ipc.open_stream(found.body).read_all().cast(told.schema)])

    async def _read_all(
        self, reads: list[Read], asker: Asker, budget: Share, disk: Disk | None
    ) -> dict[int, list[Sent]]:
        """What the query needs, by the numbers of the reads; when one fails, the others are ended."""
        question = secrets.randbits(64)
        tasks = [asyncio.create_task(self._read(read, asker, budget, question, disk)) for read in reads]
        try:
            return {read.number: sent for read, sent in zip(reads, await asyncio.gather(*tasks), strict=True)}
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _planned(self, statement: Statement, asker: Asker) -> tuple[Query, Planned]:
        """The query and its plan. A table not yet heard of is asked for."""
        await self._catalog.heard(asker.until_ms)
        statement = await self._in_engine_words(statement, asker)
        asked = Query(statement.text, (), asker.session, analyzes=statement.analyzes, expired_at_ms=asker.expired_at_ms)
        asked = replace(asked, present_ns=asker.present_ns or self._ingest.now_ns())
        # Also within a change: its refusal or its count tells of tables, views and their rows.
        query = await self._with_named(asked, statement) if "r" in asker.user.mode else asked
        for _ in range(TABLES_OF_QUERY_MAX):
            try:
                return query, await self._engines.plan(await self._exact(query))
            except NoSuchTable as missing:
                asker.user.check("r")
                query = await self._with_missing(query, self._catalog.meant(missing.table, asker.session), asker)
            except QueryFailed as refused:
                if refused.code is Code.INVALID_SYNTAX and statement.names() >= {"range", "align"}:
                    text = await self._in_steps(statement, asker)
                elif is_about_names(str(refused)):
                    text = await self.beside(statement.size, functools.partial(with_unique_names, statement.text))
                elif refused.code in (Code.PLAN_QUERY, Code.ENGINE_EXECUTE_QUERY):
                    text = with_days(statement, query.tables, str(refused))
                    if text == statement.text:
                        text = with_whole_times(statement, times_of(query.tables, str(refused)))
                else:
                    raise
                if text == statement.text:
                    raise
                (statement,) = await self.read(text)
                query = replace(query, sql=text)
        raise QueryFailed(Code.PLAN_QUERY, f"the query names more than {TABLES_OF_QUERY_MAX} views and unknown tables")

    async def _exact(self, query: Query) -> Query:
        """As the engine gets it. A view keeps the text that was written."""
        size = len(query.sql) + sum(len(view.sql) for view in query.views)
        names = {name for view in query.views for name in (view.database, view.name)}
        views = self._catalog.named_views(names, query.session) if names else []
        try:
            return await self.beside(size, functools.partial(for_the_engine, query, views))
        except Unchecked:
            await self._engines.plan(query)  # it may raise a better reason: a view not yet known, ALIGN, or bad syntax
            raise

    async def _in_steps(self, statement: Statement, asker: Asker) -> str:
        """The ordinary SQL of RANGE ... ALIGN."""
        aligned = await self.beside(statement.size, functools.partial(Aligned, statement))
        table = await self._catalog.table(aligned.table, asker.session, asker.until_ms)
        return aligned.sql(table.schema, asker.session.zone)

    async def _in_engine_words(self, statement: Statement, asker: Asker) -> Statement:
        """The same query as the engine knows it, with what it asks of the session written in."""
        database = asker.session.database
        session = session_words(asker.user.name, database, database)
        text = await self.beside(
            statement.size, lambda: without_catalogs(with_session(with_engine_names(statement), session), database)
        )
        return statement if text == statement.text else (await self.read(text))[0]

    async def _with_named(self, query: Query, statement: Statement) -> Query:
        """The query with the known tables that a text of it may mean."""
        names = await self.beside(statement.size, statement.names)
        tables = {table.table_id: table for table in (*query.tables, *self._catalog.named(names, query.session))}
        system = query.system
        if INFORMATION_SCHEMA in names or query.session.database == INFORMATION_SCHEMA:
            known = self._catalog.known()
            found = await self.beside(TABLE_BYTES * len(known.tables), functools.partial(streams, known, names))
            system = system | found
        return replace(query, tables=tuple(tables.values()), system=system)

    async def _with_missing(self, query: Query, name: TableName, asker: Asker) -> Query:
        """The query with what it names and the engine did not know. Raises NoSuchTable."""
        view = self._catalog.view(name, asker.session)
        if view is not None:
            (read,) = await self.read(view.query)  # one of an older release is not plain yet
            text = ViewText(name.database or asker.session.database, view.name, read.text)
            first = [text, *(other for other in query.views if other != text)]
            return await self._with_named(replace(query, views=tuple(first)), read)
        try:
            table = await self._catalog.table(name, asker.session, asker.until_ms)
        except QueryFailed:
            if self._catalog.view(name, asker.session) is None:
                raise
            return await self._with_missing(query, name, asker)  # the view was heard of while metasrv was asked
        if any(table.table_id == known.table_id for known in query.tables):
            raise NoSuchTable(name)
        return replace(query, tables=(*query.tables, table))

    async def _read(self, read: Read, asker: Asker, budget: Share, question: int, disk: Disk | None) -> list[Sent]:
        if read.need.from_ns >= read.need.to_ns:
            return []
        expired = bool(asker.expired_at_ms)
        return await self._scanner.read(read, asker.strong, asker.until_ms, budget, question, disk, expired)


def _check_same(table: Table, query: Query) -> None:
    named = {one.table_id for one in query.tables if (one.database, one.name) == (table.database, table.name)}
    if named != {table.table_id}:
        raise QueryFailed(Code.PLAN_QUERY, f"another table is named {table.name!r} by now, so nothing was deleted")
    now = next(one.schema for one in query.tables if one.table_id == table.table_id)
    if any(tag.name != later.name for tag, later in zip(table.schema.tags, now.tags, strict=False)):
        raise QueryFailed(Code.PLAN_QUERY, f"a tag of {table.name!r} was renamed meanwhile, so nothing was deleted")
    if now.time.name != table.schema.time.name:
        raise QueryFailed(Code.PLAN_QUERY, f"the time of {table.name!r} was renamed meanwhile, so nothing was deleted")


async def _give(flow: Flow, budget: Share, piece: bytes) -> None:
    """Pass on a piece of the answer. From the first one on the engine alone has the rows that it was sent."""
    budget.let_go()
    await flow.put(piece)
