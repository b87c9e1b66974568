"""The dashboard in a real browser, while a site is lost: what somebody reads there who has never seen it."""

import asyncio
import re
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from groundwork.core.consensus import StateMachine
from groundwork.runtime.clock import SystemClock
from metactl.drill.sql import run_sql
from metactl.local.cluster import Cluster
from metactl.local.layout import LocalTiming, plan_layout, ports_needed
from tests.clients.browser import DOCS, HEADLINE, Browser, browser
from tests.integration.metasrv.world import CPU, beating, configs, datanode, replica, solo
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.sim.solo import SoloConsensus

pytestmark = pytest.mark.skipif("chromium" not in ASKED_FOR, reason="make test-clients runs this, with chromium")
LEASE_MS = 20_000  # its second half is told, and must be seen: also behind an election, and on a busy machine
MARKUP = "<img src=x onerror=alert(1)>"
COLUMNS = "(host STRING, ts TIMESTAMP(9) TIME INDEX, usage DOUBLE, PRIMARY KEY (host)) PARTITION BY HASH (host)"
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
        page.picture(DOCS / "dashboard.webp")
        page.check_colours(dark=False)
        run_sql(cluster.layout.member("fe-2").http, f'CREATE TABLE "{MARKUP}" {COLUMNS} PARTITIONS 4')
        page.wait(f"document.querySelector('.tables').innerText.includes('{MARKUP}')")  # and not taken for markup
        _goes_by_keyboard(page)
        page.open(address, 390, 844, dark=True)
        page.wait(f"{HEADLINE}.startsWith('site-1 is lost')")
        assert _fits(page)
        page.check_colours(dark=True)
        page.picture(DOCS / "dashboard-phone.webp")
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
