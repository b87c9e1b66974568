"""`metactl drill watch`: it finds nothing wrong with what keeps its word, and every row that another one loses."""

import contextlib
import json
import re
import threading
import tomllib
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

import pytest
from rich.console import Console

from metactl.drill.waiting import until
from metactl.drill.watch import Options, Watch
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.standalones import prepared

LINE = re.compile(r"\w+,path=(\S+),suffix=(\S+) size=(\d+)i,cpu_ms=(\d+)i (\d+)")
TIMES = re.compile(r"time >= (\d+) AND time < (\d+)")


@pytest.mark.long
def test_a_killed_standalone_loses_nothing(tmp_path: Path) -> None:
    """P1: by line protocol and by PostgreSQL's, over `kill -9` and a start; the gap is at least the time between."""
    data = tmp_path / "data"
    address, start = prepared(data)
    postgres = tomllib.loads((data / "frontend.toml").read_text())["postgres_listen"]
    watches = [
        Watch(Options(target, connections=2, timeout_s=30, patience_s=30), Console(quiet=True))
        for target in (f"http://{address}", f"postgresql://ann@{postgres}/public")
    ]
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as ending:
        for watch in watches:
            ending.callback(watch.end)
        with start() as first:
            until("it listens", lambda: (tmp_path / "context.json").exists() or first.poll() is not None)
            found = [pool.submit(watch.run) for watch in watches]
            until("all write", lambda: all(w.heard >= 10 for w in watches) or any(f.done() for f in found))
            first.kill()
        before = [watch.heard + 10 for watch in watches]
        with start() as first:
            until("all write again", lambda: all(w.heard > n for w, n in zip(watches, before, strict=True))
                  or any(f.done() for f in found))  # fmt: skip
            ending.close()
            reports = [f.result(60) for f in found]
    for report in reports:
        assert (report.lost, report.wrong, report.refused) == (0, 0, ""), report.findings[:5]
        assert report.read >= report.acked > 0
        assert report.longest_gap_ms > 1_000 and len(report.silences) >= 1


class Store(ThreadingHTTPServer):
    """Takes line protocol, and answers the drill's own question. It may lose rows, forget overwrites, or be late."""

    daemon_threads = True

    def __init__(self, honest: bool) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.honest = honest
        self.lock = threading.Condition()
        self.first = b""
        self.rows: dict[tuple[str, str, int], tuple[int, int]] = {}
        self.lost: set[tuple[str, str, int]] = set()
        self.forgotten: set[tuple[str, str, int]] = set()
        self.late: dict[bytes, bytes] = {}

    def write(self, body: bytes) -> int:
        """The status of the answer. A lossy one holds its first answer back until it has done both kinds of harm.

        The drill counts its seconds from when all connections are answered, so they cannot be over before that.
        """
        with self.lock:
            if self.honest and zlib.crc32(body) % 4 == 0 and body not in self.late:
                self.late[body] = body
                return 503
            self._apply(body)
            self.lock.notify_all()
            self.first = self.first or body
            self.lock.wait_for(lambda: self.honest or body != self.first or (self.lost and self.forgotten))
            return 204

    def _apply(self, body: bytes) -> None:
        for path, suffix, size, cpu_ms, time_ns in LINE.findall(body.decode()):
            key, value = (path, suffix, int(time_ns)), (int(size), int(cpu_ms))
            fate = None if self.honest else zlib.crc32(repr(key).encode()) % 8
            if fate == 0:
                self.lost.add(key)
            elif fate == 1 and self.rows.get(key, value) != value:
                self.forgotten.add(key)
            else:
                self.rows[key] = value

    def read(self, statement: str) -> bytes:
        """What is there; what was answered with 503 arrives only now, where nothing was promised of the order."""
        with self.lock:
            for body in self.late:
                self._apply(body)
            since_ns, until_ns = map(int, TIMES.findall(statement)[0])
            found = [(k[2], k[0], k[1], *v) for k, v in self.rows.items() if since_ns <= k[2] < until_ns]
            return json.dumps({"results": [{"series": [{"values": found}]}]}).encode()


class Handler(BaseHTTPRequestHandler):
    """HTTP for it."""

    protocol_version = "HTTP/1.1"
    server: Store

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        said, status = b"", 200
        if self.path.startswith("/write"):
            status = self.server.write(body)
        else:
            said = self.server.read(parse_qs(body.decode())["q"][0])
        self.send_response(status)
        if status != 204:
            self.send_header("Content-Length", str(len(said)))
        self.end_headers()
        self.wfile.write(said)

    def log_message(self, *_: object) -> None:
        """Nobody reads it."""


@pytest.fixture(params=[True, False], ids=["honest", "lossy"])
def store(request: pytest.FixtureRequest) -> Iterator[Store]:
    with Store(request.param) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.slow
def test_every_loss_is_noticed(tmp_path: Path, store: Store) -> None:
    """Each row that was acknowledged and lost, each overwrite that was forgotten; nobody who is only late is blamed."""
    target = f"http://127.0.0.1:{store.server_port}/?db=x"
    done = in_process(tmp_path, "-o", "json", "drill", "watch", "--target", target, "--seconds=3", "--report=r")
    assert done.returncode == (0 if store.honest else 1), done.stderr
    found = json.loads(done.stdout)
    assert (found["lost"], found["wrong"]) == (len(store.lost), len(store.forgotten))
    assert len(found["findings"]) == found["lost"] + found["wrong"]
    assert found["acked"] == found["read"] + found["lost"] > 0
    assert found["repeated"] >= len(store.late)
    assert store.honest or (store.lost and store.forgotten)
    (page,) = (tmp_path / "r").glob("*.html")
    assert not re.search(r"(src|href)=", page.read_text())
    assert page.read_text().count("<li>") == len(found["findings"]) + len(found["silences"])


@pytest.mark.parametrize(
    ("target", "said"),
    [
        ("db.example:5432", "give http://HOST:PORT for line protocol, or postgresql://"),
        ("http://127.0.0.1:1/?buckets=b", "?db=NAME for InfluxDB 1"),
        ("postgresql://127.0.0.1:x y/", "not a connection string of PostgreSQL"),
        ("postgresql://ann:s3cr%et@127.0.0.1/", "write %25 for %"),
        ("http://ann:s3cret/x@127.0.0.1:1", "an HTTP address is"),
        ("http://ann:12/s3cret@127.0.0.1:1", "an HTTP address is"),
        ("http://ann:x[s3cret]@127.0.0.1:1", "an HTTP address is"),
        ("http://127.0.0.1:1?bucket=b&token=s3cret%0A", "an HTTP address is"),
    ],
)
def test_bad_targets(tmp_path: Path, target: str, said: str) -> None:
    """One line says what is wrong before anything is written."""
    done = in_process(tmp_path, "drill", "watch", "--target", target)
    assert (done.returncode, said in done.stderr, "s3cr" in done.stderr) == (2, True, False), done.stderr


@pytest.mark.slow
def test_a_database_that_is_gone_has_lost_everything(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That was waited out for ten minutes, and gave no report."""
    with Store(honest=True) as gone:
        monkeypatch.setattr(gone, "read", lambda _: b'{"results": [{"error": "database not found: x"}]}')
        threading.Thread(target=gone.serve_forever, daemon=True).start()
        target = f"http://127.0.0.1:{gone.server_port}/?db=x"
        done = in_process(tmp_path, "-o", "json", "drill", "watch", "--target", target, "--seconds=1", "--report=r")
        gone.shutdown()
    found = json.loads(done.stdout)
    assert (done.returncode, found["lost"]) == (1, found["acked"])


@pytest.mark.slow
def test_an_outage_that_begins_at_the_end_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    """Somebody pulls the plug, and presses Ctrl-C at once. The report said that there was no gap."""
    with Store(honest=True) as down, ThreadPoolExecutor(1) as pool:
        threading.Thread(target=down.serve_forever, daemon=True).start()
        watch = Watch(Options(f"http://127.0.0.1:{down.server_port}/?db=x", connections=1), Console(quiet=True))
        found = pool.submit(watch.run)
        until("it writes", lambda: watch.heard >= 2 or found.done())
        monkeypatch.setattr(down, "write", lambda _: watch.end() or 503)
        report = found.result(60)
        down.shutdown()
    assert (report.silent_at_end, report.lost) == (1, 0)
    assert report.longest_gap_ms >= 5_000


def test_the_demo_leaves_a_folder_with_files_alone(tmp_path: Path) -> None:
    """It wrote over the configuration of a cluster that ran there."""
    (tmp_path / "here").mkdir()
    (tmp_path / "here" / "dn-1.toml").write_text("mine")
    assert in_process(tmp_path, "demo", "--dir=here").returncode == 2
    assert (tmp_path / "here" / "dn-1.toml").read_text() == "mine"
