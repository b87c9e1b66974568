"""gRPC cancels the call of a Flight client that leaves, or runs out of time. What it began has to end in order."""

import asyncio

import grpc.aio
import pytest

from groundwork.protos.flight.v1 import flight_pb2, flight_pb2_grpc
from groundwork.protos.flight.v1.sql_pb2 import CommandStatementQuery
from metasrv_frontend.core.flight_sql import packed
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import world
from tests.ports import free_ports

DEADLINE_S = 2.0


@pytest.mark.slow
@pytest.mark.parametrize("cancels", [False, True])
async def test_a_create_as_whose_client_has_left_leaves_no_empty_table(cancels: bool) -> None:
    """P1: no datanode takes its rows. The table stayed, so a repeat with IF NOT EXISTS was a success."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    async with world(flight_listen=address) as w, grpc.aio.insecure_channel(address) as channel:
        state, clock = w.replica.machine.state, w.replica.clock
        assert (await w.sql("SELECT 1")).is_success, "its engine has started"
        command = packed(CommandStatementQuery(query="CREATE TABLE IF NOT EXISTS c AS SELECT now() AS ts, 1 AS v"))
        stub = flight_pb2_grpc.FlightServiceStub(channel)
        call = stub.GetFlightInfo(iter([flight_pb2.FlightDescriptor(cmd=command)]), timeout=DEADLINE_S)
        await until(lambda: bool(w.frontend._waits._waits), clock, "it waits for an owner")
        if cancels:
            call.cancel()
        await asyncio.gather(call, return_exceptions=True)
        await until(lambda: not w.frontend._flight.busy, clock, "the frontend is done with it")
        assert state.table_named("c") is None
