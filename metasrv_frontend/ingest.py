"""The write path: rows of any protocol become tables, widened schemas, and entries of every region that they touch."""

import asyncio
import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from typing import Any, NamedTuple, TypeVar
from weakref import WeakValueDictionary

import structlog
from zlib_ng.zlib_ng import crc32

from groundwork.client.routes import RouteClient
from groundwork.core.errors import BadInput, MetasrvError, Refused, Unknown
from groundwork.core.ids import region_text
from groundwork.core.ports import Clock, Workers
from groundwork.core.table import DATABASE, Column, Table
from groundwork.runtime.free_memory import AfterWork
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.budget import ByteBudget, Share
from metasrv_frontend.core.fitting import columns_for, fits, fitting, new_columns, not_needing, still_lacks, time_column
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.rows import Piece, pieces_of_rows
from metasrv_frontend.core.session import check_new_name, new_database
from metasrv_frontend.core.table_rows import TableRows
from metasrv_frontend.regions.writer import RegionWriter, Undone
from metasrv_frontend.traces import step

log = structlog.get_logger()
T = TypeVar("T")
IN_PLACE_BYTES_MAX = 16 << 10  # what is smaller is handled on the loop: a worker costs more than it saves
LONG_BYTES = 1 << 20  # what is bigger takes a second or more,
LONG_AT_ONCE = 2  # and leaves the other workers to the rest
TABLE_BYTES = 2_000  # that a table of a body takes beside its rows
UNCOUNTED_BYTES = 256 << 10  # of pieces, after which they are counted against the budget before more are made
SCHEMA_ROUNDS_MAX = 8
CHANGES_AT_ONCE = 64  # tables of one request that metasrv makes or widens side by side
ALL_CHANGES_AT_ONCE = 128  # of all requests: thousands at once keep the leader from its heartbeats, and it is replaced
NS_A_MS = 1_000_000
REPLACED_QUIET_MS = 60_000
SET_BACK_NS = 10_007  # more than requests come in a millisecond, and no divisor of one
AGAIN = "the same request can be sent again"


class NotWritten(MetasrvError):
    """Some regions have not all their rows. The same body can be sent again: the last write of a key and time wins."""

    def __init__(self, undone: list[Undone], regions: int, tables: dict[int, str], then: str = AGAIN) -> None:
        first = undone[0]
        super().__init__(
            f"{len(undone)} of {regions} regions have not all rows of this request, the first is "
            f"{region_text(first.region_id)} of table {tables.get(first.region_id, '?')!r}: {first.refusal.code}: "
            f"{first.refusal.message}; {then}"
        )
        self.undone = undone
        self.tables = tables


class Intake(NamedTuple):
    """What is the same for all rows of one request."""

    size: int  # of its body in bytes: what decides where its work is done
    until_ms: float
    share: Share
    refusals: Refusals
    database: str = DATABASE


class _NoPlace(NamedTuple):
    """metasrv refuses to give a table these columns; without any, to make it."""

    table: str
    why: str
    columns: Sequence[Column] = ()


class Ingest:
    """See the module docstring."""

    def __init__(
        self, config: FrontendConfig, routes: RouteClient, writer: RegionWriter, clock: Clock, workers: Workers
    ) -> None:
        self._partitions = config.auto_partitions
        self._time = time_column(config.time_column)
        self._routes = routes
        self._writer = writer
        self._clock = clock
        self._workers = workers
        self._long = asyncio.Semaphore(LONG_AT_ONCE)
        self._changes = asyncio.Semaphore(ALL_CHANGES_AT_ONCE)
        self._after_work = AfterWork()
        self._last_ms = self._last_ns = 0
        self._quiet_until_ms = 0.0
        self._own_ns = crc32(config.node_id.encode()) % NS_A_MS
        self.memory = ByteBudget(config.in_flight_bytes_max, "in_flight_bytes_max")  # of bodies under way
        self._locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()

    async def write_lines(self, precision: str, body: bytes, intake: Intake) -> int:
        """Write a body of line protocol; how many rows were written. Raises BadInput, and as write_tables does."""
        parse = functools.partial(parse_lines, body, precision, self.now_ns(), intake.refusals)
        with step("parse"):
            tables = await self.worked(len(body), parse)
        return await self.write_tables(tables, intake)

    async def write_tables(self, tables: dict[str, TableRows], intake: Intake) -> int:
        """Write rows, which are taken out of `tables`; how many. What no table can hold is refused, and no other row.

        All tables fit before the first row leaves. Raises TooCostly, Overloaded, Refused, NotWritten; Unknown when
        metasrv did not answer in time; BadLine where the request is to be written as a whole or not at all.
        """
        self._after_work.passed(intake.size)
        with step("fit to tables"):
            await self._routes.catch_up(intake.until_ms)
            pieces, names = await self._pieces(tables, intake)
        await self.write_pieces(pieces, names, intake.until_ms)
        return sum(piece.rows for queue in pieces.values() for piece in queue)

    def note_replaced(self, table: Table, rows: int) -> None:
        """So many rows of one write were replaced by later ones. Some clients mean that, so it is logged rarely."""
        if self._clock.now_ms() >= self._quiet_until_ms:
            self._quiet_until_ms = self._clock.now_ms() + REPLACED_QUIET_MS
            log.warning("rows_replaced", database=table.database, table=table.name, rows=rows)

    def now_ns(self) -> int:
        """Wall time for rows without a time; no two requests get the same, or one's row would replace the other's.

        Also not two of different frontends in one millisecond: what is below it is the frontend's own.
        A clock that is set back is followed. Its milliseconds come twice, so what is below them changes then.
        """
        wall_ms = self._clock.wall_ms()
        if wall_ms < self._last_ms:
            self._last_ns, self._own_ns = 0, (self._own_ns + SET_BACK_NS) % NS_A_MS
        self._last_ms = wall_ms
        self._last_ns = max(wall_ms * NS_A_MS + self._own_ns, self._last_ns + 1)
        return self._last_ns

    async def _pieces(
        self, tables: dict[str, TableRows], intake: Intake
    ) -> tuple[dict[int, list[Piece]], dict[int, str]]:
        """What to write to each region, and the table of each. The rows, far bigger, are let go of here."""
        intake.share.cover(TABLE_BYTES * len(tables))
        if not intake.refusals.partial:  # no table is made or widened for a request that is refused
            for rows in tables.values():
                await self._judged(rows, self._routes.table(rows.name, intake.database), intake)
        fitted = await self._fitted(tables, intake)
        pieces: dict[int, list[Piece]] = {}
        names: dict[int, str] = {}
        size = 0
        while fitted:
            size += await self.worked(intake.size, functools.partial(_cut_some, fitted, pieces, names))
            intake.share.cover(size)
        return pieces, names

    async def write_pieces(
        self, pieces: dict[int, list[Piece]], names: dict[int, str], until_ms: float, then: str = AGAIN
    ) -> None:
        """Write pieces to their regions. Raises NotWritten, which ends with the advice `then`."""
        undone = await self._writer.write(pieces, until_ms)
        if undone:
            raise NotWritten(undone, len(pieces), names, then)

    async def worked(self, size: int, work: Callable[[], T]) -> T:
        """Do some of the work of a write of so many bytes: on a worker where it may take long."""
        if size <= IN_PLACE_BYTES_MAX:
            return work()
        if size <= LONG_BYTES:
            return await self._workers.run(work)
        async with self._long:
            return await self._workers.run(work)

    async def _judged(self, rows: TableRows, table: Table | None, intake: Intake) -> TableRows:
        """The rows that the table can hold, once it has the columns that are new."""
        columns = (self._time,) if table is None else table.schema.columns
        if fits(rows, columns):
            return rows
        return await self.worked(intake.size, functools.partial(fitting, rows, columns, intake.refusals))

    async def _fitted(self, tables: dict[str, TableRows], intake: Intake) -> list[tuple[Table, TableRows]]:
        """The rows that can be written, with their tables, which have all the columns now. Leaves `tables` empty."""
        fitted = []
        for _ in range(SCHEMA_ROUNDS_MAX):
            changes = []
            for name in list(tables):
                table = self._routes.table(name, intake.database)
                rows = await self._judged(tables.pop(name), table, intake)
                if table is not None and not new_columns(rows, table.schema.columns):
                    fitted.append((table, rows))
                elif rows.row_series:
                    tables[name] = rows
                    changes.append(functools.partial(self._change, rows, table, intake))
            if not tables:
                return fitted
            for start in range(0, len(changes), CHANGES_AT_ONCE):
                found = await self._together([change() for change in changes[start : start + CHANGES_AT_ONCE]], intake)
                for name, why, columns in filter(None, found):
                    refuse = functools.partial(not_needing, tables[name], columns, why, intake.refusals)
                    tables[name] = await self.worked(intake.size, refuse)
        raise Refused("busy", f"table {min(tables)!r} was changed {SCHEMA_ROUNDS_MAX} times meanwhile; send it again")

    async def _together(self, changes: list[Coroutine[Any, Any, T]], intake: Intake) -> list[T]:
        """What they come to. Where their database is missing, it is made once, and they are left to the next round."""
        try:
            return await _side_by_side(changes)
        except Refused as error:
            if error.kind != "no_database":
                raise
        name = new_database(intake.database)
        async with self._turn(intake):
            await self._routes.create_database(name, if_not_exists=True, deadline_ms=self._left_ms(intake))
        return []

    async def _change(self, rows: TableRows, table: Table | None, intake: Intake) -> _NoPlace | None:
        """Have a table made for the rows, or widened, unless it is no longer as the rows were judged by."""
        name, database = rows.name, intake.database
        async with self._locks.setdefault((database, name), asyncio.Lock()):
            if (now := self._routes.table(name, database)) != table:
                if table is None or now is None or not still_lacks(rows, table, now):
                    return None
                table = now  # else only one of many requests that each bring a field would get through in a round
            added = () if table is None else new_columns(rows, table.schema.columns)
            not_widened = await self._widen(name, added, intake) if added else ""
            if not_widened is None:
                return None
            # It may have been changed or dropped meanwhile. The leader answers with the table as it is, or makes it.
            if not_made := await self._create(rows, intake):
                return _NoPlace(name, not_made)
            found = self._routes.table(name, database)
            if found is not None and (table is None or found.table_id != table.table_id):
                log.info("table_created", table=name, columns=len(found.schema.columns))
            is_the_same = found == table
            return _NoPlace(name, not_widened, added) if not_widened and is_the_same else None

    @asynccontextmanager
    async def _turn(self, intake: Intake) -> AsyncIterator[None]:
        """Wait until metasrv may be asked for one more change. Raises Unknown at the deadline."""
        try:
            async with asyncio.timeout(self._left_ms(intake) / 1000):
                await self._changes.acquire()
        except TimeoutError as error:
            said = "metasrv was asked to make or widen many other tables until the deadline"
            raise Unknown(f"{said}, so no row was written; {AGAIN}") from error
        try:
            yield
        finally:
            self._changes.release()

    async def _widen(self, name: str, added: Sequence[Column], intake: Intake) -> str | None:
        """None where it is done. Else why metasrv refuses it; "" where the table is gone."""
        try:
            await self._routes.widen_table(
                name, added, database=intake.database, deadline_ms=self._left_ms(intake),
                turn=lambda: self._turn(intake),
            )  # fmt: skip
        except (BadInput, Refused) as error:
            return _refusal(error)
        log.info("table_widened", table=name, columns=[c.name for c in added])
        return None

    async def _create(self, rows: TableRows, intake: Intake) -> str:
        """Why it is refused; "" where the table is there now, or may be after another round."""
        try:
            if self._routes.table(rows.name, intake.database) is None:
                check_new_name("table", rows.name)
            await self._routes.create_table(
                rows.name,
                columns_for(rows, self._time),
                partitions=self._partitions if rows.tags else 1,  # without tags there is nothing to part it by
                if_not_exists=True,
                database=intake.database,
                merge_mode="last_non_null",
                deadline_ms=self._left_ms(intake),
                turn=lambda: self._turn(intake),
            )
        except (BadInput, Refused) as error:
            return _refusal(error)
        return ""

    def _left_ms(self, intake: Intake) -> float:
        return max(1.0, intake.until_ms - self._clock.now_ms())


def _cut_some(fitted: list[tuple[Table, TableRows]], pieces: dict[int, list[Piece]], names: dict[int, str]) -> int:
    """Move the last tables of `fitted` into `pieces` and `names`. Returns how many bytes that adds.

    A request of Prometheus has hundreds of tables with a few rows each. A turn of a worker costs more than one of them.
    """
    size = 0
    while fitted and size < UNCOUNTED_BYTES:
        table, rows = fitted.pop()
        for region, queue in pieces_of_rows(table, rows).items():
            pieces.setdefault(region, []).extend(queue)  # a table that was renamed meanwhile may come under both names
            names[region] = table.name
            size += sum(len(piece.batch) for piece in queue)
    return size


def _refusal(error: BadInput | Refused) -> str:
    """What speaks against the rows themselves; "" where their table went away. Any other error is raised again."""
    if isinstance(error, BadInput) or error.kind in ("conflict", "no_capacity"):
        return str(error)
    if error.kind == "not_found":
        return ""
    raise error


async def _side_by_side(calls: list[Coroutine[Any, Any, T]]) -> list[T]:
    """Until all are done; the first that fails ends the others."""
    tasks = [asyncio.ensure_future(call) for call in calls]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
