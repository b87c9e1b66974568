"""`metactl dev` and the operator's commands against a cluster of real processes."""

import contextlib
import json
import os
import re
import signal
import socket
import struct
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from prometheus_client.parser import text_string_to_metric_families

from groundwork.core.words import counted
from groundwork.protos.metasrv.v1 import types_pb2
from metactl.asking import Metasrv
from metactl.context import SavedContext
from metactl.drill.waiting import until
from metactl.local.cluster import is_ready
from metactl.local.dev import read_state
from metasrv.core.sites import GONE
from tests.collector import collector
from tests.integration.cluster.metactl_runner import in_process, metactl
from tests.integration.metasrv.test_process import _one_line

Run = Callable[..., Any]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, SavedContext]]:
    """A detached cluster, ended (and looked at for leftovers) afterwards."""
    folder = tmp_path_factory.mktemp("dev")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("NOTIFY_SOCKET", str(folder / "notify"))
        done = metactl(folder, "dev", "up", "--detach", "--dir", "here", "--pid", str(os.getpid()))
    assert done.returncode == 0, done.stderr + done.stdout
    assert "curl" in done.stdout
    assert "METASRV_ADDR=" in done.stdout
    pids = [int(path.read_text()) for path in (folder / "here").glob("*.pid")]
    assert len(pids) == 9
    yield folder, json_context(folder)
    assert metactl(folder, "dev", "down", "--dir", "here", "--wipe", "--yes").returncode == 0
    assert "no cluster named" in metactl(folder, "status").stderr
    assert not [pid for pid in pids if psutil.pid_exists(pid)]
    assert not (folder / "here").exists()


def json_context(folder: Path) -> SavedContext:
    """What `dev up` wrote down for the other commands."""
    return SavedContext(**json.loads((folder / "context.json").read_text()))


def http(address: str, path: str, body: str) -> bytes:
    """POST to a frontend; the answer's body."""
    with urllib.request.urlopen(f"http://{address}{path}", body.encode(), timeout=20) as answer:
        content: bytes = answer.read()
        return content


def frontend_of(folder: Path) -> str:
    """The HTTP address of fe-1."""
    state = read_state(folder / "here")
    assert state is not None
    return f"127.0.0.1:{state.ports[-3]}"  # of its two; fe-2 has the last ones


def ask_json(folder: Path, *arguments: str) -> Any:
    """A command's answer for programs."""
    done = in_process(folder, "-o", "json", *arguments)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.slow
def test_an_operators_round(cluster: tuple[Path, SavedContext]) -> None:
    """Write, read, look at everything, move a region (plan first), drain and undo, pause and resume, explain."""
    folder, context = cluster
    lines = "\n".join(f"weather,city=c{n} temperature={n}.5 {1_000_000_000 + n}" for n in range(50))
    http(frontend_of(folder), "/v1/influxdb/write?db=public", lines)
    answer = json.loads(http(frontend_of(folder), "/v1/sql", urllib.parse.urlencode({"sql": "SELECT * FROM weather"})))
    assert len(answer["output"][0]["records"]["rows"]) == 50

    status = ask_json(folder, "status")
    assert status["cluster_id"] == context.cluster_id
    assert len(status["replicas"]) == 3
    assert sorted(n["node_id"] for n in status["nodes"]) == ["dn-1", "dn-2", "dn-3", "dn-4"]
    assert status["lease_ms"] == 3000
    for looking in (["status"], ["nodes"], ["tables"], ["routes", "weather"], ["procedures", "--all"], ["events"]):
        shown = in_process(folder, *looking)
        assert (shown.returncode, bool(shown.stdout)) == (0, True), shown.stderr

    asked = {cost["kind"]: cost for cost in ask_json(folder, "cost", "--price", "put", "1")}
    assert (asked["put"]["an_hour"] > 0, asked["put"]["price_of_1000"]) == (True, 1)

    route = ask_json(folder, "routes", "weather")["routes"][0]
    region = f"{int(route['region_id']) >> 32}.{int(route['region_id']) & 0xFFFFFFFF}"
    assert ask_json(folder, "routes", "--region", "weather.0")["routes"] == [route]
    target = "dn-3" if route["node_id"] != "dn-3" else "dn-4"
    plan = ask_json(folder, "migrate", region, "--to", target, "--dry-run")
    assert (plan["committed"], plan["steps"][0]["to_node"]) == (False, target)
    assert ask_json(folder, "routes", "weather")["routes"][0]["node_id"] == route["node_id"]
    begun = ask_json(folder, "migrate", "weather.0", "--to", target, "--yes", "--wait")
    assert begun["committed"]
    client = Metasrv(context.metasrv, context.cluster_id)

    def served_by(node: str) -> bool:
        now = client.routes("weather").routes[0]
        return now.node_id == node and now.phase == types_pb2.SERVING

    try:
        assert served_by(target)
        http(frontend_of(folder), "/v1/influxdb/write?db=public", "weather,city=after temperature=1 1")
        assert target in in_process(folder, "explain", region).stdout
        ended = next(p for p in ask_json(folder, "procedures", "--all")["procedures"] if p["kind"] == "migration")
        assert (ended["procedure_id"], ended["state"]) == (begun["procedure_id"], "committed")
        assert int(ended["ended_wall_ms"]) >= int(ended["started_wall_ms"]) > 0
        assert "reads and writes" in in_process(folder, "explain", "weather").stdout.splitlines()[0]
        assert ask_json(folder, "drain", target, "--yes", "--wait", "--timeout", "1m")["committed"]
        assert not served_by(target)
        assert ask_json(folder, "drain", target, "--undo", "--yes")["committed"]
        assert ask_json(folder, "pause", "node/dn-1", "--for", "10m", "--reason", "test", "--yes")["committed"]
        assert ask_json(folder, "status")["pauses"][0]["scope"] == "node/dn-1"
        advice = in_process(folder, "doctor")
        assert (advice.returncode, advice.stderr) == (1, "")
        assert "node/dn-1 is paused by" in advice.stdout
        assert "there is no backup" in advice.stdout
        refused = in_process(folder, "rebalance", "--yes")
        assert (refused.returncode, "node/dn-1 is paused" in refused.stderr) == (2, True), refused.stderr
        assert ask_json(folder, "resume", "node/dn-1", "--yes")["committed"]
        leader = client.status().leader_id
        other = next(r.node_id for r in client.status().replicas if not r.leader)
        assert in_process(folder, "transfer-leader", other, "--yes").returncode == 0
        until("leadership moved", lambda: client.status().leader_id not in ("", leader), deadline_s=30)
    finally:
        client.close()


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["routes", "absent"], "absent"),
        (["routes"], "table"),
        (["migrate", "999.0", "--yes"], "region 999.0 does not exist"),
        (["migrate", "x", "--yes"], "TABLE.PARTITION, such as 1.0"),
        (["drain", "dn-9", "--yes"], "dn-9"),
        (["drain", "NOT A NODE", "--yes"], "NOT A NODE"),
        (["pause", "planet/earth", "--for", "1h", "--yes"], "planet/earth"),
        (["pause", "site/site-9", "--for", "1h", "--yes"], "site-1, site-2"),
        (["pause", "cluster", "--for", "1", "--yes"], "--for"),
        (["resume", "node/dn-1", "--yes"], "not paused"),
        (["cancel", "0x1e240", "--yes"], "0x1e240"),
        (["cancel", "that", "--yes"], "procedure"),
        (["forget", "dn-1", "--yes"], "dn-1 is up: stop it first"),
        (["transfer-leader", "metasrv-9", "--yes"], "metasrv-9"),
        (["explain", "dn-9"], "dn-9"),
        (["dev", "stop", "dn-9", "--dir", "here"], "there is no 'dn-9'"),
        (["set", "moves_max", "none", "--yes"], "moves_max"),
        (["--cluster-id", "f" * 32, "status"], "cluster"),
        (["dev", "up", "--dir", "here"], "already"),
        (["dev", "up", "--detach", "--dir", "there", "--pid", "99999999"], "--pid: no process 99999999"),
        (["dev", "up", "--dir", "there", "--store", "bucket"], "--store: 'bucket' is not of the form s3://BUCKET"),
        (["standalone", "--store", "./there", "--store-endpoint", "http://x"], "--store-endpoint: is the S3 server of"),
        (["nonsense"], "nonsense"),
    ],
)
def test_bad_input_is_one_line_and_changes_nothing(
    cluster: tuple[Path, SavedContext], arguments: list[str], said: str
) -> None:
    """Exit 2, one line that names what is wrong, and the same revision as before."""
    folder, _ = cluster
    before = ask_json(folder, "status")["regions_by_phase"]
    done = in_process(folder, *arguments)
    assert done.returncode == 2, done.stderr + done.stdout
    assert done.stderr.startswith("error: ")
    assert done.stderr.count("\n") == 1
    assert said in done.stderr
    assert ask_json(folder, "status")["regions_by_phase"] == before


NEEDED = {
    "metasrv": {
        "metasrv_lease_seconds", "metasrv_silence_max_seconds", "metasrv_nodes", "metasrv_nodes_unwell",
        "metasrv_regions", "metasrv_lanes", "metasrv_procedures", "metasrv_pauses", "metasrv_proposals_in_flight",
        "metasrv_propose_seconds", "metasrv_failover_phase_seconds", "metasrv_grants", "metasrv_leader",
        "metasrv_raft_commit_seconds",
    },
    "dn": {
        "datanode_lease_left_seconds", "datanode_lane_open", "datanode_lane_append_age_seconds",
        "datanode_lane_appends_waiting", "datanode_lane_appended_bytes", "datanode_unflushed_bytes",
        "datanode_memory_bytes", "datanode_memory_budget_bytes", "datanode_store_probe_age_seconds",
        "datanode_seal_seconds", "datanode_claim_seconds", "datanode_replay_seconds", "datanode_open_seconds",
        "datanode_append_seconds", "datanode_flush_seconds", "datanode_replay_expected_seconds",
        "datanode_reports_waiting", "datanode_regions", "datanode_requests_in_flight",
    },
    "fe": {"frontend_requests", "frontend_write_seconds", "frontend_query_seconds", "frontend_in_flight_bytes"},
}  # fmt: skip
SHARED = ("metasrv_store_", "metasrv_certificate_", "metasrv_process_")  # what several programs have has one name
OURS = {"metasrv": "metasrv_", "dn": ("datanode_", *SHARED), "fe": ("frontend_", *SHARED)}


def test_what_every_process_shows(cluster: tuple[Path, SavedContext]) -> None:
    """/health and /ready are 200; every metric is ours, has a help text and bounded labels; histograms name a unit.

    And no page of another origin is answered by any of them.
    """
    folder, _ = cluster
    for kind, needed in NEEDED.items():
        for config in sorted((folder / "here").glob(f"{kind}-*.toml")):
            address = next(x.split('"')[1] for x in config.read_text().splitlines() if x.startswith("http_listen"))
            until(f"{config.stem} is ready", lambda at=address: is_ready(at), deadline_s=30)  # type: ignore[misc]
            with urllib.request.urlopen(f"http://{address}/health", timeout=20) as answer:
                assert answer.status == 200
                assert isinstance(json.loads(answer.read()), dict)
            with urllib.request.urlopen(f"http://{address}/metrics", timeout=20) as answer:
                families = list(text_string_to_metric_families(answer.read().decode()))
            foreign = urllib.request.Request(f"http://{address}/health", headers={"Origin": "https://page.example"})
            with pytest.raises(urllib.error.HTTPError, match="403") as refusal:
                urllib.request.urlopen(foreign, timeout=20)
            refusal.value.close()
            assert needed <= {f.name for f in families}, config.name
            for family in families:
                assert family.name.startswith(OURS[kind]), family.name
                assert family.documentation, family.name
                assert not family.name.endswith("_created"), family.name
                if family.type == "histogram":
                    assert family.name.endswith(("_seconds", "_bytes")), family.name
                labels = {name for sample in family.samples for name in sample.labels}
                assert not labels & {"region", "region_id", "table", "address"}, family.name
            lines = config.with_suffix(".log").read_text().splitlines()
            assert all(line.startswith('{"timestamp": ') for line in lines), config.name


def test_every_program_tells_the_service_manager_that_it_lives(cluster: tuple[Path, SavedContext]) -> None:
    """Type=notify and WatchdogSec= of the units: each of the nine processes says again and again that it lives."""
    folder, _ = cluster
    silent = {int(path.read_text()) for path in (folder / "here").glob("*.pid")}
    assert len(silent) == 9
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        manager.bind(str(folder / "notify"))
        while silent:
            said, [(_, _, credentials)], _, _ = manager.recvmsg(1000, 100)
            if said.startswith(b"READY=1\nWATCHDOG=1\n"):
                silent.discard(struct.unpack("3i", credentials)[0])


@pytest.mark.long
def test_a_process_that_ends_at_its_start_is_not_waited_for(cluster: tuple[Path, SavedContext]) -> None:
    """A slip in its file is told at once; it took a minute, and the reason was in a log."""
    folder, _ = cluster
    settings = folder / "here/fe-2.toml"
    text = settings.read_text()
    where = ("--dir", "here")
    assert in_process(folder, "dev", "stop", "fe-2", *where).returncode == 0
    settings.write_text(f"log_level = 'info'\n{text}")
    done = in_process(folder, "dev", "start", "fe-2", *where)
    assert (done.returncode, "fe-2 has ended again" in done.stderr, "not valid TOML" in done.stderr) == (1, True, True)
    settings.write_text(text)
    assert in_process(folder, "dev", "start", "fe-2", *where).returncode == 0


def test_the_last_datanode_is_not_drained(cluster: tuple[Path, SavedContext]) -> None:
    """Drains go on until one node is left that can have regions; that one is refused in one line."""
    folder, _ = cluster
    for node in ("dn-1", "dn-2", "dn-3"):
        assert in_process(folder, "drain", node, "--yes").returncode == 0
    try:
        done = in_process(folder, "drain", "dn-4", "--yes")
        assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr + done.stdout
        assert "dn-4 is the last datanode" in done.stderr
        assert not [p for p in ask_json(folder, "procedures")["procedures"] if p["from_node"] == "dn-4"]
    finally:
        for node in ("dn-1", "dn-2", "dn-3"):
            assert in_process(folder, "drain", node, "--undo", "--yes").returncode == 0


def test_a_dead_node_is_no_target_and_is_explained(cluster: tuple[Path, SavedContext]) -> None:
    """P6: kill -9 of a node with a region: one sentence says how silent, of which lease, and where its regions went.

    A migration to the dead node or to an unknown one is refused in one line, and one to the owner has nothing to do.
    """
    folder, context = cluster
    http(frontend_of(folder), "/v1/influxdb/write?db=public", "fallen,city=a temperature=1 1")
    route = ask_json(folder, "routes", "fallen")["routes"][0]
    region, node = f"{int(route['region_id']) >> 32}.0", route["node_id"]
    assert in_process(folder, "dev", "stop", node, "--kill", "--dir", "here").returncode == 0
    client = Metasrv(context.metasrv, context.cluster_id)
    try:
        until("it is failed over", lambda: (r := client.routes("fallen").routes[0]).node_id != node
              and r.phase == types_pb2.SERVING, deadline_s=30)  # fmt: skip
        owner = client.routes("fallen").routes[0].node_id
        for subject in (node, region):
            told = [s for s in in_process(folder, "explain", subject).stdout.splitlines() if "lease: 1 region" in s]
            assert told, subject
            assert f"{node} (" in told[-1]
            assert "ms of a 3,000 ms lease" in told[-1]
        with collector() as (url, taken):
            said = [in_process(folder, "trace", url, "--state", "traces").stdout for _ in range(2)]
        assert len(set(taken)) == len(taken) >= 1
        assert [text.partition(" sent to")[0] for text in said] == [counted(len(taken), "trace"), "0 traces"]
        for target, said in ((node, "not up and well"), ("dn-9", "not registered")):
            done = in_process(folder, "migrate", region, "--to", target, "--yes")
            assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr
            assert done.stderr.startswith("error: to: ")
            assert said in done.stderr
        done = in_process(folder, "migrate", region, "--to", owner, "--yes")
        assert (done.returncode, f"{region} is on {owner} already" in done.stdout) == (0, True), done.stderr
        assert client.routes("fallen").routes[0].node_id == owner
        assert ask_json(folder, "forget", node, "--yes")["committed"]
        assert node not in [n.node_id for n in client.status().nodes]
        started = in_process(folder, "dev", "start", node, "--dir", "here")
        assert (started.returncode, started.stdout) == (0, f"{node} is ready\n"), started.stderr
        assert node in [n.node_id for n in client.status().nodes]
    finally:
        client.close()


def test_the_loss_of_each_site_is_proven(cluster: tuple[Path, SavedContext]) -> None:
    """Every region that has an owner is compared with it, rows that are in no file yet included; status knows of it."""
    folder, _ = cluster
    http(frontend_of(folder), "/v1/influxdb/write?db=public", "proven,city=a temperature=1 1")
    found = ask_json(folder, "proof", "proofs", "--sites")
    assert [site["site"] for site in found["sites"]] == ["site-1", "site-2"]
    assert sum(site["compared"] for site in found["sites"]) == ask_json(folder, "status")["regions"]
    assert sum(site["logged"] for site in found["sites"])
    assert "sites" in [last["kind"] for last in ask_json(folder, "status")["backups"]]
    assert len(list((folder / "proofs" / "proofs").glob("sites-*.html"))) == 1


@pytest.mark.long
def test_a_site_is_lost_and_comes_back(cluster: tuple[Path, SavedContext]) -> None:
    """By its name. Site 3 has a replica of metasrv and no more, and `metactl doctor` says how to have that back."""
    folder, _ = cluster
    ended = in_process(folder, "dev", "stop", "site-3", "--kill", "--dir", "here")
    assert (ended.returncode, ended.stdout) == (0, "metasrv-3 has ended\n"), ended.stderr
    alone = re.sub(r'(?m)^"?metasrv-[12]"? = .*\n', "", (folder / "here" / "metasrv-3.toml").read_text())
    (folder / "here" / "alone.toml").write_text(alone)
    assert "kept its log among" in _one_line(folder / "here" / "alone.toml")
    cure = "`metactl dev start metasrv-3`"
    until("doctor names the cure", lambda: cure in in_process(folder, "doctor").stdout, deadline_s=60)
    started = in_process(folder, "dev", "start", "site-3", "--dir", "here")
    assert (started.returncode, started.stdout) == (0, "metasrv-3 is ready\n"), started.stderr


@pytest.mark.long
def test_the_proof_of_the_night_fails_while_one_of_two_sites_is_lost(cluster: tuple[Path, SavedContext]) -> None:
    """It took the cluster for one of a single site, and said nothing."""
    folder, _ = cluster
    http(frontend_of(folder), "/write", "nightly v=1 1")
    ask_json(folder, "backup", "create", "nightly")
    assert in_process(folder, "dev", "stop", "site-2", "--kill", "--dir", "here").returncode == 0
    until("it is lost", lambda: sum(n["status"] in GONE for n in ask_json(folder, "status")["nodes"]) == 2)
    proven = in_process(folder, "proof", "nightly", "--all")
    assert (proven.returncode, "would fit nowhere" in proven.stderr) == (1, True), proven.stderr
    assert in_process(folder, "dev", "start", "site-2", "--dir", "here").returncode == 0


@pytest.mark.slow
def test_a_backup_without_datanodes(cluster: tuple[Path, SavedContext]) -> None:
    """P1: all datanodes are killed, and a backup that is taken then has every acknowledged row."""
    folder, _ = cluster
    lines = "\n".join(f"kept,city=c{n} temperature={n}.5 {n}" for n in range(500))
    http(frontend_of(folder), "/v1/influxdb/write?db=public", lines)
    for path in (folder / "here").glob("dn-*.pid"):
        with contextlib.suppress(ProcessLookupError):  # one was killed before
            os.killpg(int(path.read_text()), signal.SIGKILL)
    assert ask_json(folder, "backup", "create", "backups")["incomplete"] == 0
    found = ask_json(folder, "backup", "show", "backups")
    kept = next(table["table_id"] for table in found["tables"] if table["name"] == "kept")
    manifests = [region["manifest"] for region in found["regions"] if region["manifest"]["region"] >> 32 == kept]
    assert sum(sst["rows"] for manifest in manifests for sst in manifest["ssts"]) == 500
    assert ask_json(folder, "backup", "create", "backups")["number"] == 2
    for change in ("restore backups --table kept --as again", "backup prune backups --last 1"):
        refused = in_process(folder, *change.split())
        assert (refused.returncode, "--yes" in refused.stderr) == (2, True), refused.stderr
