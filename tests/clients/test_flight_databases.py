"""Which database a client of Flight SQL means."""

import asyncio
from pathlib import Path

import adbc_driver_manager
import pytest
from adbc_driver_flightsql import dbapi

from tests.integration.frontend.harness import cluster
from tests.ports import free_ports


def delete_all(port: int, header: str, value: str) -> None:
    """With one header."""
    options = {f"adbc.flight.sql.rpc.call_header.{header}": value}
    with dbapi.connect(f"grpc://127.0.0.1:{port}", db_kwargs=options, autocommit=True) as db, db.cursor() as cursor:
        cursor.execute("DELETE FROM cpu")


async def test_a_client_that_names_its_database_in_another_way_does_not_get_public(tmp_path: Path) -> None:
    """The rows of `public` were deleted."""
    port = free_ports(1)[0]
    async with cluster(tmp_path, flight_listen=f"127.0.0.1:{port}") as c:
        assert (await c.world.write("cpu v=1 1", "/write?db=public")).status_code == 204
        with pytest.raises(adbc_driver_manager.Error, match="this header is empty"):
            await asyncio.to_thread(delete_all, port, "database", "")
        for header, value in (("db", "lab"), ("bucket", "lab/autogen"), ("x-greptime-db-name", "greptime-lab")):
            assert (await c.world.write("cpu v=1 1", "/write?db=lab")).status_code == 204
            await asyncio.to_thread(delete_all, port, header, value)
            assert await c.world.rows("SELECT count(*) FROM lab.cpu") == [[0]]
        assert await c.world.rows("SELECT count(*) FROM cpu") == [[1]]
