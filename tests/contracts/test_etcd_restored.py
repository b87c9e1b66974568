"""etcd is restored from its own backup, under real processes with writers. `make test-services` runs it."""

import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from groundwork.runtime.config import EtcdConfig
from metactl.drill.inputs import TABLE
from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from metactl.local.dev import DEFAULT
from tests.contracts.loaded import Loaded, loaded
from tests.integration.cluster.metactl_runner import metactl
from tests.ports import free_ports
from tests.services import ASKED_FOR
from tests.services.etcd import etcd_server

pytestmark = [
    pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd"),
    pytest.mark.timeout(400),  # etcd and metasrv start several times, and processors may be busy
]


def begin_again(running: Loaded, generation: int, *more: str) -> str:
    """What the command says."""
    config = str(running.cluster.layout.config_path("metasrv-1"))
    typed = [sys.executable, "-m", "metasrv.main", "begin-again", "--config", config, f"--generation={generation}"]
    done = subprocess.run([*typed, *more], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def go_on_after_the_backup(running: Loaded, frontend: str) -> None:
    """A table is made, regions fail over twice, and the lanes that the backup knows of are flushed."""
    running.takes_writes()
    run_sql(frontend, "CREATE TABLE secret (ts TIMESTAMP TIME INDEX, v DOUBLE)")
    run_sql(frontend, "INSERT INTO secret VALUES (1, 1)")
    for name in ("dn-1", "dn-2"):
        run_sql(frontend, f"ADMIN flush_table('{TABLE}')")
        running.cluster.kill([name])
        running.takes_writes()
        running.cluster.spawn(name)
        running.cluster.wait_ready()


def go_on_in(running: Loaded, generation: int, frontend: str) -> None:
    """Start all metasrv. A new table has no rows of another."""
    for member in running.cluster.layout.of("metasrv"):
        running.configure(member.name, {"generation": generation})
        running.cluster.spawn(member.name)
    running.cluster.wait_ready()
    running.takes_writes()
    run_sql(frontend, f"CREATE TABLE fresh_{generation} (ts TIMESTAMP TIME INDEX, v DOUBLE)")
    run_sql(frontend, f"INSERT INTO fresh_{generation} VALUES ({generation}, 7)")
    assert run_sql(frontend, f"SELECT v FROM fresh_{generation}") == [[7]]


def test_p1_a_cluster_goes_on_from_a_backup_of_etcd_only_in_a_new_generation(tmp_path: Path) -> None:
    """P1, P2: in the old one a new table would get the id and the rows of another, and moved regions old epochs."""
    ports = free_ports(2)
    with ExitStack() as etcd:
        address = etcd.enter_context(etcd_server(tmp_path, ports=ports))
        with loaded(tmp_path, etcd=EtcdConfig((address,))) as running:
            cluster, frontend = running.cluster, running.cluster.layout.of("frontend")[0].http
            replicas = [member.name for member in cluster.layout.of("metasrv")]
            assert "stop all metasrv" in begin_again(running, 2, "--yes")
            etcd.close()
            for copy in ("restored", "once more"):
                shutil.copytree(tmp_path / "etcd", tmp_path / copy / "etcd")
            with etcd_server(tmp_path, ports=ports):
                go_on_after_the_backup(running, frontend)
            etcd.enter_context(etcd_server(tmp_path / "restored", ports=ports))
            until("all replicas end", lambda: not any(map(cluster.running, replicas)))

            cluster.spawn("metasrv-2")
            until("it does not start", lambda: not cluster.running("metasrv-2"))
            assert "run `metasrv begin-again --generation 2`" in cluster.tail("metasrv-2")
            until("their leases have run out", lambda: "so the next is 2" in begin_again(running, 3, "--yes"))
            assert "--yes" in begin_again(running, 2)
            for _ in range(2):
                assert "Write `generation = 2`" in begin_again(running, 2, "--yes")
            go_on_in(running, 2, frontend)

            etcd.close()  # the same backup is all that there is, when etcd is lost again
            cluster.kill(replicas)
            etcd.enter_context(etcd_server(tmp_path / "once more", ports=ports))
            running.configure("metasrv-1", {})
            until("it is refused", lambda: "2 has run already" in begin_again(running, 2))
            running.configure("metasrv-1", {"generation": 2, "etcd": {"endpoints": ["127.0.0.1:1", address]}})
            assert "Write `generation = 3`" in begin_again(running, 3, "--yes")
            go_on_in(running, 3, frontend)


def test_a_local_cluster_goes_on_in_a_new_generation(tmp_path: Path) -> None:
    """`dev up` writes all settings anew, and keeps the generation that it finds in them."""
    config = tmp_path / DEFAULT / "metasrv-2.toml"
    typed = [sys.executable, "-m", "metasrv.main", "begin-again", "--config", str(config), "--generation=2", "--yes"]

    def up_and_down(*options: str) -> None:
        done = metactl(tmp_path, "dev", "up", "--detach", *options)
        metactl(tmp_path, "dev", "down")
        assert done.returncode == 0, done.stderr

    with etcd_server(tmp_path) as address:
        up_and_down("--meta=etcd", f"--meta-endpoints={address}")
        until("their leases have run out", lambda: subprocess.run(typed, check=False).returncode == 0)
        config.write_text(f"generation = 2\n{config.read_text()}")
        up_and_down()
