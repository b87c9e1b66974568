"""What the dashboard says of the stores, in a real browser."""

import asyncio
from pathlib import Path

import pytest

from tests.clients.browser import browser
from tests.integration.metasrv.world import solo
from tests.services import ASKED_FOR

pytestmark = pytest.mark.skipif("chromium" not in ASKED_FOR, reason="make test-clients runs this, with chromium")


async def test_a_standalone_is_not_sent_to_a_command_that_it_refuses(tmp_path: Path) -> None:
    """Its stores do not answer `metactl stores`."""
    script = """(async () => {
        const seen = await (await fetch("/v1/overview")).json(), { overview } = await import("/dashboard/draw.js");
        return [true, false].map((stores_hidden) => overview({ ...seen, stores_told: "well", stores_hidden })
            .some((part) => part?.textContent?.includes("metactl stores")));
    })()"""

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{address}/")
            page.wait("!!document.querySelector('#sites')")
            assert page.run(script) == [False, True]

    async with solo(tmp_path) as (service, _):
        await asyncio.to_thread(look, service.config.http_listen)
