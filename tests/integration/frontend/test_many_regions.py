"""A deadline passes while many regions are asked, some at a time: the refusal says what took the time."""

import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.routes import Route
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.core.wire import table_to_wire
from groundwork.protos.metasrv.v1 import types_pb2
from metasrv_frontend.core.outcomes import FailedAttempt, Then
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.regions.owners import REGIONS_AT_ONCE_MAX, Owners, RegionUnreachable
from metasrv_frontend.regions.route_waits import RouteWaits
from tests.integration.agent.harness import CLUSTER_ID
from tests.sim.clock import SimClock, run_sim

REGIONS = [(7 << 32) + number for number in range(20 * REGIONS_AT_ONCE_MAX)]
ANSWER_MS, DEADLINE_MS = 100, 1_050


async def refusal(silent: int | None, said: FailedAttempt | None = None, deadline_ms: float = DEADLINE_MS) -> str:
    """Each region takes its time for an answer, and one may never give any."""
    clock = SimClock()
    routes = RouteClient(["127.0.0.1:1"], CLUSTER_ID, None, clock, "fe-1")
    table = Table(7, "t", Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME),)), partitions=len(REGIONS))
    owned = [
        types_pb2.Route(region_id=region, node_id="dn-1", incarnation=1, address="dn-1:1", epoch=1, phase=2)
        for region in REGIONS
    ]
    routes.cache.merge(1, [table_to_wire(table)], owned)

    async def attempt(route: Route, left_ms: float) -> bool | FailedAttempt:
        in_time = route.region_id != silent and left_ms > ANSWER_MS
        await clock.sleep(ANSWER_MS if in_time else left_ms)
        return said or in_time or FailedAttempt("NO_ANSWER", Then.NEWER_ROUTE, "dn-1 did not answer in time")

    owners = Owners(routes, RouteWaits(routes, clock), clock, Metrics())
    with pytest.raises(RegionUnreachable) as refused:
        await owners.ask(REGIONS, clock.now_ms() + deadline_ms, attempt)
    return str(refused.value)


def test_no_datanode_is_blamed_where_the_regions_were_too_many() -> None:
    assert run_sim(refusal(None)).startswith("320 of 640 regions had answered at the deadline")


def test_a_region_that_was_silent_all_the_time_is_named() -> None:
    assert run_sim(refusal(REGIONS[5])).startswith("region 7.5 did not answer as asked: NO_ANSWER: dn-1")


def test_nobody_is_told_to_ask_again_where_that_cannot_help() -> None:
    assert run_sim(refusal(None, FailedAttempt("READ_ONLY", Then.GIVE_UP, "a loss"))).endswith("READ_ONLY: a loss")
    assert run_sim(refusal(REGIONS[5])).endswith("; ask again")


def test_a_region_that_was_never_asked_is_not_said_to_lack_an_owner() -> None:
    """A statement that reads one table after another may have used up its time."""
    assert run_sim(refusal(None, deadline_ms=0)).startswith("the deadline came before region 7.0 was asked: allow more")
