"""A standalone on a local disk becomes a cluster of three sites, and then one process on one disk again."""

import json
import random
import shutil
import signal
import subprocess
import threading
import time
import urllib.error
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest

from metactl.drill.waiting import until
from metactl.local.cluster import Cluster
from metactl.local.dev import read_state
from metactl.local.growing import settings_of
from metactl.local.layout import REPLICA_SITES, LocalTiming, plan_layout, ports_needed
from tests.integration.cluster.metactl_runner import METACTL, environment, in_process
from tests.integration.cluster.standalones import Started, prepared
from tests.integration.cluster.test_standalone import hosts, http
from tests.ports import free_ports
from tests.programs import running

ROWS = 4_000


class Writer(threading.Thread):
    """Writes one row after the other, to whoever takes it at `address`. `acked` are those that were acknowledged."""

    def __init__(self, address: str) -> None:
        super().__init__(daemon=True)
        self.address, self.acked, self.ended = address, list[str](), False
        self.longest_s, self._last_s = 0.0, time.monotonic()

    def run(self) -> None:
        while not self.ended:
            host = f"{len(self.acked):06d}"
            try:
                http(self.address, "/v1/influxdb/write?db=public", f"cpu,host={host} v=1 {len(self.acked) + 1}")
            except (urllib.error.URLError, ConnectionError):
                time.sleep(0.02)
                continue
            self.acked.append(host)
            now_s = time.monotonic()
            self.longest_s, self._last_s = max(self.longest_s, now_s - self._last_s), now_s

    def goes_on(self) -> None:
        """Wait until it has written some more."""
        count = len(self.acked)
        until("it writes", lambda: len(self.acked) > count + 50)

    def turns_to(self, address: str) -> None:
        """From now on it writes there, and the longest time without an acknowledgement counts anew."""
        self.address, self.longest_s = address, 0.0

    def finds_all(self, where: str) -> None:
        """It writes again, and whatever was acknowledged is there."""
        self.goes_on()
        print(f"{where}: the writer waited for {self.longest_s:.1f} s")
        acked, found = list(self.acked), hosts(self.address)
        assert found is not None, "the query has no answer"
        assert sorted(set(acked) - set(found)) == [], "acknowledged, and not there"
        assert len(found) == len(set(found))


def metactl(folder: Path, *arguments: str) -> "AbstractContextManager[subprocess.Popen[str]]":
    """It runs for the length of a block, and said() reads what it says."""
    alone = (f"{name}={value}" for name, value in environment(folder).items())
    command = ("/usr/bin/env", "-i", *alone, str(METACTL), *arguments)
    return running(*command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def said(process: "subprocess.Popen[str]", wanted: str) -> str:
    """Its next line that has this in it; all lines are printed."""
    assert process.stdout is not None
    for line in process.stdout:
        print(f"{time.monotonic():.1f}  {line}", end="")
        if wanted in line:
            return line
    raise AssertionError(f"it ended, and did not say {wanted!r}")


def write_big(address: str) -> None:
    """A table whose objects are too large for the log of the stores."""
    dice = random.Random(1)
    rows = (f'big,n={n} text="{dice.randbytes(100).hex()}" {n + 1}' for n in range(ROWS))
    http(address, "/v1/influxdb/write?db=public", "\n".join(rows))


def big_rows(address: str) -> int:
    """How many it has."""
    answer = json.loads(http(address, "/v1/sql", "sql=SELECT count(*) FROM big"))
    rows: int = answer["output"][0]["records"]["rows"][0][0]
    return rows


def stop(process: "subprocess.Popen[str]") -> None:
    process.send_signal(signal.SIGTERM)
    assert process.wait(60) == 0


@pytest.mark.long
@pytest.mark.timeout(500)
def test_from_one_disk_to_three_sites_and_back(tmp_path: Path) -> None:
    """P1: under a writer, and with a growth that is killed and typed again. How long the stops took is printed."""
    data, here = tmp_path / "data", tmp_path / "here"
    address, start = prepared(data)
    writer = Writer(address)
    grow = ("dev", "up", "--layout=sites", "--dir", str(here), "--from", str(data), "--yes")
    with start() as alone:
        until("it listens", lambda: (tmp_path / "context.json").exists() or alone.poll() is not None)
        write_big(address)
        writer.start()
        writer.goes_on()
        with metactl(tmp_path, *grow) as killed:
            said(killed, "objects are there")
        writer.goes_on()
        with metactl(tmp_path, *grow) as cluster:
            said(cluster, "stop the standalone")
            state = read_state(here)
            assert state is not None
            layout = plan_layout(here, state.ports, state.timing, state.cluster_id, stores="sites")
            writer.goes_on()
            writer.turns_to(layout.of("frontend")[0].http)
            stop(alone)
            said(cluster, "ready")
            writer.finds_all("three sites")
            assert any(file.stat().st_nlink == 2 for file in (data / "objects").rglob("*")), "large files are copied"
            all_there = "every object is in all three"
            until("the others have copied", lambda: all_there in in_process(tmp_path, "stores").stdout)
            back_to_one_disk(tmp_path, writer, address, start)


def back_to_one_disk(tmp_path: Path, writer: Writer, address: str, start: Callable[..., Started]) -> None:
    """The cluster gives up, the standalone goes on in its stores, and then without them."""
    assert in_process(tmp_path, "meta", "export", "--yes").returncode == 0
    ends = (
        "dev",
        "stop",
        "fe-1",
        "--kill",
        "--dir",
        str(tmp_path / "here"),
    )  # it would keep a request for half a minute
    assert in_process(tmp_path, *ends).returncode == 0
    writer.turns_to(address)
    data = tmp_path / "data"
    with start() as alone:
        writer.finds_all("one process on three stores")
        with metactl(tmp_path, "standalone", "--data", str(data), "--store", str(data / "back"), "--yes") as process:
            said(process, "stop the standalone")
            writer.turns_to(address)
            stop(alone)
            said(process, "ready")
            assert in_process(tmp_path, "dev", "down", "--dir", str(tmp_path / "here")).returncode == 0
            writer.finds_all("one disk")
            writer.ended = True
            writer.join()
            assert big_rows(address) == ROWS


@pytest.mark.long
@pytest.mark.timeout(500)
def test_a_growth_that_broke_off_at_its_last_step_is_typed_again(tmp_path: Path) -> None:
    """All was in the stores, and that could not be written into the settings. The second time the cluster starts."""
    data = tmp_path / "data"
    address, start = prepared(data)
    with start() as alone:
        until("it listens", lambda: (tmp_path / "context.json").exists() or alone.poll() is not None)
        write_big(address)
    grow = ("dev", "up", "--layout=sites", "--dir", str(tmp_path / "here"), "--from", str(data), "--yes")
    (data / "datanode.new").mkdir()
    with metactl(tmp_path, *grow) as full:
        said(full, "type the same again")
        assert full.wait(60) == 2
    (data / "datanode.new").rmdir()
    with metactl(tmp_path, *grow) as cluster:
        assert big_rows(said(cluster, "write:").split("/")[2]) == ROWS


@pytest.mark.long
@pytest.mark.timeout(500)
def test_a_growth_is_in_the_audit_of_its_host(tmp_path: Path, host_acts: list[Any]) -> None:
    """`dev up --from` has its two lines there. What was not confirmed is no act."""
    data = tmp_path / "data"
    _, start = prepared(data)
    with start() as alone:
        until("it listens", lambda: (tmp_path / "context.json").exists() or alone.poll() is not None)
    with running("true") as ended:  # the cluster ends with it, and so as soon as it is ready
        grow = ("dev", "up", "--layout=sites", "--dir", str(tmp_path / "here"), f"--from={data}", f"--pid={ended.pid}")
        assert "--yes" in in_process(tmp_path, *grow).stderr
        assert in_process(tmp_path, *grow, "--yes").returncode == 0
    assert [act["outcome"] for act in host_acts] == ["begun", "done"]
    for act in host_acts:
        assert act["what"].endswith(" dev up") and act["arguments"]["standalone"] == str(data)
        assert act["plan"].startswith(f"move the data of the standalone in {data} into the cluster.")


@pytest.mark.long
@pytest.mark.timeout(500)
def test_three_hosts_go_on_and_the_first_one_burns(tmp_path: Path) -> None:
    """P1: `metactl grow` beside programs that others start, of which one has to wait for the port of the standalone."""
    data, etc, timing = tmp_path / "data", tmp_path / "etc", LocalTiming()
    address, start = prepared(data)
    taken = settings_of(data).listen
    ports = free_ports(ports_needed(stores="pair") - 1)
    ports.insert(2 * len(REPLICA_SITES), int(taken.rpartition(":")[2]))  # that of metasrv-1
    layout = plan_layout(tmp_path / "hosts", ports, timing, settings_of(data).cluster_id, stores="pair")
    assert layout.member("metasrv-1").listen == taken
    with start() as alone, Cluster(layout) as cluster:
        writer = Writer(address)
        until("it takes writes", lambda: (tmp_path / "context.json").exists() or alone.poll() is not None)
        write_big(address)
        writer.start()
        layout.write()
        for file in layout.folder.glob("*.toml"):  # a host has more addresses than that of the standalone
            file.write_text(file.read_text().replace(taken, taken.replace("127.0.0.1", "127.0.0.2")))
        stores = [member.name for member in layout.of("store")]
        for name in stores:
            cluster.spawn(name)
        cluster.wait_ready(stores)
        etc.mkdir()
        for name, its in (("sitestore.toml", "store-1"), ("metasrv.toml", "metasrv-1")):
            shutil.copy(layout.config_path(its), etc / name)
        with metactl(tmp_path, "grow", str(data), "--yes", "--config", str(etc / "sitestore.toml")) as growth:
            said(growth, "start metasrv")
            for member in layout.members:
                if member.kind != "store" and member.name != "metasrv-1":
                    cluster.spawn(member.name)
            said(growth, "the start of metasrv-1")
            writer.turns_to(layout.of("frontend")[1].http)
            stop(alone)
            cluster.spawn("metasrv-1")
            assert growth.wait(60) == 0
        writer.finds_all("three hosts")
        ask = ("--metasrv", layout.metasrv_addresses[1], "stores")
        until("the other has copied", lambda: "every object is in both" in in_process(tmp_path, *ask).stdout)
        cluster.kill([member.name for member in layout.members if member.site == 1])
        for burnt in (data, layout.folder / "store-1"):
            shutil.rmtree(burnt)
        writer.turns_to(writer.address)
        writer.finds_all("the first one has burnt")
        assert big_rows(writer.address) == ROWS
        writer.ended = True
        writer.join()
