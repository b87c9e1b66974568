"""What an operator does on the page of `metactl dashboard`, in a real browser."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import pytest

from groundwork.client.routes import RouteClient
from groundwork.runtime.http import HttpServer
from metactl.commands.dashboard_server import Dashboard
from metasrv.core.commands.bootstrap import TABLES_BEHIND_A_BACKUP_MAX
from metasrv.core.replicated.state import ClusterState
from tests.clients.browser import DOCS, HEADLINE, Browser, browser
from tests.integration.metasrv.world import CPU, beating, datanode, solo
from tests.ports import free_ports
from tests.services import ASKED_FOR

pytestmark = pytest.mark.skipif("chromium" not in ASKED_FOR, reason="make test-clients runs this, with chromium")
TABS_MAX = 50
LOSE_A_CHANGE = """((real) => void (window.fetch = async (to, how) => {
  if (!how?.body?.includes('"dry_run":false')) return real(to, how);
  window.fetch = real;
  throw new Error("it was lost");
}))(window.fetch)"""


@contextmanager
def _showing(folder: Path, address: str, subject: str) -> Iterator[Browser]:
    """A browser that has gone from the first page to that of a datanode or a region."""
    with browser(folder) as page:
        page.open(address)
        page.wait("!!document.querySelector('#sites')")
        page.run(f"location.hash = '{subject}'")
        yield page


def _choose(page: Browser, label: str) -> None:
    """Click on the button of that name, once it is there."""
    found = f"[...document.querySelectorAll('button')].find((one) => one.innerText === '{label}')"
    page.wait(f"((one) => one && (one.click(), true))({found})")


def _choose_by_keys(page: Browser, label: str) -> None:
    """Go by Tab to the button or the link of that name, and press Enter."""
    page.wait(f"[...document.querySelectorAll('button, a')].some((one) => one.innerText === '{label}')")
    for _ in range(TABS_MAX):
        if page.run("document.activeElement.innerText") == label:
            return page.press("Enter")
        page.press("Tab")
    pytest.fail(f"no key leads to {label}")


def _reads(page: Browser, words: str) -> None:
    """In the dialog that is open."""
    page.wait(f"document.querySelector('dialog[open]')?.innerText.includes('{words}')")


@asynccontextmanager
async def _served(routes: RouteClient) -> AsyncIterator[str]:
    """Where `metactl dashboard` listens."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    server = HttpServer(Dashboard(routes.calls, "somebody", "secret").app(), address)
    await server.start()
    try:
        yield address
    finally:
        await server.stop()


@asynccontextmanager
async def _operators_page(folder: Path) -> AsyncIterator[tuple[str, ClusterState]]:
    """The address that `metactl dashboard` prints, for two datanodes and a table of one region, and the state."""
    async with (
        solo(folder) as (service, routes),
        datanode(service.config.listen, "dn-1") as one,
        datanode(service.config.listen, "dn-2") as two,
        beating(one, two),
    ):
        state = service.machine.state
        [region_id] = (await routes.create_table("cpu", CPU)).region_ids
        region = state.regions[region_id]
        await (one if region.lane.node_id == "dn-1" else two).serve(region_id, epoch=region.epoch)
        async with _served(routes) as address:
            yield f"http://{address}/#key=secret", state


async def test_a_datanode_is_drained_by_clicks(tmp_path: Path) -> None:
    """The plan comes first, Enter alone changes nothing, and what was confirmed is done."""

    def look(address: str, state: ClusterState) -> None:
        with browser(tmp_path) as page:
            page.open(address, 900, 480)
            page.wait("!!document.querySelector('#sites')")
            assert "secret" not in page.run("location.href")
            page.run("location.hash = 'dn-1'")
            page.wait(f"{HEADLINE} === 'dn-1'")
            for last in ("Leave it", "Do it"):
                _choose(page, "Drain it")
                _reads(page, "dn-1 is drained")
                assert not state.drains
                if last == "Leave it":
                    page.press("Enter")
                    page.wait("!document.querySelector('dialog[open]')")
            page.picture(DOCS / "dashboard-plan.webp")
            _choose(page, "Do it")
            _reads(page, "Committed: dn-1 is drained")
            assert list(state.drains) == ["dn-1"]
            _choose(page, "Close")
            page.wait("document.body.innerText.includes('End its drain')")
            assert not page.complaints

    async with _operators_page(tmp_path) as (address, state):
        await asyncio.to_thread(look, address, state)


@pytest.mark.slow
async def test_what_was_sent_cannot_be_left_any_more(tmp_path: Path) -> None:
    """While the answer is on its way, the button that ends the dialog does not promise that nothing is done."""

    def look(address: str) -> None:
        with _showing(tmp_path, address, "dn-1") as page:
            _choose(page, "Drain it")
            _reads(page, "dn-1 is drained")
            page.run("var [leave, act] = document.querySelectorAll('dialog .choices button')")
            # In one turn of the page, so that no answer comes in between.
            assert page.run("[leave.innerText, (act.click(), leave.innerText)]") == ["Leave it", "Close"]
            _reads(page, "Committed: dn-1 is drained")

    async with _operators_page(tmp_path) as (address, _):
        await asyncio.to_thread(look, address)


@pytest.mark.parametrize("is_lost", [False, True], ids=["while he reads", "after a click that was lost"])
async def test_a_plan_that_has_changed_is_shown_again(tmp_path: Path, is_lost: bool) -> None:
    """Somebody else drains the target while he reads. His click moved the region to a datanode that he never saw."""
    loop = asyncio.get_running_loop()

    def look(address: str) -> None:
        with _showing(tmp_path, f"http://{address}/#key=secret", "1.0") as page:
            _choose(page, "Move it")
            _reads(page, "dn-1 → dn-2")
            if is_lost:
                page.run(LOSE_A_CHANGE)
                _choose(page, "Do it")
                _reads(page, "it was lost")
            drain = routes.calls.operate("drain", {"node_id": "dn-2"}, "somebody else", 20_000)
            asyncio.run_coroutine_threadsafe(drain, loop).result()
            if is_lost:
                _choose(page, "Do it")
                _reads(page, "the plan has changed, so nothing was done")
            _choose(page, "Do it")
            _reads(page, "The plan has changed")
            _reads(page, "dn-1 → dn-3")
            assert not state.migrations
            _choose(page, "Do it")
            _reads(page, "Committed")

    async with solo(tmp_path, lease_ms=60_000) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        at, state = service.config.listen, service.machine.state
        [region_id] = (await routes.create_table("cpu", CPU)).region_ids
        await one.serve(region_id, epoch=state.regions[region_id].epoch)
        async with datanode(at, "dn-2") as two, datanode(at, "dn-3") as three, beating(one, two, three):
            async with _served(routes) as address:
                await asyncio.to_thread(look, address)
            assert state.migrations[region_id].target.node_id == "dn-3"


async def test_after_a_refusal_the_keyboard_is_where_it_can_be_mended(tmp_path: Path) -> None:
    """A button that is disabled loses the focus, and no key led anywhere then."""

    def look(address: str) -> None:
        with _showing(tmp_path, address, "dn-1") as page:
            _choose(page, "Move regions to it")
            page.run("document.querySelector('dialog input').value = '7.7'")
            page.press("Tab")
            page.press("Tab")
            assert page.run("document.activeElement.innerText") == "Show the plan"
            page.press("Enter")
            _reads(page, "does not exist")
            assert page.run("document.activeElement.name") == "region_ids"

    async with _operators_page(tmp_path) as (address, _):
        await asyncio.to_thread(look, address)


async def test_from_a_table_to_its_region_and_what_is_done_there(tmp_path: Path) -> None:
    """Without a command: he reads why a region is where it is, moves it, gives that up, and pauses failovers."""

    def look(address: str, state: ClusterState) -> None:
        with browser(tmp_path) as page:
            page.open(address)
            page.wait("document.querySelector('.node .load')?.innerText.includes('2 lanes')")
            page.wait("((one) => one && (one.click(), true))(document.querySelector('.tables a'))")
            page.wait(f"{HEADLINE} === 'Region 1.0' && document.body.innerText.includes('1.0 takes reads and writes')")
            _choose(page, "Move it")
            _reads(page, "region 1.0: dn-")
            assert not state.migrations
            _choose(page, "Do it")
            _reads(page, "Committed")
            assert list(state.migrations) == [1 << 32]
            _choose(page, "Close")
            page.press("Escape")
            _choose(page, "Cancel")
            _reads(page, "The move of 1 region is given up")
            _choose(page, "Do it")
            _reads(page, "Committed")
            assert not state.migrations
            _choose(page, "Close")
            _choose(page, "Pause all failovers")
            page.press("Enter")
            _reads(page, "for 600 s")
            assert not state.pauses
            _choose(page, "Do it")
            _reads(page, "Committed")
            assert list(state.pauses) == ["cluster"]
            _choose(page, "Close")
            page.wait("document.body.innerText.includes('paused cluster')")
            assert not page.complaints

    async with _operators_page(tmp_path) as (address, state):
        await asyncio.to_thread(look, address, state)


async def test_a_plan_names_its_region_exactly_in_a_third_generation(tmp_path: Path) -> None:
    """Its id is above 2**53 then. The page rounded it, and named the region beside it."""

    def look(address: str) -> None:
        with _showing(tmp_path, f"http://{address}/#key=secret", "2097153.1") as page:
            _choose(page, "Move it")
            _reads(page, "region 2097153.1: dn-1 → dn-2")

    async with solo(tmp_path, lease_ms=60_000) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        state = service.machine.state
        state.next_table_id += 2 * TABLES_BEHIND_A_BACKUP_MAX
        _, region_id = (await routes.create_table("cpu", CPU, partition_columns=["host"], partitions=2)).region_ids
        await one.serve(region_id, epoch=state.regions[region_id].epoch)
        async with datanode(service.config.listen, "dn-2") as two, beating(one, two), _served(routes) as address:
            await asyncio.to_thread(look, address)


async def test_all_is_done_by_keyboard_alone(tmp_path: Path) -> None:
    """He moves a region, gives that up, pauses a table and a site, and drains a datanode."""

    def confirm(page: Browser) -> None:
        _choose_by_keys(page, "Do it")
        _reads(page, "Committed")
        _choose_by_keys(page, "Close")

    def look(address: str, state: ClusterState) -> None:
        with browser(tmp_path) as page:
            page.open(address)
            _choose_by_keys(page, "cpu")
            _choose_by_keys(page, "Move it")
            confirm(page)
            assert state.migrations
            page.press("Escape")
            _choose_by_keys(page, "Cancel")
            confirm(page)
            assert not state.migrations
            for scope in ("table/cpu", "site/site-1"):
                _choose_by_keys(page, "Pause a site or a table")
                page.type(scope)
                page.press("Enter")
                confirm(page)
                assert scope in state.pauses
            _choose_by_keys(page, "dn-1")
            _choose_by_keys(page, "Drain it")
            confirm(page)
            assert list(state.drains) == ["dn-1"]
            assert not page.complaints

    async with _operators_page(tmp_path) as (address, state):
        await asyncio.to_thread(look, address, state)
