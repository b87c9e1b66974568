"""The changes of databases and tables that clients ask metasrv for. Each has a request id, and is applied once.

They raise BadInput and Refused as metasrv does, and Unknown at the deadline. One's own change is in the cache when the
call returns, however far behind the watched replica is.
"""

import uuid
from collections.abc import Sequence
from contextlib import nullcontext
from contextvars import ContextVar

from groundwork.client.replica_calls import DEADLINE_MS, ReplicaCalls, Turn
from groundwork.core.database import View
from groundwork.core.errors import Unknown
from groundwork.core.ranges import Ranges
from groundwork.core.route_cache import RouteCache
from groundwork.core.table import DATABASE, PARTITIONS_MAX, Column, MergeMode, Table
from groundwork.core.wire import column_to_wire, ranges_to_wire, table_from_wire, view_to_wire
from groundwork.protos.metasrv.v1 import catalog_pb2, catalog_pb2_grpc, routes_pb2

USER: ContextVar[str] = ContextVar("user", default="")  # for whom this task asks: `metactl audit` names him
IN_STEPS = "A large database goes in steps, so some tables may be gone: drop it again"
_Change = catalog_pb2.AlterTableRequest
_DatabaseChange = catalog_pb2.DatabaseRequest


class CatalogClient:
    """A part of the route client, which has the cache and the calls."""

    calls: ReplicaCalls
    cache: RouteCache
    leader_revision = 0  # of the leader's last answer about a table or a database

    def _tell(self, changed: set[int]) -> None:
        """The routes of these regions changed."""
        raise NotImplementedError

    async def create_table(
        self,
        name: str,
        columns: Sequence[Column],
        *,
        partition_columns: Sequence[str] = (),
        partitions: int = 1,
        ranges: Ranges | None = None,
        if_not_exists: bool = False,
        priority: int = 0,
        merge_mode: MergeMode = "last_row",
        database: str = DATABASE,
        ttl_ms: int | None = None,
        comment: str = "",
        deadline_ms: float = DEADLINE_MS,
        request_id: str = "",
        turn: Turn = nullcontext,
    ) -> Table:
        """Create a table. Its regions may still be opening; requests to them wait at their owners.

        Raises BadInput, Refused("exists"), Unknown at the deadline.
        """
        request = catalog_pb2.CreateTableRequest(
            sender=self.calls.sender,
            name=name,
            columns=[column_to_wire(c) for c in columns],
            partition_columns=partition_columns,
            partitions=partitions,
            ranges=ranges_to_wire(ranges),
            if_not_exists=if_not_exists,
            priority=priority,
            merge_mode=merge_mode,
            database=database,
            ttl_ms=ttl_ms,
            comment=comment,
            request_id=request_id or uuid.uuid4().hex,
        )
        reply = await self.calls.call(
            lambda channel: catalog_pb2_grpc.CatalogStub(channel).CreateTable,
            request,
            deadline_ms,
            turn=turn,
        )
        return self._take(reply)

    async def widen_table(
        self,
        name: str,
        columns: Sequence[Column],
        *,
        database: str = DATABASE,
        deadline_ms: float = DEADLINE_MS,
        request_id: str = "",
        turn: Turn = nullcontext,
    ) -> Table:
        """Append fields and tags; those there already with the same type are fine. Raises as create_table does."""
        request = catalog_pb2.WidenTableRequest(
            sender=self.calls.sender,
            name=name,
            database=database,
            columns=[column_to_wire(c) for c in columns],
            request_id=request_id or uuid.uuid4().hex,
        )
        reply = await self.calls.call(
            lambda channel: catalog_pb2_grpc.CatalogStub(channel).WidenTable,
            request,
            deadline_ms,
            turn=turn,
        )
        return self._take(reply)

    async def drop_columns(
        self, name: str, columns: Sequence[str], *, database: str = DATABASE, deadline_ms: float = DEADLINE_MS
    ) -> Table:
        """Drop fields of a table, for good. Tags and the time stay: Refused("conflict")."""
        change = _Change(drop_columns=_Change.DropColumns(columns=columns))
        return await self._alter(name, database, change, deadline_ms)

    async def rename_column(
        self, name: str, column: str, to: str, *, database: str = DATABASE, deadline_ms: float = DEADLINE_MS
    ) -> Table:
        """Give a column another name."""
        change = _Change(rename_column=_Change.RenameColumn(column=column, to=to))
        return await self._alter(name, database, change, deadline_ms)

    async def rename_table(
        self, name: str, to: str, *, database: str = DATABASE, deadline_ms: float = DEADLINE_MS
    ) -> Table:
        """Give a table another name. Raises Refused("exists") where one has it."""
        held = self.cache.table(name, database)
        table = await self._alter(name, database, _Change(rename_table=_Change.RenameTable(to=to)), deadline_ms)
        if held:
            self.cache.free_name(held, self.leader_revision)
        return table

    async def change_type(
        self, name: str, column: str, new: str, *, database: str = DATABASE, deadline_ms: float = DEADLINE_MS
    ) -> Table:
        """Give a field a type that has every value of the present one. Refused("conflict") for any other."""
        change = _Change(change_type=_Change.ChangeType(column=column, type=new))
        return await self._alter(name, database, change, deadline_ms)

    async def set_options(
        self, name: str, *, ttl_ms: int | None, database: str = DATABASE, deadline_ms: float = DEADLINE_MS
    ) -> Table:
        """Change how long a table keeps its rows; 0: for ever; None: as long as its database says."""
        change = _Change(set_options=_Change.SetOptions(ttl_ms=ttl_ms))
        return await self._alter(name, database, change, deadline_ms)

    async def _alter(self, name: str, database: str, request: _Change, deadline_ms: float) -> Table:
        request.sender.CopyFrom(self.calls.sender)
        request.name, request.database, request.request_id, request.who = name, database, uuid.uuid4().hex, USER.get()
        reply = await self.calls.call(lambda c: catalog_pb2_grpc.CatalogStub(c).AlterTable, request, deadline_ms)
        return self._take(reply)

    async def drop_table(
        self,
        name: str,
        *,
        database: str = DATABASE,
        if_exists: bool = False,
        deadline_ms: float = DEADLINE_MS,
        request_id: str = "",
        table_id: int = 0,
    ) -> None:
        """Drop a table for good; with `table_id`, only that one. Raises Refused("not_found") unless `if_exists`."""
        request = catalog_pb2.DropTableRequest(
            sender=self.calls.sender,
            name=name,
            database=database,
            if_exists=if_exists,
            table_id=table_id,
            who=USER.get(),
            request_id=request_id or uuid.uuid4().hex,
        )
        held = self.cache.table(name, database)
        reply = await self.calls.call(
            lambda channel: catalog_pb2_grpc.CatalogStub(channel).DropTable,
            request,
            deadline_ms,
        )
        event = routes_pb2.RoutesEvent(dropped_table_ids=[reply.table.table_id] if reply.table.table_id else [])
        self._tell(self.cache.apply_event(event))
        self.cache.newest = max(self.cache.newest, reply.revision)
        if held and table_id in (0, held.table_id):  # the answer to a second attempt names no table
            self.cache.free_name(held, reply.revision)

    async def create_database(
        self, name: str, *, ttl_ms: int = 0, if_not_exists: bool = False, deadline_ms: float = DEADLINE_MS
    ) -> None:
        """Make an empty database. Raises Refused("exists") unless `if_not_exists`."""
        change = _DatabaseChange(create=_DatabaseChange.Create(ttl_ms=ttl_ms))
        await self._change_database(name, change, if_not_exists, deadline_ms)

    async def set_database_options(self, name: str, *, ttl_ms: int, deadline_ms: float = DEADLINE_MS) -> None:
        """Change how long tables keep their rows that have no time of their own. Raises Refused("not_found")."""
        change = _DatabaseChange(set_options=_DatabaseChange.SetOptions(ttl_ms=ttl_ms))
        await self._change_database(name, change, False, deadline_ms)

    async def drop_database(
        self, name: str, *, if_exists: bool = False, if_empty: bool = False, deadline_ms: float = DEADLINE_MS
    ) -> None:
        """Drop a database with all tables in it, for good. Raises Refused("not_found") unless `if_exists`.

        With `if_empty`, one that has a table or a view stays: Refused("conflict").
        """
        drop = _DatabaseChange.Drop()
        change = _DatabaseChange(drop_empty=drop) if if_empty else _DatabaseChange(drop=drop)
        tables = self.cache.tables(name)
        is_small = name in self.cache.databases() and sum(table.partitions for table in tables) <= PARTITIONS_MAX
        try:
            await self._change_database(name, change, if_exists, deadline_ms)
        except Unknown as error:
            if if_empty or is_small:
                raise
            raise Unknown(f"{error}. {IN_STEPS}") from error
        gone = [table.table_id for table in tables]
        self._tell(self.cache.apply_event(routes_pb2.RoutesEvent(dropped_table_ids=gone)))
        self._tell(self.cache.drop_left_over(name, for_good=True))  # what was made while the request was under way

    async def create_view(
        self,
        view: View,
        *,
        database: str = DATABASE,
        replace: bool = False,
        if_not_exists: bool = False,
        deadline_ms: float = DEADLINE_MS,
    ) -> None:
        """Keep a query under a name. Raises Refused("exists") unless `if_not_exists`, or `replace` for a view."""
        change = _DatabaseChange(create_view=_DatabaseChange.CreateView(view=view_to_wire(view), replace=replace))
        await self._change_database(database, change, if_not_exists, deadline_ms)

    async def drop_view(
        self, name: str, *, database: str = DATABASE, if_exists: bool = False, deadline_ms: float = DEADLINE_MS
    ) -> None:
        """Forget a view. Raises Refused("not_found") unless `if_exists`."""
        change = _DatabaseChange(drop_view=_DatabaseChange.DropView(name=name))
        await self._change_database(database, change, if_exists, deadline_ms)

    async def _change_database(self, name: str, request: _DatabaseChange, quietly: bool, deadline_ms: float) -> None:
        request.sender.CopyFrom(self.calls.sender)
        request.name, request.quietly, request.request_id, request.who = name, quietly, uuid.uuid4().hex, USER.get()
        reply = await self.calls.call(lambda c: catalog_pb2_grpc.CatalogStub(c).ChangeDatabase, request, deadline_ms)
        self.cache.put_databases(reply.revision, reply.databases)
        self.leader_revision = reply.revision

    def _take(self, reply: catalog_pb2.TableReply) -> Table:
        """One's own change is in the cache when the call returns, however far behind the watched replica is."""
        self._tell(self.cache.merge(reply.revision, [reply.table], reply.routes))
        self.leader_revision = reply.revision
        table = table_from_wire(reply.table)
        # The answer to the drop of its database may have overtaken this one.
        self._tell(self.cache.drop_left_over(table.database, for_good=False))
        return table
