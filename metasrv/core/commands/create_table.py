"""A new table. Its regions are assigned by this very command: a datanode that dies before its first report is failed
over like any other (T19).
"""

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from groundwork.core.check import require
from groundwork.core.errors import BadInput
from groundwork.core.ids import Count, Lane, Name, Text
from groundwork.core.ranges import Ranges
from groundwork.core.table import (
    DATABASE,
    NAME_BYTES_MAX,
    PARTITIONS_KEPT_MAX,
    Column,
    ColumnRole,
    MergeMode,
    Schema,
    check_columns,
    check_partition_ranges,
)
from metasrv.core.commands.command import Command
from metasrv.core.inventory import Inventory
from metasrv.core.placement import Capacity, overfull, unfit
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.records import TableRecord
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction

REGIONS_MAX = 4_000_000


def plan_table(
    state: ClusterState, inventory: Inventory, partitions: int, planned: Mapping[Lane, int] = MappingProxyType({})
) -> tuple[tuple[Lane, ...], tuple[int, ...]]:
    """Lanes, and for each partition an index into them. Raises BadInput when no datanode can take them.

    `planned` is what tables get that are being made meanwhile: without it all of them would go to one datanode.
    """
    pool = Capacity(state, inventory, planned=planned)
    if not pool.nodes():
        raise BadInput(
            "partitions",
            "no datanode is up, well and free to take regions: start one or end a drain, then try again",
        )
    if pool.free() < partitions:
        raise BadInput("partitions", f"the datanodes have room for {pool.free()} more regions, not {partitions}")
    lanes: dict[Lane, int] = {}
    placement = tuple(lanes.setdefault(lane, len(lanes)) for lane in pool.spread(partitions))
    require(len(placement) == partitions, "there was room, and then there was none")
    faults = check_table(state, tuple(lanes), placement, partitions)
    require(not faults, f"the placement of a table breaks its own rules: {faults[:3]}")
    return tuple(lanes), placement


def check_table(state: ClusterState, lanes: Sequence[Lane], placement: Sequence[int], partitions: int) -> list[str]:
    """The rules that the placement of a new table breaks."""
    if len(placement) != partitions or not all(0 <= at < len(lanes) for at in placement):
        return [f"{len(placement)} of {partitions} partitions have a lane, or one that is not named"]
    incoming: dict[str, int] = {}
    for at in placement:
        incoming[lanes[at].node_id] = incoming.get(lanes[at].node_id, 0) + 1
    return [f for lane in lanes for f in unfit(state, lane)] + overfull(state, incoming)


def check_free(tx: Transaction, name: str, database: str) -> None:
    """Refuse a name that a table or a view has: that of a dropped table is free once all its regions are gone."""
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise CommandRefused(f"the name {name!r} is not 1 to {NAME_BYTES_MAX} bytes long")
    if tx.database(database).view(name):
        raise CommandRefused(f"{name} is a view of {database}")
    taken = tx.state.tables.get(tx.state.names.get((database, name), 0))
    if taken:
        raise CommandRefused(
            f"table {taken.title} {'is being dropped' if taken.dropping else 'exists'} (id {taken.table_id})"
        )


class CreateTable(Command, frozen=True, kw_only=True):
    """Partition p goes to lanes[placement[p]]. The value is the table id. Ids are never used again."""

    name: Name
    columns: tuple[Column, ...]
    partition_columns: tuple[Name, ...] = ()  # empty: all tags
    partitions: Annotated[int, Meta(ge=1, le=PARTITIONS_KEPT_MAX)] = 1
    ranges: Ranges | None = None
    priority: Annotated[int, Meta(ge=0, le=2**31)] = 0
    merge_mode: MergeMode = "last_row"
    database: Name = DATABASE
    ttl_ms: Count | None = None  # None: that of its database
    comment: Text = ""
    lanes: tuple[Lane, ...]
    placement: tuple[int, ...]

    def apply(self, tx: Transaction) -> int:
        """Its regions are assigned with it."""
        state = tx.state
        columns = tuple(replace(c, since_version=1, number=n) for n, c in enumerate(self.columns))
        check_columns(columns)
        tags = tuple(c.name for c in columns if c.role is ColumnRole.TAG)
        distinct = set(self.partition_columns)
        if not distinct <= set(tags) or len(distinct) < len(self.partition_columns):
            raise CommandRefused("partition columns are distinct tags of the table")
        if self.ranges is not None:
            check_partition_ranges(self.ranges, self.partition_columns, columns, self.partitions)
        ttl_ms = tx.database(self.database).ttl_ms if self.ttl_ms is None else self.ttl_ms
        table = TableRecord(
            state.next_table_id, self.name, Schema(1, columns, self.merge_mode), self.partition_columns or tags,
            self.partitions, self.priority, self.database, ttl_ms, self.comment, self.ttl_ms is not None,
            remaining=self.partitions, request_id=self.request_id, ranges=self.ranges,
        )  # fmt: skip
        add_table(tx, table, self.lanes, self.placement, "was created")
        state.next_table_id += 1
        return table.table_id


def add_table(tx: Transaction, table: TableRecord, lanes: Sequence[Lane], placement: Sequence[int], how: str) -> None:
    """A table that is not there yet, with its regions at their owners. Refused where anything is in its way."""
    state = tx.state
    check_free(tx, table.name, table.database)
    if len(placement) != table.partitions or any(not 0 <= at < len(lanes) for at in placement):
        raise CommandRefused("the placement does not name one lane per partition")
    for lane in lanes:
        if unfit(state, lane):
            raise CommandRefused(f"{lane.node_id} cannot take regions on lane {lane} any more: plan again")
    if len(state.regions) + table.partitions > REGIONS_MAX:
        raise CommandRefused(f"the cluster would have more than {REGIONS_MAX:,} regions")
    tx.set_table(table)
    given: dict[int, list[int]] = {}
    for region, at in zip(table.region_ids, placement, strict=True):
        given.setdefault(at, []).append(region)
    for at, regions in given.items():
        tx.assign(regions, lanes[at])
    nodes = sorted({lane.node_id for lane in lanes})
    said = f"table {table.title} {how} with {regions_said(table.partitions)} on {', '.join(nodes)}"
    tx.event("create_table", said, nodes, table.region_ids[:16], table_id=table.table_id)
