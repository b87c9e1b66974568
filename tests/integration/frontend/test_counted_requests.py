"""A request that runs out of time at a datanode is counted so that the alert `RequestsFail` sees it."""

import asyncio
import json
import re
from pathlib import Path

import grpc.aio
import httpx
import psycopg
import pytest
from starlette.requests import Request
from starlette.responses import Response

from docs.reference import rules
from groundwork.protos.flight.v1 import flight_pb2, flight_pb2_grpc
from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from tests.integration.frontend.harness import World, cluster, world
from tests.integration.frontend.test_metrics import SNAPPY, packed
from tests.integration.raft.cluster import until
from tests.ports import free_ports

TABLE = "CREATE TABLE cpu (greptime_timestamp TIMESTAMP(3) TIME INDEX, greptime_value DOUBLE)"
SHORT = {"x-deadline-ms": "1500"}
pytestmark = pytest.mark.slow


def _failed(w: World, face: str) -> list[bool]:
    """For each status of that face, in the order in which they came: whether the alert takes it for a failure."""
    [failures] = re.findall('status=~"(.*?)"', next(r["expr"] for r in rules() if r["alert"] == "RequestsFail"))
    [family] = w.frontend.metrics.requests.collect()
    counted = [one.labels for one in family.samples if one.name.endswith("_total") and one.labels["face"] == face]
    return [bool(re.fullmatch(failures, labels["status"])) for labels in counted]


async def _has_a_table(w: World) -> None:
    """Its datanode does not answer. The engine has started, so no deadline is spent on that."""
    assert (await w.sql(TABLE)).status_code == 200
    await w.rows("SELECT 1")


async def test_influxql() -> None:
    """Its errors come inside an answer with status 200. A mistake of the client is no failure."""
    async with world() as w:
        await _has_a_table(w)
        for asked in ("SHOW DATABASES; DROP DATABASE x", "SELECT greptime_value FROM cpu"):
            await w.http.get("/query", params={"q": asked}, headers=SHORT)
        assert _failed(w, "influxql") == [False, False, True]


async def test_remote_read() -> None:
    """Those that succeed are counted, too, since the alert goes by the share."""
    async with world() as w:
        await _has_a_table(w)
        for name in ("nothing", "cpu"):
            query = wire.Query(end_timestamp_ms=10**12, matchers=[wire.LabelMatcher(name="__name__", value=name)])
            body = packed(wire.ReadRequest(queries=[query]))
            await w.http.post("/v1/prometheus/read", content=body, headers=SNAPPY | SHORT)
        assert _failed(w, "remote_read") == [False, True]


@pytest.mark.parametrize("cancels", [False, True])
async def test_flight(cancels: bool) -> None:
    """At its deadline gRPC cancels a call. A client that cancels much earlier may just have seen enough."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    async with world(flight_listen=address) as w, grpc.aio.insecure_channel(address) as channel:
        await _has_a_table(w)
        ticket = json.dumps({"database": "public", "sql_query": "SELECT * FROM cpu", "query_type": "sql"})
        stub = flight_pb2_grpc.FlightServiceStub(channel)
        call = stub.DoGet(iter([flight_pb2.Ticket(ticket=ticket.encode())]), timeout=50 if cancels else 1.5)
        if cancels:
            await until(lambda: w.frontend.running_queries, "the query runs")
            call.cancel()
        await until(lambda: _failed(w, "flight"), "it is counted")
        assert _failed(w, "flight") == [not cancels]


async def test_postgres_and_flight_when_it_is_overloaded_or_a_client_gives_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """Over HTTP these were failures, and here they were not, even if no query at all was answered."""
    monkeypatch.setattr("metasrv_frontend.places.WAIT_MS_MAX", 10)
    port, flight = free_ports(2)
    settings = {"postgres_listen": f"127.0.0.1:{port}", "flight_listen": f"127.0.0.1:{flight}"}
    address = f"host=127.0.0.1 port={port} user=ann"
    async with (
        world(in_flight_queries_max=1, **settings) as w,
        grpc.aio.insecure_channel(f"127.0.0.1:{flight}") as channel,
        await psycopg.AsyncConnection.connect(address, autocommit=True) as first,
        await psycopg.AsyncConnection.connect(address, autocommit=True) as second,
    ):
        await _has_a_table(w)
        waiting = asyncio.create_task(first.execute("SELECT * FROM cpu"))
        await until(lambda: w.frontend.running_queries, "the query runs")
        with pytest.raises(psycopg.errors.InsufficientResources):
            await second.execute("SELECT * FROM cpu")
        ticket = json.dumps({"database": "public", "sql_query": "SELECT * FROM cpu", "query_type": "sql"})
        call = flight_pb2_grpc.FlightServiceStub(channel).DoGet(iter([flight_pb2.Ticket(ticket=ticket.encode())]))
        assert await call.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        await first.cancel_safe()
        with pytest.raises(psycopg.errors.QueryCanceled):
            await waiting
        assert (_failed(w, "postgres"), _failed(w, "flight")) == ([True, True], [True])


async def test_a_write_whose_client_has_given_up(tmp_path: Path) -> None:
    """It is written in the end. Its client has seen a failure, and sends it again."""

    async def slowly(*_: object) -> None:
        await asyncio.sleep(1.5)

    async with cluster(tmp_path) as found:
        w = found.world
        assert (await w.write("cpu usage=1")).status_code == 204
        for node in found.nodes.values():
            node.wire.before_write = slowly
        with pytest.raises(httpx.ReadTimeout):
            await w.write("cpu usage=2", timeout=0.5)
        count = w.frontend.metrics.registry.get_sample_value
        await until(lambda: count("frontend_write_seconds_count") == 2, "it is written")
        assert _failed(w, "write") == [False, True]


async def test_a_request_that_meets_a_defect() -> None:
    """Its client gets a 500. It was not counted at all, so a frontend that failed each request looked idle."""

    async def broken(request: Request) -> Response:
        return Response(request.query_params["absent"])

    async with world() as w:
        w.frontend.app.add_route("/broken", broken)
        assert (await w.http.get("/broken")).status_code == 500
        assert _failed(w, "http") == [True]
