"""A generation that begins from an older state may have lost changes of tables. It makes them again from manifests.

Rows are stored under the version of their table's schema. If another change got the version of a lost one, new values
would be stored in the lost columns. A region writes each schema into its manifest before the first row that uses it.
Manifests have only the names that columns have in files, so a lost renaming is not made again. Where it had freed a
name that a later column took, the renamed one gets a name that is made up.
"""

import math
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from groundwork.core.ids import first_token
from groundwork.core.table import Column, Schema, Table
from metasrv.core import commands
from metasrv.core.replicated.records import TableRecord
from metasrv.core.replicated.state import ClusterState

NAME_CHARS_KEPT = 50  # in a name that is made up, which must not become too long


def has_just_begun_again(state: ClusterState) -> bool:
    """Whether no datanode has registered in a new generation yet, and no table was made there."""
    return state.generation > 1 and state.next_token == first_token(state.generation)


def next_change(state: ClusterState, table: TableRecord, stored: Table) -> commands.Command:
    """The command that gives `table` its next version. `stored` is the same table, as a newer manifest has it."""
    name, database, schema = table.name, table.database, table.schema
    before = {column.stored_name: column for column in schema.columns}
    after = {column.name: column for column in stored.schema.at(schema.version + 1).columns}
    if added := [column for known_as, column in after.items() if known_as not in before]:
        return commands.WidenTable(name=name, database=database, columns=_as_asked_for(schema, added))
    if dropped := tuple(column.name for known_as, column in before.items() if known_as not in after):
        return commands.DropColumns(name=name, database=database, columns=dropped)
    for known_as, column in before.items():
        if column.type != after[known_as].type:
            return commands.ChangeType(name=name, database=database, column=column.name, to=after[known_as].type)
    if in_the_way := _in_the_way(schema, stored.schema):
        made_up = f"{in_the_way[:NAME_CHARS_KEPT]}_renamed_{schema.version + 1}"
        return commands.RenameColumn(name=name, database=database, column=in_the_way, to=made_up)
    inherits = not stored.own_ttl and stored.ttl_ms == state.databases[database].ttl_ms
    return commands.SetOptions(name=name, database=database, ttl_ms=None if inherits else stored.ttl_ms)


def for_databases(state: ClusterState, stored: Iterable[Table]) -> list[commands.Command]:
    """The commands that give each database a longer time to live again, where a manifest has inherited one.

    None is shortened: it may have been raised again since. These take versions, so they come after each next_change.
    """
    heirs = [
        table for one in stored
        if not one.own_ttl and (table := state.tables[one.table_id]).own_ttl
        and table.schema.version == one.schema.version
    ]  # fmt: skip
    longest = {table.database: state.databases[table.database].ttl_ms for table in heirs}
    for table in heirs:
        longest[table.database] = max(longest[table.database], table.ttl_ms, key=lambda ttl_ms: ttl_ms or math.inf)
    changes: list[commands.Command] = [
        commands.SetDatabaseOptions(name=name, ttl_ms=ttl_ms)
        for name, ttl_ms in longest.items()
        if ttl_ms != state.databases[name].ttl_ms
    ]
    for table in heirs:  # one that keeps its own gets a new version, too, so that its manifest counts only once
        own_ms = None if table.ttl_ms == longest[table.database] else table.ttl_ms
        changes.append(commands.SetOptions(name=table.name, database=table.database, ttl_ms=own_ms))
    return changes


def _in_the_way(schema: Schema, stored: Schema) -> str:
    """The first name that a later column takes from one that is still there by then; "" where there is none."""
    seen = {column.stored_name for column in (*schema.columns, *schema.past)}
    for later in sorted((*stored.columns, *stored.past), key=lambda column: column.since_version):
        if later.name not in seen:
            holder = schema.column(later.name.removesuffix(f".{later.since_version}"))
            if holder and stored.at(later.since_version).column(holder.stored_name):
                return holder.name
            seen.add(later.name)
    return ""


def _as_asked_for(schema: Schema, added: Sequence[Column]) -> tuple[Column, ...]:
    """These columns by the names that users gave them: in files, a name that is used again ends with the version."""
    earlier = {column.stored_name for column in (*schema.columns, *schema.past)}
    free = earlier - {column.name for column in schema.columns}
    names = {f"{name}.{schema.version + 1}": name for name in free}
    return tuple(replace(column, name=names.get(column.name, column.name), until_version=0) for column in added)
