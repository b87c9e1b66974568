"""A datanode stays away and keeps its regions, or refuses this frontend. The rest goes on, and a balancer is told."""

import asyncio
from pathlib import Path

import grpc
import pytest

from groundwork.protos.datanode.v1 import datanode_pb2
from groundwork.runtime.clock import SystemClock
from metasrv.core import commands
from metasrv_frontend import readiness
from metasrv_frontend.regions import datanodes, outages
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import Context, cluster


async def test_a_datanode_that_is_lost_and_keeps_its_regions_takes_no_frontend_away(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All frontends said that they were cut off, so the balancer stopped the healthy tables, too."""
    monkeypatch.setattr(readiness, "DATANODES_AWAY_MS_MAX", 0)
    async with cluster(tmp_path) as c:
        w, clock = c.world, SystemClock()
        assert (await w.write("a v=1 1")).status_code == 204
        await c.nodes["dn-1"].wire.stop()
        await until(lambda: "1 of 1 datanodes" in w.frontend._readiness.why_not(), clock, "it seems to be cut off")
        incarnation = w.replica.machine.state.nodes["dn-1"].incarnation
        await w.replica.proposer.commit(commands.Suspect(node_id="dn-1", incarnation=incarnation, silent_ms=1))
        await until(lambda: not w.frontend._readiness.why_not(), clock, "it knows that nobody reaches dn-1")

        monkeypatch.setattr(datanodes, "UNUSED_MS", 0)
        assert (await w.http.get("/ready")).status_code == 200
        assert not list(w.frontend._nodes.connections()), "what is not needed is not dialled for ever"


async def test_a_frontend_that_all_datanodes_refuse_is_not_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its channels were connected, so it stayed in the balancer, and failed each write."""

    async def refuse(_: datanode_pb2.WriteRequest, context: Context) -> None:
        await context.abort(grpc.StatusCode.PERMISSION_DENIED, "it is not among the frontends")

    monkeypatch.setattr(readiness, "DATANODES_AWAY_MS_MAX", 0)
    async with cluster(tmp_path) as c:
        w, wire = c.world, c.nodes["dn-1"].wire
        assert (await w.write("a v=1 1")).status_code == 204
        wire.before_write = refuse
        writing = asyncio.create_task(w.write("a v=1 2"))
        await until(lambda: "1 of 1 datanodes" in w.frontend._readiness.why_not(), SystemClock(), "it is not ready")
        wire.before_write = None
        assert (await writing).status_code == 204
        assert (await w.http.get("/ready")).status_code == 200


async def test_queries_of_a_region_that_stays_down_leave_places_for_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One dashboard on that table took all of them until the deadline."""
    monkeypatch.setattr(outages, "LONG_MS", 0)
    async with cluster(tmp_path, in_flight_queries_max=2) as c:
        w = c.world
        assert (await w.write("a v=1 1")).status_code == 204
        await c.nodes["dn-1"].wire.stop()
        queries = [asyncio.create_task(w.sql("SELECT * FROM a")) for _ in range(2)]
        assert "other requests need the room" in (await next(asyncio.as_completed(queries))).text
        assert await w.rows("SELECT 1") == [[1]]
        for query in queries:
            query.cancel()
        await asyncio.gather(*queries, return_exceptions=True)
