"""Arrow Flight SQL by ADBC, Arrow's own interface to databases, and by the queries of InfluxDB 3's library."""

import asyncio
import datetime
from pathlib import Path
from typing import Any

import adbc_driver_manager
import grpc.aio
import pyarrow as pa
import pytest
from adbc_driver_flightsql import DatabaseOptions, dbapi
from influxdb_client_3 import InfluxDBClient3

from groundwork.protos.flight.v1 import flight_pb2, flight_pb2_grpc
from groundwork.protos.flight.v1.sql_pb2 import CommandGetCatalogs, CommandStatementQuery
from groundwork.runtime.clock import SystemClock
from metasrv_frontend.config import ServerTls
from metasrv_frontend.core.flight_sql import packed
from metasrv_frontend.core.users import verifier_of
from metasrv_frontend.protocols import flight
from tests.authority import Authority
from tests.clients.works import works
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster, world
from tests.ports import free_ports

LINES = b"cpu,host=a usage=1.5,cores=4i 1700000000000000001\ncpu,host=b usage=2.5 1700000060000000000"
TIME = datetime.datetime.fromisoformat("2023-11-14 22:13:20")


def see_tables(db: Any) -> None:
    """What tools list: the tables with their columns."""
    assert db.adbc_get_info()["vendor_name"] == "metasrv"
    assert db.adbc_get_table_schema("cpu", db_schema_filter="public").names == [
        "host", "greptime_timestamp", "usage", "cores"
    ]  # fmt: skip
    (catalog,) = db.adbc_get_objects(depth="columns", table_name_filter="c%").read_all().to_pylist()
    (schema,) = catalog["catalog_db_schemas"]
    (table,) = schema["db_schema_tables"]
    names = (catalog["catalog_name"], schema["db_schema_name"], table["table_name"], table["table_type"])
    assert names == ("greptime", "public", "cpu", "TABLE")
    assert [column["column_name"] for column in table["table_columns"]][:2] == ["host", "greptime_timestamp"]


def use_adbc(port: int) -> None:
    """Queries, values, many rows written at once, and refusals."""
    with dbapi.connect(f"grpc://127.0.0.1:{port}", autocommit=True) as db, db.cursor() as cursor:
        cursor.execute("SELECT host, greptime_timestamp, usage, cores FROM cpu ORDER BY host")
        found = cursor.fetch_arrow_table()
        assert found["greptime_timestamp"].type == pa.timestamp("ns")
        assert found["greptime_timestamp"].cast(pa.int64()).to_pylist()[0] == 1_700_000_000_000_000_001
        assert (found["usage"].to_pylist(), found["cores"].to_pylist()) == ([1.5, 2.5], [4, None])
        for host, least in (("a", 1.0), ("b", 2.0)):
            cursor.execute("SELECT host FROM cpu WHERE host = ? AND usage > ?", (host, least))
            assert cursor.fetchall() == [(host,)]
        rows = [("it's", TIME, number, None) for number in range(100)]
        made = [(f"c{n}", TIME, float(n), None if n % 2 else n) for n, _ in enumerate(rows)]
        cursor.executemany("INSERT INTO cpu (host, greptime_timestamp, usage, cores) VALUES (?, ?, ?, ?)", made)
        assert cursor.rowcount == 100
        cursor.execute("SELECT count(*), sum(usage), count(cores) FROM cpu WHERE host LIKE 'c%'")
        assert cursor.fetchall() == [(100, 4950.0, 50)]
        cursor.execute("SELECT repeat('x', 100000) AS x FROM generate_series(1, 100)")
        assert sum(len(text) for (text,) in cursor.fetchall()) == 10_000_000
        cursor.execute("USE information_schema; SELECT table_name FROM tables WHERE table_name = 'cpu'")
        assert cursor.fetchall() == [("cpu",)]
        with pytest.raises(adbc_driver_manager.ProgrammingError, match="nowhere"):
            cursor.execute("SELECT * FROM nowhere")
        see_tables(db)
    works("adbc-driver-flightsql", "queries with values, many rows written at once, lists of tables and columns")


def write_much(port: int) -> None:
    """More than one statement may hold is written. Of more than one call may have, nothing is."""
    with dbapi.connect(f"grpc://127.0.0.1:{port}", autocommit=True) as db, db.cursor() as cursor:
        cursor.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, v STRING)")
        rows = pa.table({"ts": pa.array(range(24), pa.timestamp("ms")), "v": ["x" * 100_000] * 24})
        with pytest.raises(adbc_driver_manager.Error, match="request_bytes_max"):
            cursor.executemany("INSERT INTO t VALUES (?, ?)", pa.concat_tables([rows[:12], rows[12:]]))
        cursor.executemany("INSERT INTO t VALUES (?, ?)", rows[12:])
        assert cursor.rowcount == 12
        cursor.execute("SELECT count(*) FROM t")
        assert cursor.fetchall() == [(12,)]


def use_influx(port: int) -> None:
    """The library asks for its rows by Flight, at a port of its own."""
    with InfluxDBClient3(
        host=f"http://127.0.0.1:{port}", database="public", token="t", query_port_overwrite=port
    ) as client:
        assert client.query("SELECT usage FROM cpu WHERE host = 'a'").to_pylist() == [{"usage": 1.5}]
    works("influxdb3-python", "queries in SQL (`query_port_overwrite`: the port of `flight_listen`)")


async def test_rows_come_as_arrow(tmp_path: Path) -> None:
    """Each reads what was written by line protocol."""
    port = free_ports(1)[0]
    async with cluster(tmp_path, flight_listen=f"127.0.0.1:{port}", request_bytes_max=2_000_000) as c:
        assert (await c.world.write(LINES)).status_code == 204
        await asyncio.to_thread(use_adbc, port)
        await asyncio.to_thread(write_much, port)
        await asyncio.to_thread(use_influx, port)


async def test_who_may_ask(tmp_path: Path) -> None:
    """With TLS and a password, once for a connection; a user who may only read writes nothing."""
    tls = Authority(tmp_path).issue("fe-1")
    verifier = verifier_of("sécret:", b"0123456789abcdef")
    (tmp_path / "users").write_text(f"ann={verifier}\nbert:ro={verifier}\n")
    port = free_ports(1)[0]
    settings = {"users_file": str(tmp_path / "users"), "client_tls": ServerTls(tls.certificate, tls.key)}

    def connect(user: str, password: str) -> Any:
        authority = {DatabaseOptions.TLS_ROOT_CERTS.value: Path(tls.authority).read_text()}
        return dbapi.connect(
            f"grpc+tls://127.0.0.1:{port}", {"username": user, "password": password, **authority}, autocommit=True
        )

    def ask() -> None:
        with connect("ann", "sécret:") as ann, ann.cursor() as cursor:
            cursor.execute("CREATE TABLE t (ts TIMESTAMP TIME INDEX, v INT)")
        with connect("bert", "sécret:") as bert, bert.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM t")
            assert cursor.fetchall() == [(0,)]
            with pytest.raises(adbc_driver_manager.Error, match="may not write"):
                cursor.execute("DROP TABLE t")
        for user in ("ann", "eve"):
            with pytest.raises(adbc_driver_manager.Error, match="user name or the password is wrong"):
                connect(user, "wrong")

    async with cluster(tmp_path, flight_listen=f"127.0.0.1:{port}", **settings):
        await asyncio.to_thread(ask)


async def test_calls_are_bounded_and_end_with_their_client() -> None:
    """One more is refused by name. A query ends with its client, and a call that sends nothing with its deadline."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    endless = CommandStatementQuery(query="SELECT count(*) FROM generate_series(1, 1000000000000) AS a(n)")
    async with world(flight_listen=address, flight_calls_max=1) as w, grpc.aio.insecure_channel(address) as channel:
        stub: flight_pb2_grpc.FlightServiceAsyncStub = flight_pb2_grpc.FlightServiceStub(channel)
        ticket = flight_pb2.Ticket(ticket=packed(endless))
        call = stub.DoGet(iter([ticket]))
        running = asyncio.ensure_future(call.read())
        await until(lambda: w.frontend.running_queries == 1, SystemClock(), "it runs")
        with pytest.raises(grpc.aio.AioRpcError, match="flight_calls_max"):
            await stub.GetFlightInfo(iter([flight_pb2.FlightDescriptor(cmd=packed(CommandGetCatalogs()))]))
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running
        await until(lambda: w.frontend.running_queries == 0, SystemClock(), "it is given up")
        silent = stub.DoPut(timeout=0.5)
        with pytest.raises(grpc.aio.AioRpcError, match="DEADLINE_EXCEEDED"):
            await silent.read()
        await until(lambda: not w.frontend._flight.busy, SystemClock(), "nothing waits for it")
        await stub.GetFlightInfo(iter([flight_pb2.FlightDescriptor(cmd=packed(CommandGetCatalogs()))]))


async def test_connections_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """One too many is closed at once, where the others are greeted."""
    monkeypatch.setattr(flight, "CONNECTIONS_MAX", 2)
    port = free_ports(1)[0]
    async with world(flight_listen=f"127.0.0.1:{port}"):
        greeted, writers = [], []
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            greeted.append(bool(await reader.read(1)))
            writers.append(writer)
        for writer in writers:
            writer.close()
        assert greeted == [True, True, False]


def change_and_ask(port: int) -> None:
    """By a statement that is prepared first, as ADBC's cursor has it."""
    with dbapi.connect(f"grpc://127.0.0.1:{port}", autocommit=True) as db, db.cursor() as cursor:
        make = "CREATE DATABASE x; USE x; CREATE TABLE t (ts TIMESTAMP TIME INDEX, v STRING)"
        cursor.execute(f"{make}; INSERT INTO t VALUES (1, 'a'); SELECT v FROM t WHERE v = ?", ("a",))
        assert cursor.fetchall() == [("a",)]
        with pytest.raises(adbc_driver_manager.ProgrammingError, match="nowhere"):
            cursor.execute("CREATE DATABASE y; SELECT * FROM nowhere")
        with pytest.raises(adbc_driver_manager.ProgrammingError, match="same text"):
            cursor.execute("USE x")  # the next statement would be about another database


@pytest.mark.long
async def test_changes_before_a_query_are_made_once(tmp_path: Path) -> None:
    """When its columns are asked for, which may depend on them, and not each time that its rows are fetched."""
    port = free_ports(1)[0]
    async with cluster(tmp_path, flight_listen=f"127.0.0.1:{port}") as c:
        await asyncio.to_thread(change_and_ask, port)
        text = "USE x; INSERT INTO t (ts) SELECT max(ts) + INTERVAL '1 second' FROM t; SELECT count(*) FROM t"
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            stub = flight_pb2_grpc.FlightServiceStub(channel)
            asked = flight_pb2.FlightDescriptor(cmd=packed(CommandStatementQuery(query=text)))
            info = await stub.GetFlightInfo(iter([asked]))
            for _ in range(2):
                assert await c.world.rows("SELECT count(*) FROM x.t") == [[2]]
                assert [data async for data in stub.DoGet(iter([info.endpoint[0].ticket]))]


async def test_what_has_begun_is_finished_and_nothing_new_is_begun() -> None:
    """A frontend that stopped went on taking calls, also behind a balancer, and then cut them in the middle."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    asked = flight_pb2.FlightDescriptor(cmd=packed(CommandGetCatalogs()))
    async with world(flight_listen=address) as found, grpc.aio.insecure_channel(address) as channel:
        stub = flight_pb2_grpc.FlightServiceStub(channel)
        begun = stub.GetFlightInfo()
        await until(lambda: found.frontend._flight.busy, SystemClock(), "the call is under way")
        stop = asyncio.create_task(found.frontend.stop())
        try:
            await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
            with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                await stub.GetFlightInfo(iter([asked]))
            assert (await found.http.get("/ready")).status_code == 503  # it has not begun to cut
            await begun.write(asked)
            assert (await begun).endpoint
        finally:
            await stop
