"""An answer of InfluxQL that looks right must be right: an empty one, and one with a text for a number."""

from contextlib import AsyncExitStack
from pathlib import Path

from groundwork.client.routes import RouteClient
from tests.integration.agent.harness import CLUSTER_ID
from tests.integration.frontend.harness import cluster, deafen
from tests.integration.frontend.test_influx_query import ask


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
