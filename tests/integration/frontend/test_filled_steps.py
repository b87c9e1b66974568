"""InfluxQL fills the steps of the time that was read, however long reading took."""

import asyncio
import time
from pathlib import Path

from tests.integration.frontend.harness import cluster


async def test_a_slow_query_fills_no_step_that_has_rows(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        now_ns = time.time_ns()
        lines = (f"t v=1 {now_ns + step * 50_000_000}" for step in range(-200, 2_000))
        assert (await one.world.write("\n".join(lines))).is_success
        one.nodes["dn-1"].wire.before_scan = lambda: asyncio.sleep(0.5)
        asked = "SELECT max(v) FROM t WHERE time > now() - 3s AND time < now() - 2s GROUP BY time(100ms) fill(0)"
        answer = await one.world.http.get("/query", params={"q": asked})
        (series,) = answer.json()["results"][0]["series"]
        assert {value for _, value in series["values"][1:-1]} == {1}  # the steps at the ends are cut
