"""Answers as Arrow that are larger than a query may hold: they reach the client while they are made, whole or not."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from pathlib import Path

import grpc.aio
import httpx
import psutil
import pyarrow as pa
import pytest

from groundwork.core.arrow import END_OF_STREAM
from groundwork.protos.flight.v1 import flight_pb2
from groundwork.protos.flight.v1.flight_pb2_grpc import FlightServiceStub
from groundwork.protos.flight.v1.sql_pb2 import CommandStatementQuery
from groundwork.runtime.clock import SystemClock
from metasrv_frontend import flow
from metasrv_frontend.core.flight_sql import packed
from metasrv_frontend.core.flight_values import framed
from metasrv_frontend.core.results import PIECE_BYTES
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.users import verifier_of
from metasrv_frontend.flow import WAITING_BYTES
from metasrv_frontend.selects import Asker
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import World, cluster, world
from tests.ports import free_ports

QUERY_BYTES = 4 << 20
ROWS = 20_000
WIDE = "SELECT value, repeat('x', 1000) AS text FROM generate_series(1, {})"
ENDLESS = WIDE.format(2_000_000_000_000)
# At a row before which more has to leave than may wait.
FAILING = f"SELECT 1 / (value - 30000) AS v, text FROM ({ENDLESS})"
Pieces = AsyncIterator[bytes]


@asynccontextmanager
async def over_http(w: World, sql: str, deadline_ms: int = 50_000) -> AsyncIterator[Pieces]:
    """The bytes of an Arrow stream."""
    asked, headers = {"sql": sql, "format": "arrow"}, {"x-deadline-ms": str(deadline_ms)}
    async with w.http.stream("POST", "/v1/sql", data=asked, headers=headers) as answer:
        assert answer.status_code == 200, await answer.aread()
        yield answer.aiter_raw()


@asynccontextmanager
async def over_flight(w: World, sql: str) -> AsyncIterator[Pieces]:
    """The same, by Arrow Flight SQL."""
    async with grpc.aio.insecure_channel(w.frontend._config.flight_listen) as channel:
        ticket = flight_pb2.Ticket(ticket=packed(CommandStatementQuery(query=sql)))
        call = FlightServiceStub(channel).DoGet(iter([ticket]))

        async def pieces() -> AsyncGenerator[bytes]:
            async for data in call:
                yield framed(data.data_header, data.data_body)
            yield END_OF_STREAM

        async with aclosing(pieces()) as found:
            yield found
        call.cancel()


Way = Callable[[World, str], AbstractAsyncContextManager[Pieces]]
both_ways = pytest.mark.parametrize("ask", [over_http, over_flight])


@pytest.fixture
def address() -> str:
    """For Flight."""
    return f"127.0.0.1:{free_ports(1)[0]}"


async def read_all(w: World, pieces: Pieces) -> pa.Table:
    """All rows, whose bytes the frontend never had together."""
    found = []
    async for piece in pieces:
        found.append(piece)
        assert w.frontend._queries.memory.held <= WAITING_BYTES + 2 * PIECE_BYTES
    assert found[-1].endswith(END_OF_STREAM)
    return pa.ipc.open_stream(b"".join(found)).read_all()


@both_ways
async def test_an_answer_that_is_larger_than_a_query_may_hold(ask: Way, address: str) -> None:
    """It was refused."""
    async with world(query_bytes_max=QUERY_BYTES, flight_listen=address) as w:
        async with ask(w, WIDE.format(ROWS)) as pieces:
            found = await read_all(w, pieces)
        assert found.nbytes > 4 * QUERY_BYTES
        assert found["value"].sort().to_pylist() == list(range(1, ROWS + 1))
        assert not w.frontend._queries.running
        assert not w.frontend._queries.memory.held


@both_ways
async def test_a_table_that_is_larger_than_a_query_may_hold(tmp_path: Path, ask: Way, address: str) -> None:
    """Its rows are on the disk until they leave."""
    async with cluster(tmp_path, auto_partitions=2, query_bytes_max=1 << 20, flight_listen=address) as c:
        for first in range(0, 100, 50):
            lines = (f'm,t=a{n % 7} s="{"x" * 50_000}" {n}' for n in range(first, first + 50))
            assert (await c.world.write("\n".join(lines))).status_code == 204
        async with ask(c.world, "SELECT * FROM m") as pieces:
            found = await read_all(c.world, pieces)
        assert found["greptime_timestamp"].cast(pa.int64()).sort().to_pylist() == list(range(100))


async def test_a_truncate_of_too_many_rows_says_what_it_can_do(tmp_path: Path) -> None:
    """It was told to add a LIMIT."""
    async with cluster(tmp_path, auto_partitions=2, query_bytes_max=1 << 20) as c:
        lines = (f"m,t={'x' * 1_000}{n} v=1 {n}" for n in range(2_000))
        assert (await c.world.write("\n".join(lines))).status_code == 204
        refused = await c.world.sql("TRUNCATE m")
        assert refused.status_code == 400 and "one range of time after the other" in refused.text, refused.text


@pytest.mark.slow
async def test_a_table_that_is_larger_than_the_disk_may_hold(tmp_path: Path) -> None:
    """Its rows come region by region, also where one breaks off; a question about all of them together is refused."""
    async with cluster(tmp_path, auto_partitions=4, query_bytes_max=1 << 20, query_disk_bytes_max=5 << 20) as c:
        for first in range(0, 200, 50):
            lines = (f'm,t=a{n} s="{"x" * 50_000}" {n}' for n in range(first, first + 50))
            assert (await c.world.write("\n".join(lines))).status_code == 204
        c.nodes["dn-1"].wire.cut_scans = 6
        async with over_http(c.world, "SELECT greptime_timestamp AS at, s FROM m WHERE t <> 'a7'") as pieces:
            found = await read_all(c.world, pieces)
        assert found["at"].cast(pa.int64()).sort().to_pylist() == [n for n in range(200) if n != 7]
        refused = await c.world.sql("SELECT * FROM m ORDER BY s", format="arrow")
        assert (refused.status_code, refused.json()["code"]) == (400, 6000), refused.text


@both_ways
async def test_half_an_answer_is_an_error(ask: Way, address: str) -> None:
    """Whether the query fails at a row behind many others, or the engine ends."""
    async with world(query_bytes_max=QUERY_BYTES, flight_listen=address) as w:
        async with ask(w, FAILING) as pieces:
            with pytest.raises((httpx.RemoteProtocolError, grpc.aio.AioRpcError)) as caught:
                await read_all(w, pieces)
            assert ask is over_http or "Divide by zero" in str(caught.value)
        async with ask(w, ENDLESS) as pieces:
            await anext(pieces)
            for engine in engines():
                engine.kill()
            with pytest.raises((httpx.RemoteProtocolError, grpc.aio.AioRpcError)) as caught:
                await read_all(w, pieces)
            assert ask is over_http or "ended the engine" in str(caught.value)


@both_ways
async def test_a_client_that_leaves_in_the_middle_ends_its_query(ask: Way, address: str) -> None:
    """Frontend and engine let go of all of it."""
    async with world(query_bytes_max=QUERY_BYTES, flight_listen=address) as w:
        async with ask(w, ENDLESS) as pieces:
            await anext(pieces)
            assert w.frontend._queries.running == 1
        queries = w.frontend._queries
        await until(lambda: not (queries.running or queries.memory.held or engines()), SystemClock(), "it is over")


async def test_a_client_that_does_not_read_keeps_its_place_until_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """Then others have it, and whoever reads on learns that this is not all."""
    monkeypatch.setattr(flow, "BYTES_A_SECOND", 1 << 40)  # else what lies in sockets buys some seconds
    async with world(query_bytes_max=QUERY_BYTES, in_flight_queries_max=1) as w:
        for deadline_ms in (500, 2_000, 8_000, 32_000):  # enough for the first rows, however busy the machine is
            try:
                async with over_http(w, ENDLESS, deadline_ms) as pieces:
                    await anext(pieces)
                    await until(lambda: not w.frontend._queries.running, SystemClock(), "the place is free")
                    assert await w.rows("SELECT 1") == [[1]]
                    with pytest.raises(httpx.RemoteProtocolError):
                        await read_all(w, pieces)
                    return
            except AssertionError as too_early:
                assert "deadline" in str(too_early)
        pytest.fail("there were no rows within half a minute")


def engines() -> list[psutil.Process]:
    """Those that run, or wait for the next query."""
    templates = [p for p in psutil.Process().children() if "metasrv_frontend.query_engine.engine" in p.cmdline()]
    return [engine for template in templates for engine in template.children()]


@pytest.mark.parametrize("turns", range(5))
async def test_a_query_that_is_ended_twice_gives_up_its_place(turns: int) -> None:
    """Its client goes, and its answer is closed a moment later. Lost places add up until every query is refused."""
    async with world() as w:
        queries, clock, gone = w.frontend._queries, SystemClock(), asyncio.get_running_loop().create_future()
        (statement,) = await queries.read(ENDLESS)
        rows = await queries.flow(statement, Asker(Session(), False, True, clock.now_ms() + 60_000, gone))
        gone.set_result(None)
        for _ in range(turns):
            await asyncio.sleep(0)
        rows.close()
        await until(lambda: not queries.running, clock, "its place is free")


async def test_a_stranger_is_refused_before_what_he_sends_is_taken(tmp_path: Path, address: str) -> None:
    """At each call of Flight. Else he fills the memory of a frontend with many large requests at once."""
    (tmp_path / "users").write_text(f"ann={verifier_of('secret', b'0123456789abcdef')}\n")
    async with (
        world(flight_listen=address, users_file=str(tmp_path / "users")),
        grpc.aio.insecure_channel(address) as channel,
    ):
        for method in flight_pb2.DESCRIPTOR.services_by_name["FlightService"].methods:
            call: grpc.aio.StreamStreamCall[bytes, bytes] = channel.stream_stream(
                f"/arrow.flight.protocol.FlightService/{method.name}"
            )(timeout=30)
            assert await call.code() == grpc.StatusCode.UNAUTHENTICATED


async def test_strangers_take_no_place_among_the_calls_of_flight(tmp_path: Path, address: str) -> None:
    """Also not while their passwords are looked at: a user who comes behind them is served."""
    (tmp_path / "users").write_text(f"ann={verifier_of('secret', b'0123456789abcdef')}\n")
    async with (
        world(flight_listen=address, users_file=str(tmp_path / "users"), flight_calls_max=1),
        grpc.aio.insecure_channel(address) as channel,
    ):
        handshake = channel.stream_stream("/arrow.flight.protocol.FlightService/Handshake")
        calls: list[grpc.aio.StreamStreamCall[bytes, bytes]] = [
            handshake(metadata=(("authorization", f"Token ann:{password}"),)) for password in [*"wrong", "secret"]
        ]
        assert await calls[-1].read() == b""
        assert [(await call.code()).name for call in calls] == ["UNAUTHENTICATED"] * 5 + ["OK"]


async def test_a_flight_client_that_stops_reading_loses_its_call(monkeypatch: pytest.MonkeyPatch, address: str) -> None:
    """Only the message that gRPC holds still counts. If the client reads on, it learns that this is not all."""
    monkeypatch.setattr("metasrv_frontend.protocols.flight_sending.UNREAD_S", 0.05)
    async with world(flight_listen=address) as w, over_flight(w, ENDLESS) as pieces:
        queries, clock = w.frontend._queries, SystemClock()
        await anext(pieces)
        await until(lambda: not (w.frontend._flight.busy or queries.running), clock, "its place is free")
        assert queries.memory.held < 2 * PIECE_BYTES
        with pytest.raises(grpc.aio.AioRpcError, match="stopped reading") as caught:
            await read_all(w, pieces)
        assert caught.value.code() == grpc.StatusCode.DEADLINE_EXCEEDED
        await until(lambda: not queries.memory.held, clock, "nothing is held")


async def test_a_flight_client_that_never_begins_reading(monkeypatch: pytest.MonkeyPatch, address: str) -> None:
    """The schema alone is larger than its window, and counts for as long as gRPC holds it."""
    monkeypatch.setattr("metasrv_frontend.protocols.flight_sending.UNREAD_S", 0.05)
    small_window = [("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 1024)]
    ticket = flight_pb2.Ticket(ticket=packed(CommandStatementQuery(query=f"SELECT 1 AS {'x' * 200_000}")))
    async with world(flight_listen=address) as w, grpc.aio.insecure_channel(address, small_window) as channel:
        call = FlightServiceStub(channel).DoGet(iter([ticket]), timeout=30)
        await call.initial_metadata()
        await until(lambda: not w.frontend._flight.busy, SystemClock(), "its place is free")
        assert w.frontend._queries.memory.held > 200_000
        with pytest.raises(grpc.aio.AioRpcError, match="stopped reading"):
            _ = [data async for data in call]
