"""HTTP: the /query of InfluxDB 1, for what dashboards and client libraries ask of it."""

import asyncio
import copy
import functools
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from itertools import groupby
from operator import itemgetter
from typing import Any

import msgspec
import pyarrow as pa
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from groundwork.client.routes import RouteClient
from groundwork.core.database import Database
from groundwork.core.errors import BadInput, MetasrvError, Unknown
from groundwork.core.patterns import compiles_quickly
from groundwork.core.ports import Clock
from groundwork.core.table import Column, ColumnRole, Table
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.budget import Overloaded, Share, TooMuchData
from metasrv_frontend.core.forms import fields_of
from metasrv_frontend.core.influx_conditions import condition_of
from metasrv_frontend.core.influx_results import EPOCHS_NS, Room, as_json, series_of
from metasrv_frontend.core.influx_retention import check_not_shorter, duration_ms, policy
from metasrv_frontend.core.influx_words import Words
from metasrv_frontend.core.influxql import Select, Selection, Statement, statements
from metasrv_frontend.core.results import QueryFailed, TooBig
from metasrv_frontend.core.session import Session, database_named, new_database
from metasrv_frontend.core.sql.quoting import as_text, quoted
from metasrv_frontend.ingest import IN_PLACE_BYTES_MAX, LONG_BYTES, Ingest
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.places import Busy
from metasrv_frontend.protocols.databases import database_of
from metasrv_frontend.protocols.deadlines import deadline_of, left
from metasrv_frontend.protocols.influx import VERSION_HEADERS
from metasrv_frontend.protocols.receiver import RETRY_AFTER_S, Receiver
from metasrv_frontend.protocols.sql_http import counted_as
from metasrv_frontend.protocols.whole_series import with_all_tags
from metasrv_frontend.query import Queries
from metasrv_frontend.regions.owners import RegionUnreachable
from metasrv_frontend.regions.scanner import NotComputed
from metasrv_frontend.selects import Asker, Gone, Result
from metasrv_frontend.still_wanted import check_still_wanted, give_way

QUERY_BYTES_MAX = 1 << 20
ASK_MS = 1_000  # for metasrv to say whether there is a measurement that the frontend has not heard of
TAGS_IN_QUERY_MAX = 32  # whose values one query reads side by side: there may be thousands of tables
PARTS_BYTES_MAX = 32 << 10  # such a query takes no further part: each repeats the condition, which may be long
TYPES = {"float64": "float", "float32": "float", "string": "string", "bool": "boolean"}
QUOTE_IT = 'nothing was changed; a name with other signs than letters, digits and _ has quotes, as in "prod-test"'
VALUE_BYTES = 128  # what a listed value takes in Python, beside its text
NOT_RUN = "not executed, since a statement before it has failed"
CHANGES = ("CREATE DATABASE", "DROP DATABASE")
Series = list[dict[str, Any]] | msgspec.Raw  # the second is such a list as JSON


class QueryApi:
    """See the module docstring. Each statement has a result or an error of its own. None runs after an error."""

    def __init__(
        self,
        receiver: Receiver,
        ingest: Ingest,
        queries: Queries,
        routes: RouteClient,
        clock: Clock,
        config: FrontendConfig,
        metrics: Metrics,
    ) -> None:
        self._receiver = receiver
        self._ingest = ingest
        self._queries = queries
        self._routes = routes
        self._clock = clock
        self._config = config
        self._requests = functools.partial(metrics.requests.labels, "influxql")

    def routes(self) -> list[Route]:
        """As InfluxDB 1 has it, and behind the path that GreptimeDB's users give their clients."""
        return [Route(path, self.query, methods=["GET", "POST"]) for path in ("/query", "/v1/influxdb/query")]

    async def query(self, request: Request) -> Response:
        """Run the statements of `q`."""
        try:
            until_ms = self._clock.now_ms() + deadline_of(
                request, self._config.deadline_ms, self._config.deadline_ms_max
            )
            body = await self._receiver.read(request, QUERY_BYTES_MAX, until_ms) if request.method == "POST" else b""
            is_form = not any(kind in request.headers.get("content-type", "") for kind in ("multipart", "json"))
            asked = fields_of(request.scope["query_string"], body if is_form else b"")
            if asked.get("epoch", "") not in EPOCHS_NS:
                raise BadInput("epoch", f"{asked['epoch']!r} is not one of {', '.join(filter(None, EPOCHS_NS))}")
            if not (text := asked.get("q", "")):
                raise BadInput("q", "there is no statement: give it in the URL, or in a form that is not multipart")
            params = asked.get("params", "")
            read = await self._ingest.worked(len(text) + len(params), functools.partial(statements, text, params))
            gone = asyncio.create_task(left(request))
            try:
                session = Session(database_named(asked["db"]) if asked.get("db") else database_of(request))
                asker = Asker(session, False, True, until_ms, gone, request.state.user)
                room = Room(self._config.query_rows_max)
                results: list[dict[str, Any]] = []
                with self._queries.memory.share() as answer:  # until the server has it, which has its own budget
                    for number, statement in enumerate(read):
                        if results and "error" in results[-1]:  # it may drop what the one before should have copied
                            results.append({"statement_id": number, "error": NOT_RUN})
                            continue
                        try:
                            if number:
                                await give_way(self._clock, gone, until_ms)
                            result = await self._result(statement, request, asked, asker, room, answer)
                        except MetasrvError as error:
                            if _ends_the_request(error, read[:number]):
                                raise
                            self._requests(counted_as(error)).inc()
                            result = {"error": str(error)}
                        results.append({"statement_id": number, **result})
            finally:
                gone.cancel()
        except (ClientDisconnect, Gone):
            self._requests("499").inc()
            return Response(status_code=499)
        except MetasrvError as error:
            self._requests(counted_as(error)).inc()
            return _answer({"error": str(error)}, 400 if isinstance(error, BadInput) else 503)
        return _answer({"results": results})

    async def _result(
        self, statement: Statement, request: Request, asked: dict[str, str], asker: Asker, room: Room, answer: Share
    ) -> dict[str, Any]:
        changes = statement.what in CHANGES
        asker.user.check("w" if changes else "r")
        if changes and request.method != "POST":
            raise BadInput("q", f"{statement.what} changes something: send it with POST")
        with self._queries.memory.share(beside=answer) as rows:
            asker = asker._replace(holds=rows)
            series = await self._series(statement, EPOCHS_NS[asked.get("epoch", "")], asker, room, rows)
        if series:
            series = series if isinstance(series, msgspec.Raw) else msgspec.Raw(msgspec.json.encode(series))
            self._count(answer, len(series))
        self._requests("200").inc()
        return {"series": series} if series else {}

    def _count(self, share: Share, size: int) -> None:
        """Raises Overloaded, and TooMuchData: the budget itself lets one request have any size while it is alone."""
        if share.held + size > (most := self._config.queries_bytes_max):
            raise TooMuchData(f"the answer takes more than {most} bytes (queries_bytes_max): add a LIMIT")
        share.take(size)

    async def _series(self, statement: Statement, epoch_ns: int, asker: Asker, room: Room, share: Share) -> Series:
        await self._routes.ready(self._left_ms(asker))
        await self._routes.catch_up(asker.until_ms)
        words, left_ms = statement.rest, self._left_ms(asker)
        match statement.what:
            case "CREATE DATABASE":
                name, ttl_ms = new_database(words.name(), self._routes.databases()), duration_ms(words)
                words.end(QUOTE_IT)
                check_not_shorter(self._routes.databases().get(name), ttl_ms)
                await self._routes.create_database(name, ttl_ms=ttl_ms or 0, if_not_exists=True, deadline_ms=left_ms)
                return []
            case "DROP DATABASE":
                name = words.name()
                words.end(QUOTE_IT)
                await check_still_wanted(self._clock, asker.gone, asker.until_ms)
                await self._routes.drop_database(name, if_exists=True, deadline_ms=left_ms)
                return []
            case "SHOW DATABASES":
                names = [*self._routes.databases()][words.last_words()]
                return [_listing("databases", ["name"], [[name] for name in names])]
            case "SELECT":
                asker = asker._replace(present_ns=self._ingest.now_ns())
                return await self._select(words, epoch_ns, asker, room, share)
        database = words.name() if words.took("ON") else asker.session.database
        if statement.what == "SHOW RETENTION POLICIES":
            columns = ["name", "duration", "shardGroupDuration", "replicaN", "default"]
            return [_listing("", columns, [policy(self._database(database))][words.last_words()])]
        tables = self._routes.tables(database)
        if statement.what == "SHOW MEASUREMENTS":
            return await self._measurements(words, tables, asker)
        if words.took("FROM"):
            table = await self._table(words.names(), database, asker)
            tables = [table] if table else []
        with self._advising_from(tables, asker):
            if statement.what == "SHOW TAG VALUES":
                return await self._tag_values(words, tables, asker, share)
            if statement.what == "SHOW TAG KEYS":
                return await self._tag_keys(words, tables, asker)
        shown = words.last_words()
        return [listed for table in tables if (listed := _field_keys(table, shown))["values"]]

    @contextmanager
    def _advising_from(self, tables: list[Table], asker: Asker) -> Iterator[None]:
        """At the deadline an error blames the region that was asked last. To ask again would not help."""
        try:
            yield
        except (RegionUnreachable, QueryFailed) as error:
            if len(tables) < 2 or self._clock.now_ms() < asker.until_ms:
                raise
            late = f'the deadline came before all {len(tables):,} measurements were read: name one, as in FROM "cpu"'
            error.args = (f"{late} ({error})",)
            raise

    def _database(self, name: str) -> Database:
        """Raises BadInput in the words of InfluxDB, which clients look for."""
        if (found := self._routes.databases().get(name)) is None:
            raise BadInput("q", f"database not found: {name}: correct the name, or write to it first")
        return found

    def _left_ms(self, asker: Asker) -> float:
        return max(1.0, asker.until_ms - self._clock.now_ms())

    async def _table(self, measurement: list[str], database: str, asker: Asker) -> Table | None:
        """InfluxDB finds nothing in a measurement that there is not, so metasrv is asked for one that is not known.

        Raises BadInput for a view, and where its database is not.
        """
        *before, name = measurement
        database = before[0] if len(before) == 2 else database
        table = self._routes.table(name, database)
        if table is None and name:
            with suppress(Unknown):  # else one empty measurement would fail all of a dashboard's statements
                within_ms = min(ASK_MS, self._left_ms(asker))
                table = await self._routes.refresh(name, deadline_ms=within_ms, database=database)
        if table is None and self._database(database).view(name):
            raise BadInput("q", f"{name} is a view, and InfluxQL reads only tables: ask in SQL")
        return table

    async def _select(self, words: Words, epoch_ns: int, asker: Asker, room: Room, share: Share) -> Series:
        table = await self._table(Selection(copy.copy(words)).measurement, asker.session.database, asker)
        if table is None:
            return []

        async def read(table: Table) -> tuple[Select, pa.Table]:
            select = Selection(copy.copy(words)).select(table, asker.present_ns)
            found = await self._rows(select.sql, asker)
            share.cover(found.nbytes)  # its query has ended, and it may wait long for a worker
            return select, found

        select, found = await with_all_tags(self._routes, table, read)
        frame = await self._rows(select.frame_sql, asker) if select.frame_sql and found.num_rows else None
        size = found.nbytes + (0 if frame is None else IN_PLACE_BYTES_MAX)  # one row may be filled to a million
        series = series_of(select, found, frame, epoch_ns, room)
        return await self._ingest.worked(size, functools.partial(as_json, series, self._config.query_bytes_max)) or []

    async def _measurements(self, words: Words, tables: list[Table], asker: Asker) -> Series:
        if words.took("WITH", "MEASUREMENT"):
            tables = await self._ingest.worked(LONG_BYTES, functools.partial(_named, words, tables))
        where, shown = _where(words), words.last_words()
        if where is None:
            names = [[table.name] for table in tables]
        else:
            names = []
            async for place, _ in self._found((_any_sql(table, _sql_of(where, table)) for table in tables), asker):
                names.append([tables[place].name])
                if len(names) == shown.stop:
                    break
        return [_listing("measurements", ["name"], names[shown])] if names[shown] else []

    async def _tag_keys(self, words: Words, tables: list[Table], asker: Asker) -> Series:
        where, shown = _where(words), words.last_words()
        tags = [(table, tag) for table in tables for tag in table.schema.tags]
        if where is not None:
            parts = (_any_sql(one, f"({_sql_of(where, one)}) AND {quoted(tag.name)} IS NOT NULL") for one, tag in tags)
            tags = [tags[place] async for place, _ in self._found(parts, asker)]
        keys: dict[str, list[list[str]]] = {}
        for table, tag in tags:
            keys.setdefault(table.name, []).append([tag.name])
        return [_listing(name, ["tagKey"], found[shown]) for name, found in keys.items() if found[shown]]

    async def _tag_values(self, words: Words, tables: list[Table], asker: Asker, share: Share) -> Series:
        words.expect("WITH")
        words.expect("KEY")
        many = words.took("IN", "(")
        if not many:
            words.expect("=")
        keys = [words.name()]
        while many and words.took(","):
            keys.append(words.name())
        if many:
            words.expect(")")
        where, shown = _where(words), words.last_words()
        tags = [(table, tag) for table in tables for tag in table.schema.tags if tag.name in keys]
        rows: dict[str, list[list[str]]] = {}
        async for place, values in self._found((_values_sql(table, tag, where) for table, tag in tags), asker):
            table, tag = tags[place]
            kept = rows.setdefault(table.name, [])
            for value in values:
                if value and len(kept) != shown.stop:  # the values of all tables may not fit into memory
                    self._count(share, len(value) + VALUE_BYTES)
                    kept.append([tag.name, value])
        return [_listing(name, ["key", "value"], values[shown]) for name, values in rows.items() if values[shown]]

    async def _found(self, parts: Iterator[str], asker: Asker) -> AsyncIterator[tuple[int, list[Any]]]:
        """The place of each part that finds something, and its column `found` in order. One query asks many parts.

        Datanodes do not compute a query of many conditions: they would send all rows. Then fewer are asked at once.
        The same is done where they do not fit into memory together.
        """
        waiting: list[str] = []
        placed = (f"SELECT {place} AS place, found FROM ({part})" for place, part in enumerate(parts))  # noqa: S608 - all in it is quoted
        step = TAGS_IN_QUERY_MAX
        while True:
            while len(waiting) < step and sum(map(len, waiting)) < PARTS_BYTES_MAX and (part := next(placed, "")):
                waiting.append(part)
            if not (some := waiting[:step]):
                return
            sql = f"{' UNION ALL '.join(some)} ORDER BY 1, 2"
            try:
                found = await self._rows(sql, asker._replace(in_parts=len(some) > 1))
            except (NotComputed, TooMuchData, TooBig):
                step = len(some) // 2
                if not step:
                    raise
                continue
            del waiting[:step]
            for place, rows in groupby(zip(*found.to_pydict().values(), strict=True), key=itemgetter(0)):
                yield place, [value for _, value in rows]

    async def _rows(self, sql: str, asker: Asker) -> pa.Table:
        (statement,) = await self._queries.read(sql)
        found = await self._queries.execute(statement, asker)
        assert isinstance(found, Result)
        return pa.ipc.open_stream(found.body).read_all()


def _ends_the_request(error: MetasrvError, done: list[Statement]) -> bool:
    """Whether it takes the place of all results. Balancers repeat what gets 503, so nothing may have been changed."""
    is_overload = isinstance(error, Busy | Overloaded)
    return isinstance(error, Gone) or (is_overload and all(statement.what not in CHANGES for statement in done))


def _where(words: Words) -> Words | None:
    return words.condition() if words.took("WHERE") else None


def _sql_of(where: Words | None, table: Table) -> str:
    """The same words are read anew for each table."""
    return "TRUE" if where is None else condition_of(copy.copy(where), table).sql


def _values_sql(table: Table, tag: Column, where: Words | None) -> str:
    """Each value of the tag once."""
    condition = f"WHERE {_sql_of(where, table)}" if where else ""
    return f"SELECT DISTINCT {as_text(tag)} AS found FROM {quoted(table.database)}.{quoted(table.name)} {condition}"  # noqa: S608 - all in it is quoted


def _any_sql(table: Table, condition: str) -> str:
    """One row where the table has such rows. It has a column: without one, datanodes do not compute /a|b/."""
    source = f"{quoted(table.database)}.{quoted(table.name)}"
    return f"SELECT CAST({quoted(table.schema.time.name)} AS BIGINT) AS found FROM {source} WHERE {condition} LIMIT 1"  # noqa: S608 - all in it is quoted


def _field_keys(table: Table, shown: slice) -> dict[str, Any]:
    fields = [column for column in table.schema.columns if column.role is ColumnRole.FIELD][shown]
    return _listing(table.name, ["fieldKey", "fieldType"], [[f.name, TYPES.get(f.type, "integer")] for f in fields])


def _named(words: Words, tables: list[Table]) -> list[Table]:
    sign, pattern = words.take(), words.take()
    if not sign.is_word("=", "=~", "!~"):
        raise BadInput("q", f"=, =~ or !~ is expected where {sign.text!r} is")
    if pattern.kind != "pattern":
        return [table for table in tables if table.name == pattern.text]
    if not compiles_quickly(pattern.text):
        raise BadInput("q", "the pattern is too long once its repetitions are written out: shorten it")
    names = pa.array([table.name for table in tables], pa.string())
    try:
        matched = pa.compute.match_substring_regex(names, pattern.text).to_pylist()
    except pa.ArrowInvalid as error:
        raise BadInput("q", f"/{pattern.text}/ is no pattern: {error}") from error
    return [table for table, matches in zip(tables, matched, strict=True) if matches is (sign.text == "=~")]


def _listing(name: str, columns: list[str], values: list[list[Any]]) -> dict[str, Any]:
    return {**({"name": name} if name else {}), "columns": columns, "values": values}


def _answer(content: dict[str, Any], status: int = 200) -> Response:
    headers = VERSION_HEADERS | ({"Retry-After": RETRY_AFTER_S} if status == 503 else {})
    return Response(msgspec.json.encode(content), status, headers, media_type="application/json")
