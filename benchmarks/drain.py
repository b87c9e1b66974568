"""How long it takes to move all regions off a datanode, what is read for that, and what writers feel.

    .venv/bin/python -m benchmarks.drain [--regions 1000] [--megabytes 50] [--stores sites]
    ... --by migrate        one `metactl migrate` names them all
    ... --by rebalance      it has twice as many, and the other datanode has none

The owner has so many megabytes that are in no file yet. Beside the times of writes during the moves it prints those of
the seconds before.
"""

import argparse
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from benchmarks.local_cluster import Bench, cpu_s, running
from benchmarks.rto import LIVE_WRITES_A_SECOND, READ_BACK_S, fill, unflushed
from groundwork.core.errors import Refused
from groundwork.runtime.clock import boottime_ms
from metactl.drill.inputs import TABLE
from metactl.drill.lines import LineProtocol
from metactl.drill.sql import read_back
from metactl.drill.timeline import Ack, percentile
from metactl.drill.verify import check
from metactl.drill.waiting import go_on, until
from metactl.drill.workload import Workload
from metactl.local.layout import LocalTiming
from metasrv.core.replicated.records import Config

WHO = "benchmark"
CALM_S, PATIENCE_S = 5, 900
LOOK_S = 0.2  # each look at the status is work for the leader


def spent(bench: Bench) -> tuple[float, float]:
    """The bytes that dn-2 has read from files and sockets, and the processor time of all programs in seconds."""
    read = int(Path(f"/proc/{bench.cluster.pid('dn-2')}/io").read_text().split()[1])
    return read, sum(cpu_s(bench.cluster, member.name) for member in bench.cluster.layout.members)


def owned(bench: Bench, node_id: str) -> int:
    return sum(node.regions for node in bench.metasrv.status().nodes if node.node_id == node_id)


def is_done(bench: Bench, node_id: str, left_max: float) -> bool:
    """Whether so few regions are left on the datanode, and all of the cluster serve."""
    return owned(bench, node_id) <= left_max and set(bench.metasrv.status().regions_by_phase) == {"serving"}


def times(acks: Sequence[Ack]) -> str:
    took = [ack.at_ms - ack.sent_ms for ack in acks]
    return f"p50 {percentile(took, 0.5):,.0f} ms, p99 {percentile(took, 0.99):,.0f} ms, max {max(took):,.0f} ms"


def begin(bench: Bench, by: str, regions: list[int]) -> float:
    """Have regions leave dn-1, and return how many may stay there."""
    if by == "rebalance":
        bench.metasrv.operate("rebalance", {"on": True}, WHO)
        with suppress(Refused):  # it has begun by itself
            bench.metasrv.operate("rebalance", {}, WHO)
        return len(regions) / 2 * (1 + Config().rebalance_spread / 2)
    bench.metasrv.operate(by, {"node_id": "dn-1"} if by == "drain" else {"region_ids": regions, "to": "dn-2"}, WHO)
    return 0


def measure(bench: Bench, by: str, megabytes: int) -> None:
    bench.metasrv.operate("rebalance", {"off": True}, WHO)
    if by == "rebalance":
        bench.metasrv.operate("migrate", {"region_ids": [*bench.table.region_ids], "to": "dn-1"}, WHO)
        until("dn-2 has no regions", lambda: is_done(bench, "dn-2", 0), deadline_s=PATIENCE_S)
    regions = [route.region_id for route in bench.metasrv.routes(TABLE).routes if route.node_id == "dn-1"]
    load = Workload(bench.table, LineProtocol(bench.frontends, bench.table.name), 8, seed=1)
    fill(load, regions, megabytes * 1_000_000)
    filled = len(load.acks)
    load.start_live(interval_s=len(bench.table.region_ids) / LIVE_WRITES_A_SECOND)
    go_on(CALM_S, load.check)
    held, calm, began_ms, before = unflushed(bench, ["dn-1"]), len(load.acks), boottime_ms(), spent(bench)
    left_max = begin(bench, by, regions)
    until("they have moved", lambda: is_done(bench, "dn-1", left_max), lambda: go_on(LOOK_S, load.check), PATIENCE_S)
    took_s, moved = (boottime_ms() - began_ms) / 1000, len(regions) - owned(bench, "dn-1")
    read, used_s = (now - then for now, then in zip(spent(bench), before, strict=True))
    load.stop(grace_s=20.0)
    load.check()
    verdict = check(load.ledger, read_back(bench.frontends[0], TABLE, READ_BACK_S))
    print(f"{moved:,} regions moved in {took_s:.1f} s, and all programs had a processor for {used_s:.1f} s")
    print(f"the target read {read / 1e6:,.0f} MB; the owner had {held / 1e6:,.0f} MB that were in no file")
    print(f"writes before: {times(load.acks[filled:calm])}; meanwhile: {times(load.acks[calm:])}")
    print(f"acknowledged {verdict.acked:,}, lost {verdict.lost}, wrong {verdict.wrong}")


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--regions", type=int, default=1000)
    options.add_argument("--megabytes", type=int, default=50)
    options.add_argument("--stores", choices=("shared", "sites"), default="shared")
    options.add_argument("--by", choices=("drain", "migrate", "rebalance"), default="drain")
    given = options.parse_args()
    with running(2 * given.regions, LocalTiming(), (1, 2), stores=given.stores) as bench:
        measure(bench, given.by, given.megabytes)


if __name__ == "__main__":
    main()
