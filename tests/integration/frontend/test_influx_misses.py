"""An answer of InfluxQL that looks right must be right: an empty one, and one with a text for a number."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from groundwork.client import routes as route_client
from groundwork.client.routes import STALL_MS, RouteClient
from metasrv_frontend.protocols import influx_query
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster, deafen, world
from tests.integration.frontend.test_influx_query import ask
from tests.integration.frontend.test_metrics import EQ, read


async def test_only_a_measurement_that_is_not_there_is_empty(tmp_path: Path) -> None:
    """So had been a view, and one whose name the frontend had not heard yet."""
    async with cluster(tmp_path) as c, AsyncExitStack() as stack:
        w = c.world
        assert (await w.write("cpu v=1 1")).status_code == 204
        assert (await w.sql("CREATE VIEW busy AS SELECT * FROM cpu")).status_code == 200
        for name in ("nothing", '""', "x" * 1_000, '"a\\nb"'):
            assert await ask(w, f"SELECT v FROM {name}") == [], name
        assert "busy is a view" in await ask(w, "SELECT v FROM busy")
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        await other.start()
        await deafen(w)
        await other.create_table("new", w.frontend.routes.tables()[0].schema.columns)
        assert [series["values"] for series in await ask(w, "SHOW FIELD KEYS FROM new")] == [[["v", "float"]]]


async def test_arithmetic_on_an_unsigned_field_gives_numbers(tmp_path: Path) -> None:
    """The engine works it out in decimals, which came as texts."""
    async with cluster(tmp_path) as c:
        assert (await c.world.write("net bytes=40u 1")).status_code == 204
        (series,) = await ask(c.world, "SELECT sum(bytes) * 8, max(bytes) - 41 FROM net", epoch="s")
        assert series["values"] == [[0, 320, -1]]


async def test_an_unknown_measurement_is_empty_while_metasrv_is_away(monkeypatch: pytest.MonkeyPatch) -> None:
    """It must not take the time that the other statements of a dashboard need."""
    monkeypatch.setattr(influx_query, "ASK_MS", 50)
    async with world() as w:
        await w.frontend.routes.ready(20_000)
        await w.replica.stop()
        async with asyncio.timeout(20):  # the request itself has 50 s
            assert await ask(w, "SELECT v FROM nothing") == []


async def test_a_frontend_that_wakes_hears_the_news_before_it_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """InfluxQL and Prometheus look for tables among those that it knows."""
    monkeypatch.setattr(route_client, "CATCH_UP_MS", 60_000)
    async with cluster(tmp_path) as c, AsyncExitStack() as stack:
        w, routes = c.world, c.world.frontend.routes
        other = RouteClient([w.replica.address], CLUSTER_ID)
        stack.push_async_callback(other.stop)
        assert (await w.write("old greptime_value=1 1000000")).status_code == 204
        questions = {"new": lambda: ask(w, "SHOW MEASUREMENTS"), "newer": lambda: read(w, (EQ, "__name__", "newer"))}
        for name, question in questions.items():
            (table,) = routes.tables()
            await deafen(w)
            await other.rename_table(table.name, name)
            routes._current_ms -= 2 * STALL_MS  # so long it has slept
            asking = asyncio.ensure_future(question())
            await until(lambda task=asking: task.done() or bool(routes._catch_up_ms), routes.calls.clock, "it waits")
            await routes.start()
            assert repr(name) in repr(await asking)
