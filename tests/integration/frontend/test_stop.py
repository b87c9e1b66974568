"""HTTP, while its frontend stops."""

import asyncio

import pytest

from metasrv_frontend import service
from tests.integration.frontend.harness import world


async def test_it_serves_a_balancer_that_has_not_noticed_yet(monkeypatch: pytest.MonkeyPatch) -> None:
    """It ended in the first gap between two requests, and the next one, which was on its way, got no answer."""
    for wait in ("QUIET_MS", "BALANCER_MS", "STOP_MS_MAX"):
        monkeypatch.setattr(service, wait, 60_000)  # a pause of this machine is not the end of the requests
    async with world() as found:
        assert (await found.http.get("/ready")).status_code == 200
        await found.http.get("/ping")
        stop = asyncio.create_task(found.frontend.stop())
        try:
            for _ in range(5):
                await asyncio.sleep(0.02)
                assert (await found.http.get("/ping")).status_code == 204
            assert (await found.http.get("/ready")).json()["reason"] == "it is stopping"
            monkeypatch.setattr(service, "QUIET_MS", 0)
            await found.http.get("/ping")  # the last one
        finally:
            await stop
