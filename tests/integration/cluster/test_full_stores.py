"""The stores of three sites are full, and a client goes on writing: on real processes."""

import shutil
import time
from contextlib import closing
from pathlib import Path

import httpx
import pytest

from metactl.asking import Metasrv
from metactl.drill.sql import run_sql
from metactl.local.cluster import Cluster
from metactl.local.layout import LocalTiming, plan_layout, ports_needed
from metactl.local.ports import PortHolder
from metasrv.core.replicated.records import Config


@pytest.mark.slow
def test_full_stores_cause_no_failover(tmp_path: Path) -> None:
    """The idle datanode seemed well, so the region went back and forth. Each move put off the deletes."""
    with closing(PortHolder()) as ports:
        taken = ports.take(ports_needed((1, 2), "sites"))
        layout = plan_layout(tmp_path, taken, LocalTiming(), datanode_sites=(1, 2), stores="sites")
        for store in layout.of("store"):
            store.settings["reserve_bytes"] = 2 * shutil.disk_usage(tmp_path).free
        frontend = layout.of("frontend")[0].http
        with Cluster(layout) as cluster, closing(Metasrv(layout.metasrv_addresses, layout.cluster_id)) as client:
            cluster.start()
            cluster.wait_ready()
            run_sql(frontend, "CREATE TABLE t (ts TIMESTAMP TIME INDEX, s STRING)")
            assert run_sql(frontend, "SELECT count(*) FROM t") == [[0]]
            until_s = time.monotonic() + 2.5 * Config().unwell_ms / 1000
            while time.monotonic() < until_s:
                line, headers = f't s="{"x" * 2_000}" 1', {"x-deadline-ms": "1000"}
                answer = httpx.post(f"http://{frontend}/write", content=line, headers=headers, timeout=20)
                assert answer.status_code == 503
            assert "failover" not in {event.kind for event in client.events()}
            assert run_sql(frontend, "SELECT count(*) FROM t") == [[0]]
