"""The Catalog service: tables are made, widened and dropped by the leader; any replica lists them."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import structlog
from msgspec.structs import replace

from groundwork.core.errors import BadInput, NotLeader, Refused, Unknown
from groundwork.core.ids import Lane
from groundwork.core.table import (
    DATABASE,
    Column,
    ColumnRole,
    check_columns,
    check_new_columns,
    check_partition_ranges,
    check_partitions,
    check_text,
)
from groundwork.core.wire import column_from_wire, merge_mode_from_wire, ranges_from_wire, route_to_wire, table_to_wire
from groundwork.protos.metasrv.v1 import catalog_pb2, types_pb2
from groundwork.protos.metasrv.v1.catalog_pb2_grpc import CatalogServicer, CatalogStub
from metasrv.api.databases import change_of, databases_told, why_not
from metasrv.api.interceptor import who_asks
from metasrv.api.line import Change, Line, work_of
from metasrv.api.parts import Parts
from metasrv.core.acts import as_asked, has_room
from metasrv.core.commands import (
    ChangeType,
    Command,
    CreateTable,
    DropColumns,
    DropDatabase,
    DropSomeTables,
    DropTable,
    Note,
    RenameColumn,
    RenameTable,
    SetOptions,
    WidenTable,
    needs_steps,
    plan_table,
)
from metasrv.core.placement import Capacity, paused_tables, silent_for_now
from metasrv.core.replicated.records import TableRecord
from metasrv.core.replicated.routes import live_tables, table_routes

log = structlog.get_logger()
R = TypeVar("R")
NAME_BYTES_MAX = 255
PART_FULL_BYTES = 4 << 20  # of a list of tables: one more may have megabytes, and a connection takes 64 MB
SLICE_BYTES = 32 << 10  # of that list: then the loop does other work


class Catalog(CatalogServicer):
    """See the module docstring."""

    def __init__(self, parts: Parts) -> None:
        self._machine, self._proposer = parts.machine, parts.proposer
        self._forwarder, self._book, self._peers = parts.forwarder, parts.book, parts.peers
        self._require_state = parts.require_state
        self._planned: Counter[Lane] = Counter()  # regions of the tables that are being made
        self._line = Line()
        self._one_list = asyncio.Lock()

    async def CreateTable(self, request: catalog_pb2.CreateTableRequest, context: Any) -> catalog_pb2.TableReply:
        """A new table."""
        return await self._in_line(request, context, self._create, lambda c: CatalogStub(c).CreateTable)

    async def WidenTable(self, request: catalog_pb2.WidenTableRequest, context: Any) -> catalog_pb2.TableReply:
        """More columns. With none it is a question, and does not wait for room."""
        run = self._in_line if request.columns else self._forwarder.run
        return await run(request, context, self._widen, lambda c: CatalogStub(c).WidenTable)

    async def AlterTable(self, request: catalog_pb2.AlterTableRequest, context: Any) -> catalog_pb2.TableReply:
        """One change."""
        request.who = who_asks(request.who, context, self._peers.addresses)
        return await self._in_line(request, context, self._once(self._alter), lambda c: CatalogStub(c).AlterTable)

    async def DropTable(self, request: catalog_pb2.DropTableRequest, context: Any) -> catalog_pb2.TableReply:
        """Drop it for good."""
        request.who = who_asks(request.who, context, self._peers.addresses)
        drop = self._drop if request.dry_run else self._once(self._drop)
        return await self._in_line(request, context, drop, lambda c: CatalogStub(c).DropTable)

    async def ChangeDatabase(self, request: catalog_pb2.DatabaseRequest, context: Any) -> catalog_pb2.DatabasesReply:
        """One change of one."""
        request.who = who_asks(request.who, context, self._peers.addresses)
        only_adds = request.HasField("create") or (request.HasField("create_view") and not request.create_view.replace)
        change = self._change_database if only_adds else self._once(self._change_database)
        return await self._in_line(request, context, change, lambda c: CatalogStub(c).ChangeDatabase)

    async def ListTables(self, request: catalog_pb2.ListTablesRequest, context: Any) -> catalog_pb2.ListTablesReply:
        """All tables, or a part of those that the caller lacks."""
        if request.only_newest_revision:
            return await self._forwarder.run(request, context, self._newest, lambda c: CatalogStub(c).ListTables)
        async with self._one_list:  # side by side, each would take as long as all, and so would each turn of the loop
            return await self._list(request)

    async def _in_line(
        self, request: Change, context: Any, change: Callable[[Any], Awaitable[R]], there: Callable[[Any], Any]
    ) -> R:
        """Make a change at the leader, once that has room for it."""

        async def here(request: Change) -> R:
            async with self._line.room(lambda: work_of(self._machine.state, request)) as proposals:
                leadership = self._proposer.consensus.leadership()
                if not leadership.is_leader:  # it led when the change came, and its state may be old by now
                    raise NotLeader(leadership.leader_id)
                with self._proposer.followed(proposals):
                    return await self._proposer.answer_as_leader(request.request_id, lambda: change(request))

        return await self._forwarder.run(request, context, here, there)

    async def _newest(self, _: catalog_pb2.ListTablesRequest) -> catalog_pb2.ListTablesReply:
        await self._proposer.confirm()
        return catalog_pb2.ListTablesReply(revision=self._machine.state.revision)

    async def _list(self, request: catalog_pb2.ListTablesRequest) -> catalog_pb2.ListTablesReply:
        self._require_state()
        state, known = self._machine.state, dict(request.known)
        reply, databases = catalog_pb2.ListTablesReply(revision=state.revision), databases_told(state)
        reply.closed = bool(state.closed)
        unchanged, size, rested_at = list[int](), 0, 0
        for table in live_tables(state):  # these records do not change, so all are of that revision
            if known.get(table.table_id) == table.schema.version:
                unchanged.append(table.table_id)
            elif request.in_parts and size >= PART_FULL_BYTES:
                reply.more = True
                return reply
            else:
                reply.tables.append(table_to_wire(table))
                size += reply.tables[-1].ByteSize()
                if size - rested_at >= SLICE_BYTES:
                    rested_at = size
                    await asyncio.sleep(0)
        reply.databases.extend(databases)
        reply.unchanged.extend(unchanged)
        return reply

    def _once(self, change: Callable[[Any], Awaitable[R]]) -> Callable[[Any], Awaitable[R]]:
        """For what may take something away. Writers ask for what is new too often to log each refusal."""
        return lambda request: self._proposer.answer_once(request.request_id, lambda: change(request))

    async def _create(self, request: catalog_pb2.CreateTableRequest) -> catalog_pb2.TableReply:
        state = self._machine.state
        answered = state.done(request.request_id)
        if answered is not None:
            return self._reply(state.tables.get(answered.value), request.name)
        database = request.database or DATABASE
        if database not in state.databases:
            raise Refused("no_database", f"there is no database {database!r}: create it first")
        held = state.table_named(request.name, database)
        if held is not None:
            return self._existing(held, request)
        if state.databases[database].view(request.name):
            raise Refused("conflict", f"{request.name!r} is a view of {database}: give the table another name")
        self._check_not_dropping(request.name, database)
        columns = _columns(request.columns, version=1)
        check_columns(columns)
        partitions = request.partitions or 1
        _check_create(request, columns, partitions)
        inventory = self._book.inventory(state, self._proposer.clock.now_ms())
        try:
            lanes, placement = plan_table(state, inventory, partitions, self._planned)
        except BadInput as error:
            unheard = silent_for_now(state, inventory)
            if unheard:  # as after a restart of all replicas: whoever asks waits for them, within its deadline
                raise Unknown(f"{error}; not heard for a moment, and not given up: {', '.join(unheard[:5])}") from error
            pool = Capacity(state, inventory)
            if pool.free() >= partitions:  # one of those may be another attempt of this very request
                raise Unknown(f"{error}, beside the tables that are being made: ask again") from error
            raise Refused("no_capacity" if pool.nodes() else "no_node", str(error)) from error
        command = CreateTable(
            request_id=request.request_id,
            name=request.name,
            columns=columns,
            partition_columns=tuple(request.partition_columns),
            partitions=partitions,
            ranges=ranges_from_wire(request.ranges) if request.HasField("ranges") else None,
            priority=request.priority,
            merge_mode=merge_mode_from_wire(request.merge_mode),
            database=database,
            ttl_ms=request.ttl_ms if request.HasField("ttl_ms") else None,
            comment=request.comment,
            lanes=lanes,
            placement=placement,
        )
        planned = Counter(lanes[at] for at in placement)
        self._planned += planned
        try:
            outcome = await self._proposer.propose(command)
        finally:
            self._planned -= planned
        if outcome.refused:
            held = self._machine.state.table_named(request.name, database)
            if held is not None:
                return self._existing(held, request)
            # A lane of the plan was lost between planning and committing: the next plan does without it.
            raise Unknown(outcome.refused)
        return self._reply(self._machine.state.tables.get(outcome.value), request.name)

    def _existing(self, held: TableRecord, request: catalog_pb2.CreateTableRequest) -> catalog_pb2.TableReply:
        if request.if_not_exists or (request.request_id and held.request_id == request.request_id):
            return self._reply(held, request.name)
        raise Refused("exists", f"there is a table {request.name!r} already, with id {held.table_id}")

    async def _widen(self, request: catalog_pb2.WidenTableRequest) -> catalog_pb2.TableReply:
        if not request.columns:  # a DELETE asks so which table has a name, and a leader may have been replaced
            await self._proposer.confirm()
        answered = self._machine.state.done(request.request_id)
        if answered is not None:  # the table or the column may have been changed since
            return self._reply(self._machine.state.tables.get(answered.value), request.name)
        database = request.database or DATABASE
        table = self._machine.state.table_named(request.name, database)
        if table is None:
            raise Refused("not_found", f"there is no table {request.name!r} in {database}")
        columns = _columns(request.columns, version=table.schema.version + 1)
        for column in columns:
            held = table.schema.column(column.name)
            if held is not None and (held.type, held.role) != (column.type, column.role):
                raise BadInput(
                    f"column {column.name}",
                    f"it is a {held.role.name.lower()} of type {held.type} in {request.name!r}, "
                    f"not a {column.role.name.lower()} of type {column.type}",
                )
            if column.role is ColumnRole.TIME and held is None:
                raise BadInput(f"column {column.name}", f"{request.name!r} has a time column already")
        if all(table.schema.column(c.name) is not None for c in columns):
            return self._reply(table, request.name)
        check_columns([*table.schema.columns, *(c for c in columns if table.schema.column(c.name) is None)])
        outcome = await self._proposer.commit(
            WidenTable(request_id=request.request_id, name=request.name, database=database, columns=columns)
        )
        return self._reply(self._machine.state.tables.get(outcome.value), request.name)

    async def _alter(self, request: catalog_pb2.AlterTableRequest) -> catalog_pb2.TableReply:
        state, database = self._machine.state, request.database or DATABASE
        answered = state.done(request.request_id)
        if answered is not None:  # perhaps under another name by now
            return self._reply(state.tables.get(answered.value), request.name)
        table = state.table_named(request.name, database)
        if table is None:
            raise Refused("not_found", f"there is no table {request.name!r} in {database}")
        to = request.rename_table.to
        # The command itself knows only one spelling of the pause of a name with a slash.
        if to and "/" in table.name and table.table_id in paused_tables(state, self._proposer.clock.wall_ms()):
            raise Refused("conflict", f"table/{table.title} is paused under this name: end the pause first")
        if state.table_named(to, database) is not None:
            raise Refused("exists", f"there is a table {to!r} already")
        self._check_not_dropping(to, database)
        outcome = await self._proposer.commit(self._signed(_alteration(request, database), request.who))
        return self._reply(self._machine.state.tables.get(outcome.value), request.name)

    async def _drop(self, request: catalog_pb2.DropTableRequest) -> catalog_pb2.TableReply:
        database = request.database or DATABASE
        table = self._machine.state.table_named(request.name, database)
        revision = self._machine.state.revision
        if table is None or request.table_id not in (0, table.table_id):
            known = self._machine.state.done(request.request_id)
            if request.if_exists and not request.dry_run:
                await self._nothing_to_drop(request.request_id, f"there is no table {request.name!r} in {database}")
            if request.if_exists or known:
                return catalog_pb2.TableReply(revision=revision)
            raise Refused("not_found", f"there is no table {request.name!r} in {database}")
        if not request.dry_run:
            command = DropTable(request_id=request.request_id, name=request.name, database=database)
            outcome = await self._proposer.commit(self._signed(command, request.who))
            revision = outcome.revision
            if outcome.duplicate:  # this table was made since: a frontend that took it for dropped would never see it
                return catalog_pb2.TableReply(revision=revision)
        gone = types_pb2.Table(table_id=table.table_id, name=table.name, partitions=table.partitions)
        return catalog_pb2.TableReply(revision=revision, table=gone)

    async def _change_database(self, request: catalog_pb2.DatabaseRequest) -> catalog_pb2.DatabasesReply:
        command = change_of(request)
        refused = why_not(self._machine.state, command)
        if refused is None:
            self._check_not_dropping(request.create_view.view.name, request.name)
            stepped = isinstance(command, DropDatabase) and await self._drop_some(request)
            outcome = await self._proposer.propose(self._signed(command, request.who))
            if outcome.refused:  # perhaps somebody else was quicker
                if stepped:
                    self._check_no_step_is_left(request.name)
                refused = why_not(self._machine.state, command) or self._proposer.refusal(outcome)
        if refused is not None:
            repeated = request.quietly or self._machine.state.done(request.request_id)
            if refused.kind not in ("exists", "not_found") or not repeated:
                raise refused
            if refused.kind == "not_found":
                await self._nothing_to_drop(request.request_id, str(refused))
        state = self._machine.state
        return catalog_pb2.DatabasesReply(revision=state.revision, databases=databases_told(state))

    async def _drop_some(self, request: catalog_pb2.DatabaseRequest) -> bool:
        """Take one step where a database is too large for its drop. Returns whether that dropped tables."""
        state = self._machine.state
        if request.request_id in state.answers or not needs_steps(state, request.name):
            return False
        step = DropSomeTables(name=request.name, for_request=request.request_id)
        if needs := self._proposer.why_too_new(step):
            raise Refused("conflict", f"nothing was dropped: {request.name} is so large that it goes in steps; {needs}")
        if (await self._proposer.propose(self._signed(step, request.who))).refused:
            return False
        self._check_no_step_is_left(request.name)
        return True

    def _check_no_step_is_left(self, name: str) -> None:
        """The caller asks again within his deadline, and so each step has its own attempt."""
        if needs_steps(self._machine.state, name):
            raise Unknown(f"database {name} is dropped in steps, and some of its tables are left")

    def _signed(self, command: Command, who: str) -> Command:
        """With who asked for it, for the record of acts. The log also has those that find no room there."""
        asked = as_asked(command)
        log.info("operation", name=asked.name, who=who, arguments=asked.body)
        recorded = has_room(self._machine.state.acts, self._proposer.clock.wall_ms())
        return replace(command, who=who, asked=asked if recorded else None)

    def _check_not_dropping(self, name: str, database: str) -> None:
        """The name of a dropped table is free in a moment: who wants it asks again, within his deadline."""
        state = self._machine.state
        if (database, name) in state.names and state.table_named(name, database) is None:
            raise Unknown(
                f"the table {name!r} is being dropped: its name is free once its regions are gone. "
                "If that lasts, `metactl doctor` says which datanode is away"
            )

    async def _nothing_to_drop(self, request_id: str, why: str) -> None:
        """Remember the request: a repetition that comes late must not drop what was made under that name since."""
        if request_id and request_id not in self._machine.state.answers:
            await self._proposer.commit(Note(kind="nothing_to_drop", sentence=why, request_id=request_id))

    def _reply(self, table: TableRecord | None, name: str) -> catalog_pb2.TableReply:
        if table is None or table.dropping:
            raise Refused("not_found", f"the table {name!r} was dropped meanwhile")
        state = self._machine.state
        return catalog_pb2.TableReply(
            revision=state.revision,
            table=table_to_wire(table),
            routes=map(route_to_wire, table_routes(state, table.table_id)),
        )


def _alteration(request: catalog_pb2.AlterTableRequest, database: str) -> Command:
    of: dict[str, Any] = {"name": request.name, "database": database, "request_id": request.request_id}
    match request.WhichOneof("change"):
        case "drop_columns":
            return DropColumns(columns=tuple(request.drop_columns.columns), **of)
        case "rename_column":
            renamed = request.rename_column
            check_new_columns([Column(renamed.to, "string", ColumnRole.FIELD)])
            return RenameColumn(column=renamed.column, to=renamed.to, **of)
        case "change_type":
            if len(request.change_type.type) > NAME_BYTES_MAX:  # its refusal would stay in the record of acts
                raise BadInput("type", f"no type has a name of more than {NAME_BYTES_MAX} characters")
            return ChangeType(column=request.change_type.column, to=request.change_type.type, **of)
        case "set_options":
            wanted = request.set_options
            return SetOptions(ttl_ms=wanted.ttl_ms if wanted.HasField("ttl_ms") else None, **of)
        case "rename_table":
            return RenameTable(to=request.rename_table.to, **of)
    raise BadInput("change", "the request names no change that this program knows")


def _columns(columns: Any, version: int) -> tuple[Column, ...]:
    found = [column_from_wire(c) for c in columns]
    check_new_columns(found)
    # Under which name files have a column is not for the caller to say.
    return tuple(replace(c, since_version=version, until_version=0, stored="") for c in found)


def _check_create(request: catalog_pb2.CreateTableRequest, columns: tuple[Column, ...], partitions: int) -> None:
    if not 0 < len(request.name.encode()) <= NAME_BYTES_MAX:
        raise BadInput("name", f"the name {request.name!r} is not 1 to {NAME_BYTES_MAX} bytes long")
    check_partitions(partitions)
    check_text("comment", request.comment)
    tags = {c.name for c in columns if c.role is ColumnRole.TAG}
    for name in request.partition_columns:
        if name not in tags:
            raise BadInput("partition_columns", f"{name!r} is not a tag; tags: {', '.join(sorted(tags)) or 'none'}")
    if request.HasField("ranges"):
        check_partition_ranges(ranges_from_wire(request.ranges), request.partition_columns, columns, partitions)
