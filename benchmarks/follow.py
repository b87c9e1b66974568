"""Continuous backups of a running cluster: what a round costs, and what a steady writer notices of it.

    .venv/bin/python -m benchmarks.follow [--regions 1000] [--written 20] [--every 10s] [--seconds 60] [--turns 3]

The writer's latencies are taken in turns, with backups and without. In the end nobody writes.
"""

import argparse
import itertools
import subprocess
import threading
import time
from pathlib import Path

import msgspec
import psutil

from benchmarks.local_cluster import Bench, running
from groundwork.runtime.clock import boottime_ms
from metactl.drill.ledger import Row
from metactl.drill.lines import LineProtocol
from metactl.drill.timeline import percentile
from metactl.drill.waiting import until
from metactl.drill.workload import Sender, Workload
from metactl.local.layout import LocalTiming
from tests.integration.cluster.metactl_runner import METACTL
from tests.programs import running as program

ROWS = 20
PAUSE_S = 1.0


def write(load: Workload, sender: Sender) -> None:
    """A small batch of new rows, a rest, and the next one."""
    for number in itertools.count(1):
        if load.stopping.wait(PAUSE_S):
            return
        sender.send([Row(f"/steady/{n}", "", number, number) for n in range(ROWS)])


class Following:
    """`metactl backup follow` on that cluster."""

    def __init__(self, bench: Bench, every: str) -> None:
        folder = bench.cluster.layout.folder
        self.place = folder / "backups"
        self.place.mkdir()
        address = bench.cluster.layout.metasrv_addresses[0]
        self._command = (str(METACTL), "--metasrv", address, "backup", "follow", str(self.place), "--every", every,
                         "--config", str(folder / "dn-1.toml"))  # fmt: skip

    def records(self) -> list[dict[str, int]]:
        """Of all backups so far."""
        said = subprocess.run([METACTL, "-o", "json", "backup", "list", self.place], capture_output=True, check=True)
        return list(msgspec.json.decode(said.stdout))

    def run(self, seconds: float, name: str) -> tuple[float, float]:
        """For so long, once it has begun; prints what its rounds cost. From when to when it was."""
        before = len(list(self.place.glob("backups/*")))
        with program(*self._command, stderr=subprocess.DEVNULL) as one:
            until("there is a backup", lambda: len(list(self.place.glob("backups/*"))) > before)
            process, since_ms = psutil.Process(one.pid), boottime_ms()
            cpu_s = sum(process.cpu_times()[:2])
            time.sleep(seconds)
            cpu_s, until_ms = sum(process.cpu_times()[:2]) - cpu_s, boottime_ms()
        rounds = self.records()[before + 1 :]
        took = [float(one["ended_ms"] - one["began_ms"]) for one in rounds]
        print(f"{name}: {len(rounds)} backups, each took {percentile(took, 0.5):.0f} ms (at most {max(took):.0f}),"
              f" {1000 * cpu_s / len(rounds):.0f} ms of processor time, and copied"
              f" {sum(one['copied_files'] for one in rounds) / len(rounds):.1f} files with"
              f" {sum(one['copied_bytes'] for one in rounds) / len(rounds) / 1000:,.0f} kB", flush=True)  # fmt: skip
        return since_ms, until_ms


def stored(place: Path) -> str:
    files = [path for path in place.rglob("*") if path.is_file()]
    return f"{len(files):,} files with {sum(path.stat().st_size for path in files) / 1e6:,.1f} MB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--regions", type=int, default=1_000)
    parser.add_argument("--written", type=int, default=20, help="so many of them are written to")
    parser.add_argument("--every", default="10s")
    parser.add_argument("--seconds", type=float, default=60, help="of each turn")
    parser.add_argument("--turns", type=int, default=3)
    given = parser.parse_args()
    if given.written < 1:
        parser.error("--written is at least 1: each run ends with a turn in which nobody writes")
    with running(given.regions, LocalTiming(), (1, 2)) as bench:
        load = Workload(bench.table, LineProtocol(bench.frontends, bench.table.name), given.written, seed=1)
        senders = [load.sender(region_id) for region_id in bench.table.region_ids[: given.written]]
        writers = [threading.Thread(target=write, args=(load, sender), daemon=True) for sender in senders]
        for writer in writers:
            writer.start()
        following = Following(bench, given.every)
        spans: dict[str, list[tuple[float, float]]] = {"without backups": [], "with backups": []}
        for _ in range(given.turns):
            since_ms = boottime_ms()
            time.sleep(given.seconds)
            spans["without backups"].append((since_ms, boottime_ms()))
            spans["with backups"].append(following.run(given.seconds, f"{given.written} regions are written to"))
        load.stop()
        for writer in writers:
            writer.join()
        load.check()
        for name, of in spans.items():
            waits = [a.at_ms - a.sent_ms for a in load.acks if any(since <= a.sent_ms < end for since, end in of)]
            print(f"a write {name}: p50 {percentile(waits, 0.5):.1f} ms, p99 {percentile(waits, 0.99):.1f} ms"
                  f" ({len(waits):,} batches of {ROWS} rows)")  # fmt: skip
        following.run(given.seconds, "nobody writes")
        regions = bench.cluster.layout.folder / "objects" / "regions"
        print(f"in the place of backups: {stored(following.place)}; in the cluster's store: {stored(regions)}")


if __name__ == "__main__":
    main()
