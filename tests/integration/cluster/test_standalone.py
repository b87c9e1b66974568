"""`metactl standalone`: all of it in one process, which is killed, and stopped, and replaced from another machine."""

import base64
import json
import re
import shutil
import signal
import subprocess
import threading
import urllib.error
import urllib.request
from pathlib import Path
from urllib.request import Request

import httpx
import pytest

from groundwork.runtime.config import ObjectStoreConfig
from metactl.drill.waiting import until
from metactl.local.cluster import is_ready
from metactl.local.dev import read_state
from metactl.local.layout import plan_layout
from metasrv_frontend.core.users import verifier_of
from tests.integration.cluster.metactl_runner import METACTL, environment, in_process, metactl
from tests.integration.cluster.standalones import prepared
from tests.programs import running

USER = "root:s3cret"


def http(address: str, path: str, body: str, user: str = "") -> bytes:
    """POST to a frontend, as that user where one is named; the answer's body."""
    headers = {"authorization": f"Basic {base64.b64encode(user.encode()).decode()}"} if user else {}
    with urllib.request.urlopen(Request(f"http://{address}{path}", body.encode(), headers), timeout=60) as answer:
        content: bytes = answer.read()
        return content


def hosts(address: str, user: str = "") -> list[str] | None:
    """What the table holds; None while nobody answers."""
    try:
        answer = json.loads(http(address, "/v1/sql", "sql=SELECT host FROM cpu ORDER BY host", user))
    except (urllib.error.URLError, ConnectionError):
        return None
    return [host for (host,) in answer["output"][0]["records"]["rows"]]


@pytest.mark.slow
def test_it_is_not_ready_without_its_datanode(tmp_path: Path) -> None:
    """The frontend was ready a moment before the datanode, so the first write of a script was refused."""
    address, start = prepared(tmp_path / "data")
    settings = tmp_path / "data" / "datanode.toml"
    settings.write_text(re.sub(r"metasrv = .*", 'metasrv = ["127.0.0.1:9"]', settings.read_text()))

    def answer_with_routes() -> httpx.Response | None:
        try:
            answer = httpx.get(f"http://{address}/ready", trust_env=False, verify=False)  # or it reads all authorities
        except httpx.TransportError:
            return None
        return answer if answer.is_success or "datanode" in answer.text else None

    with start():
        until("the frontend has routes", lambda: answer_with_routes() is not None)
        answer = answer_with_routes()
    assert answer is not None
    assert (answer.status_code, "the datanode of this standalone is not ready" in answer.text) == (503, True)


@pytest.mark.slow
def test_it_is_ready_when_its_regions_serve(tmp_path: Path) -> None:
    """/ready said 200 while regions were still opened, and before metactl could find the standalone."""
    address, start = prepared(tmp_path / "data")
    context = Path(environment(tmp_path)["METACTL_CONTEXT"])
    columns = "(host STRING, ts TIMESTAMP TIME INDEX, PRIMARY KEY (host))"
    with start() as process:
        until("it is ready", lambda: is_ready(address))
        http(address, "/v1/sql", f"sql=CREATE TABLE cpu {columns} PARTITION BY HASH (host) PARTITIONS 200")
        process.kill()
    context.unlink(missing_ok=True)
    with start():
        until("it is ready again", lambda: is_ready(address))
        assert context.exists()
        assert "OPENING" not in metactl(tmp_path, "-o", "json", "routes", "cpu").stdout


@pytest.mark.slow
def test_a_region_that_never_opens_does_not_keep_it_from_being_ready(tmp_path: Path) -> None:
    """Its manifest cannot be read, so it is tried for ever. /ready stayed 503, and systemd waited, too."""
    address, start = prepared(tmp_path / "data")
    with start() as process:
        until("it is ready", lambda: is_ready(address))
        for table in ("unreadable", "cpu"):
            http(address, "/v1/influxdb/write", f"{table},host=a used=1")
        process.kill()
    manifest = max((tmp_path / "data").glob("objects/regions/1/000000/manifest/0*"))
    manifest.unlink()
    manifest.symlink_to(manifest)  # root would read a file without permissions
    context = Path(environment(tmp_path)["METACTL_CONTEXT"])
    context.unlink()
    with start():
        until("it is ready again", lambda: is_ready(address))
        assert context.exists()  # it is written when systemd is told
        assert hosts(address) == ["a"]
        assert "OPENING" in metactl(tmp_path, "-o", "json", "routes", "unreadable").stdout


def test_it_keeps_what_it_took(tmp_path: Path) -> None:
    """A row outlives `kill -9` and an end in order; whoever starts it twice is told; metactl finds it by itself."""
    data = tmp_path / "data"
    address, start = prepared(data)
    with start() as first:
        until("it listens", lambda: (tmp_path / "context.json").exists() or first.poll() is not None)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=a v=1")
        assert "1 table," in in_process(tmp_path, "status").stdout
        port = address.rpartition(":")[2]
        other = in_process(tmp_path, "standalone", "--data", str(tmp_path / "other"), "--port", port)
        # More ports follow only where the first one was given the next ones, which another test may hold.
        assert re.search(f"another program listens on {port}[,:] ", other.stderr), other.stderr
        assert not (tmp_path / "other").exists(), "its settings would keep the port"
        moved = in_process(tmp_path, "standalone", "--data", str(data), "--port", "1")
        assert (moved.returncode, f"has its settings already, with {address}: change" in moved.stderr) == (2, True)
        second = metactl(tmp_path, "standalone", "--data", str(data), "--port", port)
        assert second.returncode == 2
        assert "is locked by a live process" in second.stderr
        first.kill()
    with start() as first:
        until("it is back", lambda: hosts(address) == ["a"] or first.poll() is not None)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=b v=1")
        first.send_signal(signal.SIGTERM)
        assert first.wait(30) == 0, first.stderr
    (data / "frontend.toml").rename(tmp_path / "frontend.toml")
    lacking = metactl(tmp_path, "standalone", "--data", str(data))
    assert (lacking.returncode, "lacks frontend.toml: put it back" in lacking.stderr) == (2, True)
    (tmp_path / "frontend.toml").rename(data / "frontend.toml")
    with start() as first:
        until("it is back", lambda: hosts(address) == ["a", "b"] or first.poll() is not None)
        assert first.poll() is None


@pytest.mark.long
def test_it_moves_to_a_shared_store(tmp_path: Path) -> None:
    """P1: its data is copied while it runs; it is asked to be stopped then, and goes on in the store with every row.

    Who takes its backups all the time ends, and finds the new store when it begins again.
    """
    data, shared, kept = tmp_path / "data", tmp_path / "shared", tmp_path / "kept"
    address, start = prepared(data)
    settings = [f"{key}={value}" for key, value in environment(tmp_path).items()]
    follow = "/usr/bin/env", "-i", *settings, str(METACTL), "backup", "follow", str(kept), "--every", "1s"
    with start() as first:
        until("it listens", lambda: (tmp_path / "context.json").exists() or first.poll() is not None)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=a v=1")
        with running(*follow) as follower, start("--store", str(shared), "--yes") as second:
            until("there is a backup", lambda: any(kept.glob("backups/*")) or follower.poll() is not None)
            until("it is copied", lambda: any(shared.glob("lanes/*/*/*/*")) or second.poll() is not None)
            http(address, "/v1/influxdb/write?db=public", "cpu,host=b v=1")
            first.send_signal(signal.SIGTERM)
            assert first.wait(30) == 0, first.stderr
            until("it is back", lambda: hosts(address) == ["a", "b"] or second.poll() is not None)
            assert follower.wait(30) == 2, "it goes on taking backups of the old store"
            shutil.rmtree(data / "objects")
            assert hosts(address) == ["a", "b"]


@pytest.mark.long
def test_a_follower_that_is_stopped_with_it_copies_the_last_rows(tmp_path: Path) -> None:
    """As when the host is shut down: both are told at once, and the follower has not looked since the last write."""
    kept = tmp_path / "kept"
    address, start = prepared(tmp_path / "data")
    settings = [f"{key}={value}" for key, value in environment(tmp_path).items()]

    def copied(word: bytes) -> bool:
        return any(word in path.read_bytes() for path in kept.glob("log/*/*/*/*"))

    with start() as first:
        until("it listens", (tmp_path / "context.json").exists)
        http(address, "/v1/influxdb/write?db=public", "cpu,host=a v=1")
        follow = "backup", "follow", str(kept), "--every", "1h"
        with running("/usr/bin/env", "-i", *settings, str(METACTL), *follow) as follower:
            until("there is a backup", lambda: any(kept.glob("backups/*")))
            http(address, "/v1/influxdb/write?db=public", "cpu,host=earlier v=1")
            until("it is copied", lambda: copied(b"earlier"))
            http(address, "/v1/influxdb/write?db=public", "cpu,host=latest v=1")
            follower.send_signal(signal.SIGTERM)
            first.send_signal(signal.SIGTERM)
            status = follower.wait(30)
            assert (copied(b"latest"), status) == (True, 0)


@pytest.mark.long
def test_a_backup_of_a_folder_that_was_set_back_has_its_new_rows(tmp_path: Path) -> None:
    """P1: twice it starts from the same copy, and does the same. Its files and lanes must not get the same names."""
    data, copy, kept = tmp_path / "data", tmp_path / "copy", str(tmp_path / "kept")
    address, start = prepared(data)
    newest_lanes = set[str]()
    for host in ("base", "old", "new"):
        (tmp_path / "context.json").unlink(missing_ok=True)
        with start() as process:
            until("it listens", (tmp_path / "context.json").exists)
            http(address, "/v1/influxdb/write?db=public", f"cpu,host={host} v=1")
            assert metactl(tmp_path, "backup", "create", kept).returncode == 0
            if host == "new":
                http(address, "/v1/sql", "sql=ALTER TABLE cpu RENAME TO live")
                assert metactl(tmp_path, "restore", kept, "--table=cpu", "--yes").returncode == 0
                assert hosts(address) == ["base", "new"]
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == 0
        newest_lanes.add(max(incarnation.name for incarnation in data.rglob("lanes/dn-*/*")))
        if host == "base":
            shutil.copytree(data, copy)
        shutil.rmtree(data)
        shutil.copytree(copy, data)
    assert len(newest_lanes) == 3


class Writer(threading.Thread):
    """Writes one row after the other until it is refused; `acked` are those that were acknowledged."""

    def __init__(self, name: str, address: str, user: str = "") -> None:
        super().__init__(name=name, daemon=True)
        self._address, self._user = address, user
        self.acked: list[str] = []

    def run(self) -> None:
        while True:
            host = f"{self.name}{len(self.acked):05d}"
            try:
                http(self._address, "/v1/influxdb/write?db=public", f"cpu,host={host} v=1", self._user)
            except (urllib.error.URLError, ConnectionError):
                return
            self.acked.append(host)


def datanodes(folder: Path) -> list[str]:
    """Those that `metactl status` lists."""
    return re.findall(r"^dn-\d+", in_process(folder, "status").stdout, re.MULTILINE)


@pytest.mark.long
def test_it_becomes_a_cluster_and_one_again(tmp_path: Path) -> None:
    """P1: a cluster that starts on the store of a living standalone takes its place, and gives it back later."""
    shared = ObjectStoreConfig(directory=str(tmp_path / "shared"))
    address, start = prepared(tmp_path / "a" / "data", shared)
    with start() as process:
        until("it listens", lambda: (tmp_path / "a" / "context.json").exists() or process.poll() is not None)
        writer = Writer("a", address)
        writer.start()
        up = metactl(tmp_path, "dev", "up", "--detach", "--dir", "here", "--store", shared.directory)
        assert up.returncode == 0, up.stderr + up.stdout
        try:
            assert process.wait(60) == 3
            writer.join()
            state = read_state(tmp_path / "here")
            assert state is not None
            frontend = plan_layout(tmp_path / "here", state.ports, state.timing, state.cluster_id).of("frontend")[0]
            http(frontend.http, "/v1/influxdb/write?db=public", "cpu,host=b v=1")
            assert len(writer.acked) > 0
            assert {*writer.acked, "b"} <= set(hosts(frontend.http) or ())
            early = metactl(tmp_path, "standalone", "--data", str(tmp_path / "a" / "data"))
            assert "metactl meta export" in early.stderr
            given_up = in_process(tmp_path, "meta", "export", "--yes")
            assert given_up.returncode == 0, given_up.stderr
            until(
                "its state is in the store", lambda: len(list((tmp_path / "shared/metadata/snapshots").glob("*"))) > 0
            )
            with start() as process:
                kept = {*writer.acked, "b"}
                until("it is back", lambda: kept <= set(hosts(address) or ()) or process.poll() is not None)
                assert process.poll() is None
                until("the datanodes of the cluster are forgotten", lambda: datanodes(tmp_path / "a") == ["dn-1"])
        finally:
            assert metactl(tmp_path, "dev", "down", "--dir", "here").returncode == 0


@pytest.mark.long
def test_it_goes_on_elsewhere(tmp_path: Path) -> None:
    """P1, P2: with a shared store nothing is lost with the disk, users included; who still lives ends, and says why."""
    users = tmp_path / "users"
    users.write_text(f"root={verifier_of('s3cret', b'salt')}")
    shared = ObjectStoreConfig(directory=str(tmp_path / "shared"))
    places = {name: tmp_path / name / "data" for name in "abc"}
    writers: dict[str, Writer] = {}
    living: dict[str, subprocess.Popen[str]] = {}

    def begin(name: str, process: "subprocess.Popen[str]", address: str) -> None:
        living[name] = process
        kept = [host for writer in writers.values() for host in writer.acked]
        until("it takes writes", lambda: (tmp_path / name / "context.json").exists() or process.poll() is not None)
        found = hosts(address, USER) if kept else []
        assert found is not None
        assert set(kept) <= set(found), "acknowledged, and not there"
        writers[name] = Writer(name, address, USER)
        writers[name].start()
        until("it writes", lambda: len(writers[name].acked) >= 20 or process.poll() is not None)

    address, start = prepared(places["a"], shared)
    with start("--users", str(users)) as process:
        begin("a", process, address)
        process.kill()
        process.wait()
    writers["a"].join()
    shutil.rmtree(places["a"])
    users.unlink()
    address, start = prepared(places["b"], shared)
    with start() as second:
        begin("b", second, address)
        with pytest.raises(urllib.error.HTTPError, match="401") as refusal:
            http(address, "/v1/sql", "sql=SELECT 1")
        refusal.value.close()
        address, start = prepared(places["c"], shared)
        with start() as third:
            assert second.wait(60) == 3
            writers["b"].join()
            said = second.stderr.read() if second.stderr else ""
            assert f"process {third.pid} on " in said
            begin("c", third, address)
            assert third.poll() is None
