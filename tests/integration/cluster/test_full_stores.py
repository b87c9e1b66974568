"""The stores of three sites are full, or a directory, and a client goes on writing: on real processes."""

import os
import shutil
import time
from contextlib import closing
from pathlib import Path

import httpx
import pytest

from groundwork.runtime.config import ObjectStoreConfig
from metactl.asking import Metasrv
from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from metactl.local.cluster import Cluster
from metactl.local.layout import LocalTiming, plan_layout, ports_needed
from metactl.local.ports import PortHolder
from metasrv.core.findings import findings
from metasrv.core.replicated.records import Config
from tests.integration.small_disk import small_disk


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
            _write_until_refused_for_long(frontend, client)
            assert run_sql(frontend, "SELECT count(*) FROM t") == [[0]]


@pytest.mark.slow
def test_a_drop_makes_room_in_a_full_directory(tmp_path: Path) -> None:
    """On a disk that was full to the last byte, the drop could not be written, and reads ended."""
    with small_disk(tmp_path / "disk", "size=16m") as disk, closing(PortHolder()) as ports:
        taken, objects = ports.take(ports_needed((1, 2), "shared")), ObjectStoreConfig(directory=str(disk))
        layout = plan_layout(tmp_path / "cluster", taken, LocalTiming(), datanode_sites=(1, 2), objects=objects)
        for datanode in layout.of("datanode"):
            datanode.settings.setdefault("engine", {})["delete_grace_ms"] = 1_000
        frontend = layout.of("frontend")[0].http
        with Cluster(layout) as cluster, closing(Metasrv(layout.metasrv_addresses, layout.cluster_id)) as client:
            cluster.start()
            cluster.wait_ready()
            for table in ("t", "kept"):
                run_sql(frontend, f"CREATE TABLE {table} (ts TIMESTAMP TIME INDEX, s STRING)")
            assert _write(frontend, "kept", 1, 10_000).status_code == 204
            until("doctor warns", lambda: any("directory` has room for 14 MiB" in what for what in _found(client)))
            _write_until_refused_for_long(frontend, client)
            assert "is full, so rows are refused" in _found(client)[0]
            assert "the object store is full" in _write(frontend, "kept", 2, 1_000).text
            run_sql(frontend, "DROP TABLE t")
            assert run_sql(frontend, "SELECT count(*) FROM kept") == [[1]]
            until("there is room", lambda: shutil.disk_usage(disk).free > 12 << 20)
            assert run_sql(frontend, "SELECT count(*) FROM kept") == [[1]], "what was refused has come after all"
            assert _write(frontend, "kept", 2, 10_000).status_code == 204


def _found(client: Metasrv) -> list[str]:
    return [one.what for one in findings(client.status(), None, {}, time.time())]


def _write(frontend: str, table: str, at: int, within_ms: int) -> httpx.Response:
    line = f'{table} s="{os.urandom(30_000).hex()}" {at}000000'
    return httpx.post(f"http://{frontend}/write", content=line, headers={"x-deadline-ms": str(within_ms)}, timeout=20)


def _write_until_refused_for_long(frontend: str, client: Metasrv) -> None:
    """For longer than a datanode may be unwell. Before that, a flush may make room for some more rows."""
    taken_s, said, number = time.monotonic(), "", 0
    while time.monotonic() - taken_s < 2.5 * Config().unwell_ms / 1000:
        answer = _write(frontend, "t", number := number + 1, 1_000)
        assert answer.status_code in (204, 503) and number < 1_000
        taken_s, said = (time.monotonic(), "") if answer.is_success else (taken_s, said + answer.text)
    assert "the object store is full" in said
    assert "failover" not in {event.kind for event in client.events()}
