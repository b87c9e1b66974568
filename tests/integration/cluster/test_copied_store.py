"""One file of a cluster names a copy of its object store, as after a move in which it was forgotten."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from metactl.drill.waiting import until
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.test_backup import database
from tests.integration.cluster.test_dev_cluster import http
from tests.ports import free_ports
from tests.programs import running


def _second_datanode(data: Path, other: Path) -> Path:
    """Its file, which names `other` for all folders."""
    lines = (data / "datanode.toml").read_text().replace(str(data), str(other)).splitlines()
    listen, http_listen = (f"127.0.0.1:{port}" for port in free_ports(2))
    own = {"node_id": "dn-2", "listen": listen, "http_listen": http_listen}
    config = other / "datanode.toml"
    kept = [line for line in lines if line.partition(" ")[0] not in own]
    config.write_text("\n".join([*(f'{name} = "{value}"' for name, value in own.items()), *kept]))
    return config


@pytest.mark.slow
def test_p1_nobody_works_in_a_copy_of_the_store(tmp_path: Path) -> None:
    """P1: the next owner would not find the rows that a datanode acknowledged there, nor a table its restored files."""
    with database(tmp_path, "data") as address:
        http(address, "/v1/influxdb/write?db=public", "cpu v=1 1")
        assert in_process(tmp_path, "backup", "create", "kept").returncode == 0
        data, other = tmp_path / "data", tmp_path / "other"
        shutil.copytree(data / "objects/cluster", other / "objects/cluster")
        config = _second_datanode(data, other)

        restore = ("restore", "kept", "--table=cpu", "--as=old", "--yes", f"--config={config}")
        agent = [Path(sys.executable).with_name("datanode-agent"), "--config", config]
        for done in (in_process(tmp_path, *restore), subprocess.run(agent, capture_output=True, text=True, timeout=60)):
            assert (done.returncode, "names a copy of the store" in done.stderr) == (2, True), done
        assert {path.name for path in (other / "objects").iterdir()} == {".tmp", "cluster", "probes"}


@pytest.mark.slow
def test_p1_a_datanode_ends_when_its_link_comes_to_lead_to_a_copy(tmp_path: Path) -> None:
    """P1: it was compared at its start only, and went on for ever to acknowledge rows that nobody would read."""
    with database(tmp_path, "data") as address:
        http(address, "/v1/influxdb/write?db=public", "cpu v=1 1")
        data, other = tmp_path / "data", tmp_path / "other"
        other.mkdir()
        (other / "objects").symlink_to(data / "objects")
        agent = (str(Path(sys.executable).with_name("datanode-agent")), "--config", str(_second_datanode(data, other)))
        with (other / "log").open("w") as log, running(*agent, stdout=log.fileno(), stderr=log.fileno()) as process:
            until("it serves", lambda: "lanes_admitted" in (other / "log").read_text())
            assert in_process(tmp_path, "migrate", "cpu.0", "--to", "dn-2", "--yes").returncode == 0
            subprocess.run(["cp", "-a", data / "objects", other / "copy"], check=False)  # files come and go
            (other / "link").symlink_to(other / "copy")
            (other / "link").replace(other / "objects")
            http(address, "/v1/influxdb/write?db=public", "cpu v=2 2")
            assert process.wait(40) == 2
        assert "no longer finds what is written there" in (other / "log").read_text()
