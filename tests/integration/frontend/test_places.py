"""Queries wait their turn: in order, not for long, and not too many."""

import asyncio
import json

import grpc.aio
import pytest

from groundwork.protos.flight.v1 import flight_pb2, flight_pb2_grpc
from groundwork.runtime.clock import SystemClock
from metasrv_frontend import places
from metasrv_frontend.places import WAITING_CHARS_MAX, WAITING_MAX, Busy, Places
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import DEADLINE_MS, world
from tests.integration.frontend.test_hard_queries import ENDLESS
from tests.ports import free_ports


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """This machine may be busy."""
    monkeypatch.setattr(places, "WAIT_MS_MAX", DEADLINE_MS)


def request() -> asyncio.Future[None]:
    """What is done once its client has gone."""
    return asyncio.get_running_loop().create_future()


async def asks(one: Places, gone: asyncio.Future[None] | None = None, chars: int = 1) -> asyncio.Task[bool]:
    """A query that has its place, or stands in line."""
    task = asyncio.create_task(one.take(chars, DEADLINE_MS, gone or request()))
    await asyncio.sleep(0)
    return task


async def over_flight(channel: grpc.aio.Channel, sql: str) -> str:
    """Why it was refused; "" where it was answered."""
    ticket = json.dumps({"database": "public", "sql_query": sql, "query_type": "sql"}).encode()
    call = flight_pb2_grpc.FlightServiceStub(channel).DoGet(iter([flight_pb2.Ticket(ticket=ticket)]))
    try:
        assert [piece async for piece in call]
    except grpc.aio.AioRpcError as error:
        return str(error.details())
    return ""


async def test_all_panels_of_a_dashboard_are_answered() -> None:
    """Those beyond `in_flight_queries_max` were refused at once, also on an idle cluster."""
    async with world(in_flight_queries_max=2) as w:
        assert await asyncio.gather(*(w.rows(f"SELECT {n}") for n in range(10))) == [[[n]] for n in range(10)]


async def test_a_query_that_waits_ends_with_its_client_or_is_refused_in_words() -> None:
    """Neither keeps a place, and the one behind them runs."""
    async with world(in_flight_queries_max=1) as w:
        line, clock = w.frontend._queries._places, SystemClock()
        long = asyncio.create_task(w.sql(ENDLESS))
        await until(lambda: w.frontend.running_queries == 1, clock, "it runs")
        leaves, stays = asyncio.create_task(w.sql(ENDLESS)), asyncio.create_task(w.rows("SELECT 1"))
        await until(lambda: line.waiting == 2, clock, "they wait")
        assert "frontend_queries_waiting 2.0" in (await w.http.get("/metrics")).text
        late = await w.http.post("/v1/sql", data={"sql": "SELECT 2"}, headers={"x-deadline-ms": "400"})
        assert (late.status_code, late.headers["retry-after"]) == (503, "1")
        assert "(in_flight_queries_max), and this one got no turn within" in late.text
        leaves.cancel()
        await until(lambda: line.waiting == 1, clock, "it has left")
        assert w.frontend.running_queries == 1 and not stays.done()
        long.cancel()
        assert await stays == [[1]]


async def test_the_first_to_come_is_served_first() -> None:
    """Also where another comes just as a place is free. Only a request that has begun goes before them."""
    one, begun = Places(1), request()
    assert await one.take(1, DEADLINE_MS, begun)
    first, second = await asks(one), await asks(one)
    one.give_back()
    third, again = await asks(one), await asks(one, begun)
    order = [first, again, second, third]
    while order:
        done, _ = await asyncio.wait(order, return_when=asyncio.FIRST_COMPLETED)
        assert done == {order.pop(0)}
        one.give_back()


async def test_one_that_is_cancelled_as_its_turn_comes_passes_it_on() -> None:
    """Lost places would add up until every query is refused."""
    one = Places(1)
    _, cancelled, behind = await asks(one), await asks(one), await asks(one)
    cancelled.cancel()
    one.give_back()
    assert await behind and cancelled.cancelled()


@pytest.mark.parametrize(("queries", "chars"), [(WAITING_MAX, 1), (2, WAITING_CHARS_MAX // 2)])
async def test_the_line_is_bounded(queries: int, chars: int) -> None:
    """By how many wait, and by the length of their texts."""
    one, gone = Places(1), request()
    await asks(one)
    waiting = [await asks(one, gone, chars) for _ in range(queries)]
    with pytest.raises(Busy, match=f"no room for this one beside the {queries} that wait"):
        await one.take(1, 0, request())
    gone.set_result(None)
    assert not any(await asyncio.gather(*waiting)) and not one.waiting


async def test_a_long_insert_counts_with_all_its_text() -> None:
    """Only the short query of its expressions counted, so hundreds could wait, each with all its words."""
    insert = f"INSERT INTO t VALUES (now(), '{'a' * (WAITING_CHARS_MAX // 2)}')"
    async with world(in_flight_queries_max=1) as w:
        line = w.frontend._queries._places
        await asks(line)
        first = asyncio.create_task(w.sql(insert))
        await until(lambda: line.waiting == 1, SystemClock(), "it waits")
        second = asyncio.create_task(w.sql(insert))
        await until(lambda: second.done() or line.waiting == 2, SystemClock(), "it has come")
        assert line.waiting == 1 and "no room for this one" in (await second).text
        line.give_back()
        await first


async def test_a_call_of_flight_is_one_request() -> None:
    """Each of its statements went to the end of the line, while the call held the answers of those before."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    async with world(in_flight_queries_max=1, flight_listen=address) as w, grpc.aio.insecure_channel(address) as to:
        line, clock = w.frontend._queries._places, SystemClock()
        await asks(line)
        call = asyncio.create_task(over_flight(to, "SELECT 1; SELECT 2"))
        await until(lambda: line.waiting == 1, clock, "its first query waits")
        between, behind = await asks(line), await asks(line)
        line.give_back()
        await until(lambda: between.done() and line.waiting == 2, clock, "its second query waits")
        line.give_back()
        assert await behind and not line.waiting
        assert await call == ""


async def test_queries_that_wait_leave_calls_of_flight_to_others() -> None:
    """They took all of `flight_calls_max`, so that each change over Flight was refused."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    async with world(flight_listen=address) as w, grpc.aio.insecure_channel(address) as to:
        line, config = w.frontend._queries._places, w.frontend._config
        held = [await asks(line) for _ in range(config.in_flight_queries_max)]
        calls = [asyncio.create_task(over_flight(to, "SELECT 1")) for _ in range(config.flight_calls_max)]
        await until(lambda: line.waiting + sum(one.done() for one in calls) == len(calls), SystemClock(), "all came")
        assert await over_flight(to, "SHOW DATABASES") == ""
        assert len(held) + line.waiting < config.flight_calls_max  # those that run may be calls, too
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)
