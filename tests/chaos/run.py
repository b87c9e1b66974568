"""Chaos on real processes: `python -m tests.chaos.run --seconds 60 --seed N [--dir FOLDER]`; status 1 on a finding.

One cluster of 3 metasrv, 4 datanodes and 2 frontends on this machine, writers with a ledger, random faults; at last all
of metasrv is lost. Then everything is brought back: every region must take writes again, nothing acknowledged may be
missing or wrong, and no process may have ended by itself or logged a defect. The seed gives the order of the faults,
not their timing. With an odd seed, lanes have warm standbys. It takes the options of `metactl demo` for Kafka, S3
and etcd. With `--layout=sites` or `pair` the faults also hit the stores of the three sites.
"""

import contextlib
import json
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from groundwork.core.wire import table_from_wire
from metactl.asking import Metasrv
from metactl.commands.local import etcd_of, kafka_of, objects_of, outside, store_options
from metactl.drill.inputs import TABLE, create_table_sql, files_under
from metactl.drill.lines import LineProtocol
from metactl.drill.routing import serving, table_serves
from metactl.drill.sql import read_back, run_sql
from metactl.drill.verify import check
from metactl.drill.waiting import DrillFailed, until
from metactl.drill.workload import Workload
from metactl.local.cluster import Cluster
from metactl.local.layout import Layout, LocalTiming, StoreKind, plan_layout, ports_needed
from metactl.local.ports import PortHolder
from tests.chaos.faults import Nemesis

TIMING = LocalTiming(1_500, 250, flush_bytes=256 << 10, replay_objective_ms=500)
REGIONS = 12
ROWS = 4_000
RECOVERY_S = 90.0
DEFECTS = ("Traceback", "Fatal Python error", "Segmentation", "InvariantViolated", "never awaited", "never retrieved")


@click.command()
@click.option("--seconds", type=float, default=60.0)
@click.option("--seed", type=int, default=1)
@click.option("--dir", "folder", type=click.Path(path_type=Path), default=None, help="Keep everything there.")
@store_options("shared")
@outside
def main(
    seconds: float, seed: int, folder: Path | None, stores: StoreKind | None, store: str, store_endpoint: str,
    log_store: str, log_brokers: str, state: str, meta_endpoints: str,
) -> None:  # fmt: skip
    """The program."""
    objects, kafka = objects_of(stores, store, store_endpoint), kafka_of(log_store, log_brokers)
    with contextlib.ExitStack() as ends:
        folder = folder or Path(ends.enter_context(tempfile.TemporaryDirectory(prefix="chaos-")))
        folder.mkdir(parents=True, exist_ok=True)
        etcd = etcd_of(state, meta_endpoints)
        found = run(folder, seconds, seed, stores=stores or "shared", objects=objects, kafka=kafka, etcd=etcd)
        print("clean" if not found else f"{len(found)} findings; logs in {folder}")
    sys.exit(1 if found else 0)


def run(
    folder: Path, seconds: float, seed: int, away: Callable[[], AbstractContextManager[None]] = contextlib.nullcontext,
    stores: StoreKind = "shared", **servers: Any,
) -> list[str]:  # fmt: skip
    """What was found, also printed. `servers` are those of plan_layout, and `away` takes them from everybody."""
    ports = PortHolder()
    timing = replace(TIMING, warm_standby=seed % 2 == 1)
    layout = plan_layout(folder, ports.take(ports_needed(stores=stores)), timing, stores=stores, **servers)
    client = Metasrv(layout.metasrv_addresses, layout.cluster_id)
    try:
        with Cluster(layout) as cluster:
            found = _drive(cluster, client, seconds, seed, away)
    finally:
        client.close()
        ports.close()
    found += defects(layout)
    for line in found:
        print(f"FOUND {line}")
    return found


def _drive(
    cluster: Cluster, client: Metasrv, seconds: float, seed: int, away: Callable[[], AbstractContextManager[None]]
) -> list[str]:
    frontends = [m.http for m in cluster.layout.of("frontend")]
    cluster.start()
    cluster.wait_ready(deadline_s=RECOVERY_S)
    run_sql(frontends[0], create_table_sql(TABLE, REGIONS))
    until("every region serves", lambda: table_serves(lambda: client.routes(TABLE)))
    table = table_from_wire(client.routes(TABLE).table)
    load = Workload(table, LineProtocol(frontends, table.name), 4, seed)
    load.bulk_load(list(files_under(Path(sys.prefix), ROWS)))
    load.start_live(0.5)
    nemesis = Nemesis(cluster, client, table.region_ids, seed)
    began_s = time.monotonic()
    while time.monotonic() - began_s < seconds and not load.failure:
        print(f"{time.monotonic() - began_s:7.2f} {nemesis.act()}", flush=True)
        time.sleep(nemesis.pause_s())
    nemesis.heal()
    _lose_metasrv(cluster, away)
    found = [f"a writer was refused: {load.failure}"] if load.failure else []
    found += recover(cluster, client, load)
    load.stop(60.0)
    nemesis.note_crashes()
    found += nemesis.crashed
    verdict = check(load.ledger, read_back(frontends[0], TABLE))
    print(f"faults {nemesis.done}; acknowledged {verdict.acked:,}, read {verdict.read:,}, lost {verdict.lost}, "
          f"wrong {verdict.wrong}, retries {load.retries}")  # fmt: skip
    return found + [f"rows: {example}" for example in verdict.examples]


def _lose_metasrv(cluster: Cluster, away: Callable[[], AbstractContextManager[None]]) -> None:
    """P7: all of it ends, for so long that every lease runs out, and comes back."""
    cluster.wait_ready([m.name for m in cluster.layout.of("datanode")], deadline_s=RECOVERY_S)
    replicas = [m.name for m in cluster.layout.of("metasrv")]
    cluster.kill(replicas)
    with away():
        time.sleep(2 * TIMING.lease_ms / 1000)
    for name in replicas:
        cluster.spawn(name)


def recover(cluster: Cluster, client: Metasrv, load: Workload) -> list[str]:
    """Wait until all is well again; what is not within the deadline."""
    began_s = time.monotonic()
    try:
        cluster.wait_ready(deadline_s=RECOVERY_S)
        until("every region serves", lambda: serving(client.routes(TABLE)), deadline_s=RECOVERY_S)
        since = len(load.acks)
        regions = set(load.table.region_ids)
        until("every region takes writes", lambda: {a.region_id for a in load.acks[since:]} == regions or bool(
            load.failure), deadline_s=RECOVERY_S)  # fmt: skip
        until("nothing is in flight", lambda: set(client.status().regions_by_phase) == {"serving"})
    except DrillFailed as error:
        stuck = [f"{r.region_id:#x} {r.phase} at {r.node_id}" for r in client.routes(TABLE).routes]
        return [f"stuck: {error}; {stuck}"]
    print(f"all well after {time.monotonic() - began_s:.1f} s")
    return []


def defects(layout: Layout) -> Iterator[str]:
    """Lines of the members' logs that no fault excuses."""
    for member in layout.members:
        for number, line in enumerate(layout.log_path(member.name).read_text(errors="replace").splitlines(), start=1):
            try:
                level = json.loads(line).get("level", "")
            except (ValueError, AttributeError):
                level = ""
            if level in ("error", "critical") or any(word in line for word in DEFECTS):
                yield f"{member.name}.log:{number}: {line[:300]}"


if __name__ == "__main__":
    main()
