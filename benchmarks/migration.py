"""The longest gap between acks of a writer at full speed while its region migrates to and fro. Goal: 50 ms (P4).

    .venv/bin/python -m benchmarks.migration [--migrations 20]
    .venv/bin/python -m benchmarks.migration --stores=sites --between-ms 0 5 20
    .venv/bin/python -m benchmarks.migration --s3 --latency-ms 20 [--put-ms 0]
    .venv/bin/python -m benchmarks.migration --idle-regions 16000

Beside it, from the same run: the longest gap of the same writer while nothing moves, in as many stretches as long. The
second command has a store in each site, and so many ms between sites, there and back; the goal is for 0 ms. The third
has a real S3 server (make services), and `--put-ms` is `lane_put_ms` of the datanodes. In the fourth, the two datanodes
share so many regions of other tables, which nobody writes to.
"""

import argparse
import contextlib
import gc
import itertools
import tempfile
import threading
import time
from functools import partial
from pathlib import Path

from benchmarks.local_cluster import Bench, running
from groundwork.core.table import PARTITIONS_MAX
from groundwork.protos.metasrv.v1 import types_pb2
from groundwork.runtime.clock import boottime_ms
from groundwork.runtime.config import ObjectStoreConfig
from metactl.drill.inputs import TABLE, create_table_sql
from metactl.drill.ledger import Row
from metactl.drill.lines import LineProtocol
from metactl.drill.routing import table_serves
from metactl.drill.sql import read_back, run_sql
from metactl.drill.timeline import percentile
from metactl.drill.verify import check
from metactl.drill.waiting import until
from metactl.drill.workload import Workload
from metactl.local.layout import LocalTiming
from tests.services.s3 import s3_bucket

REST_S = 0.5


def write_at_full_speed(load: Workload, region_id: int) -> None:
    """One small batch after another, each with new keys."""
    sender = load.sender(region_id)
    number = 0
    while not load.stopping.is_set():
        number += 1
        sender.send([Row("/full/speed", "", number, number)])


def route(bench: Bench, region_id: int) -> types_pb2.Route:
    return bench.metasrv.routes(region_ids=[region_id]).routes[0]


def migrate(bench: Bench, region_id: int, to: str) -> None:
    bench.metasrv.operate("migrate", {"region_ids": [region_id], "to": to}, "benchmark")

    def arrived() -> bool:
        now = route(bench, region_id)
        return now.node_id == to and now.phase == types_pb2.SERVING

    until(f"{region_id} is at {to}", arrived)


def add_idle_regions(bench: Bench, count: int) -> None:
    """They stay where they are put."""
    bench.metasrv.operate("rebalance", {"off": True}, "benchmark")
    for first in range(0, count, PARTITIONS_MAX):
        table = f"idle_{first}"
        run_sql(bench.frontends[0], create_table_sql(table, min(PARTITIONS_MAX, count - first)))
        until(f"{table} serves", partial(table_serves, partial(bench.metasrv.routes, table)))


def longest_ms(acks: list[float], stretches: list[tuple[float, float]]) -> list[float]:
    """The longest gap that ended in each stretch."""
    gaps = [(later, later - earlier) for earlier, later in itertools.pairwise(acks)]
    return [max((gap for at, gap in gaps if since <= at < until), default=0.0) for since, until in stretches]


def measure(given: argparse.Namespace, between_ms: float, objects: ObjectStoreConfig | None) -> None:
    timing = LocalTiming(lane_put_ms=given.put_ms)
    with running(1, timing, (1, 2), objects, stores=given.stores, between_ms=between_ms) as bench:
        add_idle_regions(bench, given.idle_regions)
        region_id = bench.table.region_ids[0]
        load = Workload(bench.table, LineProtocol(bench.frontends, bench.table.name), 1, seed=1)
        gc.disable()  # a pause of this process would count as one of the cluster
        writer = threading.Thread(target=write_at_full_speed, args=(load, region_id), daemon=True)
        writer.start()
        time.sleep(1)
        calm: list[tuple[float, float]] = []
        moves: list[tuple[float, float]] = []
        for _ in range(given.migrations):
            to = "dn-2" if route(bench, region_id).node_id == "dn-1" else "dn-1"
            since_ms = boottime_ms()
            migrate(bench, region_id, to)
            time.sleep(REST_S)
            moved_ms = boottime_ms()
            time.sleep((moved_ms - since_ms) / 1000)  # in turns, so that both see the same disk and the same neighbours
            moves.append((since_ms, moved_ms))
            calm.append((moved_ms, boottime_ms()))
        load.stopping.set()
        writer.join(10)
        load.stop()
        load.check()
        gc.enable()
        acks = [a.at_ms for a in load.acks]
        verdict = check(load.ledger, read_back(bench.frontends[0], TABLE))
    still, moving = longest_ms(acks, calm), longest_ms(acks, moves)
    print(f"{between_ms:g} ms between sites, {len(acks) * 1000 / (acks[-1] - acks[0]):,.0f} acks/s; longest gaps of"
          f" {len(moves)} stretches each:")  # fmt: skip
    for name, gaps in (("nothing moves", still), ("one migration", moving)):
        print(f"  {name}: p50 {percentile(gaps, 0.5):.1f} ms, max {max(gaps):.1f} ms")
    goal = " (goal: at most 50)" if not between_ms and objects is None else ""
    adds = percentile(moving, 0.5) - percentile(still, 0.5)
    print(f"what a migration adds: {adds:.1f} ms (p50), {max(moving) - max(still):.1f} ms to the longest{goal}")
    print(f"acknowledged {verdict.acked:,}, lost {verdict.lost}, wrong {verdict.wrong}", flush=True)


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--migrations", type=int, default=20)
    options.add_argument("--stores", choices=("shared", "sites", "pair"), default="shared")
    options.add_argument("--between-ms", type=float, nargs="+", default=[0])
    options.add_argument("--s3", action="store_true")
    options.add_argument("--latency-ms", type=int, default=0)
    options.add_argument("--put-ms", type=int)
    options.add_argument("--idle-regions", type=int, default=0)
    given = options.parse_args()
    with contextlib.ExitStack() as ends:
        objects = None
        if given.s3:
            folder = ends.enter_context(tempfile.TemporaryDirectory(prefix="metasrv-bench-s3-"))
            objects = ends.enter_context(s3_bucket(Path(folder), given.latency_ms))
        for between_ms in given.between_ms:
            measure(given, between_ms, objects)


if __name__ == "__main__":
    main()
