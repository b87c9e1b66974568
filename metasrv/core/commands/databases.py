"""Databases: names in which the names of tables are unique. `public` is there from the beginning, and stays."""

from bisect import bisect_right
from itertools import accumulate
from typing import ClassVar

from msgspec.structs import replace

from groundwork.core.database import Database
from groundwork.core.ids import Count, Name
from groundwork.core.table import DATABASE, NAME_BYTES_MAX, PARTITIONS_MAX
from metasrv.core.commands.command import Command
from metasrv.core.commands.drop_table import drop_table
from metasrv.core.commands.set_options import kept_said
from metasrv.core.replicated.records import TableRecord
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction

DATABASES_MAX = 10_000


class CreateDatabase(Command, frozen=True, kw_only=True):
    """A new, empty one."""

    name: Name
    ttl_ms: Count = 0

    def apply(self, tx: Transaction) -> int:
        """Refused where it is there."""
        if not 0 < len(self.name.encode()) <= NAME_BYTES_MAX:
            raise CommandRefused(f"the name {self.name!r} is not 1 to {NAME_BYTES_MAX} bytes long")
        if self.name in tx.state.databases:
            raise CommandRefused(f"database {self.name} exists")
        if len(tx.state.databases) >= DATABASES_MAX:
            raise CommandRefused(f"there are {DATABASES_MAX:,} databases: drop one first")
        tx.set_database(self.name, Database(self.name, self.ttl_ms))
        tx.event("create_database", f"database {self.name} was created")
        return 0


class SetDatabaseOptions(Command, frozen=True, kw_only=True):
    """Change how long its tables keep their rows."""

    name: Name
    ttl_ms: Count  # 0: for ever

    def apply(self, tx: Transaction) -> int:
        """Those with a time of their own keep it."""
        tx.set_database(self.name, replace(tx.database(self.name), ttl_ms=self.ttl_ms))
        tables = [t for t in tx.state.tables.values() if t.database == self.name and not (t.own_ttl or t.dropping)]
        for table in tables:
            tx.set_ttl(table, self.ttl_ms, own=False)
        said = f"database {self.name} keeps rows {kept_said(self.ttl_ms)}, which changes {len(tables):,} of its tables"
        tx.event("set_database_options", said)
        return 0


class DropDatabase(Command, frozen=True, kw_only=True):
    """Drop a database with all tables and views in it. The value is the token of their drop, where there were any."""

    name: Name

    def apply(self, tx: Transaction) -> int:
        """All in one step, so it takes no more regions than the drop of one table may have."""
        tx.database(self.name)
        if self.name == DATABASE:
            raise CommandRefused(f"{DATABASE} is where tables are that name no database: it stays")
        tables = _tables_of(tx.state, self.name)
        regions = sum(table.partitions for table in tables)
        if regions > PARTITIONS_MAX:
            raise CommandRefused(
                f"the {len(tables):,} tables of {self.name} have {regions:,} regions, and no more than "
                f"{PARTITIONS_MAX:,} are dropped in one step: drop some of its tables first"
            )
        tx.set_database(self.name, None)
        tx.event("drop_database", f"{self.asker} drops database {self.name} and all tables in it")
        for table in tables:
            drop_table(tx, table, self.asker)
        return tx.epoch() if tables else 0


class DropSomeTables(Command, frozen=True, kw_only=True):
    """A step before the drop of a database that is too large for one (docs/decisions/0038)."""

    feature_level: ClassVar[int] = 2
    name: Name
    for_request: Name  # the id of that drop; all its steps have it, so it is not their `request_id`

    def apply(self, tx: Transaction) -> int:
        """The oldest tables go, each as a whole. A step that comes late must spare a new database of that name."""
        if self.for_request in tx.state.answers:
            raise CommandRefused(f"that drop of {self.name} was answered already")
        if not needs_steps(tx.state, self.name):
            raise CommandRefused(f"the drop of {self.name} needs no step before it")
        tables = sorted(_tables_of(tx.state, self.name), key=lambda table: table.table_id)
        count = max(1, bisect_right(list(accumulate(table.partitions for table in tables)), PARTITIONS_MAX))
        for table in tables[:count]:
            drop_table(tx, table, self.asker)
        said = f"{self.asker} drops database {self.name} in steps: {count:,} of its {len(tables):,} tables go now"
        tx.event("drop_database", said)
        return tx.epoch()


def needs_steps(state: ClusterState, name: str) -> bool:
    """Whether DropDatabase would refuse it for its size alone."""
    return name != DATABASE and sum(table.partitions for table in _tables_of(state, name)) > PARTITIONS_MAX


def _tables_of(state: ClusterState, name: str) -> list[TableRecord]:
    return [table for table in state.tables.values() if table.database == name and not table.dropping]


class DropEmptyDatabase(Command, frozen=True, kw_only=True):
    """Drop a database only where it has no table and no view, as PostgreSQL drops a schema."""

    feature_level: ClassVar[int] = 2
    name: Name

    def apply(self, tx: Transaction) -> int:
        """It looks and drops in one step, so no table can be made in between."""
        tables = (t for t in tx.state.tables.values() if t.database == self.name and not t.dropping)
        if self.name != DATABASE and (tx.database(self.name).views or any(tables)):
            raise CommandRefused(
                f"{self.name!r} has tables or views, so it stays: to drop them, too, write CASCADE behind its name"
            )
        return DropDatabase(name=self.name, who=self.who).apply(tx)
