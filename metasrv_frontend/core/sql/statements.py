"""What a statement that is not a query asks for."""

from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple

from groundwork.core.ids import RegionName
from groundwork.core.ranges import Ranges
from groundwork.core.table import Column, ColumnType, MergeMode
from metasrv_frontend.core.session import TableName


class CreateTable(NamedTuple):
    """CREATE TABLE, checked."""

    table: TableName
    columns: tuple[Column, ...]
    partition_columns: tuple[str, ...] = ()
    partitions: int = 1
    ranges: Ranges | None = None  # else rows are spread by a hash
    if_not_exists: bool = False
    merge_mode: MergeMode = "last_row"
    ttl_ms: int | None = None  # None: that of its database; 0: for ever
    comment: str = ""


class DropTable(NamedTuple):
    """DROP TABLE."""

    tables: tuple[TableName, ...]
    if_exists: bool = False


class Show(NamedTuple):
    """SHOW, of a database or a table, with the pattern of LIKE or None."""

    what: Literal[
        "tables", "views", "databases", "columns", "indexes", "regions", "variables", "status",
        "create database", "create table", "create view",
    ]  # fmt: skip
    table: TableName = TableName("", "")
    like: str | None = None


class CreateView(NamedTuple):
    """CREATE VIEW."""

    view: TableName
    sql: str
    columns: tuple[str, ...] = ()  # other names for those of the query
    replace: bool = False
    if_not_exists: bool = False


class DropView(NamedTuple):
    """DROP VIEW."""

    views: tuple[TableName, ...]
    if_exists: bool = False


class Use(NamedTuple):
    """USE: the database of names that have none, from now on."""

    database: str


class SetZone(NamedTuple):
    """SET TIME_ZONE."""

    zone: str


class CreateDatabase(NamedTuple):
    """CREATE DATABASE."""

    name: str
    if_not_exists: bool
    ttl_ms: int = 0


class SetDatabaseTtl(NamedTuple):
    """ALTER DATABASE ... SET 'ttl' = ..., and UNSET."""

    name: str
    ttl_ms: int


class DropDatabase(NamedTuple):
    """DROP DATABASE, with all its tables."""

    name: str
    if_exists: bool
    if_empty: bool = False  # as PostgreSQL drops a schema without CASCADE


class Delete(NamedTuple):
    """DELETE FROM, or TRUNCATE where there is no condition."""

    table: TableName
    where: str


class AddColumns(NamedTuple):
    """ALTER TABLE ... ADD COLUMN."""

    table: TableName
    columns: tuple[Column, ...]
    if_not_exists: tuple[str, ...] = ()  # those that may be there already


class DropColumns(NamedTuple):
    """ALTER TABLE ... DROP COLUMN."""

    table: TableName
    columns: tuple[str, ...]
    if_exists: tuple[str, ...] = ()  # of these, those that need not be there


class RenameTable(NamedTuple):
    """ALTER TABLE ... RENAME TO, within its database."""

    table: TableName
    to: str


class RenameColumn(NamedTuple):
    """ALTER TABLE ... RENAME COLUMN."""

    table: TableName
    column: str
    to: str


class ChangeType(NamedTuple):
    """ALTER TABLE ... MODIFY COLUMN."""

    table: TableName
    column: str
    type: ColumnType


class SetTtl(NamedTuple):
    """ALTER TABLE ... SET 'ttl' = ..., and UNSET."""

    table: TableName
    ttl_ms: int | None  # None: that of its database


AlterTable = AddColumns | DropColumns | RenameColumn | RenameTable | ChangeType | SetTtl


class CreateAs(NamedTuple):
    """CREATE TABLE ... AS SELECT."""

    table: TableName
    if_not_exists: bool
    sql: str
    with_columns: Callable[[Sequence[Column]], CreateTable]  # the table, once the columns of the query are known


class CreateLike(NamedTuple):
    """CREATE TABLE ... LIKE."""

    table: TableName
    like: TableName
    if_not_exists: bool


class CopyTo(NamedTuple):
    """COPY ... TO a file in the object store."""

    sql: str
    place: str
    form: str


class CopyFrom(NamedTuple):
    """COPY ... FROM a file in the object store. No columns named: those of the file."""

    table: TableName
    columns: tuple[str, ...]
    place: str
    form: str


class CopyForm(NamedTuple):
    """How rows stand in a COPY over a connection, as PostgreSQL has it."""

    csv: bool = False  # else its own form, with backslashes
    delimiter: str = "\t"
    null: str = "\\N"
    header: bool = False  # the first line names the columns
    binary: bool = False  # no text at all: nothing else counts then


class CopyOut(NamedTuple):
    """COPY ... TO STDOUT."""

    sql: str
    form: CopyForm


class CopyIn(NamedTuple):
    """COPY ... FROM STDIN. No columns named: all, in order of creation."""

    table: TableName
    columns: tuple[str, ...]
    form: CopyForm


class Flush(NamedTuple):
    """ADMIN flush_table, compact_table, flush_region and compact_region."""

    table: TableName | None
    region: int | RegionName
    merge: bool


class MigrateRegion(NamedTuple):
    """ADMIN migrate_region."""

    region: int | RegionName
    source: str
    target: str


class Describe(NamedTuple):
    """DESCRIBE TABLE."""

    table: TableName


class Insert(NamedTuple):
    """INSERT INTO ... VALUES. No columns named: all, in order of creation."""

    table: TableName
    columns: tuple[str, ...]
    values: tuple[list[str], ...]  # as SQL, a list for each column


class InsertQuery(NamedTuple):
    """INSERT INTO ... SELECT."""

    table: TableName
    columns: tuple[str, ...]
    sql: str


Parsed = (
    CreateDatabase | SetDatabaseTtl | DropDatabase | CreateTable | CreateAs | CreateLike | DropTable | CreateView
    | DropView | AlterTable | Show | Describe | Use | SetZone | Insert | InsertQuery | Delete | Flush | MigrateRegion
    | CopyTo | CopyFrom | CopyOut | CopyIn
)  # fmt: skip


def changed_by(statement: Parsed) -> tuple[TableName, ...]:
    """The tables and views that it makes, changes or drops by their names. An empty name stands for all tables."""
    if isinstance(statement, SetDatabaseTtl):
        return (TableName(statement.name, ""),)
    if isinstance(statement, DropTable):
        return statement.tables
    if isinstance(statement, DropView):
        return statement.views
    if isinstance(statement, CreateView):
        return (statement.view,)
    made_or_written = CreateTable | CreateAs | CreateLike | Insert | InsertQuery | Delete | CopyFrom | CopyIn
    return (statement.table,) if isinstance(statement, made_or_written | AlterTable) else ()
