"""A local cluster for a benchmark, with a table, and its ends tied up."""

import os
import secrets
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from groundwork.core.table import Table
from groundwork.core.wire import table_from_wire
from groundwork.runtime.config import KafkaConfig, ObjectStoreConfig, TlsConfig
from metactl.asking import Metasrv
from metactl.drill.inputs import TABLE, create_table_sql
from metactl.drill.routing import table_serves
from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from metactl.local.cluster import Cluster
from metactl.local.layout import Layout, LocalTiming, StoreKind, plan_layout, plan_stores, ports_needed
from metactl.local.ports import PortHolder
from metactl.stores import lead
from tests.authority import Authority
from tests.links import Links


@dataclass
class Bench:
    cluster: Cluster
    metasrv: Metasrv
    frontends: list[str]
    table: Table
    operator: TlsConfig | None


def cpu_s(cluster: Cluster, name: str) -> float:
    """Seconds of processor time that one process has used: on a busy machine more to be trusted than its wall time."""
    fields = Path(f"/proc/{cluster.pid(name)}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def waited_s(cluster: Cluster, name: str) -> float:
    """For how long the first thread of a process could have gone on, and others had the processors."""
    return int(Path(f"/proc/{cluster.pid(name)}/schedstat").read_text().split()[1]) / 1e9


@contextmanager
def sites_apart(layout: Layout, between_ms: float) -> Iterator[Layout]:
    """The same cluster, in which a message takes so long to another site and back.

    Without distance nothing is between the sites: a relay that delays nothing costs time, too.
    """
    if not between_ms:
        yield layout
        return
    with Links(between_ms / 2) as links:
        yield links.between_sites(layout)


@contextmanager
def three_stores(
    folder: Path, between_ms: float, authority: Authority | None = None
) -> Iterator[tuple[Cluster, list[str]]]:
    """The stores of three sites and nothing else, with their addresses. The first one leads."""
    ports, cluster_id = PortHolder(), secrets.token_hex(16)
    free = (f"127.0.0.1:{port}" for port in ports.take(6))
    members = tuple(plan_stores(folder, free, cluster_id, authority.of_member if authority else None, ""))
    addresses = [member.listen for member in members]
    planned = Layout(folder, cluster_id, members, LocalTiming())
    try:
        with sites_apart(planned, between_ms) as layout, Cluster(layout) as cluster:
            cluster.start()
            cluster.wait_ready()
            lead(addresses, authority.issue("operator", "operator") if authority else None, "store-1")
            yield cluster, addresses
    finally:
        ports.close()


@contextmanager
def running(
    regions: int,
    timing: LocalTiming,
    datanode_sites: Sequence[int],
    objects: ObjectStoreConfig | None = None,
    stores: StoreKind = "shared",
    between_ms: float = 0,
    kafka: KafkaConfig | None = None,
    tls: bool = False,
    cluster_of: Callable[[Layout], Cluster] = Cluster,
) -> Iterator[Bench]:
    folder = Path(tempfile.mkdtemp(prefix="metasrv-bench-"))
    ports, authority = PortHolder(), Authority(folder / "pki") if tls else None
    operator = authority.issue("operator", "operator") if authority else None
    taken = ports.take(ports_needed(datanode_sites, stores))
    planned = plan_layout(
        folder, taken, timing, datanode_sites=datanode_sites, objects=objects, stores=stores, kafka=kafka,
        tls=authority.of_member if authority else None,
    )  # fmt: skip
    # Those that survive a site first: a benchmark need not find out that the others are gone.
    metasrv = Metasrv(planned.metasrv_addresses[::-1], planned.cluster_id, operator)
    frontends = [m.http for m in reversed(planned.of("frontend"))]
    try:
        with sites_apart(planned, between_ms) as layout, cluster_of(layout) as cluster:
            cluster.start()
            cluster.wait_ready()
            run_sql(frontends[0], create_table_sql(TABLE, regions))
            until("every region serves", lambda: table_serves(lambda: metasrv.routes(TABLE)))
            yield Bench(cluster, metasrv, frontends, table_from_wire(metasrv.routes(TABLE).table), operator)
    finally:
        metasrv.close()
        ports.close()
        shutil.rmtree(folder, ignore_errors=True)
