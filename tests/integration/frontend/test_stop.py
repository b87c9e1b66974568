"""HTTP, while its frontend stops."""

import asyncio

from tests.integration.frontend.harness import world


async def test_it_serves_a_balancer_that_has_not_noticed_yet() -> None:
    """It ended in the first gap between two requests, and the next one, which was on its way, got no answer."""
    async with world() as found:
        assert (await found.http.get("/ready")).status_code == 200
        await found.http.get("/ping")
        stop = asyncio.create_task(found.frontend.stop())
        try:
            for _ in range(5):
                await asyncio.sleep(0.02)
                assert (await found.http.get("/ping")).status_code == 204
            assert (await found.http.get("/ready")).json()["reason"] == "it is stopping"
        finally:
            await stop
