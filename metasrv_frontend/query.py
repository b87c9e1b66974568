"""Statements: those that are no SELECT change or show the catalog, or write rows."""

import functools
import re
from collections.abc import AsyncIterator, Callable

import pyarrow as pa

from groundwork.client.catalog import USER
from groundwork.core.arrow import check_times, layout_of
from groundwork.core.database import View
from groundwork.core.errors import MetasrvError, Unknown
from groundwork.core.ports import Clock
from groundwork.core.table import Column, Schema, Table
from metasrv_frontend.administration import Administration
from metasrv_frontend.catalog import Catalog
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.copies import Copies
from metasrv_frontend.core import listings
from metasrv_frontend.core.copying import file_of, read_rows
from metasrv_frontend.core.information_schema import Known
from metasrv_frontend.core.postgres import binary_copying, copying
from metasrv_frontend.core.postgres.expression_types import Relations
from metasrv_frontend.core.postgres.parameter_types import parameter_types
from metasrv_frontend.core.postgres.parameters import bound, parameters
from metasrv_frontend.core.postgres.settings import session_words
from metasrv_frontend.core.results import Code, NoSuchTable, QueryFailed
from metasrv_frontend.core.rows import Piece, check_cells, check_tags, partitions_of_batch, rows_at_once, split
from metasrv_frontend.core.session import Session, TableName, zone_of
from metasrv_frontend.core.sql.errors import BadValue, NoColumn, Unsupported
from metasrv_frontend.core.sql.inserts import (
    check_apart,
    expressions,
    found_to_batch,
    keys_to_batch,
    query_of,
    replaced_rows,
    rows_to_batch,
    worked_out,
)  # fmt: skip
from metasrv_frontend.core.sql.statements import (
    AddColumns,
    ChangeType,
    CopyFrom,
    CopyIn,
    CopyOut,
    CopyTo,
    CreateAs,
    CreateDatabase,
    CreateLike,
    CreateTable,
    CreateView,
    Delete,
    Describe,
    DropColumns,
    DropDatabase,
    DropTable,
    DropView,
    Flush,
    Insert,
    InsertQuery,
    MigrateRegion,
    Parsed,
    RenameColumn,
    RenameTable,
    SetDatabaseTtl,
    SetTtl,
    SetZone,
    Show,
    Use,
)  # fmt: skip
from metasrv_frontend.core.sql.text import QUERIES, READS, Statement, parse
from metasrv_frontend.core.sql.types import columns_of_result, columns_of_view
from metasrv_frontend.core.sql.views import check_view, with_columns, with_databases
from metasrv_frontend.core.sql.written import create_statement, database_statement, keys_query, view_statement
from metasrv_frontend.core.users import ANYBODY
from metasrv_frontend.ingest import Ingest
from metasrv_frontend.query_engine.processes import Engines
from metasrv_frontend.regions.scanner import RegionReader
from metasrv_frontend.selects import Affected, Asker, Output, Selects
from metasrv_frontend.still_wanted import check_still_wanted

UNDO_MS = 5_000
IN_PART = "the statement may be done in part. Repeat it only if it comes to the same rows, with the same times"
UNDONE = "the new table is dropped again, unless somebody has renamed it. Repeat the statement"
DESTRUCTIVE = (
    DropTable, DropDatabase, DropView, DropColumns, RenameTable, RenameColumn, ChangeType, SetTtl, SetDatabaseTtl,
)  # fmt: skip
_LIMIT = "add a LIMIT"  # what a query is told whose answer is too big
DELETED_AT_ONCE = 250_000  # so that a DELETE which misses its deadline has done a part, and the next has less to do
_SUBQUERY = re.compile(r"\b(select|from|table)\b", re.IGNORECASE)  # such a word in a text only costs time
NO_STREAM = (
    "COPY ... FROM STDIN and TO STDOUT are for clients of PostgreSQL, such as psql (postgres_listen); everybody else "
    "names a file of the object store, in quotes"
)
Pieces = dict[int, list[Piece]]  # by region
Batch = Callable[[Schema, str, int], pa.RecordBatch]  # rows for a table, in a zone, at a time for those that have none


class Queries(Selects):
    """See the module docstring."""

    def __init__(
        self, config: FrontendConfig, catalog: Catalog, scanner: RegionReader, ingest: Ingest, clock: Clock,
        engines: Engines, administration: Administration, copies: Copies,
    ) -> None:  # fmt: skip
        super().__init__(config, catalog, scanner, ingest, clock, engines)
        self._administration = administration
        self._copies = copies

    async def execute(self, statement: Statement, asker: Asker) -> Output:
        """Run one statement. A query ends with its deadline, and with whoever asked; a change that has begun does not.

        Raises NotAllowed, QueryFailed, BadInput, Refused, Unknown, RegionUnreachable, TooMuchData, NotWritten, Gone.
        """
        asker.user.check("a" if statement.verb == "ADMIN" else "r" if statement.verb in READS else "w")
        if statement.verb in QUERIES:
            return await self.select(statement, asker)
        asker = asker._replace(chars=len(statement.sql))
        parsed, session, until_ms = await self.parsed(statement), asker.session, asker.until_ms
        await self.may_begin(asker, isinstance(parsed, DESTRUCTIVE))
        match parsed:
            case CreateTable():
                await self._catalog.create(parsed, session, until_ms)
            case DropTable(tables, if_exists):
                await self._catalog.drop(tables, if_exists, session, until_ms)
            case CopyTo():
                return Affected(await self._copy_to(parsed, asker))
            case CopyFrom():
                return Affected(await self._copy_from(parsed, asker))
            case CopyIn() | CopyOut():
                raise Unsupported(NO_STREAM)
            case Flush():
                return await self._administration.flush(parsed, asker)
            case MigrateRegion():
                return await self._administration.migrate(parsed, asker)
            case CreateView():
                await self._create_view(parsed, asker)
            case DropView():
                await self._catalog.drop_views(parsed, session, until_ms)
            case CreateDatabase():
                await self._catalog.create_database(parsed, until_ms)
            case SetDatabaseTtl():
                await self._catalog.alter_database(parsed, until_ms)
            case DropDatabase():
                await self._catalog.drop_database(parsed, until_ms)
            case AddColumns() | DropColumns() | RenameColumn() | RenameTable() | ChangeType() | SetTtl():
                await self._catalog.alter(parsed, session, until_ms)
            case Delete():
                return Affected(await self._delete(parsed, asker))
            case CreateLike():
                await self._catalog.create_like(parsed, session, until_ms)
            case CreateAs():
                return Affected(await self._create_as(parsed, asker))
            case Use(database):
                self._catalog.use(session, database)
            case SetZone(zone):
                session.zone = zone_of(zone)
            case Show():
                return await self._show(parsed, session, until_ms)
            case Describe(table):
                return listings.description(await self._catalog.described(table, session, until_ms))
            case Insert():
                if not statement.values:  # those are plain
                    parsed = await self._worked_out(parsed, asker)
                batch = functools.partial(rows_to_batch, parsed)
                await self._write(parsed.table, len(parsed.values[0]), statement.size, batch, asker)
                return Affected(len(parsed.values[0]))
            case InsertQuery():
                return Affected(await self._insert_found(parsed, asker))
        return Affected()

    async def parsed(self, statement: Statement) -> Parsed:
        """What a statement says that is no query. Raises SqlSyntax, BadInput."""
        return await self.beside(statement.size, functools.partial(parse, statement))

    async def _insert_found(self, insert: InsertQuery, asker: Asker) -> int:
        """Into the table that had the name before the query ran, and into the columns that it had then."""
        asker.user.check("r")
        table = await self._catalog.table(insert.table, asker.session, asker.until_ms)
        found = await self.table(insert.sql, asker)
        insert = insert._replace(columns=insert.columns or tuple(column.name for column in table.schema.columns))
        same = await self._catalog.same(table, asker.until_ms, set(insert.columns))
        return await self._write_found(same, insert, found, asker)

    async def _create_as(self, create: CreateAs, asker: Asker) -> int:
        """A table with what a query finds; how many rows.

        Where they cannot all be written the table is dropped again, unless somebody has renamed it meanwhile.
        """
        session, until_ms = asker.session, asker.until_ms
        asker.user.check("r")
        if create.if_not_exists and await self._catalog.has(create.table, session, until_ms):
            return 0
        found = await self.table(create.sql, asker)
        made = create.with_columns(columns_of_result(found.schema))
        rows = functools.partial(found_to_batch, InsertQuery(create.table, (), create.sql), found)
        schema = Schema(1, made.columns)
        batch = await self.beside(found.nbytes, functools.partial(rows, schema, session.zone, self._ingest.now_ns()))
        await self.beside(found.nbytes, functools.partial(check_apart, batch, schema))
        if self._clock.now_ms() >= until_ms:
            raise Unknown("the deadline was over before the table was made, so nothing was changed")
        try:  # past the deadline, if need be: a table that it does not know of would stay without rows
            made_ms = max(until_ms, self._clock.now_ms() + UNDO_MS)
            table = await self._catalog.create(made._replace(if_not_exists=False), session, made_ms)
        except QueryFailed as refused:
            if refused.code is Code.TABLE_ALREADY_EXISTS and create.if_not_exists:
                return 0  # made meanwhile
            raise
        try:
            await self._write(table, found.num_rows, found.nbytes, lambda *_: batch, asker, UNDONE)
        except MetasrvError:
            await self._catalog.undo(table, self._clock.now_ms() + UNDO_MS)
            raise
        return found.num_rows

    async def _copy_to(self, copy: CopyTo, asker: Asker) -> int:
        """Write what a query finds into a file; how many rows."""
        asker.user.check("r")
        found = await self.table(copy.sql, asker)
        made = await self.beside(found.nbytes, lambda: file_of(found, copy.form, asker.session.zone))
        await self._copies.save(copy.place, made, asker.until_ms)
        return found.num_rows

    async def may_begin(self, asker: Asker, is_destructive: bool) -> Catalog:
        """The catalog, once a statement of this user may use it. Raises Unknown, Gone."""
        USER.set(asker.user.name)
        await self._catalog.heard(asker.until_ms)
        if is_destructive:
            await check_still_wanted(self._clock, asker.gone, asker.until_ms)
        return self._catalog

    async def _copy_from(self, copy: CopyFrom, asker: Asker) -> int:
        """Write the rows of a file to a table; how many."""
        asker.user.check("r")  # anybody may have made the file, and a refusal shows what is in it
        table = await self._catalog.table(copy.table, asker.session, asker.until_ms)
        body = await self._copies.load(copy.place, asker.until_ms)
        most = self._copies.bytes_max  # a small file may be much work, too
        found = await self.beside(most, lambda: read_rows(body, copy.form, table.schema, most, copy.columns))
        same = await self._catalog.same(table, asker.until_ms)
        return await self._write_found(same, InsertQuery(copy.table, tuple(found.column_names), ""), found, asker)

    async def begin_copy(self, copy: CopyIn, asker: Asker) -> tuple[CopyIn, Table]:
        """With the columns that the client is to send, and its table. Raises NotAllowed, NoSuchTable, NoColumn."""
        asker.user.check("w")
        table = await self._catalog.table(copy.table, asker.session, asker.until_ms)
        return copy._replace(columns=tuple(column.name for column in _copied(copy, table))), table

    async def copy_rows(self, copy: CopyIn, table: Table, text: bytes, asker: Asker) -> AsyncIterator[int]:
        """Write some rows that a client sent; how many at a time: few, of a wide table. Raises as `execute` does."""
        asker.user.check("w")
        read = functools.partial(copying.read_rows, text, copy.form, copy.columns)
        if copy.form.binary:  # in the types that the columns had when the client began
            read = functools.partial(binary_copying.read_rows, text, _copied(copy, table))
        found = await self.beside(len(text), read)
        step = rows_at_once(await self._catalog.same(table, asker.until_ms))
        for start in range(0, found.num_rows, step):
            insert = InsertQuery(copy.table, copy.columns, "")
            same = await self._catalog.same(table, asker.until_ms, set(copy.columns), anew=True)
            yield await self._write_found(same, insert, found.slice(start, step), asker)

    async def _write_found(self, to: Table, insert: InsertQuery, found: pa.Table, asker: Asker) -> int:
        rows = functools.partial(found_to_batch, insert, found)
        await self._write(to, found.num_rows, found.nbytes, rows, asker)
        return found.num_rows

    async def _create_view(self, create: CreateView, asker: Asker) -> None:
        """Keep a query that can run, under its name."""
        session = asker.session
        sql = with_columns(create.sql, create.columns)
        (written,) = await self.read(sql)
        tables = self._catalog.named(await self.beside(written.size, written.names), session)
        text = await self.beside(len(sql), functools.partial(with_databases, sql, session.database, tables))
        (statement,) = await self.read(text)
        query, schema = await self.planned(statement, asker)
        if any(view[:2] == (create.view.database or session.database, create.view.name) for view in query.views):
            raise BadValue(f"the view {create.view} would read itself")
        check_view(query.sql, schema.names)
        view = View(create.view.name, query.sql, columns_of_view(schema))
        await self._catalog.create_view(create, view, session, asker.until_ms)

    async def _show(self, show: Show, session: Session, until_ms: float) -> pa.Table:
        database = show.table.database or session.database
        if show.what == "databases":
            return listings.names("Databases", self._catalog.databases(), show.like)
        if show.what == "tables":
            found = [table.name for table in self._catalog.tables(database)]
            found += [view.name for view in self._catalog.database(database).views]
            return listings.names("Tables", sorted(found), show.like)
        if show.what == "views":
            return listings.names("Views", [view.name for view in self._catalog.database(database).views], show.like)
        if show.what == "create database":
            statement = database_statement(self._catalog.database(database))
            return pa.table({"Database": [database], "Create Database": [statement]})
        if show.what == "create view":
            view = self._catalog.view(show.table, session)
            if view is None:
                raise NoSuchTable(show.table)
            return pa.table({"View": [view.name], "Create View": [view_statement(view)]})
        if show.what == "variables":
            told = {"time_zone": session.zone, "version": session_words("", database, database)["version"]}
            return listings.variables(told, show.like)
        if show.what == "status":
            return listings.variables({}, show.like)  # for MySQL's tools, which ask for it; GreptimeDB has none either
        if show.what == "columns":
            return listings.columns(await self._catalog.described(show.table, session, until_ms), show.like)
        table = await self._catalog.table(show.table, session, until_ms)
        if show.what == "indexes":
            return listings.indexes(table)
        if show.what == "regions":
            return listings.regions(table, self._catalog.known().route)
        return pa.table({"Table": [table.name], "Create Table": [create_statement(table)]})

    async def parameter_types(self, sql: str, session: Session, widens: bool = True) -> list[int]:
        """The PostgreSQL type of each `$n`. Raises NoSuchTable for an INSERT: its client would keep wrong ones."""
        count, statements = parameters(sql), await self.read(sql)
        until_ms = self._clock.now_ms() + self._config.deadline_ms
        await self._catalog.heard(until_ms)
        names = set[str]().union(*[await self.beside(one.size, one.names) for one in statements])
        tables = self._catalog.named(names, session)
        if count and not tables and [one.verb for one in statements] == ["INSERT"]:
            insert = await self.parsed((await self.read(bound(sql, ["NULL"] * count)))[0])
            assert isinstance(insert, Insert | InsertQuery)
            tables = [await self._catalog.table(insert.table, session, until_ms)]
        relations = Relations(tables, self._catalog.named_views(names, session), session)
        return await self.beside(len(sql), functools.partial(parameter_types, statements, count, relations, widens))

    async def has_database(self, name: str, until_ms: float) -> bool:
        """Whether it is there. Raises Unknown where this frontend has heard of none by then."""
        await self._catalog.heard(until_ms)
        return name in self._catalog.databases()

    async def known(self, asker: Asker) -> Known:
        """The databases and tables, for clients that list them. Raises NotAllowed, Unknown."""
        asker.user.check("r")
        await self._catalog.heard(asker.until_ms)
        return self._catalog.known()

    async def _write(
        self, to: TableName | Table, rows: int, size: int, batch: Batch, asker: Asker, then: str = IN_PART
    ) -> None:
        """Write so many rows, of about so many bytes, to a table."""
        table = to if isinstance(to, Table) else await self._catalog.table(to, asker.session, asker.until_ms)
        check_cells(table, rows)
        made = functools.partial(_pieces, table, batch, asker.session.zone, self._ingest.now_ns())
        pieces, replaced = await self.beside(size, made)
        await self._ingest.write_pieces(pieces, dict.fromkeys(pieces, table.name), asker.until_ms, then)
        if replaced:
            asker.session.replaced_rows += replaced
            self._ingest.note_replaced(table, replaced)

    async def _delete(self, delete: Delete, asker: Asker) -> int:
        """Delete the rows that a condition fits, as they are when it is looked at; how many of them had not expired."""
        table = await self._catalog.present(delete.table, asker.session, asker.until_ms)
        if _SUBQUERY.search(delete.where):
            await self._catalog.all_present(asker.until_ms)
        reader = asker.user if delete.where else ANYBODY  # who deletes all rows learns nothing of any
        query, now_ms = keys_query(table, delete.where), self._clock.wall_ms()
        alive_from = table.expires_below(now_ms)
        # Strong: rows that another owner has acknowledged are there to be deleted, too.
        # So are expired ones, which would be back if the time to live were raised. No subquery sees these.
        looker = asker._replace(strong=True, user=reader, expired_at_ms=now_ms, deletes=table)
        try:
            found = await self.table(query, looker)
        except QueryFailed as error:
            if not str(error).endswith(_LIMIT):
                raise
            cure = "these are the keys of the rows, so delete one range of time after the other, or drop the table"
            raise QueryFailed(error.code, str(error).removesuffix(_LIMIT) + cure) from error
        step = min(DELETED_AT_ONCE, rows_at_once(table))  # each is written as wide as the table is
        for start in range(0, found.num_rows, step):
            rows = functools.partial(keys_to_batch, found.slice(start, step))
            pieces, _ = await self.beside(found.nbytes, functools.partial(_pieces, table, rows, "UTC", 0, deletes=True))
            gone = {region: [piece._replace(deletes=True) for piece in queue] for region, queue in pieces.items()}
            await self._ingest.write_pieces(gone, dict.fromkeys(gone, table.name), asker.until_ms, IN_PART)
        return int((found[table.schema.time.name].cast(pa.int64()).to_numpy() >= alive_from).sum())

    async def _worked_out(self, insert: Insert, asker: Asker) -> Insert:
        """With plain values alone."""
        places = expressions(insert)
        return worked_out(insert, places, await self.table(query_of(insert, places), asker)) if places else insert


def _copied(copy: CopyIn, table: Table) -> list[Column]:
    """The columns that a client sends. Raises NoColumn."""
    found = []
    for name in copy.columns or [column.name for column in table.schema.columns]:
        column = table.schema.column(name)
        if column is None:
            raise NoColumn(f"table {str(copy.table)!r} has no column {name!r}")
        found.append(column)
    return found


def _pieces(table: Table, batch: Batch, zone: str, now_ns: int, deletes: bool = False) -> tuple[Pieces, int]:
    rows = batch(table.schema, zone, now_ns)
    if not deletes:  # an earlier release took longer ones, and their rows can be deleted
        check_tags(table, rows)
    check_times(rows, layout_of(table.schema))  # else one datanode may refuse them, and others take their part
    return split(table, rows, partitions_of_batch(table, rows)), 0 if deletes else replaced_rows(rows, table.schema)
