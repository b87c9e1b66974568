"""The catalog as statements see it: databases and tables, found, shown, made and dropped."""

from collections.abc import Collection, Iterable, Sequence, Set

from msgspec.structs import replace

from groundwork.client.routes import RouteClient
from groundwork.core.database import Database, View
from groundwork.core.errors import Refused, Unknown
from groundwork.core.ports import Clock
from groundwork.core.table import INFORMATION_SCHEMA, Column, Schema, Table
from metasrv_frontend.core.information_schema import Known
from metasrv_frontend.core.results import Code, NoDatabase, NoSuchTable, QueryFailed
from metasrv_frontend.core.session import Session, TableName, check_new_name, new_database
from metasrv_frontend.core.sql.statements import (
    AddColumns,
    AlterTable,
    ChangeType,
    CreateDatabase,
    CreateLike,
    CreateTable,
    CreateView,
    DropColumns,
    DropDatabase,
    DropView,
    RenameColumn,
    RenameTable,
    SetDatabaseTtl,
    SetTtl,
)  # fmt: skip
from metasrv_frontend.core.views import ListedView, as_table, listed

LOOK_MS = 20  # a new view changes no route, and wakes nobody
ASK_MS = 1_000  # for metasrv to say whether a table has changed: a query that has failed keeps its place meanwhile


class Catalog:
    """See the module docstring. What metasrv refuses is raised as it says it, where no other error is named."""

    def __init__(self, routes: RouteClient, clock: Clock) -> None:
        self._routes = routes
        self._clock = clock

    async def heard(self, until_ms: float) -> None:
        """Wait for the first routes: until then it would seem that there is nothing. Raises Unknown.

        After a silence, wait a moment for what was missed.
        """
        await self._routes.ready(self._left_ms(until_ms))
        await self._routes.catch_up(until_ms)

    def database(self, name: str) -> Database:
        """What it has beside its tables. Raises NoDatabase."""
        self._check_database(name)
        return self._routes.databases()[name]

    def databases(self) -> Sequence[str]:
        """All, by name."""
        return list(self._routes.databases())

    def tables(self, database: str) -> list[Table]:
        """Of one database, by name. Raises NoDatabase."""
        self._check_database(database)
        return self._routes.tables(database)

    def named(self, names: Set[str], session: Session) -> list[Table]:
        """The known tables that a text with these names may mean."""
        databases = {session.database, *(names & set(self.databases()))}
        found = (self._routes.table(name, database) for database in databases for name in names)
        return [table for table in found if table is not None]

    def named_views(self, names: Set[str], session: Session) -> list[Table]:
        """The views that a text with these names may mean, as tables."""
        databases = (
            one for one in self._routes.databases().values() if one.name in names or one.name == session.database
        )
        return [as_table(0, view, one.name) for one in databases for view in one.views if view.name in names]

    async def table(self, name: TableName, session: Session, until_ms: float) -> Table:
        """That table, which metasrv is asked for where it is not known yet. Raises NoSuchTable."""
        database = name.database or session.database
        if database == INFORMATION_SCHEMA:
            raise NoSuchTable(name)
        await self._routes.catch_up(until_ms)
        table = self._routes.table(name.name, database)
        if table is None:
            table = await self._routes.refresh(name.name, deadline_ms=self._left_ms(until_ms), database=database)
        if table is None:
            self._check_database(database)
            if self.view(name, session):
                raise QueryFailed(Code.INVALID_ARGUMENTS, f"{name} is a view: it can be read and dropped, no more")
            alike = (table.name for table in self.tables(database) if table.name.lower() == name.name.lower())
            raise NoSuchTable(name, next(alike, ""))
        return table

    async def same(self, known: Table, until_ms: float, columns: Collection[str] = (), anew: bool = False) -> Table:
        """That very table with its columns of now, whatever its name is by now. Raises NoSuchTable.

        Raises QueryFailed where one of these names means another column than it did in `known`. With `anew` it may
        mean one that was made after that one was dropped.
        """
        await self._routes.catch_up(until_ms)
        table = self._routes.cache.table_by_id(known.table_id)
        if table is None:
            raise NoSuchTable(TableName(database=known.database, name=known.name))
        numbers = {column.name: column.number for column in table.schema.columns}
        living, last = set(numbers.values()), max(column.number for column in known.schema.columns)
        for was in known.schema.columns:
            is_anew = anew and was.number not in living and numbers.get(was.name, last) > last
            if was.name in columns and numbers.get(was.name) != was.number and not is_anew:
                said = f"the column {was.name!r} of {known.name!r} was dropped or renamed meanwhile"
                raise QueryFailed(Code.TABLE_COLUMN_NOT_FOUND, f"{said}, so these rows were not written")
        return table

    async def present(self, name: TableName, session: Session, until_ms: float) -> Table:
        """The table that has this name at the leader of metasrv, however far behind this frontend is.

        Raises NoSuchTable, Unknown.
        """
        known = await self.table(name, session, until_ms)
        try:  # only the leader answers this, and without new columns it changes nothing
            return await self._routes.widen_table(
                known.name, (), database=known.database, deadline_ms=self._left_ms(until_ms)
            )
        except Refused as refused:
            if refused.kind == "not_found":
                raise NoSuchTable(name) from refused
            raise

    async def all_present(self, until_ms: float) -> None:
        """After `present`: wait until all other names are as new as that one. Raises Unknown."""
        await self._catch_up(until_ms, "so nothing was changed: ask again, or ask another one")

    async def _catch_up(self, until_ms: float, means: str) -> None:
        """Wait until this frontend knows all that the leader knew at its last answer. Raises Unknown."""
        revision = self._routes.leader_revision
        while self._routes.revision < revision:
            if self._clock.now_ms() >= until_ms:
                raise Unknown(f"this frontend is behind metasrv, {means}")
            await self._routes.changed(LOOK_MS)

    async def described(self, name: TableName, session: Session, until_ms: float) -> Table:
        """That table, or the view of that name with its columns as those of a table. Raises NoSuchTable."""
        view = self.view(name, session)
        if view is None:
            return await self.table(name, session, until_ms)
        return as_table(0, view, name.database or session.database)

    def view(self, name: TableName, session: Session) -> View | None:
        """That view, or None."""
        database = self._routes.databases().get(name.database or session.database)
        return database.view(name.name) if database else None

    def meant(self, name: TableName, session: Session) -> TableName:
        """The engine says database and name with a dot between, and each may have dots: which of them is that one."""
        whole = f"{name.database or session.database}.{name.name}"
        found = [TableName(one, whole[len(one) + 1 :]) for one in self.databases() if whole.startswith(f"{one}.")]
        found.sort(key=lambda one: (self.view(one, session) is None, len(one.database)))
        return found[0] if found and found[0].name != name.name else name

    def views(self) -> list[ListedView]:
        """Of all databases."""
        return listed(self._routes.databases())

    async def changed(self, tables: Iterable[Table], until_ms: float) -> bool:
        """Whether one of them has other columns by now. Where metasrv does not say so soon, as far as is known."""
        asks = True
        for table in tables:
            newest, left_ms = self._routes.table(table.name, table.database), min(ASK_MS, self._left_ms(until_ms))
            try:
                if asks:
                    newest = await self._routes.refresh(table.name, deadline_ms=left_ms, database=table.database)
            except Unknown:
                asks = False
            if newest is not None and newest.schema.version > table.schema.version:
                return True
        return False

    async def has(self, name: TableName, session: Session, until_ms: float) -> bool:
        """Whether there is a table of that name. Raises NoDatabase."""
        try:
            await self.present(name, session, until_ms)
        except NoSuchTable:
            return False
        return True

    async def create_database(self, create: CreateDatabase, until_ms: float) -> None:
        """Make an empty one. Raises QueryFailed where it is there already."""
        if create.name == INFORMATION_SCHEMA:
            raise QueryFailed(Code.DATABASE_ALREADY_EXISTS, f"{INFORMATION_SCHEMA} is there in every cluster")
        try:
            await self._routes.create_database(
                new_database(create.name, self.databases()), ttl_ms=create.ttl_ms, if_not_exists=create.if_not_exists,
                deadline_ms=self._left_ms(until_ms),
            )  # fmt: skip
        except Refused as refused:
            if refused.kind == "exists":
                raise QueryFailed(Code.DATABASE_ALREADY_EXISTS, str(refused)) from refused
            raise

    async def alter_database(self, alter: SetDatabaseTtl, until_ms: float) -> None:
        """Change how long its tables keep their rows. Raises NoDatabase, Unknown."""
        try:
            await self._routes.set_database_options(
                alter.name, ttl_ms=alter.ttl_ms, deadline_ms=self._left_ms(until_ms)
            )
        except Refused as refused:
            if refused.kind == "not_found":
                raise NoDatabase(alter.name) from refused
            raise
        # The answer lacks the tables. Under their old versions, a datanode that is behind would drop rows as expired.
        await self._catch_up(until_ms, "and does not keep to the new time to live yet: ask again before you write")

    async def drop_database(self, drop: DropDatabase, until_ms: float) -> None:
        """Drop it with all its tables. Raises NoDatabase, Refused."""
        try:
            await self._routes.drop_database(
                drop.name, if_exists=drop.if_exists, if_empty=drop.if_empty, deadline_ms=self._left_ms(until_ms)
            )
        except Refused as refused:
            if refused.kind == "not_found":
                raise NoDatabase(drop.name) from refused
            raise

    async def create_view(self, create: CreateView, view: View, session: Session, until_ms: float) -> None:
        """Keep a view. Raises QueryFailed where a table or a view has its name, NoDatabase."""
        database = create.view.database or session.database
        if self.view(create.view, session) is None:
            check_new_name("view", view.name)
        try:
            await self._routes.create_view(
                view, database=database, replace=create.replace, if_not_exists=create.if_not_exists,
                deadline_ms=self._left_ms(until_ms),
            )  # fmt: skip
        except Refused as refused:
            if refused.kind == "exists":
                raise QueryFailed(Code.TABLE_ALREADY_EXISTS, str(refused)) from refused
            if refused.kind == "no_database":
                raise NoDatabase(database) from refused
            raise

    async def drop_views(self, drop: DropView, session: Session, until_ms: float) -> None:
        """Forget views, one after another. Raises NoSuchTable, NoDatabase."""
        if not drop.if_exists:
            for name in drop.views[1:]:  # so that none is dropped
                if self.view(name, session) is None:
                    raise NoSuchTable(name)
        for (database, _), name in {(one.database or session.database, one.name): one for one in drop.views}.items():
            try:
                await self._routes.drop_view(
                    name.name, database=database, if_exists=drop.if_exists, deadline_ms=self._left_ms(until_ms)
                )
            except Refused as refused:
                if refused.kind == "not_found":
                    raise NoSuchTable(name) from refused
                if refused.kind == "no_database":
                    raise NoDatabase(database) from refused
                raise

    async def create(self, create: CreateTable, session: Session, until_ms: float) -> Table:
        """Make a table, and return it as it was made. Raises QueryFailed where it is there already."""
        if self._routes.table(create.table.name, create.table.database or session.database) is None:
            check_new_name("table", create.table.name)
        try:
            table = await self._routes.create_table(
                create.table.name,
                create.columns,
                partition_columns=create.partition_columns,
                partitions=create.partitions,
                ranges=create.ranges,
                if_not_exists=create.if_not_exists,
                merge_mode=create.merge_mode,
                database=create.table.database or session.database,
                ttl_ms=create.ttl_ms,
                comment=create.comment,
                deadline_ms=self._left_ms(until_ms),
            )
        except Refused as refused:
            if refused.kind == "exists":
                raise QueryFailed(Code.TABLE_ALREADY_EXISTS, str(refused)) from refused
            if refused.kind == "no_database":
                raise NoDatabase(create.table.database or session.database) from refused
            raise
        if table.schema.version == 1:
            return table
        # A second attempt is told the table as it is by then, and the rows of CREATE TABLE AS have its first columns.
        first = Schema(1, tuple(create.columns), create.merge_mode)
        return replace(table, schema=first, partition_columns=tuple(create.partition_columns))

    async def undo(self, made: Table, until_ms: float) -> None:
        """Drop this very table, unless somebody has renamed it. Never another one that has its name."""
        await self._routes.drop_table(
            made.name, database=made.database, table_id=made.table_id, if_exists=True,
            deadline_ms=self._left_ms(until_ms),
        )  # fmt: skip

    async def create_like(self, create: CreateLike, session: Session, until_ms: float) -> None:
        """Make an empty table of the same columns and options as another. Raises as `table` and `create` do."""
        like = await self.present(create.like, session, until_ms)
        columns = tuple(replace(column, since_version=1) for column in like.schema.columns)
        made = CreateTable(
            create.table, columns, like.partition_columns, like.partitions, like.ranges, create.if_not_exists,
            like.schema.merge_mode, like.ttl_ms if like.own_ttl else None, like.comment,
        )  # fmt: skip
        await self.create(made, session, until_ms)

    async def alter(self, alter: AlterTable, session: Session, until_ms: float) -> None:
        """Change a table while others write to it. Raises NoSuchTable."""
        name, database = alter.table.name, alter.table.database or session.database
        left_ms = self._left_ms(until_ms)
        routes = self._routes
        try:
            match alter:
                case AddColumns():
                    columns = _new_columns(alter, await self.present(alter.table, session, until_ms))
                    await routes.widen_table(name, columns, database=database, deadline_ms=self._left_ms(until_ms))
                case DropColumns(_, dropped, if_exists):
                    if if_exists:
                        there = (await self.present(alter.table, session, until_ms)).schema
                        dropped = tuple(column for column in dropped if column not in if_exists or there.column(column))
                    if dropped:
                        await routes.drop_columns(name, dropped, database=database, deadline_ms=left_ms)
                case RenameColumn(_, column, to):
                    await routes.rename_column(name, column, to, database=database, deadline_ms=left_ms)
                case RenameTable(_, to):
                    check_new_name("table", to)
                    await routes.rename_table(name, to, database=database, deadline_ms=left_ms)
                case ChangeType(_, column, kind):
                    await routes.change_type(name, column, kind, database=database, deadline_ms=left_ms)
                case SetTtl(_, ttl_ms):
                    await routes.set_options(name, ttl_ms=ttl_ms, database=database, deadline_ms=left_ms)
        except Refused as refused:
            if refused.kind == "not_found":
                raise NoSuchTable(alter.table) from refused
            if refused.kind == "exists":
                raise QueryFailed(Code.TABLE_ALREADY_EXISTS, str(refused)) from refused
            raise

    def known(self) -> Known:
        """All that information_schema tells of, as it is now."""
        databases = self._routes.databases()
        tables = [table for table in self._routes.tables() if table.database in databases]
        return Known(list(databases), tables, self.views(), self._routes.route)

    def use(self, session: Session, database: str) -> None:
        """From now on that is the database of names that have none."""
        if database != INFORMATION_SCHEMA:
            self._check_database(database)
        session.database = database

    async def drop(self, tables: Iterable[TableName], if_exists: bool, session: Session, until_ms: float) -> None:
        """Drop tables. Raises NoSuchTable, and then none is dropped."""
        if not if_exists:
            for name in tables:
                await self.table(name, session, until_ms)
        for (database, _), name in {(one.database or session.database, one.name): one for one in tables}.items():
            try:
                await self._routes.drop_table(
                    name.name, database=database, if_exists=if_exists, deadline_ms=self._left_ms(until_ms)
                )
            except Refused as refused:
                if refused.kind == "not_found":
                    raise NoSuchTable(name) from refused
                raise

    def _check_database(self, name: str) -> None:
        if name not in self._routes.databases():
            raise NoDatabase(name)

    def _left_ms(self, until_ms: float) -> float:
        return max(1.0, until_ms - self._clock.now_ms())


def _new_columns(add: AddColumns, table: Table) -> list[Column]:
    """The columns that the table lacks. Raises QueryFailed for an existing one without IF NOT EXISTS."""
    there = {column.name for column in table.schema.columns}
    for column in add.columns:
        if column.name in there and column.name not in add.if_not_exists:
            said = f"table {table.name!r} has a column {column.name!r} already, so nothing was changed"
            raise QueryFailed(Code.TABLE_COLUMN_EXISTS, f"{said}: choose another name, or say IF NOT EXISTS")
    return [column for column in add.columns if column.name not in there]
