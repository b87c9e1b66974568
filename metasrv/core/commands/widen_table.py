"""Append columns to a table. What partitions it is fixed, so a new tag moves no row."""

from collections.abc import Container
from itertools import count

from msgspec.structs import replace

from groundwork.core.ids import Name
from groundwork.core.table import DATABASE, Column, ColumnRole, check_columns
from metasrv.core.commands.command import Command
from metasrv.core.replicated.transaction import CommandRefused, Transaction


class WidenTable(Command, frozen=True, kw_only=True):
    """One new version for all new columns. The value is the table id."""

    name: Name
    database: Name = DATABASE
    columns: tuple[Column, ...]

    def apply(self, tx: Transaction) -> int:
        """Columns that are there already with the same type and role are fine."""
        table = tx.table(self.name, self.database)
        fresh: list[Column] = []
        ever = [*table.schema.columns, *table.schema.past]
        version, number = table.schema.version + 1, 1 + max(column.number for column in ever)
        held, taken = {c.name: c for c in table.schema.columns}, {c.stored_name for c in ever}
        for column in self.columns:
            known = held.get(column.name)
            if known and (known.type, known.role) != (column.type, column.role):
                raise CommandRefused(
                    f"column {column.name} of {self.name} is a {known.role.name.lower()} of type {known.type}, "
                    f"not a {column.role.name.lower()} of type {column.type}"
                )
            if not known:
                stored = _free_name(column.name, version, taken)
                fresh.append(replace(column, since_version=version, number=number + len(fresh), stored=stored))
                taken.add(fresh[-1].stored_name)
        if not fresh:
            return table.table_id
        if table.partitions > 1 and not table.partition_columns and any(c.role is ColumnRole.TAG for c in fresh):
            raise CommandRefused(
                f"{self.name} was created without tags in {table.partitions} partitions: a tag would move its rows"
            )
        columns = (*table.schema.columns, *fresh)
        check_columns(columns)
        tx.set_table(replace(table, schema=replace(table.schema, version=version, columns=columns)))
        names = ", ".join(c.name for c in fresh)
        tx.event("widen_table", f"table {table.title} has version {version} with {names}", table_id=table.table_id)
        return table.table_id


def _free_name(name: str, version: int, taken: Container[str]) -> str:
    """A name in files that no column of the table ever had; "" for its own."""
    if name not in taken:
        return ""
    return next(other for n in count(version) if (other := f"{name}.{n}") not in taken)
