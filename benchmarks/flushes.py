"""How long it takes to flush many regions with few rows each, and what writers feel.

    .venv/bin/python -m benchmarks.flushes [--regions 1000] [--megabytes 2] [--stores sites] [--between-ms 20]

One datanode has them all, in a site that does not lead the stores. `ADMIN flush_table` asks for the flushes.
A backup does the same, and so does a datanode that stops without moving its regions away.
"""

import argparse
import time

from benchmarks.drain import CALM_S, times
from benchmarks.local_cluster import Bench, cpu_s, running
from benchmarks.rto import LIVE_WRITES_A_SECOND, READ_BACK_S, fill
from metactl.drill.inputs import TABLE
from metactl.drill.lines import LineProtocol
from metactl.drill.sql import read_back, run_sql
from metactl.drill.verify import check
from metactl.drill.waiting import go_on
from metactl.drill.workload import Workload
from metactl.local.layout import LocalTiming
from metactl.stores import lead

PATIENCE_S = 600


def spent(bench: Bench) -> dict[str, float]:
    """The processor time of each kind of program, in seconds."""
    kinds = {member.kind for member in bench.cluster.layout.members}
    return {
        kind: sum(cpu_s(bench.cluster, one.name) for one in bench.cluster.layout.of(kind)) for kind in sorted(kinds)
    }


def measure(bench: Bench, megabytes: int) -> None:
    load = Workload(bench.table, LineProtocol(bench.frontends, bench.table.name), 8, seed=1)
    fill(load, [*bench.table.region_ids], megabytes * 1_000_000)
    filled = len(load.acks)
    load.start_live(interval_s=len(bench.table.region_ids) / LIVE_WRITES_A_SECOND)
    idle = spent(bench)
    go_on(CALM_S, load.check)
    calm, before, began = len(load.acks), spent(bench), time.monotonic()
    run_sql(bench.frontends[0], f"ADMIN flush_table('{TABLE}')", PATIENCE_S)
    took_s, after = time.monotonic() - began, spent(bench)
    load.stop(grace_s=20.0)
    load.check()
    verdict = check(load.ledger, read_back(bench.frontends[0], TABLE, READ_BACK_S))
    print(f"{len(bench.table.region_ids):,} regions were flushed in {took_s:.1f} s")
    more = {kind: after[kind] - before[kind] - (before[kind] - idle[kind]) * took_s / CALM_S for kind in after}
    print("processor time beyond that of the writes:", ", ".join(f"{kind} {s:.1f} s" for kind, s in more.items()))
    print(f"writes before: {times(load.acks[filled:calm])}; meanwhile: {times(load.acks[calm:])}")
    print(f"acknowledged {verdict.acked:,}, lost {verdict.lost}, wrong {verdict.wrong}")


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--regions", type=int, default=1000)
    options.add_argument("--megabytes", type=int, default=2)
    options.add_argument("--stores", choices=("shared", "sites"), default="shared")
    options.add_argument("--between-ms", type=float, default=0, help="a round trip between two sites")
    given = options.parse_args()
    with running(given.regions, LocalTiming(), (2,), stores=given.stores, between_ms=given.between_ms) as bench:
        if stores := [one.listen for one in bench.cluster.layout.of("store")]:
            lead(stores, None, "store-1")
        measure(bench, given.megabytes)


if __name__ == "__main__":
    main()
