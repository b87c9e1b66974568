"""An overloaded frontend answers InfluxQL with 503, so that a balancer or a client can ask again."""

import asyncio
from pathlib import Path

import pytest
from influxdb import InfluxDBClient
from influxdb.exceptions import InfluxDBServerError

from tests.integration.frontend.harness import cluster
from tests.integration.raft.cluster import until

SELECT = "SELECT v FROM cpu"


async def test_a_query_that_gets_no_turn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It got 200. With another status, Grafana looks for the sentence at the top of the answer."""
    monkeypatch.setattr("metasrv_frontend.places.WAIT_MS_MAX", 10)
    async with cluster(tmp_path, in_flight_queries_max=1) as c:
        w, go_on = c.world, asyncio.Event()
        assert (await w.write("cpu v=1 1")).status_code == 204
        c.nodes["dn-1"].wire.before_scan = go_on.wait
        first = asyncio.create_task(w.http.get("/query", params={"q": SELECT}))
        await until(lambda: w.frontend.running_queries, "the query runs")
        for q in (SELECT, f"SHOW DATABASES; {SELECT}; {SELECT}"):
            refused = await w.http.get("/query", params={"q": q})
            assert (refused.status_code, refused.headers.get("retry-after")) == (503, "1")
            assert "(in_flight_queries_max)" in refused.json()["error"]
        counted = {"face": "influxql", "status": "503"}
        assert w.frontend.metrics.registry.get_sample_value("frontend_requests_total", counted) == 2
        client = InfluxDBClient("127.0.0.1", w.http.base_url.port)
        with client, pytest.raises(InfluxDBServerError, match="ask again"):
            await asyncio.to_thread(client.query, SELECT)
        go_on.set()
        assert (await first).status_code == 200


async def test_a_request_with_a_change_is_not_to_be_sent_again(tmp_path: Path) -> None:
    """Its client has to learn which statements have run. A second DROP would take the rows that came in between."""
    async with cluster(tmp_path, queries_bytes_max=1 << 20) as (w, _):
        with w.frontend._queries.memory.share() as others:
            others.hold(2 << 20)
            reads = await w.http.post("/query", data={"q": "SHOW DATABASES"})
            changes = await w.http.post("/query", data={"q": "DROP DATABASE old; SHOW DATABASES"})
        assert (reads.status_code, changes.status_code) == (503, 200)
        assert ["ask again" in one.get("error", "") for one in changes.json()["results"]] == [False, True]
