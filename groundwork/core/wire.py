"""Between protobuf messages and our own records: messages go no further into a program than this."""

from collections.abc import Iterable
from typing import cast
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from groundwork.core.database import Database, View
from groundwork.core.errors import BadInput
from groundwork.core.heartbeat import Expected, Grant, Heartbeat, LaneHealth, LeaseRefusal
from groundwork.core.ids import Lane
from groundwork.core.levels import FIRST_RELEASE
from groundwork.core.manifest import Stay
from groundwork.core.orders import Order, OrderKind, Orders, StayEnd, TrimOrder
from groundwork.core.ranges import Cut, Ranges
from groundwork.core.reports import Closed, Covered, Prepared, RegionFailed, Report, Serving, Stopped
from groundwork.core.routes import Phase, Route
from groundwork.core.table import DATABASE, Column, ColumnRole, MergeMode, Schema, Table, check_type
from groundwork.protos.metasrv.v1 import heartbeat_pb2, nodes_pb2, types_pb2

_ROLES = frozenset(int(role) for role in ColumnRole)
_ORDER_KINDS = {int(kind): kind for kind in OrderKind}
HINDRANCE_BYTES_MAX = 600  # a whole heartbeat has to fit into 4 KiB
STORES_MAX, ADDRESS_MAX = 3, 100
_VIEWS = WeakKeyDictionary[View, types_pb2.View]()  # each is encoded once, and kept for as long as it lives
RELEASE_MAX = 40  # characters that are kept of the name of one


def lane_to_wire(lane: Lane) -> types_pb2.Lane:
    return types_pb2.Lane(node_id=lane.node_id, incarnation=lane.incarnation, index=lane.index)


def lane_from_wire(lane: types_pb2.Lane) -> Lane:
    return Lane(lane.node_id, lane.incarnation, lane.index)


def column_to_wire(column: Column) -> types_pb2.Column:
    return types_pb2.Column(
        name=column.name,
        type=column.type,
        role=cast(types_pb2.ColumnRole.ValueType, int(column.role)),
        since_version=column.since_version,
        not_null=not column.nullable,
        default=column.default,
        comment=column.comment,
        number=column.number,
        until_version=column.until_version,
        stored=column.stored,
    )


def column_from_wire(column: types_pb2.Column) -> Column:
    """A column from the wire. Raises BadInput for a type or role that this program does not know."""
    if int(column.role) not in _ROLES:
        raise BadInput(f"column {column.name}", f"role {column.role} is not one of TAG, TIME, FIELD")
    found = Column(
        column.name, column.type, ColumnRole(column.role), column.since_version or 1, not column.not_null,
        column.default, column.comment, column.number, column.until_version, column.stored,
    )  # fmt: skip
    check_type(found)
    return found


def merge_mode_from_wire(name: str) -> MergeMode:
    """A way of merging from the wire. Raises BadInput for one that this program does not know."""
    if name not in ("", "last_row", "last_non_null"):
        raise BadInput("merge_mode", f"{name!r} is not last_row or last_non_null")
    return "last_non_null" if name == "last_non_null" else "last_row"


def table_to_wire(table: Table) -> types_pb2.Table:
    return types_pb2.Table(
        table_id=table.table_id,
        name=table.name,
        schema_version=table.schema.version,
        columns=[column_to_wire(c) for c in table.schema.columns],
        partition_columns=table.partition_columns,
        partitions=table.partitions,
        priority=table.priority,
        merge_mode=table.schema.merge_mode,
        database=table.database,
        ttl_ms=table.ttl_ms,
        comment=table.comment,
        past_columns=map(column_to_wire, table.schema.past),
        own_ttl=table.own_ttl,
        ranges=ranges_to_wire(table.ranges),
    )


def table_from_wire(table: types_pb2.Table) -> Table:
    """A table from the wire. Raises BadInput for what this program does not know."""
    schema = Schema(
        table.schema_version, tuple(map(column_from_wire, table.columns)), merge_mode_from_wire(table.merge_mode),
        tuple(map(column_from_wire, table.past_columns)),
    )  # fmt: skip
    return Table(
        table.table_id, table.name, schema, tuple(table.partition_columns), table.partitions or 1, table.priority,
        table.database or DATABASE, table.ttl_ms, table.comment, table.own_ttl,
        ranges_from_wire(table.ranges) if table.HasField("ranges") else None,
    )  # fmt: skip


def ranges_to_wire(ranges: Ranges | None) -> types_pb2.Ranges | None:
    if ranges is None:
        return None
    told = types_pb2.Ranges(cells=ranges.cells)
    for cuts in ranges.cuts:
        column = told.columns.add()
        for value, after in cuts:
            if isinstance(value, str):
                column.cuts.add(text=value, after=after)
            else:
                column.cuts.add(number=value, after=after)
    return told


def ranges_from_wire(told: types_pb2.Ranges) -> Ranges:
    """Ranges from the wire. They are not checked."""
    cuts = (
        tuple(Cut(cut.text if cut.WhichOneof("value") == "text" else cut.number, cut.after) for cut in column.cuts)
        for column in told.columns
    )
    return Ranges(tuple(cuts), tuple(told.cells))


def database_to_wire(database: Database) -> types_pb2.Database:
    return types_pb2.Database(name=database.name, ttl_ms=database.ttl_ms, views=map(_kept_view, database.views))


def database_from_wire(database: types_pb2.Database) -> Database:
    return Database(database.name, database.ttl_ms, tuple(map(view_from_wire, database.views)))


def view_to_wire(view: View) -> types_pb2.View:
    return types_pb2.View(name=view.name, query=view.query, columns=map(column_to_wire, view.columns))


def _kept_view(view: View) -> types_pb2.View:
    """Each change of a database tells of all views, and those may have 70,000 columns together."""
    if (message := _VIEWS.get(view)) is None:
        message = _VIEWS[view] = view_to_wire(view)
    return message


def view_from_wire(view: types_pb2.View) -> View:
    return View(view.name, view.query, tuple(map(column_from_wire, view.columns)))


def route_to_wire(route: Route) -> types_pb2.Route:
    return types_pb2.Route(
        region_id=route.region_id,
        node_id=route.node_id,
        incarnation=route.incarnation,
        address=route.address,
        epoch=route.epoch,
        phase=cast(types_pb2.Phase.ValueType, int(route.phase)),
        locality=route.locality,
    )


def route_from_wire(route: types_pb2.Route) -> Route:
    """A route from the wire. Raises BadInput for a phase that this program does not know."""
    try:
        phase = Phase(route.phase)
    except ValueError as error:
        raise BadInput("phase", f"{route.phase} is no phase of a region that this program knows: upgrade it") from error
    return Route(route.region_id, route.node_id, route.incarnation, route.address, route.epoch, phase, route.locality)


def heartbeat_to_wire(cluster_id: str, number: int, heartbeat: Heartbeat) -> heartbeat_pb2.BeatRequest:
    """A heartbeat for the wire. `number` counts up in one process life."""
    return heartbeat_pb2.BeatRequest(
        sender=types_pb2.Sender(cluster_id=cluster_id, node_id=heartbeat.node_id, incarnation=heartbeat.incarnation),
        beat=number,
        lanes=[
            heartbeat_pb2.LaneHealth(index=lane.index, open=lane.open, append_age_ms=lane.append_age_ms)
            for lane in heartbeat.lanes
        ],
        store_probe_age_ms=heartbeat.store_probe_age_ms,
        unflushed_bytes=heartbeat.unflushed_bytes,
        replay_ms=heartbeat.replay_ms,
        replay_objective_ms=heartbeat.replay_objective_ms,
        flush_age_ms=heartbeat.flush_age_ms,
        directory_room_bytes=heartbeat.directory_room_bytes,
        stores_unreached=[address[:ADDRESS_MAX] for address in heartbeat.stores_unreached[:STORES_MAX]],
        hindrance=heartbeat.hindrance.encode(errors="replace")[:HINDRANCE_BYTES_MAX].decode(errors="ignore"),
    )


def heartbeat_from_wire(beat: heartbeat_pb2.BeatRequest) -> Heartbeat:
    """A heartbeat from the wire."""
    return Heartbeat(
        beat.sender.node_id,
        beat.sender.incarnation,
        tuple(LaneHealth(lane.index, lane.open, lane.append_age_ms) for lane in beat.lanes),
        beat.store_probe_age_ms,
        beat.unflushed_bytes,
        beat.replay_ms,
        beat.replay_objective_ms,
        beat.unleased_ms,
        beat.answer_ms,
        beat.clock_ahead_ms,
        beat.release[:RELEASE_MAX] or FIRST_RELEASE,
        beat.hindrance[:HINDRANCE_BYTES_MAX],
        beat.flush_age_ms,
        tuple(address[:ADDRESS_MAX] for address in beat.stores_unreached[:STORES_MAX]),
        beat.directory_room_bytes if beat.HasField("directory_room_bytes") else None,
    )


def verdict_to_wire(
    number: int, verdict: Grant | LeaseRefusal, term: int = 0, leader_address: str = ""
) -> heartbeat_pb2.BeatReply:
    """The answer to heartbeat `number`, by a replica that knows of this term and leader."""
    reply = heartbeat_pb2.BeatReply(beat=number, term=term, leader_address=leader_address)
    if isinstance(verdict, LeaseRefusal):
        reply.refusal = cast(heartbeat_pb2.Refusal.ValueType, int(verdict))
    else:
        reply.grant.lease_ms, reply.grant.beat_ms = verdict.lease_ms, verdict.beat_ms
        reply.grant.assignment_revision = verdict.assignment_revision
        reply.grant.lanes.extend(verdict.lanes)
        reply.grant.prove, reply.grant.feature_level = verdict.prove, verdict.feature_level
        for some in verdict.expected:
            reply.grant.expected.add(lane=lane_to_wire(some.lane), region_ids=some.region_ids)
    return reply


def verdict_from_wire(reply: heartbeat_pb2.BeatReply) -> Grant | LeaseRefusal:
    """What an answer says of the lease."""
    if not reply.HasField("grant"):
        return LeaseRefusal(reply.refusal)
    grant = reply.grant
    expected = tuple(Expected(lane_from_wire(some.lane), tuple(some.region_ids)) for some in grant.expected)
    revision, lanes = grant.assignment_revision, tuple(grant.lanes)
    return Grant(grant.lease_ms, grant.beat_ms, revision, lanes, expected, grant.prove, grant.feature_level)


def orders_to_wire(told: Orders) -> nodes_pb2.OrdersReply:
    reply = nodes_pb2.OrdersReply(
        snapshot=told.snapshot,
        revision=told.revision,
        trims=[
            nodes_pb2.TrimOrder(lane=lane_to_wire(trim.lane), below=trim.below, finished=trim.finished)
            for trim in told.trims
        ],
        tables=map(table_to_wire, told.tables),
    )
    add_orders(reply, told.orders)
    return reply


def add_orders(reply: nodes_pb2.OrdersReply, orders: Iterable[Order]) -> None:
    """Regions that came together have the same order but for their ids: it is made once, and copied."""
    made: dict[Order, nodes_pb2.Order] = {}
    for order in orders:
        alike = replace(order, region_id=0, table_id=0)
        told = reply.orders.add()
        told.CopyFrom(made.get(alike) or made.setdefault(alike, _order_to_wire(alike)))
        told.region_id, told.table_id = order.region_id, order.table_id


def orders_from_wire(reply: nodes_pb2.OrdersReply) -> Orders:
    """Orders from the wire. Raises BadInput for a table or a route that this program does not know."""
    trims = tuple(TrimOrder(lane_from_wire(trim.lane), trim.below, trim.finished) for trim in reply.trims)
    tables = tuple(map(table_from_wire, reply.tables))
    return Orders(reply.revision, tuple(map(_order_from_wire, reply.orders)), trims, tables, reply.snapshot)


def _order_to_wire(order: Order) -> nodes_pb2.Order:
    return nodes_pb2.Order(
        region_id=order.region_id,
        table_id=order.table_id,
        kind=cast(nodes_pb2.OrderKind.ValueType, int(order.kind)),
        epoch=order.epoch,
        attempt=order.attempt,
        lane_index=order.lane_index,
        ends=[
            types_pb2.StayEnd(lane=lane_to_wire(end.lane), stay_epoch=end.stay_epoch, position=end.position)
            for end in order.ends
        ],
        over=map(lane_to_wire, order.over),
        from_lane=None if order.from_lane is None else lane_to_wire(order.from_lane),
        revision=order.revision,
        had_loss=order.had_loss,
        moved_to=None if order.moved_to is None else route_to_wire(order.moved_to),
        accepted=order.accepted,
        flushed_epoch=order.flushed_epoch,
        flushed_below=order.flushed_below,
    )


def _order_from_wire(order: nodes_pb2.Order) -> Order:
    return Order(
        order.region_id,
        order.table_id,
        _ORDER_KINDS.get(order.kind, OrderKind.UNKNOWN),
        order.epoch,
        order.attempt,
        order.lane_index,
        tuple([StayEnd(lane_from_wire(end.lane), end.stay_epoch, end.position) for end in order.ends]),
        tuple(map(lane_from_wire, order.over)),
        lane_from_wire(order.from_lane) if order.HasField("from_lane") else None,
        order.revision,
        order.had_loss,
        route_from_wire(order.moved_to) if order.HasField("moved_to") else None,
        tuple(order.accepted),
        order.flushed_epoch,
        order.flushed_below,
    )


def report_to_wire(report: Report) -> nodes_pb2.RegionReport:
    """A report for the wire. Who sends it is said once, by the request."""
    told = nodes_pb2.RegionReport(region_id=report.region_id, epoch=report.epoch)
    match report:
        case Serving():
            told.serving.replayed_entries = report.replayed_entries
            told.serving.seal_ms, told.serving.claim_ms = report.seal_ms, report.claim_ms
            told.serving.replay_ms = report.replay_ms
        case Prepared():
            told.prepared.attempt = report.attempt
        case Stopped():
            told.stopped.attempt, told.stopped.position = report.attempt, report.position
            told.stopped.lane.CopyFrom(lane_to_wire(report.lane))
            told.stopped.stay_epoch = report.stay_epoch
        case Covered():
            told.covered.SetInParent()
            told.covered.stays.extend(map(_stay_to_wire, report.stays))
        case RegionFailed():
            told.failed.kind, told.failed.message = report.kind, report.message
            told.failed.read_only, told.failed.stay_epoch = report.read_only, report.stay_epoch
            if report.lane is not None:
                told.failed.lane.CopyFrom(lane_to_wire(report.lane))
            if report.closed_position is not None:
                told.failed.closed_position = report.closed_position
        case Closed():
            told.closed.SetInParent()
    return told


def report_from_wire(sender: types_pb2.Sender, told: nodes_pb2.RegionReport) -> Report | None:
    """A report from the wire; None for one of a kind that only a newer release knows. Its bounds are not checked."""
    common = (sender.node_id, sender.incarnation, told.region_id, told.epoch)
    match told.WhichOneof("what"):
        case "serving":
            s = told.serving
            return Serving(*common, s.replayed_entries, s.seal_ms, s.claim_ms, s.replay_ms)
        case "prepared":
            return Prepared(*common, told.prepared.attempt)
        case "stopped":
            t = told.stopped
            return Stopped(*common, t.attempt, lane_from_wire(t.lane), t.stay_epoch, t.position)
        case "covered":
            return Covered(*common, tuple(map(_stay_from_wire, told.covered.stays)))
        case "failed":
            f = told.failed
            lane = lane_from_wire(f.lane) if f.HasField("lane") else None
            closed = f.closed_position if f.HasField("closed_position") else None
            return RegionFailed(*common, f.kind, f.message, f.read_only, lane, f.stay_epoch, closed)
        case "closed":
            return Closed(*common)
    return None


def _stay_to_wire(stay: Stay) -> nodes_pb2.Stay:
    return nodes_pb2.Stay(
        lane=lane_to_wire(stay.lane), epoch=stay.epoch, start=stay.start, end=stay.end, covered=stay.covered
    )


def _stay_from_wire(stay: nodes_pb2.Stay) -> Stay:
    end = stay.end if stay.HasField("end") else None
    return Stay(lane_from_wire(stay.lane), stay.epoch, stay.start, end, stay.covered)
