"""The dashboard in a real browser, while a site is lost: what somebody reads there who has never seen it."""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from groundwork.client.routes import RouteClient
from groundwork.core.consensus import StateMachine
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.http import HttpServer
from metactl.commands.dashboard_server import Dashboard
from metactl.drill.sql import run_sql
from metactl.local.cluster import Cluster
from metactl.local.layout import LocalTiming, plan_layout, ports_needed
from metasrv.core.commands.bootstrap import TABLES_BEHIND_A_BACKUP_MAX
from metasrv.core.replicated.state import ClusterState
from tests.clients.browser import Browser, browser
from tests.integration.metasrv.world import CPU, beating, configs, datanode, replica, solo
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.sim.solo import SoloConsensus

pytestmark = pytest.mark.skipif("chromium" not in ASKED_FOR, reason="make test-clients runs this, with chromium")
PICTURE = Path(__file__).parents[2] / "docs" / "dashboard.webp"
LEASE_MS = 20_000  # its second half is told, and must be seen: also behind an election, and on a busy machine
MARKUP = "<img src=x onerror=alert(1)>"
COLUMNS = "(host STRING, ts TIMESTAMP(9) TIME INDEX, usage DOUBLE, PRIMARY KEY (host)) PARTITION BY HASH (host)"
HEADLINE = "(document.querySelector('h1')?.innerText ?? '')"
# Some headlines are there for a second or two: all are kept.
KEEP_HEADLINES = f"""
window.headlines = [];
new MutationObserver(() => headlines.push({HEADLINE})).observe(
    document, {{childList: true, subtree: true, characterData: true}})
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three sites with some tables."""
    layout = plan_layout(
        tmp_path / "cluster", free_ports(ports_needed(stores="sites")), LocalTiming(lease_ms=LEASE_MS), stores="sites"
    )
    with Cluster(layout) as found:
        found.start()
        found.wait_ready()
        for name, partitions in (("cpu", 48), ("memory", 24), ("weather", 8)):
            run_sql(layout.member("fe-2").http, f'CREATE TABLE "{name}" {COLUMNS} PARTITIONS {partitions}')
        yield found


def _fits(page: Browser) -> bool:
    """Nothing sticks out to the right."""
    return bool(page.run("document.documentElement.scrollWidth <= innerWidth"))


@pytest.mark.timeout(300)
def test_somebody_watches_a_site_being_lost(cluster: Cluster, tmp_path: Path) -> None:
    """Without a click he reads which site was lost, why it was failed over, and what to do next."""
    address = f"http://{cluster.layout.member('metasrv-3').http}/"
    with browser(tmp_path) as page:
        page.open(address, 1180, 1000)
        page.wait(f"{HEADLINE}.startsWith('Everything works')")
        page.wait("document.querySelectorAll('.node.up').length === 4")
        page.run(KEEP_HEADLINES)
        cluster.kill(("store-1", "metasrv-1", "dn-1", "dn-2", "fe-1"))
        page.wait("headlines.some((one) => one.includes('dn-1, dn-2 have been silent for'))")
        page.wait(f"{HEADLINE}.startsWith('site-1 is lost')")
        page.wait("document.querySelector('.phases')?.innerText.includes('all served again')")
        assert "dn-1 (site-1/zone-a) silent for" in page.text()
        assert "Next: bring its machines or its network back" in page.text()
        page.wait("!!document.querySelector('.facts .lost')")  # its store
        page.picture(PICTURE)
        page.check_colours(dark=False)
        run_sql(cluster.layout.member("fe-2").http, f'CREATE TABLE "{MARKUP}" {COLUMNS} PARTITIONS 4')
        page.wait(f"document.querySelector('.tables').innerText.includes('{MARKUP}')")  # and not taken for markup
        _goes_by_keyboard(page)
        page.open(address, 390, 844, dark=True)
        page.wait(f"{HEADLINE}.startsWith('site-1 is lost')")
        assert _fits(page)
        page.check_colours(dark=True)
        assert not page.complaints
        cluster.kill(("metasrv-3",))
        page.wait(
            "document.querySelector('.banner')?.innerText.includes('Open this page at another replica: metasrv-1')"
        )
        assert all("net::ERR_" in said for said in page.complaints)


async def test_ten_thousand_regions_stay_readable(tmp_path: Path) -> None:
    """They are counted by table and by owner, on a page of a few screens that also fits a phone."""

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            for width, height, screens in ((1180, 1000, 3), (390, 844, 8)):
                page.open(f"http://{address}/", width, height)
                page.wait("document.querySelector('.tables')?.innerText.match(/1,000 regions/g)?.length === 10")
                owners = page.run("[...document.querySelectorAll('.node')].map((one) => one.innerText)")
                counts = re.findall(r"(\d+) regions", " ".join(owners).replace(",", ""))
                assert (len(owners), sum(map(int, counts))) == (4, 10_000), owners
                assert _fits(page)
                assert page.run("document.documentElement.scrollHeight") < screens * height
            assert not page.complaints

    async with solo(tmp_path, lease_ms=600_000) as (service, routes), AsyncExitStack() as stack:
        joining = (datanode(service.config.listen, f"dn-{n}", site=f"site-{n % 2}", capacity=10_000) for n in range(4))
        async with beating(*[await stack.enter_async_context(node) for node in joining]):
            for number in range(10):
                await routes.create_table(f"cpu{number}", CPU, partition_columns=["host"], partitions=1_000)
            await asyncio.to_thread(look, service.config.http_listen)


async def test_a_link_puts_no_words_into_a_command(tmp_path: Path) -> None:
    """Behind the # is a datanode's name, or nothing: anybody may send a link, and commands are there to be pasted."""

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            for name in ("%", "x;reboot"):
                page.open("about:blank")
                page.open(f"http://{address}/#{name}")
                page.wait("!!document.querySelector('#sites')")
                assert "reboot" not in page.text()

    async with solo(tmp_path) as (service, _):
        await asyncio.to_thread(look, service.config.http_listen)


async def test_a_failover_that_left_regions_behind_does_not_say_that_all_serve(tmp_path: Path) -> None:
    """Those of a paused table wait, and are not among the regions that it gave to others."""
    script = """(async () => {
        const seen = await (await fetch("/v1/overview")).json(), { overview } = await import("/dashboard/draw.js");
        const failovers = [{ sentence: "", regions: 11, serving: 11, decided_wall_ms: 1, served_wall_ms: 2 }];
        return [13, 0].map((lost) =>
            overview({ ...seen, failovers, phases: { lost } })[1].querySelector(".phases").lastChild.firstChild.data);
    })()"""

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{address}/")
            page.wait("!!document.querySelector('#sites')")
            assert page.run(script) == ["11 regions served again", "all served again"]

    async with solo(tmp_path) as (service, _):
        await asyncio.to_thread(look, service.config.http_listen)


async def test_a_lease_counts_down_between_two_answers(tmp_path: Path) -> None:
    """The bar and the seconds of a silent datanode go down though the page hears nothing new."""
    bar = "document.querySelector('progress.late')"
    seconds = f"Number(/^([0-9.]+) s left$/.exec({bar}?.nextElementSibling.innerText)?.[1] ?? 0)"

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{address}/")
            page.wait(f"{seconds} > 0")
            # The network hangs from now on. The page asks one question at a time, so behind this one no answer comes.
            page.run("window.fetch = () => new Promise(() => { window.hangs = true; })")
            page.wait("window.hangs")
            left_s, left_ms = page.run(f"[{seconds}, {bar}.value]")
            assert left_s == pytest.approx(left_ms / 1000, abs=0.1)
            page.wait(f"0 < {seconds} && {seconds} < {left_s} && {bar}.value < {left_ms}")

    async with solo(tmp_path, lease_ms=600_000) as (service, _), datanode(service.config.listen, "dn-1"):
        await asyncio.to_thread(look, service.config.http_listen)


async def test_the_age_of_the_last_proof_is_shown(tmp_path: Path) -> None:
    """It has its own age, beside that of the last backup. What was never proven says so."""

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{address}/")
            page.wait("document.querySelector('.facts')?.innerText.includes('number 7')")
            said = " ".join(page.text().split())
            assert "last backup 2 h ago number 8" in said
            assert "last proof of one 5 h ago number 7" in said
            assert "last proof that each site may be lost never" in said

    async with solo(tmp_path) as (service, routes):
        for kind, number, hours in (("backup", 8, 2), ("proof", 7, 5)):
            ended_ms = SystemClock().wall_ms() - hours * 3_600_000
            body = {"kind": kind, "number": number, "ended_ms": ended_ms, "took_ms": 1_000}
            await routes.calls.operate("note-backup", body, "test", 20_000)
        await asyncio.to_thread(look, service.config.http_listen)


def _choose(page: Browser, label: str) -> None:
    """Click on the button of that name, once it is there."""
    found = f"[...document.querySelectorAll('button')].find((one) => one.innerText === '{label}')"
    page.wait(f"((one) => one && (one.click(), true))({found})")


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
            page.open(address)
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
        with browser(tmp_path) as page:
            page.open(address)
            page.wait("!!document.querySelector('#sites')")
            page.run("location.hash = 'dn-1'")
            _choose(page, "Drain it")
            _reads(page, "dn-1 is drained")
            page.run("var [leave, act] = document.querySelectorAll('dialog .choices button')")
            # In one turn of the page, so that no answer comes in between.
            assert page.run("[leave.innerText, (act.click(), leave.innerText)]") == ["Leave it", "Close"]
            _reads(page, "Committed: dn-1 is drained")

    async with _operators_page(tmp_path) as (address, _):
        await asyncio.to_thread(look, address)


async def test_a_plan_that_has_changed_is_shown_again(tmp_path: Path) -> None:
    """Somebody else drains the target while he reads. His click moved the region to a datanode that he never saw."""
    loop = asyncio.get_running_loop()

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{address}/#key=secret")
            page.wait("!!document.querySelector('#sites')")
            page.run("location.hash = '1.0'")
            _choose(page, "Move it")
            _reads(page, "dn-1 → dn-2")
            drain = routes.calls.operate("drain", {"node_id": "dn-2"}, "somebody else", 20_000)
            asyncio.run_coroutine_threadsafe(drain, loop).result()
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


async def test_a_replica_without_state_shows_no_empty_cluster(tmp_path: Path) -> None:
    """As the first one that is back after a power cut."""

    def without_a_leader(machine: StateMachine, *_: object) -> SoloConsensus:
        consensus = SoloConsensus(machine, config.node_id)
        consensus.set_leader(True)  # it has had a term, so it does not take one at its start
        consensus.set_leader(False)
        return consensus

    def look() -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{config.http_listen}/")
            page.wait("document.body?.innerText.includes('has no state yet')")
            assert "no table" not in page.text()

    config = configs(tmp_path, 3)[0]
    async with replica(config, without_a_leader):
        await asyncio.to_thread(look)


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


def _goes_by_keyboard(page: Browser) -> None:
    """To why dn-1 is lost, and back."""
    for _ in range(30):
        page.press("Tab")
        if page.run("document.activeElement.innerText") == "dn-1":
            break
    page.press("Enter")
    page.wait(f"{HEADLINE} === 'dn-1' && document.querySelector('.past li')?.innerText.includes('revision')")
    assert "metactl forget dn-1" in page.text()
    assert "metactl drain" not in page.text()
    page.press("Escape")
    page.wait(f"{HEADLINE}.startsWith('site-1 is lost')")


async def test_a_plan_names_its_region_exactly_in_a_third_generation(tmp_path: Path) -> None:
    """Its id is above 2**53 then. The page rounded it, and named the region beside it."""

    def look(address: str) -> None:
        with browser(tmp_path) as page:
            page.open(f"http://{address}/#key=secret")
            page.wait("!!document.querySelector('#sites')")
            page.run("location.hash = '2097153.1'")
            _choose(page, "Move it")
            _reads(page, "region 2097153.1: dn-1 → dn-2")

    async with solo(tmp_path, lease_ms=60_000) as (service, routes), datanode(service.config.listen, "dn-1") as one:
        state = service.machine.state
        state.next_table_id += 2 * TABLES_BEHIND_A_BACKUP_MAX
        _, region_id = (await routes.create_table("cpu", CPU, partition_columns=["host"], partitions=2)).region_ids
        await one.serve(region_id, epoch=state.regions[region_id].epoch)
        async with datanode(service.config.listen, "dn-2") as two, beating(one, two), _served(routes) as address:
            await asyncio.to_thread(look, address)
