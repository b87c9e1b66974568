"""One command's writes: keeps the indexes, the audit trail and the lists of what it touched.

A handler judges first and writes afterwards: it raises Refused only before its first write.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from groundwork.core.check import require
from groundwork.core.database import Database
from groundwork.core.ids import Lane, token_text
from groundwork.core.orders import StayEnd
from groundwork.core.routes import Phase
from groundwork.core.table import Column
from metasrv.core.replicated.audit import EVENT_REGIONS_MAX, AuditEvent, Outcome, regions_said
from metasrv.core.replicated.orders import table_holders, trimmer_of
from metasrv.core.replicated.records import (
    LaneState,
    MigrationRecord,
    NodeRecord,
    NodeStatus,
    RegionRecord,
    StayRecord,
    TableRecord,
)
from metasrv.core.replicated.state import LOSSES_LEVEL, ClusterState

ENDED_MOVES_LEVEL = 2  # the feature level from which a move that ends with a lane is an event
TTL_ORDERS_LEVEL = 2  # and from which a new time to live counts as an order


class CommandRefused(Exception):
    """The command does not hold any more. The text is for people."""


class Transaction:
    """See the module docstring."""

    def __init__(self, state: ClusterState, revision: int, wall_ms: int) -> None:
        self.state, self.revision, self.wall_ms = state, revision, wall_ms
        self.rejected: list[tuple[int, str]] = []
        self._events: list[AuditEvent] = []
        self._orders: dict[str, set[int]] = {}
        self._repeated: list[tuple[str, int]] = []
        self._nodes: set[str] = set()
        self._regions: set[int] = set()
        self._tables: set[int] = set()
        self._databases = False
        self._trims: set[str] = set()
        self._awaited: set[Lane] = set()  # where one is over, its trim order may have waited for this command
        self._epoch = 0
        self.expired: set[str] = set()  # scopes whose pause ended by itself with this very command
        self._expire_pauses()

    def _expire_pauses(self) -> None:
        for pause in [p for p in self.state.pauses.values() if 0 < p.expires_wall_ms <= self.wall_ms]:
            del self.state.pauses[pause.scope]
            self.expired.add(pause.scope)
            self.event("resume", f"the pause of {pause.scope} ({pause.reason or 'no reason given'}) expired")

    # --- tokens

    def token(self) -> int:
        """The next token. Tokens only grow."""
        taken = self.state.next_token
        require(taken > 0, "a token was asked for before the bootstrap")
        self.state.next_token = taken + 1
        return taken

    def epoch(self) -> int:
        """The one token that all regions assigned by this command share."""
        self._epoch = self._epoch or self.token()
        return self._epoch

    # --- nodes and lanes

    def set_node(self, node: NodeRecord) -> None:
        """Write a node record."""
        self.state.nodes[node.node_id] = node
        self._nodes.add(node.node_id)
        self._orders.setdefault(node.node_id, set())

    def incarnation(self, node_id: str, incarnation: int) -> NodeRecord:
        """The datanode, if this is its present incarnation. Raises CommandRefused."""
        node = self.state.nodes.get(node_id)
        if node is None:
            raise CommandRefused(f"{node_id} is not registered")
        if node.incarnation != incarnation:
            raise CommandRefused(
                f"{node_id} is incarnation {token_text(node.incarnation)} by now, not {token_text(incarnation)}"
            )
        return node

    def add_lane(self, lane: Lane) -> None:
        """A lane of a new incarnation."""
        require(lane not in self.state.lanes, f"lane {lane} would be used twice")
        self.state.lanes[lane] = LaneState(changed=self.revision)
        self.state.index_lane(lane)

    def end_lanes(self, lanes: Iterable[Lane]) -> None:
        """These lanes are over: their regions are lost, and migrations to or from them end here."""
        state = self.state
        fresh = [lane for lane in lanes if not state.is_over(lane)]
        for lane in fresh:
            state.lanes[lane] = replace(state.lanes[lane], over=True)
            state.index_over(lane)
            owned = state.regions_of(lane)
            self._regions.update(owned)
            self._orders.setdefault(lane.node_id, set()).update(owned)
        if fresh:
            self._end_migrations_of(set(fresh))

    def _end_migrations_of(self, ended: set[Lane]) -> None:
        moves: dict[tuple[int, str, str, str], list[int]] = {}
        for region_id, move in list(self.state.migrations.items()):
            if move.source in ended or move.target in ended:
                source, target = move.source.node_id, move.target.node_id
                lost = source if move.source in ended else target
                moves.setdefault((move.attempt, source, target, lost), []).append(region_id)
                self.end_migration(region_id)
        if self.state.feature_level >= ENDED_MOVES_LEVEL:
            for (attempt, source, target, lost), regions in sorted(moves.items()):
                said = f"the move of {regions_said(len(regions))} from {source} to {target} was cancelled"
                self.event("cancel", f"{said}: a lane of {lost} has ended", (source, target), regions, attempt=attempt)

    def end_incarnation(self, node: NodeRecord, status: NodeStatus, why: str) -> None:
        """The incarnation is over, and all its lanes with it."""
        self.end_lanes(
            lane for lane in self.state.lanes_of.get(node.node_id, ()) if lane.incarnation == node.incarnation
        )
        self.end_own_drain(node.node_id)
        self.set_node(replace(node, status=status, why=why))

    def end_own_drain(self, node_id: str) -> None:
        """A drain that the datanode asked for itself ends with its incarnation; an operator's goes on."""
        drain = self.state.drains.get(node_id)
        if drain and drain.by_node:
            del self.state.drains[node_id]

    def cover_lane(self, lane: Lane, position: int) -> None:
        """Some report covered the lane up to here."""
        record = self.state.lanes.get(lane)
        if record:
            reached = max(record.reached, position)
            self.state.lanes[lane] = replace(record, reached=reached, changed=self.revision)

    def set_trim(self, lane: Lane, below: int, trimmer: str | None) -> None:
        """Commit a trim point. Where a report raised the limit meanwhile it is not the last: it is looked at again."""
        record = self.state.lanes[lane]
        computed = self.revision if below == self.state.trim_limit(lane) else record.computed
        self.state.lanes[lane] = replace(record, trim=max(record.trim, below), computed=computed)
        if below > record.trim and trimmer:
            self._trims.add(trimmer)

    # --- regions

    def set_region(self, region_id: int, new: RegionRecord | None) -> None:
        """Write, or with None remove, a region."""
        state = self.state
        old = state.regions.get(region_id)
        if old is not None and new is not None and new.epoch < old.epoch:
            require(False, f"the epoch of region {region_id} would go back")
        state.index_region(region_id, old, new)
        if new is None:
            del state.regions[region_id]
            state.failures.pop(region_id, None)
            state.losses.pop(region_id, None)
        else:
            state.regions[region_id] = new
        if old:
            went_on = new is None or new.phase is not old.phase
            self._awaited.update(stay.lane for stay in old.stays if went_on or not state.staying.get(stay.lane))
        if old and new and old.phase is new.phase and old.epoch == new.epoch and old.lane == new.lane:
            return
        self._regions.add(region_id)
        if old and new and _same_order(old, new):
            return
        for region in (old, new):
            if region:
                self._orders.setdefault(region.lane.node_id, set()).add(region_id)

    def assign(self, region_ids: Sequence[int], target: Lane, ends: tuple[StayEnd, ...] = ()) -> None:
        """A new owner under the command's epoch: they enter the trim index here, not at their first reports.

        Hand-over positions committed earlier go along until their stay is covered: nobody may have claimed yet.
        Thousands are assigned at once while all else waits, so what is the same for all of them is done once.
        """
        state, epoch = self.state, self.epoch()
        if state.is_over(target):  # messages are made only where they are needed
            require(False, f"regions would go to {target}, which is over")
        regions, stay, left = state.regions, (StayRecord(target, epoch),), list[RegionRecord]()
        opening, dropping = Phase.OPENING, Phase.DROPPING
        for region_id in region_ids:
            old = regions.get(region_id)
            if old is None:
                regions[region_id] = RegionRecord(target, epoch, opening, epoch, stay)
                continue
            if epoch < old.epoch:
                require(False, f"the epoch of region {region_id} would go back")
            carried = old.ends + ends
            if carried:
                named = {(s.lane, s.epoch) for s in old.stays}
                carried = tuple(e for e in carried if (e.lane, e.stay_epoch) in named)
            phase = dropping if old.phase is dropping else opening
            regions[region_id] = RegionRecord(target, epoch, phase, epoch, old.stays + stay, carried)
            left.append(old)
        for region_id in state.failures.keys() & region_ids if state.failures else ():
            if state.reads_only(region_id) and state.feature_level >= LOSSES_LEVEL:
                state.losses.setdefault(region_id, ())
            if not state.failures[region_id].accepted:
                del state.failures[region_id]
        self._regions.update(region_ids)
        for lane in (*state.index_assigned(region_ids, left, target), target):
            self._orders.setdefault(lane.node_id, set()).update(region_ids)
        record = state.lanes[target]
        if record.changed != self.revision:
            state.lanes[target] = replace(record, changed=self.revision)

    def set_migration(self, region_id: int, migration: MigrationRecord) -> None:
        """Write a migration."""
        self.state.migrations[region_id] = migration
        self._orders.setdefault(migration.target.node_id, set()).add(region_id)

    def end_migration(self, region_id: int, resume: bool = True) -> None:
        """Forget a migration; an owner that was told to stop resumes, under a new epoch, in the stay it has."""
        migration = self.state.migrations.pop(region_id)
        self._orders.setdefault(migration.target.node_id, set()).add(region_id)
        region = self.state.regions[region_id]
        if resume and region.phase is Phase.STOPPING and not self.state.is_over(region.lane):
            self.set_region(region_id, replace(region, epoch=self.epoch(), phase=Phase.SERVING))

    def table(self, name: str, database: str) -> TableRecord:
        """The table of that name. Raises CommandRefused."""
        table = self.state.table_named(name, database)
        if table is None:
            raise CommandRefused(f"there is no table {name} in {database}")
        return table

    def column(self, table: TableRecord, name: str) -> Column:
        """The column of that name. Raises CommandRefused."""
        column = table.schema.column(name)
        if column is None:
            raise CommandRefused(f"table {table.title} has no column {name}")
        return column

    def database(self, name: str) -> Database:
        """The database of that name. Raises CommandRefused."""
        if name not in self.state.databases:
            raise CommandRefused(f"there is no database {name}")
        return self.state.databases[name]

    def set_database(self, name: str, database: Database | None) -> None:
        """Write, or with None remove, a database."""
        if database is None:
            del self.state.databases[name]
        else:
            self.state.databases[name] = database
        self._databases = True

    def set_table(self, table: TableRecord | None, table_id: int = 0) -> None:
        """Write a table, or with None remove the one of `table_id`, which frees its name."""
        if table is None:
            gone = self.state.tables.pop(table_id)
            del self.state.names[gone.database, gone.name]
        else:
            table_id = table.table_id
            held = self.state.tables.get(table_id)
            if held is not None and held.name != table.name:
                del self.state.names[held.database, held.name]
            self.state.tables[table_id] = table
            self.state.names[table.database, table.name] = table_id
        self._tables.add(table_id)

    def set_ttl(self, table: TableRecord, ttl_ms: int, own: bool) -> None:
        """A new version of the table, or datanodes would not hear of it. Until they have, no grant counts for them."""
        schema = replace(table.schema, version=table.schema.version + 1)
        self.set_table(replace(table, schema=schema, ttl_ms=ttl_ms, own_ttl=own))
        if self.state.feature_level >= TTL_ORDERS_LEVEL:
            for node_id in table_holders(self.state, table.table_id):
                self._orders.setdefault(node_id, set())

    # --- what is told

    def event(
        self, kind: str, sentence: str, nodes: Iterable[str] = (), regions: Iterable[int] = (), token: int = 0,
        **fields: object,
    ) -> None:  # fmt: skip
        """Add to the audit trail."""
        first = tuple(sorted(regions)[:EVENT_REGIONS_MAX])
        texts = {k: str(v) for k, v in fields.items()}
        names = tuple(dict.fromkeys(nodes))
        entry = AuditEvent(self.revision, self.wall_ms, kind, sentence, names, first, token or self._epoch, texts)
        self._events.append(entry)
        self.state.audit.append(entry)

    def repeat_order(self, node_id: str, region_id: int) -> None:
        """Have an order sent again. That changes no state, and no lease waits for it."""
        self._repeated.append((node_id, region_id))

    def reject(self, index: int, reason: str) -> None:
        """One report of many does not count."""
        self.rejected.append((index, reason))

    def told(self) -> tuple[AuditEvent, ...]:
        """The entries of the audit trail so far."""
        return tuple(self._events)

    def outcome(self, kind: str, value: int) -> Outcome:
        """Everything that was touched; bumps the orders revision of each node whose orders may have changed."""
        nodes = self.state.nodes
        for node_id in self._orders:
            if node_id in nodes:
                nodes[node_id] = replace(nodes[node_id], orders_revision=self.revision)
        for node_id, region_id in self._repeated:
            self._orders.setdefault(node_id, set()).add(region_id)
        ended = (lane for lane in self._awaited if self.state.is_over(lane))
        self._trims.update(filter(None, (trimmer_of(self.state, lane) for lane in ended)))
        orders = {n: tuple(sorted(self._orders[n])) for n in sorted(self._orders)}
        return Outcome(
            self.revision, kind, value, events=self.told(), orders=orders, trims=tuple(sorted(self._trims)),
            regions=tuple(sorted(self._regions)), nodes=tuple(sorted(self._nodes)), tables=tuple(sorted(self._tables)),
            rejected=tuple(self.rejected), databases=self._databases,
        )  # fmt: skip


def _same_order(old: RegionRecord, new: RegionRecord) -> bool:
    """Opening and serving under the same epoch are the same order."""
    steady = (Phase.OPENING, Phase.SERVING)
    return (old.lane, old.epoch) == (new.lane, new.epoch) and old.phase in steady and new.phase in steady
