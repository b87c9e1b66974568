"""A request is let in by its headers, and may say what it wants minutes later. Its user counts as he is by then."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TypeVar

import grpc.aio
import pytest

from groundwork.protos.flight.v1 import flight_pb2, flight_pb2_grpc, sql_pb2
from groundwork.runtime.rpc import aio_channel
from metasrv_frontend.core import flight_sql
from metasrv_frontend.core.users import verifier_of
from metasrv_frontend.users import LOOK_MS
from tests.integration.frontend.harness import cluster
from tests.ports import free_ports

T = TypeVar("T")
SECRET, OTHER = (verifier_of(password, b"0123456789abcdef") for password in ("secret", "other"))


@pytest.mark.slow
@pytest.mark.parametrize(("then", "status"), [("", 401), (f"eve={OTHER}", 401), (f"eve:ro={SECRET}", 403)])
async def test_who_was_removed_meanwhile_changes_nothing(tmp_path: Path, then: str, status: int) -> None:
    """He could run any statement for ten more minutes."""
    users, address, changed = tmp_path / "users", f"127.0.0.1:{free_ports(1)[0]}", asyncio.Event()
    users.write_text(f"ann={SECRET}\neve={SECRET}")
    command = flight_sql.packed(sql_pb2.CommandStatementUpdate(query="CREATE DATABASE late"))

    async def late(said: T) -> AsyncIterator[T]:
        await changed.wait()
        yield said

    running = cluster(tmp_path, users_file=str(users), flight_listen=address)
    async with running as (one, _), aio_channel(address, None) as channel:
        stub, eve = flight_pb2_grpc.FlightServiceStub(channel), (("authorization", "Bearer eve:secret"),)
        descriptor = flight_pb2.FlightDescriptor(cmd=command)
        calls = [
            stub.DoGet(late(flight_pb2.Ticket(ticket=command)), metadata=eve),
            stub.DoPut(late(flight_pb2.FlightData(flight_descriptor=descriptor)), metadata=eve),
        ]
        bodies = {"/v1/sql": b"sql=CREATE+DATABASE+late", "/write?db=late": b"cpu v=1"}
        posts = asyncio.gather(*(one.http.post(path, content=late(body), headers=eve) for path, body in bodies.items()))
        await asyncio.sleep(1)
        users.write_text(f"ann={SECRET}\n{then}")
        await asyncio.sleep(1.2 * LOOK_MS / 1000)
        changed.set()
        assert [answer.status_code for answer in await posts] == [status, status]
        for call in calls:
            assert await call.code() in (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED)
        assert "late" not in one.frontend.routes.databases()
