"""Questions that are half answered when a region's owner is lost, or when nobody waits for them any more."""

import asyncio
from functools import partial
from pathlib import Path

import pytest

from groundwork.runtime.clock import SystemClock
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster

SLEEP_MS = 5


class Stop:
    """What a wire does behind the first piece of a scan: no more of it comes."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()

    async def __call__(self) -> None:
        self.begun.set()
        await asyncio.Event().wait()


async def test_a_region_moves_in_the_middle_of_a_question(tmp_path: Path) -> None:
    """What the lost owner has sent is thrown away, and the next one asked: no row is missing, and none there twice."""
    async with cluster(tmp_path, ("dn-1", "dn-2")) as c:
        assert (await c.world.write("\n".join(f"m,t=a v={i} {i}" for i in range(500)))).status_code == 204
        routes = c.world.frontend.routes
        table = routes.table("m")
        assert table is not None
        route = routes.route(table.region_ids[0])
        assert route is not None
        heir = "dn-2" if route.node_id == "dn-1" else "dn-1"
        c.nodes[route.node_id].wire.after_piece = stop = Stop()
        asking = asyncio.create_task(c.world.rows("SELECT v FROM m ORDER BY v"))
        await stop.begun.wait()
        await c.fail_over(route.node_id, heir)
        assert await asking == [[float(i)] for i in range(500)]
        assert len(c.nodes[heir].wire.scans) == 1


@pytest.mark.slow
async def test_a_question_that_nobody_waits_for_ends_everywhere(tmp_path: Path) -> None:
    """Its client hangs up while rows are on their way: frontend and datanode have let go of all within a second.

    That second is counted in short sleeps of the loop that they share, which a busy machine delays as it does them.
    """
    async with cluster(tmp_path) as c:
        lines = "\n".join(f'm,t=a s="{"x" * 50_000}" {i}' for i in range(500))  # more than connections take unread
        assert (await c.world.write(lines)).status_code == 204
        node, queries = c.nodes["dn-1"], c.world.frontend._queries
        node.wire.after_piece = stop = Stop()
        asking = asyncio.create_task(c.world.sql("SELECT * FROM m"))
        await stop.begun.wait()
        room = node.agent._engine._scanner._room
        clock = SystemClock()
        await until(lambda: bool(room.held and queries.memory.held), clock, "both hold some of it")
        asking.cancel()
        began_ms = clock.now_ms()
        for _ in range(1_000 // SLEEP_MS):
            if not (room.held or queries.running or queries.memory.held):
                break
            await clock.sleep(SLEEP_MS)
        assert not (room.held or queries.running or queries.memory.held)
        assert len(node.wire.scans) == 1, "nobody asks again"
        print(f"nothing was held any more after {clock.now_ms() - began_ms:.0f} ms")


@pytest.mark.parametrize("now", ["now()", "current_timestamp"])
async def test_the_present_stays_while_regions_are_read(tmp_path: Path, now: str) -> None:
    """Rows were read for the window of the plan, and then held against a later one: none was left."""
    async with cluster(tmp_path) as c:
        w, clock = c.world, SystemClock()
        tenths = range(clock.wall_ms() // 100 - 100, clock.wall_ms() // 100 + 1_000)
        assert (await w.write("\n".join(f"m v=1 {tenth * 10**8}" for tenth in tenths))).status_code == 204
        c.nodes["dn-1"].wire.after_piece = partial(clock.sleep, 250)
        window = f"greptime_timestamp >= {now} - INTERVAL '1 second' AND greptime_timestamp < {now}"
        here = "last_value(v ORDER BY greptime_timestamp) IGNORE NULLS"  # regions cannot compute that
        assert await w.rows(f"SELECT count(*), {here} FROM m WHERE {window}") == [[10, 1]]
