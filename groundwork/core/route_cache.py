"""What a client remembers of tables and routes. Pure: answers of metasrv go in, lookups and news come out.

Two answers about one region are ordered by (epoch, revision): epochs only grow, so an answer of a replica that lags
never replaces a newer one. A snapshot of a replica that lags behind what is held replaces nothing: it is merged.
That of a new generation replaces all tables: the cluster began again from an older state, and may have lost changes.
"""

from collections.abc import Iterable, Mapping

from groundwork.core.database import Database
from groundwork.core.ids import table_of
from groundwork.core.routes import Route
from groundwork.core.table import DATABASE, Table
from groundwork.core.wire import database_from_wire, route_from_wire, table_from_wire
from groundwork.protos.metasrv.v1 import routes_pb2, types_pb2

GONE_MAX = 1_000


class RouteCache:
    """Tables and routes by the newest answer about each."""

    def __init__(self) -> None:
        self.generation = self.revision = 0
        self.newest = 0  # the highest revision of any answer; the watch may not have come so far
        self._tables: dict[int, Table] = {}
        self._as_of: dict[int, int] = {}  # table id -> revision of the newest answer that had it
        self._gone: dict[int, None] = {}  # the last dropped table ids: an answer of a replica that lags may have them
        self._outdated: set[int] = set()  # the ids of the tables that are known only from an older generation
        self._names: dict[tuple[str, str], int] = {}  # by database and name
        self._databases: tuple[int, dict[str, Database]] = (0, {DATABASE: Database(DATABASE)})  # as of a revision
        self._routes: dict[int, tuple[int, Route]] = {}  # region id -> (revision, route)

    def table(self, name: str, database: str = DATABASE) -> Table | None:
        table_id = self._names.get((database, name))
        return None if table_id is None else self._tables[table_id]

    def table_by_id(self, table_id: int) -> Table | None:
        """That table, whatever its name is by now."""
        return self._tables.get(table_id)

    def tables(self, database: str | None = None) -> list[Table]:
        """All tables, or those of one database, by name."""
        names = sorted(name for name in self._names if database in (None, name[0]))
        return [self._tables[self._names[name]] for name in names]

    def databases(self) -> Mapping[str, Database]:
        """All databases, by name."""
        return self._databases[1]

    def put_databases(self, revision: int, databases: Iterable[types_pb2.Database]) -> None:
        """Take in an answer that names all of them."""
        self.newest = max(self.newest, revision)
        if revision > self._databases[0]:
            self._databases = revision, {told.name: database_from_wire(told) for told in databases}

    def route(self, region_id: int) -> Route | None:
        """The newest route known."""
        entry = self._routes.get(region_id)
        return None if entry is None else entry[1]

    def is_dropped(self, region_id: int) -> bool:
        """Whether its table is known to be gone for good."""
        return table_of(region_id) in self._gone

    def is_ahead_of(self, event: routes_pb2.RoutesEvent) -> bool:
        """Whether that tells of the past. Revisions of two generations say nothing about that."""
        if self.generation and event.generation not in (0, self.generation):
            return event.generation < self.generation
        return event.revision < self.revision

    def apply_event(self, event: routes_pb2.RoutesEvent) -> set[int]:
        """Take in one event of a watch; the ids of the regions whose route changed."""
        changed: set[int] = set()
        if self.generation and event.generation not in (0, self.generation):
            self.reset_revision()
            self._gone.clear()
            self._outdated = set(self._tables)
        self.generation = event.generation or self.generation
        if event.databases:
            self.put_databases(event.revision, event.databases)
        for table_id in event.dropped_table_ids:
            changed |= self._drop(table_id)
        changed |= self.merge(event.revision, event.tables, event.routes)
        if event.more:
            return changed
        if event.snapshot and event.revision >= self.revision:
            # Each table of the snapshot was seen at its revision at least: what is older was in none of its slices.
            for table_id in [t for t, seen in self._as_of.items() if seen < event.revision]:
                changed |= self._drop(table_id)
        self.revision = max(self.revision, event.revision)
        return changed

    def merge(
        self, revision: int, tables: Iterable[types_pb2.Table], routes: Iterable[types_pb2.Route] = ()
    ) -> set[int]:
        """Take in an answer about some tables and routes; the ids of the regions whose route changed."""
        self.newest = max(self.newest, revision)
        for table in tables:
            self._put_table(revision, table_from_wire(table))
        changed = set()
        for wire in routes:
            route = route_from_wire(wire)
            held = self._routes.get(route.region_id)
            if table_of(route.region_id) not in self._gone and (
                held is None or (held[1].epoch, held[0]) <= (route.epoch, revision)
            ):
                self._routes[route.region_id] = (revision, route)
                if held is None or held[1] != route:
                    changed.add(route.region_id)
        return changed

    def free_name(self, table: Table, revision: int) -> None:
        """This table had lost its name by that revision. A later answer says what became of it."""
        name = table.database, table.name
        if self._names.get(name) == table.table_id and self._as_of[table.table_id] < revision:
            del self._names[name]

    def drop_left_over(self, database: str, for_good: bool) -> set[int]:
        """Where that database is known to be gone, so are its tables of before; the ids of their regions.

        Only one's own drop says so `for_good`: after a start from backup, a new table may seem to be of before.
        """
        revision, there = self._databases
        if database in there:
            return set()
        old = [t for t, table in self._tables.items() if table.database == database and self._as_of[t] < revision]
        return set[int]().union(*map(self._drop if for_good else self._forget, old))

    def reset_revision(self) -> None:
        """Accept snapshots of any revision again: every replica is behind what is held (a start from backup)."""
        self.revision = self.newest = 0
        self._as_of = dict.fromkeys(self._as_of, 0)
        self._databases = (0, self._databases[1])

    def _put_table(self, revision: int, table: Table) -> None:
        held = self._tables.get(table.table_id)
        if held is not None:
            self._as_of[table.table_id] = max(revision, self._as_of[table.table_id])
        is_older = held is not None and held.schema.version > table.schema.version
        if table.table_id in self._gone or (is_older and table.table_id not in self._outdated):
            return
        self._outdated.discard(table.table_id)
        if held is not None and self._names.get((held.database, held.name)) == table.table_id:
            del self._names[held.database, held.name]
        self._tables[table.table_id] = table
        self._as_of.setdefault(table.table_id, revision)
        named = self._names.get((table.database, table.name))
        if named is None or self._as_of[named] <= revision:
            # Whoever had the name was dropped or renamed: an answer about that one will say which.
            self._names[table.database, table.name] = table.table_id

    def _drop(self, table_id: int) -> set[int]:
        if self._as_of.get(table_id) != 0:  # after reset_revision() it may be a replica that lags which lacks it
            self._gone[table_id] = None
        while len(self._gone) > GONE_MAX:
            del self._gone[next(iter(self._gone))]
        return self._forget(table_id)

    def _forget(self, table_id: int) -> set[int]:
        table = self._tables.pop(table_id, None)
        self._as_of.pop(table_id, None)
        if table is None:
            return set()
        if self._names.get((table.database, table.name)) == table_id:
            del self._names[table.database, table.name]
        return {r for r in table.region_ids if self._routes.pop(r, None) is not None}
