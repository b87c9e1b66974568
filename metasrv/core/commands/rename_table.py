"""Give a table another name. Its regions go by its id, and notice nothing."""

from msgspec.structs import replace

from groundwork.core.ids import Name
from groundwork.core.table import DATABASE
from metasrv.core.commands.command import Command
from metasrv.core.commands.create_table import check_free
from metasrv.core.replicated.transaction import CommandRefused, Transaction


class RenameTable(Command, frozen=True, kw_only=True):
    """The value is the table id."""

    name: Name
    database: Name = DATABASE
    to: Name

    def apply(self, tx: Transaction) -> int:
        """A new version of the table, by which clients know the newer name."""
        table = tx.table(self.name, self.database)
        check_free(tx, self.to, self.database)
        # Not its title: every release must decide as 0.5 did, which wrote no `public/` before a name with a slash.
        scope = f"table/{table.name if table.database == DATABASE else table.title}"
        if scope in tx.state.pauses:
            raise CommandRefused(f"{scope} is paused under this name: end the pause first")
        renamed = replace(table, name=self.to, schema=replace(table.schema, version=table.schema.version + 1))
        tx.set_table(renamed)
        tx.event("rename_table", f"table {table.title} is called {renamed.title}", table_id=table.table_id)
        return table.table_id
