"""What one program says is what the other reads: records come back from their messages as they were."""

from msgspec.structs import replace

from groundwork.core.heartbeat import Expected, Grant, Heartbeat, LaneHealth, LeaseRefusal
from groundwork.core.ids import Lane
from groundwork.core.manifest import Stay
from groundwork.core.orders import Order, OrderKind, Orders, StayEnd, TrimOrder
from groundwork.core.reports import Closed, Covered, Prepared, RegionFailed, Report, Serving, Stopped
from groundwork.core.routes import Phase, Route
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.core.wire import (
    heartbeat_from_wire,
    heartbeat_to_wire,
    orders_from_wire,
    orders_to_wire,
    report_from_wire,
    report_to_wire,
    verdict_from_wire,
    verdict_to_wire,
)
from groundwork.protos.metasrv.v1 import heartbeat_pb2, nodes_pb2, types_pb2

LANE = Lane("dn-1", 7, 2)


def test_a_heartbeat() -> None:
    """It carries the ages by which metasrv sees that a lane or the store hangs (T5, T6, T7)."""
    heartbeat = Heartbeat("dn-1", 7, (LaneHealth(0, True, 12), LaneHealth(1, False, 1 << 40)), 1_500, 10, 120, 500)
    told = heartbeat_to_wire("c", 3, heartbeat)
    assert (told.sender.cluster_id, told.beat) == ("c", 3)
    assert heartbeat_from_wire(told) == replace(heartbeat, release="0.1.0")  # which does not say so
    told.release = "0.2.0"
    assert heartbeat_from_wire(told).release == "0.2.0"
    assert heartbeat.open_lanes == {0}


def test_the_answer_to_a_heartbeat() -> None:
    """A grant, or the reason why there is none."""
    for verdict in (Grant(3_000, 500, 42, (0, 2), (Expected(Lane("dn-2", 7, 1), (1, 5)),), True, 2), *LeaseRefusal):
        told = verdict_to_wire(3, verdict, 5, "metasrv-1:4000")
        assert (told.beat, told.term, told.leader_address) == (3, 5, "metasrv-1:4000")
        assert verdict_from_wire(told) == verdict


def test_a_reason_that_only_a_newer_release_knows() -> None:
    """It grants nothing, and says nothing about the registration."""
    newer = heartbeat_pb2.BeatReply.FromString(b"\x28\x63")  # refusal = 99
    assert newer.refusal == 99
    assert verdict_from_wire(newer) is LeaseRefusal.NOT_LEADER


def test_reports() -> None:
    """Each kind, with everything in it and with nothing. An absent position is not position 0."""
    reports: tuple[Report, ...] = (
        Serving("dn-1", 7, 1, 9, 10, 11, 12, 13),
        Prepared("dn-1", 7, 1, 9, 3),
        Stopped("dn-1", 7, 1, 9, 3, LANE, 8, 17),
        Covered("dn-1", 7, 1, 9, (Stay(LANE, 8, 1, None, 5), Stay(LANE, 7, 0, 0, 0))),
        Covered("dn-1", 7, 1, 9),
        RegionFailed("dn-1", 7, 1, 9, "fenced", "why", True, LANE, 8, 0),
        RegionFailed("dn-1", 7, 1, 9, "damaged"),
        Closed("dn-1", 7, 1, 9),
    )
    sender = types_pb2.Sender(node_id="dn-1", incarnation=7)
    for report in reports:
        told = nodes_pb2.RegionReport.FromString(report_to_wire(report).SerializeToString())
        assert report_from_wire(sender, told) == report


def test_orders() -> None:
    """Each kind, with everything in it and with nothing."""
    there = Route(5, "dn-2", 8, "dn-2:4100", 9, Phase.SERVING, "site-1/zone-a")
    over, ends = (LANE, Lane("dn-3", 1, 0)), (StayEnd(LANE, 8, 17),)
    full = Order(5, 1, OrderKind.CLOSE, 9, 3, 2, ends, over, LANE, 40, True, there)
    table = Table(1, "cpu", Schema(3, (Column("ts", "timestamp_ns", ColumnRole.TIME),)), ("host",), 4, ttl_ms=60)
    orders = (full, *(Order(6, 1, kind, 9) for kind in OrderKind))
    for told in (Orders(), Orders(42, orders, (TrimOrder(LANE, 12),), (table,), snapshot=True)):
        assert orders_from_wire(nodes_pb2.OrdersReply.FromString(orders_to_wire(told).SerializeToString())) == told


def test_an_order_that_only_a_newer_release_knows() -> None:
    """The region stays as it is, and a snapshot still names it."""
    newer = nodes_pb2.Order.FromString(b"\x08\x05\x18\x63")  # region 5, kind 99
    [order] = orders_from_wire(nodes_pb2.OrdersReply(orders=[newer])).orders
    assert (order.region_id, order.kind) == (5, OrderKind.UNKNOWN)
