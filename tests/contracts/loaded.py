"""A small cluster of real processes under writers, beside real servers that a test then takes away."""

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from groundwork.core.wire import table_from_wire
from groundwork.runtime.clock import boottime_ms
from metactl.asking import Metasrv
from metactl.drill.inputs import TABLE, create_table_sql
from metactl.drill.lines import LineProtocol
from metactl.drill.routing import table_serves
from metactl.drill.sql import read_back, run_sql
from metactl.drill.verify import check
from metactl.drill.waiting import until
from metactl.drill.workload import Workload
from metactl.local.cluster import Cluster
from metactl.local.layout import LocalTiming, plan_layout, ports_needed, to_toml
from metactl.local.ports import PortHolder

REGIONS = 6


class Loaded:
    """The cluster, and what its writers do."""

    def __init__(self, cluster: Cluster, metasrv: Metasrv, load: Workload) -> None:
        self.cluster, self.load = cluster, load
        self.metasrv = metasrv

    def configure(self, name: str, more: Mapping[str, Any]) -> None:
        """Write the configuration of a member, with these settings in place of its own, for its next start."""
        layout = self.cluster.layout
        layout.config_path(name).write_text(to_toml({**layout.member(name).settings, **more}))

    def owners(self) -> set[str]:
        """The datanodes that serve."""
        return {route.node_id for route in self.metasrv.routes(TABLE).routes}

    def takes_writes(self) -> None:
        """Wait until every region has acknowledged one that was sent after this call."""
        since, began_ms = len(self.load.acks), boottime_ms()

        def all_do() -> bool:
            return len({ack.region_id for ack in self.load.acks[since:] if ack.sent_ms >= began_ms}) == REGIONS

        until("every region takes writes", all_do, self.load.check, deadline_s=90)


@contextlib.contextmanager
def loaded(folder: Path, **outside: Any) -> Iterator[Loaded]:
    """With two datanodes. In the end all that was acknowledged must be there (P1), with its last value (P2)."""
    ports, timing = PortHolder(), LocalTiming(lease_ms=1_500, beat_ms=250)
    taken = ports.take(ports_needed((1, 2)))
    layout = plan_layout(folder / "cluster", taken, timing, datanode_sites=(1, 2), **outside)
    frontend = layout.of("frontend")[0].http
    metasrv = Metasrv(layout.metasrv_addresses, layout.cluster_id)
    try:
        with Cluster(layout) as cluster:
            cluster.start()
            cluster.wait_ready(deadline_s=120)
            run_sql(frontend, create_table_sql(TABLE, REGIONS))
            until("every region serves", lambda: table_serves(lambda: metasrv.routes(TABLE)))
            load = Workload(table_from_wire(metasrv.routes(TABLE).table), LineProtocol([frontend], TABLE), 2, seed=1)
            load.start_live(interval_s=0.3)
            running = Loaded(cluster, metasrv, load)
            running.takes_writes()
            yield running
            load.stop()
            load.check()
            verdict = check(load.ledger, read_back(frontend, TABLE))
            assert (verdict.lost, verdict.wrong) == (0, 0), verdict.examples
    finally:
        metasrv.close()
        ports.close()
