"""RTO of 100 regions after kill -9 of their datanode, or of a site. Goal: lease + 1 s, whatever was written before.

    .venv/bin/python -m benchmarks.rto                              100 MB that no file has yet
    .venv/bin/python -m benchmarks.rto --rate 120 --seconds 240     then small writes, so many a second, for so long
    ... --s3 --latency-ms 20 [--put-ms 0]                           on a real S3 server (make services); lane_put_ms
    ... --kafka                                                     with the log in a broker of Kafka (make services)
    ... --fault=witnessed                                           a process beside it sees the death: goal 1 s
    ... --fault=witnessed --standby                                 and whoever gets its regions reads along in its log
    ... --fault=site --between-ms 20                                a site is lost with its store and all leaders
    ... --regions 1000 --bodies 4                                   4 clients wait, each with a row for every region
    ... --tls                                                       with mutual TLS, as between real hosts

Prints the phases, the total over the lease, and for how long the new owners waited for a processor that others had. The
datanodes that are killed own all the regions measured. With --rate they decide by themselves what to flush and when;
without, they flush nothing, so that all is replayed. Without --bodies, each lost region has a client of its own.
"""

import argparse
import contextlib
import sys
import tempfile
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

from rich.console import Console

from benchmarks.local_cluster import Bench, cpu_s, running, waited_s
from groundwork.runtime.clock import boottime_ms
from groundwork.runtime.config import KafkaConfig, ObjectStoreConfig
from metactl.drill.faults import lead_where_it_hits, strike
from metactl.drill.inputs import TABLE, Paths
from metactl.drill.ledger import Row
from metactl.drill.lines import LineProtocol
from metactl.drill.sql import read_back
from metactl.drill.timeline import Ack, percentile, phases_ms, replayed_entries, rto_by_region, writes_again
from metactl.drill.verify import check
from metactl.drill.waiting import go_on, until
from metactl.drill.watching import Follower
from metactl.drill.workload import Workload
from metactl.local.layout import DATANODE_SITES, LocalTiming, StoreKind
from tests.services.kafka import kafka_broker
from tests.services.s3 import s3_bucket

PATH_BYTES, ROW_BYTES = 400, 430
BATCH_ROWS = 200  # of each region, while it is filled
LIVE_WRITES_A_SECOND = 100  # to all regions together
READ_BACK_S = 100.0  # thousands of regions take a small machine longer than a frontend allows by itself
# A thread that waits for the interpreter wakes up this often to ask for it. With Python's own 5 ms, a thousand clients
# that had their answers at once could take more processor time than the new owner. Longer turns only delay a client.
SWITCH_S = 0.25
console = Console(highlight=False)


def fill(load: Workload, regions: list[int], total_bytes: int) -> None:
    """So many bytes in rows of about 430 into these regions only."""
    mine = set(regions)
    number = filled = 0
    since_ms = boottime_ms()
    while filled < total_bytes:
        rows: list[Row] = []
        while len(rows) < min(BATCH_ROWS * len(regions), (total_bytes - filled) / ROW_BYTES):
            path = f"/{number:x}/".ljust(PATH_BYTES, "x")
            number += 1
            if load.table.region_of({"path": path}) in mine:
                rows.append(Row(path, "", 1_000_000_000 + number, number))
        load.bulk_load(rows)
        filled += len(rows) * ROW_BYTES
    console.print(f"filled {total_bytes / 1e6:,.0f} MB in {(boottime_ms() - since_ms) / 1000:.1f} s")


def trickle(load: Workload, rate: int, seconds: int) -> None:
    """One small write after the other, to each region in turn, and on through the failover."""
    bulk = len(load.acks)
    load.start_live(interval_s=len(load.table.region_ids) / rate)
    go_on(seconds, load.check)
    console.print(f"{len(load.acks) - bulk:,} small writes acknowledged in {seconds} s")


def body_for_all(load: Workload, regions: list[int], number: int) -> dict[int, Row]:
    """A new row for each of these regions, as a collector of metrics sends them. They are noted as attempts."""
    paths = Paths(f"body{number}", load.table.region_of)
    body = {region_id: Row(paths.path(0, region_id), "", 1_000_000_000, number) for region_id in regions}
    for region_id, row in body.items():
        load.ledger.regions[region_id].attempt([row])
    return body


def send_body(load: Workload, database: LineProtocol, body: dict[int, Row]) -> float:
    """Send it once, to a frontend that survives, and return when it was acknowledged."""
    sent_ms = boottime_ms()
    with contextlib.closing(database.connect(0)) as connection:
        connection.write(list(body.values()))
    at_ms = boottime_ms()
    for region_id, row in body.items():
        load.ledger.regions[region_id].acknowledge([row])
        load.acks.append(Ack(sent_ms, at_ms, region_id, 1))
    return at_ms


def unflushed(bench: Bench, nodes: Collection[str]) -> int:
    return sum(n.unflushed_bytes for n in bench.metasrv.status().nodes if n.node_id in nodes)


def used(bench: Bench, hit: Collection[str]) -> tuple[float, float]:
    """Seconds that the datanodes which are left have had a processor, and have waited for one."""
    names = [m.name for m in bench.cluster.layout.of("datanode") if m.name not in hit]
    return sum(cpu_s(bench.cluster, name) for name in names), sum(waited_s(bench.cluster, name) for name in names)


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--regions", type=int, default=100)
    options.add_argument("--megabytes", type=int, default=100)
    options.add_argument("--lease-ms", type=int, default=3000)
    options.add_argument("--fault", choices=("node", "witnessed", "site"), default="node")
    options.add_argument("--standby", action="store_true")
    options.add_argument("--between-ms", type=float, default=0, help="between sites, there and back")
    options.add_argument("--bodies", type=int, default=0)
    options.add_argument("--rate", type=int, default=0)
    options.add_argument("--seconds", type=int, default=60)
    options.add_argument("--tls", action="store_true")
    options.add_argument("--s3", action="store_true")
    options.add_argument("--kafka", action="store_true")
    options.add_argument("--latency-ms", type=int, default=0)
    options.add_argument("--put-ms", type=int)
    given = options.parse_args()
    if not (given.between_ms or given.latency_ms):  # what delays their messages is a thread of this process, too
        sys.setswitchinterval(SWITCH_S)
    with contextlib.ExitStack() as ends:
        objects = kafka = None
        if given.s3:
            folder = ends.enter_context(tempfile.TemporaryDirectory(prefix="metasrv-bench-s3-"))
            objects = ends.enter_context(s3_bucket(Path(folder), given.latency_ms))
        if given.kafka:
            folder = ends.enter_context(tempfile.TemporaryDirectory(prefix="metasrv-bench-kafka-"))
            broker = ends.enter_context(kafka_broker(Path(folder)))
            kafka = KafkaConfig((broker,), replication_factor=1, min_insync_replicas=1)
        measure(given, objects, kafka)


def measure(given: argparse.Namespace, objects: ObjectStoreConfig | None, kafka: KafkaConfig | None) -> None:
    timing = LocalTiming(lease_ms=given.lease_ms, warm_standby=given.standby, lane_put_ms=given.put_ms)
    if not given.rate:
        timing = replace(timing, flush_bytes=1 << 30, replay_objective_ms=600_000)
    site = given.fault == "site"
    stores: StoreKind = "sites" if site else "shared"
    sites, hit = (DATANODE_SITES, ("dn-1", "dn-2")) if site else ((1, 2), ("dn-1",))
    with running(2 * given.regions, timing, sites, objects, stores, given.between_ms, kafka, given.tls) as bench:
        before = bench.metasrv.routes(TABLE)
        regions = [r.region_id for r in before.routes if r.node_id in hit]
        assert regions, f"{', '.join(hit)} got no regions: there is nothing to lose"
        database = LineProtocol(bench.frontends, bench.table.name)
        load = Workload(bench.table, database, 8, seed=1)
        bodies = [body_for_all(load, regions, number) for number in range(given.bodies)]
        follower = Follower(bench.metasrv)
        follower.start()
        fill(load, regions, given.megabytes * 1_000_000)
        bulk = len(load.acks)
        if given.rate:
            trickle(load, given.rate, given.seconds)
        else:
            load.start_live(interval_s=len(bench.table.region_ids) / LIVE_WRITES_A_SECOND)
        until("live", lambda: len({a.region_id for a in load.acks[bulk:]}) == len(bench.table.region_ids), load.check)
        if site:
            lead_where_it_hits(bench.cluster, bench.metasrv, bench.operator)
        held, since = unflushed(bench, hit), len(load.acks)
        at_first = used(bench, hit)
        fault = strike(bench.cluster, given.fault, before)
        load.offer(() if bodies else regions)
        with ThreadPoolExecutor(len(bodies) or 1) as clients:
            answered_ms = list(clients.map(partial(send_body, load, database), bodies))
        until("recovered", lambda: set(regions) <= writes_again(load.acks[since:], fault), load.check)
        had_s, idle_s = (after - before for before, after in zip(at_first, used(bench, hit), strict=True))
        load.stop(grace_s=20.0)
        load.check()
        follower.stop()
        verdict = check(load.ledger, read_back(bench.frontends[0], TABLE, READ_BACK_S))
        rto = list(rto_by_region(load.acks, fault).values())
        console.print(f"regions {len(rto)}, unflushed {held / 1e6:,.0f} MB, "
                      f"entries replayed {replayed_entries(follower.happenings, fault):,}")  # fmt: skip
        for phase, at_ms in phases_ms(load.acks, follower.happenings, fault).items():
            console.print(f"  {phase:<10} {at_ms:9,.0f} ms after the kill")
        console.print(f"until then the new owners had a processor for {had_s:.1f} s, and waited for one {idle_s:.1f} s")
        if others := [a.at_ms - a.sent_ms for a in load.acks[since:] if a.region_id not in fault.regions]:
            console.print(f"writes to other regions: p50 {percentile(others, 0.5):,.0f} ms, max {max(others):,.0f} ms")
        if bodies:
            console.print(f"the last body was acknowledged {max(answered_ms) - fault.began_ms:,.0f} ms after the kill")
        worst = max(rto)
        console.print(
            f"RTO p50 {percentile(rto, 0.5):,.0f} ms, p99 {percentile(rto, 0.99):,.0f} ms, max {worst:,.0f} ms"
        )
        goal = "1,000 ms" if given.fault == "witnessed" else "lease + 1,000 ms"
        console.print(f"total over lease: {worst / given.lease_ms:.2f} (lease {given.lease_ms} ms "
                      f"{worst - given.lease_ms:+,.0f} ms; goal: {goal})")  # fmt: skip
        console.print(f"acknowledged {verdict.acked:,}, lost {verdict.lost}, wrong {verdict.wrong}")


if __name__ == "__main__":
    main()
