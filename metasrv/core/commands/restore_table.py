"""A table that comes back from a backup: its id is set aside, its files are put under that, and then it is made.

Rows are ordered by the epoch that they were written under. So tokens go forward first: whatever is written from now on
is newer than what comes back.
"""

from typing import Annotated

from msgspec import Meta
from msgspec.structs import asdict

from groundwork.core.errors import BadInput, Refused, Unknown
from groundwork.core.ids import Lane
from groundwork.core.table import Table, check_columns
from groundwork.core.wire import table_from_wire, table_to_wire
from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.commands.create_table import add_table, plan_table
from metasrv.core.inventory import Inventory
from metasrv.core.placement import silent_for_now
from metasrv.core.replicated.records import TableRecord
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import TTL_ORDERS_LEVEL, CommandRefused, Transaction

PastToken = Annotated[int, Meta(ge=0, le=2**53)]


@operation("reserve-table")
class ReserveTableRequest(Request, frozen=True):
    """Set an id aside for a table that comes back from a backup."""

    by_hand = False
    for_administrators = True
    newest_token: PastToken  # of all that its files have

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Nothing is in its way."""
        return Plan("an id is set aside for a table of a backup", ReserveTable(newest_token=self.newest_token))


class ReserveTable(Command, frozen=True, kw_only=True):
    """The value is the id."""

    newest_token: PastToken

    def apply(self, tx: Transaction) -> int:
        """Tokens only go forward, and an id is never given again."""
        state = tx.state
        if not state.next_token:
            raise CommandRefused("the cluster has not begun yet")
        state.next_token = max(state.next_token, self.newest_token + 1)
        state.next_table_id += 1
        return state.next_table_id - 1


@operation("restore-table")
class RestoreTableRequest(Request, frozen=True):
    """Make a table whose files are there already."""

    by_hand = False
    for_administrators = True
    table: Table  # under an id that was set aside

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        """Refused where its name is taken, or where no datanode has room."""
        table = self.table
        try:  # what no message can carry would break the streams of orders and routes, for all tables
            table_from_wire(table_to_wire(table))
        except ValueError as error:
            raise BadInput("table", f"no datanode could be told of it ({error}): restore another backup") from error
        if state.table_named(table.name, table.database) is not None:
            raise Refused("exists", f"there is a table {table.name!r} in {table.database} already")
        held = state.tables.get(table.table_id)  # it may have been renamed before its drop
        if (table.database, table.name) in state.names or (held and held.dropping):
            then = "type the same again once it is gone. If that lasts, `metactl doctor` says which datanode is away"
            raise Refused("conflict", f"a table {table.name!r} in {table.database} is still being dropped: {then}")
        try:
            lanes, placement = plan_table(state, inventory, table.partitions, by.planned)
        except BadInput as error:
            if unheard := silent_for_now(state, inventory):  # whoever asks waits for them, as for a new table
                raise Unknown(f"datanodes are not heard for a moment: {', '.join(unheard[:5])}") from error
            raise
        return Plan(
            f"table {table.name} of {table.database} comes back",
            RestoreTable(table=table, lanes=lanes, placement=placement),
        )


class RestoreTable(Command, frozen=True, kw_only=True):
    """Partition p goes to lanes[placement[p]], whose datanode finds the region's manifest. The value is the id."""

    table: Table
    lanes: tuple[Lane, ...]
    placement: tuple[int, ...]

    def apply(self, tx: Transaction) -> int:
        """It keeps its columns with all that they ever were: its files have them by those names."""
        table_id = self.table.table_id
        if not 0 < table_id < tx.state.next_table_id or table_id in tx.state.tables:
            raise CommandRefused(f"the id {table_id} was not set aside for a table that comes back")
        check_columns(self.table.schema.columns)
        record = TableRecord(**asdict(self.table), remaining=self.table.partitions, request_id=self.request_id)
        add_table(tx, record, self.lanes, self.placement, "came back from a backup")
        ttl_ms = tx.database(record.database).ttl_ms  # it may have been changed while the files were copied
        if not record.own_ttl and record.ttl_ms != ttl_ms and tx.state.feature_level >= TTL_ORDERS_LEVEL:
            tx.set_ttl(record, ttl_ms, own=False)
        return table_id
