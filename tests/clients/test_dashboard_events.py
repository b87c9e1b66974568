"""What the dashboard says has happened, and why something has not, in a real browser."""

import asyncio
import re
from pathlib import Path

import pytest

from tests.clients.browser import browser
from tests.integration.metasrv.world import CPU, beating, datanode, solo
from tests.services import ASKED_FOR

pytestmark = pytest.mark.skipif("chromium" not in ASKED_FOR, reason="make test-clients runs this, with chromium")
EVENTS = "[...document.querySelectorAll('.events li')].map((one) => [...one.children].map((part) => part.innerText))"
WHY = "dn-1 is silent and is not failed over: ann paused cluster (new switch)"


async def test_why_a_datanode_is_not_failed_over(tmp_path: Path) -> None:
    """It is said beside the datanode, and comes into the time line of an open page, which has the newest first."""
    loop = asyncio.get_running_loop()

    async def falls_silent_in_a_pause() -> None:
        pause = {"scope": "cluster", "for_ms": 600_000, "reason": "new switch"}
        await routes.calls.operate("pause", pause, "ann", 20_000)
        async with datanode(service.config.listen, "dn-1") as one, beating(one):
            [region_id] = (await routes.create_table("cpu", CPU)).region_ids
            await one.serve(region_id, epoch=service.machine.state.regions[region_id].epoch)

    def look() -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{service.config.http_listen}/", dark=True)
            page.wait(f"{EVENTS}.some(([, kind]) => kind === 'leader')")
            asyncio.run_coroutine_threadsafe(falls_silent_in_a_pause(), loop).result()
            page.wait(f"document.querySelector('.node .why')?.innerText.includes('{WHY}')")
            events = {kind: (at, said) for at, kind, said in page.run(EVENTS)}
            expected = ["not failed over", "register", "pause", "leader"]
            assert [kind for kind in events if kind in expected] == expected
            at, said = events["not failed over"]
            assert re.fullmatch(r"\d\d:\d\d:\d\d", at)
            assert said.startswith(WHY)
            assert "1 serving. Silent datanodes have 1 region, which may take no writes." in page.text()
            page.check_colours(dark=True)
            assert not page.complaints

    async with solo(tmp_path, lease_ms=1_000) as (service, routes):
        await asyncio.to_thread(look)


async def test_the_time_of_a_pause_is_not_told_as_that_of_a_lease(tmp_path: Path) -> None:
    """A datanode with a lease of 3 s is failed over after a minute, when its pause ends."""
    script = """(async () => {
        const seen = await (await fetch("/v1/overview")).json(), { overview } = await import("/dashboard/draw.js");
        const times = { heard_wall_ms: 1000, suspected_wall_ms: 61000, decided_wall_ms: 61010, served_wall_ms: 61110 };
        const failovers = [{ sentence: "", regions: 1, serving: 1, ...times }];
        const phases = overview({ ...seen, failovers, lease_ms: 3000 })[1].querySelectorAll(".phases small");
        return [...phases].map((one) => one.textContent);
    })()"""

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{address}/")
            page.wait("!!document.querySelector('#sites')")
            assert page.run(script) == ["00:00:01", "+3.00 s", "+57.01 s", "+0.10 s"]

    async with solo(tmp_path) as (service, _):
        await asyncio.to_thread(look, service.config.http_listen)
