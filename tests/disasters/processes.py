"""A cluster of processes over three sites, each with a network and a disk, and writers who know only its frontends."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from groundwork.core.wire import table_from_wire
from groundwork.runtime.config import TlsConfig
from metactl.asking import Metasrv
from metactl.drill.inputs import create_table_sql
from metactl.drill.ledger import Row
from metactl.drill.lines import LineProtocol
from metactl.drill.routing import table_serves
from metactl.drill.sql import SqlFailed, read_back, run_sql
from metactl.drill.verify import check
from metactl.drill.workload import Workload
from metactl.local.layout import DATANODE_SITES, Layout, LocalTiming, Member, StoreKind, plan_layout, ports_needed
from metactl.stores import lead, statuses
from metasrv.core.stores import told
from tests.chaos.run import defects
from tests.disasters import SITES, play, ways
from tests.disasters.network import Network
from tests.links import readdressed
from tests.mutants.mutant import ROOT
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.upgrade.hosts import Hosts

REGIONS = 8
ANSWER_S = 3.0  # a writer's time-out
EVERY_S = 0.5
PATIENCE_S = 300.0  # two processors may have much else to do
DISK_BYTES = 8 << 30  # of a site; what is not used takes no memory
ON_PROCESSES = [
    pytest.mark.skipif(
        "network" not in ASKED_FOR,
        reason="the disasters on processes are left out: they need a network and mounts to themselves. `make"
        " test-services` gives them these only where `unshare` and `ip` work for this user, who may write /dev/net/tun",
    ),
    pytest.mark.timeout(1800),
]


class Processes:
    """Does the steps of disasters.toml."""

    def __init__(
        self, folder: Path, network: Network, stores: StoreKind = "sites", sources: Path = ROOT,
        tls: Callable[[str], TlsConfig] | None = None,
    ) -> None:  # fmt: skip
        self._folder = folder.resolve()
        free = free_ports(ports_needed(stores=stores))
        layout = plan_layout(self._folder, free, LocalTiming(), stores=stores, tls=tls)
        self._layout: Layout = self._as_told(network.between_sites(readdressed(layout, self._on_its_disk)))
        self._tls = tls("operator") if tls else None
        self._network = network
        self.cluster = Hosts(self._layout, sources)
        self._metasrv = Metasrv(self._layout.metasrv_addresses, self._layout.cluster_id, self._tls)
        self._frontends = [member.http for member in self._layout.of("frontend")]
        self._stores = [member.listen for member in self._layout.of("store")]
        self._tables = 0
        self._ahead_s: dict[str, int] = {}  # by site, of clocks that were set
        self._load: Workload

    def _as_told(self, layout: Layout) -> Layout:
        """With the settings that the programs get."""
        return layout

    def _disk(self, site: int | str) -> Path:
        return self._folder / f"site-{site}"

    def _on_its_disk(self, text: str, site: int) -> str:
        return text.replace(f"{self._folder}/", f"{self._disk(site)}/")

    def begin(self) -> None:
        """Start everything, in the main thread."""
        self._layout.write()
        for site in SITES:
            self._disk(site).mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", self._disk(site)], check=True)
            self._start(site)

    def _start(self, site: int) -> None:
        with self._network.inside(site):
            for name in self._names(site):
                (self._disk(site) / name).mkdir(exist_ok=True)
                self.cluster.spawn(name)

    async def befalls(self, steps: str) -> None:
        """Play them under writers, bring everything back, and hold what is there against their ledger."""
        table = await self._new_table()
        known = table_from_wire(self._metasrv.routes(table).table)
        self._load = Workload(known, LineProtocol(self._frontends, table, timeout_s=ANSWER_S), 4, self._tables)
        self._load.start_live(EVERY_S, 10)
        try:
            for step in ("writes", *steps.split(", "), "mend", "well", "writes"):
                began_s = time.monotonic()
                await play(self, step)
                print(f"{time.monotonic() - began_s:6.1f} s  {step}")
        finally:
            await asyncio.to_thread(self._load.stop, PATIENCE_S)
        await self._judge(table, self._load)

    async def _judge(self, table: str, load: Workload) -> None:
        """Hold what the table has against the ledger of its writers, and drop it."""
        rows: list[Row] = []

        def read() -> bool:
            try:
                rows.extend(read_back(self._frontends[0], table))
            except SqlFailed as error:  # status 503 says: ask again
                print(f"not read: {error}")
                return False
            return True

        await self._until("the table is read", read)
        verdict = check(load.ledger, rows)
        print(f"{verdict.acked:,} rows acknowledged, {verdict.lost} lost, {verdict.wrong} wrong")
        assert verdict.clean and verdict.acked, verdict.examples
        await self._sql(f"DROP TABLE {table}")

    async def _new_table(self, regions: int = REGIONS) -> str:
        """It has regions in both sites that have datanodes."""
        while True:
            await self.well()
            self._tables += 1
            table = f"disaster_{self._tables}"
            await self._sql(create_table_sql(table, regions))
            routes = partial(self._metasrv.routes, table)
            await self._until("the table serves", partial(table_serves, routes))
            if len({route.locality for route in routes().routes}) == len(set(DATANODE_SITES)):
                return table
            await self._sql(f"DROP TABLE {table}")  # the machine is so busy that a datanode was given up meanwhile

    async def _sql(self, statement: str) -> None:
        await asyncio.to_thread(run_sql, self._frontends[0], statement)

    def end(self) -> None:
        """No process has logged a defect."""
        self._metasrv.close()
        assert list(defects(self._layout)) == []

    # ---------------------------------------------------------------- what is waited for

    async def _until(self, what: str, done: Callable[[], bool]) -> None:
        give_up_s = time.monotonic() + PATIENCE_S
        while not await asyncio.to_thread(done):
            assert time.monotonic() < give_up_s, f"not within {PATIENCE_S:.0f} s: {what}"
            await asyncio.sleep(0.1)

    async def writes(self) -> None:
        """See disasters.toml, here and below."""
        load, since = self._load, len(self._load.acks)
        began_ms = time.clock_gettime(time.CLOCK_BOOTTIME) * 1000

        def done() -> bool:
            load.check()
            return {a.region_id for a in load.acks[since:] if a.sent_ms >= began_ms} == set(load.table.region_ids)

        try:
            await self._until("every region takes a write", done)
        except AssertionError as error:
            raise AssertionError(f"{error}; last refused: {load.complaint}") from error

    def _says(self, said: str) -> bool:
        return told(statuses(self._stores, self._tls)).startswith(said)

    async def refused(self) -> None:
        await self._until(
            "an operator reads why", lambda: self._says("nothing can be written or read until two sites answer")
        )
        since = len(self._load.acks)
        await asyncio.sleep(2 * ANSWER_S)
        assert len(self._load.acks) == since, "one site alone acknowledges"

    async def well(self) -> None:
        await asyncio.to_thread(self.cluster.wait_ready, None, PATIENCE_S)
        await self._until(
            "any one site may be lost", lambda: self._says("any one site may be lost: every object is in")
        )

        def settled() -> bool:
            status = self._metasrv.status()
            return {node.status for node in status.nodes} == {"up"} and set(status.regions_by_phase) <= {"serving"}

        await self._until("all datanodes are up, and nothing is in flight", settled)

    async def lead(self, site: str) -> None:
        """Its store leads the three. The simulator does not have this step."""
        await asyncio.to_thread(lead, self._stores, self._tls, f"store-{site}")
        await self._until(f"store-{site} leads", lambda: self._leaders() == {f"store-{site}"})

    def _leaders(self) -> set[str]:
        return {reply.leader_id if reply else "" for reply in statuses(self._stores, self._tls).values()}

    async def wait(self, seconds: str) -> None:
        await asyncio.sleep(float(seconds))

    # ---------------------------------------------------------------- what befalls a site

    def _members(self, site: int | str) -> Sequence[Member]:
        return [member for member in self._layout.members if member.site == int(site)]

    def _names(self, site: int | str) -> list[str]:
        return [member.name for member in self._members(site)]

    async def kill(self, site: str) -> None:
        self.cluster.kill(self._names(site))

    async def start(self, site: str) -> None:
        self._start(int(site))

    async def burn(self, site: str) -> None:
        await self.kill(site)
        for name in self._names(site):
            shutil.rmtree(self._disk(site) / name)

    async def upgrade(self, site: str) -> None:
        assert self.cluster.sources[int(site)] != ROOT, "it runs these sources already"
        with self._network.inside(int(site)):
            self.cluster.upgrade(int(site), ROOT)

    async def sleep(self, site: str) -> None:
        self.cluster.signal(self._names(site), signal.SIGSTOP)

    async def wake(self, site: str) -> None:
        self.cluster.signal(self._names(site), signal.SIGCONT)

    async def fill(self, site: str) -> None:
        logs = [self._layout.log_path(name) for name in self._names(site)]

        def noticed() -> int:
            return sum(log.read_text().count('"disk_full"') for log in logs)

        def is_full() -> bool:
            disk = os.statvfs(self._disk(site))
            with suppress(subprocess.CalledProcessError):  # by now there is more on it
                self._resize(site, (disk.f_blocks - disk.f_bfree) * disk.f_frsize)
            return noticed() > before

        before = noticed()
        await self._until("a program could not write", is_full)

    async def room(self, site: str) -> None:
        self._resize(site, DISK_BYTES)

    def _resize(self, site: str, size: int) -> None:
        command = ["mount", "-o", f"remount,size={size}", str(self._disk(site))]
        subprocess.run(command, capture_output=True, check=True)

    async def _preload(self, site: str, source: str, **files: Path) -> None:
        """Start its programs again, with the library of that source, and these files in their environment."""
        library = built(Path(__file__).with_name(source), self._folder)
        await self.kill(site)
        with pytest.MonkeyPatch.context() as patch:
            for name, file in {"LD_PRELOAD": library, **files}.items():
                patch.setenv(name, str(file))
            await self.start(site)
        await self.well()

    async def clock(self, site: str, seconds: str) -> None:
        """Their wall clocks alone: nobody can set the others."""
        said = self._folder / f"site-{site}.clock"
        if site not in self._ahead_s:
            said.write_bytes(bytes(8))
            await self._preload(site, "clock.c", WALL_CLOCK_AHEAD=said)
        self._ahead_s[site] = ahead_s = self._ahead_s.get(site, 0) + int(seconds)
        with said.open("r+b") as file:  # it is never empty: programs have it in their memory
            file.write(ahead_s.to_bytes(8, sys.byteorder, signed=True))

        def is_set() -> bool:
            told = [r.wall_ms for r in self._metasrv.status().replicas if r.locality.startswith(f"site-{site}/")]
            return [round(wall_ms / 1000 - time.time(), -1) for wall_ms in told] == [ahead_s]

        await self._until("its clocks are set", is_set)

    # ---------------------------------------------------------------- what befalls the links

    async def cut(self, *texts: str) -> None:
        self._network.cut(*(way for text in texts for way in ways(text)))

    async def lossy(self, *texts: str) -> None:
        self._network.lose_some(*(way for text in texts for way in ways(text)))

    async def slow(self, *texts: str) -> None:
        self._network.slow(*(way for text in texts for way in ways(text)))

    async def flap(self, *texts: str) -> None:
        for _ in range(10):
            await self.cut(*texts)
            await asyncio.sleep(0.3)
            self._network.mend()
            await asyncio.sleep(0.2)

    async def mend(self) -> None:
        self._network.mend()


def built(source: Path, folder: Path) -> str:
    if not shutil.which("cc"):
        pytest.skip("there is no `cc`: a C compiler makes the clocks that can be set, and the disks that are slow")
    library = folder / f"{source.stem}.so"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", str(library), str(source)], check=True)
    return str(library)
