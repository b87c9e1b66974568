"""A frontend that has never heard from metasrv, as while a standalone grows into its cluster."""

import grpc.aio
import httpx
import psycopg
import pytest

from groundwork.protos.flight.v1 import flight_pb2, sql_pb2
from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.flight_sql import packed as command
from metasrv_frontend.service import Frontend
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.frontend.test_metrics import SNAPPY, packed
from tests.ports import free_ports


async def test_it_does_not_say_that_there_is_nothing() -> None:
    """Who asks what there is, waits until his deadline and is told why: an empty answer would be a wrong one."""
    address, flight, postgres, nobody = (f"127.0.0.1:{port}" for port in free_ports(4))
    config = FrontendConfig(
        cluster_id=CLUSTER_ID, node_id="fe-1", locality="site-1/zone-a", http_listen=address, metasrv=[nobody],
        flight_listen=flight, deadline_ms=20, postgres_listen=postgres, postgres_login_ms_max=1_000,
    )  # fmt: skip
    frontend = Frontend(config)
    await frontend.start()
    try:
        async with httpx.AsyncClient(base_url=f"http://{address}", verify=False) as http:
            for sql in ("SHOW TABLES", "USE plant; SELECT 1", "SELECT * FROM information_schema.tables"):
                assert (await http.post("/v1/sql", data={"sql": sql})).status_code in (503, 504), sql
            assert "sent its routes" in (await http.get("/query", params={"q": "SELECT * FROM cpu"})).text
            assert (await http.get("/api/v2/buckets")).status_code == 503
            asked = packed(wire.ReadRequest(queries=[wire.Query()]))
            assert (await http.post("/v1/prometheus/read", content=asked, headers=SNAPPY)).status_code == 503
        async with grpc.aio.insecure_channel(flight) as channel:
            ticket = flight_pb2.Ticket(ticket=command(sql_pb2.CommandGetTables())).SerializeToString()
            with pytest.raises(grpc.aio.AioRpcError, match="sent its routes"):
                await channel.unary_stream("/arrow.flight.protocol.FlightService/DoGet")(ticket).read()
        # Such a client was put into `public` for good, and its rows went to the table of that name there.
        with pytest.raises(psycopg.OperationalError, match=r"sent its routes|postgres_login_ms_max"):
            await psycopg.AsyncConnection.connect(f"postgresql://metrics@{postgres}/metrics")
    finally:
        await frontend.stop()
