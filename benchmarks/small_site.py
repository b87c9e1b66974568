"""Whether a site with little memory survives writes, heavy queries, an emptied store and the loss of another site.

    sudo .venv/bin/python -m benchmarks.small_site [--mib 1024] [--system-mib 200] [--seconds 20]

Each site gets a control group with that limit and no swap, as if it were a host. A process in site 2 holds what the
system of such a host takes. All clients use site 2: four writers as in `benchmarks.peers`, and eight who ask heavy
questions. It ends with an error if a program ends, or a row is missing. The kernel may end the process of a query.
"""

import argparse
import contextlib
import http.client
import itertools
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path

import psutil

from benchmarks.local_cluster import Bench, running
from benchmarks.peers import BODY_ROWS, WRITERS, bodies
from benchmarks.processes import Processes
from benchmarks.questions import create, questions
from metactl.drill.sql import SqlFailed, run_sql
from metactl.drill.waiting import go_on, until
from metactl.local.cluster import Cluster, ClusterFailed
from metactl.local.layout import PROGRAMS, Layout, LocalTiming
from metactl.stores import statuses

HOSTS, HOURS, REGIONS, ASKERS, PAUSE_S, DEADLINE_S = 1_000, 1_000, 8, 8, 0.3, 180
HEAVY = [
    *(question.sql for question in questions(1)[-3:]),
    "SELECT * FROM cpu ORDER BY usage_user DESC, usage_idle LIMIT 100000",
    "SELECT hostname, median(usage_user), count(DISTINCT usage_idle) FROM cpu GROUP BY hostname",
    "SELECT avg(usage_user) OVER (PARTITION BY hostname ORDER BY ts) AS mean FROM cpu ORDER BY mean LIMIT 10",
    "SELECT * FROM cpu LIMIT 200000",
]
COLUMNS = (*PROGRAMS.values(), "query_engine")


@contextlib.contextmanager
def control_group(name: str, mib: int) -> Iterator[Path]:
    """A new one. With cgroup v2 it is at the top, since a group that has processes cannot limit groups below it."""
    own = re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text())
    group = Path("/sys/fs/cgroup", f"memory/{own[1]}" if own else "", f"metasrv-bench-{os.getpid()}-{name}")
    limit, swap = ("memory.limit_in_bytes", "memory.swappiness") if own else ("memory.max", "memory.swap.max")
    group.mkdir()
    try:
        (group / limit).write_text(str(mib << 20))
        if (group / swap).exists():
            (group / swap).write_text("0")
        yield group
    finally:
        until("its processes have ended", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


@contextlib.contextmanager
def system_in(group: Path, mib: int) -> Iterator[None]:
    """A process that holds so much memory there, and ends with its input."""
    program = f"input(); held = b'x' * ({mib} << 20); print(flush=True); open(0).read()"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None and process.stdout is not None
        (group / "cgroup.procs").write_text(str(process.pid))
        os.write(process.stdin.fileno(), b"\n")
        process.stdout.readline()
        yield


class Limited(Cluster):
    """Each process joins the group of its site while Python starts, long before it looks for a limit."""

    def __init__(self, groups: Mapping[int, Path], layout: Layout) -> None:
        super().__init__(layout)
        self._groups = groups

    def spawn(self, name: str) -> None:
        super().spawn(name)
        (self._groups[self.layout.member(name).site] / "cgroup.procs").write_text(str(self.pid(name)))


def program_of(process: psutil.Process) -> str:
    words = [Path(word).name.removeprefix("metasrv_frontend.") for word in process.cmdline()]
    return next((word for word in words if word in COLUMNS), "datanode-agent")  # the rest is its witness


class Load:
    """What clients do to site 2, one stage after the other."""

    def __init__(self, bench: Bench, seconds: float) -> None:
        self.rows = 0
        self.lost: list[str] = []
        self._cluster, self._frontend, self._seconds = bench.cluster, bench.frontends[0], seconds
        self._bodies, self._questions = bodies(HOSTS, HOURS), itertools.cycle(HEAVY)
        self._lock = threading.Lock()

    def stage(self, name: str, writes: bool, asks: bool, event: Callable[[], None] = lambda: None) -> None:
        """Print its line of the table. The event comes after a third of the time. Raises ClusterFailed."""
        layout, ended, answers, before = self._cluster.layout, threading.Event(), Counter[bool](), self.rows
        work = [partial(self._write, ended)] * WRITERS * writes + [partial(self._ask, ended, answers)] * ASKERS * asks
        clients = [threading.Thread(target=one) for one in work]
        site = Processes([self._cluster.pid(m.name) for m in layout.members if m.site == 2], program_of)
        with site.most_memory() as most:
            for client in clients:
                client.start()
            try:
                go_on(self._seconds / 3, self._check)
                event()
                go_on(self._seconds * 2 / 3, self._check)
            finally:
                ended.set()
            until("the clients are done", lambda: not any(c.is_alive() for c in clients), self._check, DEADLINE_S)
        until("the stores lack nothing", self._filled, self._check, DEADLINE_S)
        figures = [
            most.total(),
            *(most[column] for column in COLUMNS),
            self.rows - before,
            answers[True],
            answers[False],
        ]
        print(f"| {name} | {' | '.join(f'{figure:,.0f}' for figure in figures)} |", flush=True)

    def empty(self, store: str) -> None:
        self._cluster.kill([store])
        shutil.rmtree(self._cluster.layout.folder / store)
        (self._cluster.layout.folder / store).mkdir()
        self._cluster.spawn(store)
        self.lost = [name for name in self.lost if name != store]

    def lose_site(self) -> None:
        self.lost = [member.name for member in self._cluster.layout.members if member.site == 1]
        self._cluster.kill(self.lost)

    def _write(self, ended: threading.Event) -> None:
        """A body that is refused is sent again. A frontend that is gone is noticed by the stage."""
        connection = http.client.HTTPConnection(self._frontend, timeout=DEADLINE_S)
        with contextlib.closing(connection), contextlib.suppress(ConnectionError):
            while not ended.is_set():
                with self._lock:
                    body = next(self._bodies)
                    self.rows += BODY_ROWS
                while True:
                    connection.request("POST", "/v1/influxdb/write?db=public", body)
                    answer = connection.getresponse()
                    answer.read()
                    if answer.status != 503:
                        break
                    time.sleep(PAUSE_S)

    def _ask(self, ended: threading.Event, answers: Counter[bool]) -> None:
        while not ended.is_set():
            try:
                run_sql(self._frontend, next(self._questions))
                answers[True] += 1
            except SqlFailed:
                answers[False] += 1
                ended.wait(PAUSE_S)

    def _check(self) -> None:
        for member in self._cluster.layout.members:
            if member.name not in self.lost:
                self._cluster.check(member.name)

    def _filled(self) -> bool:
        stores = [member.listen for member in self._cluster.layout.of("store") if member.name not in self.lost]
        return all(reply is not None and not reply.lacking for reply in statuses(stores, None).values())


def show(bench: Bench, seconds: float) -> None:
    create(bench, f" PARTITION BY HASH (hostname) PARTITIONS {REGIONS}")
    print(f"| stage | most MiB in site 2 | {' | '.join(COLUMNS)} | rows written | queries answered | refused |")
    print("| --- " * (len(COLUMNS) + 5) + "|")
    load = Load(bench, seconds)
    load.stage("writes", writes=True, asks=False)
    load.stage("queries", writes=False, asks=True)
    load.empty("store-2")
    load.stage("both, and its emptied store is filled", writes=True, asks=True)
    load.stage("both, and site 1 is lost", writes=True, asks=True, event=load.lose_site)
    load.stage("both, and it fills a new store-1", writes=True, asks=True, event=partial(load.empty, "store-1"))
    [[found]] = run_sql(bench.frontends[0], "SELECT count(*) FROM cpu")
    if found != load.rows:
        sys.exit(f"{load.rows:,} rows were sent, and the table has {found:,}")
    print(f"\nNo program has ended, and all {found:,} rows are there.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=1_024, help="the memory of each site")
    parser.add_argument("--system-mib", type=int, default=200, help="how much of that the system takes in site 2")
    parser.add_argument("--seconds", type=float, default=20, help="how long each stage takes")
    options = parser.parse_args()
    try:
        with contextlib.ExitStack() as stack:
            groups = {site: stack.enter_context(control_group(str(site), options.mib)) for site in (1, 2, 3)}
            stack.enter_context(system_in(groups[2], options.system_mib))
            cluster = running(1, LocalTiming(), (1, 2), stores="sites", cluster_of=partial(Limited, groups))
            show(stack.enter_context(cluster), options.seconds)
    except (ClusterFailed, PermissionError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
