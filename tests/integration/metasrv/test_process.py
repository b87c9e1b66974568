"""metasrv as a process: what is wrong is one line on stderr and exit code 2; SIGTERM ends it with 0."""

import asyncio
import errno
import os
import signal
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from groundwork.core.errors import BadInput
from groundwork.raft.frames import MARK
from metasrv.api.folder import DataFolder
from metasrv.config import load, replicated
from tests.integration.metasrv.world import CLUSTER
from tests.ports import free_ports
from tests.programs import running

COMMAND = [sys.executable, "-m", "metasrv.main", "--config"]


def _toml(tmp_path: Path, **changes: str) -> Path:
    rpc, http = free_ports(2)
    values = {
        "cluster_id": f'"{CLUSTER}"',
        "node_id": '"metasrv-1"',
        "locality": '"site-1/zone-a"',
        "data_dir": f'"{tmp_path}/data"',
        "listen": f'"127.0.0.1:{rpc}"',
        "http_listen": f'"127.0.0.1:{http}"',
        "peers": f'{{ "metasrv-1" = "127.0.0.1:{rpc}" }}',
        "object_store": f'{{ directory = "{tmp_path}/objects" }}',
    } | changes
    path = tmp_path / "metasrv.toml"
    path.write_text("\n".join(f"{key} = {value}" for key, value in values.items() if value))
    return path


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"cluster_id": '"x"'}, "cluster_id: 'x' is not 32 hex digits"),
        ({"node_id": '"metasrv-9"'}, "peers: all replicas must be listed"),
        ({"locality": '"here"'}, "locality: 'here' is not of the form site/zone"),
        ({"listen": '"4001"'}, "listen: '4001' is not of the form host:port"),
        ({"listen": '"10.0.0.1:4001"'}, "listen: 10.0.0.1:4001 is not a loopback address"),
        ({"log_level": '"loud"'}, "log_level: invalid enum value 'loud': it is one of debug"),
        ({"object_store": "{}"}, "object_store: set one of sites, directory and s3_bucket"),
        ({"state": '"etcd"'}, "state: there is a section [etcd]"),
        ({"state": '"etcd"', "etcd": '{ endpoints = ["10.0.0.1:2379"] }'}, "10.0.0.1:2379 is not a loopback address"),
        ({"state": '"etcd"', "etcd": '{ endpoints = ["127.0.0.1:2379"], cert = "a" }'}, "etcd.cert: set cacert"),
        ({"timing": "{ lease_ms = 10 }"}, "timing.lease_ms: 10 is not from 200"),
        ({"timing": "{ beat_ms = 2000 }"}, "timing.beat_ms: 2000 is not from 10 to a third"),
        ({"policy": "{ breaker_fraction = 2.0 }"}, "policy: Expected `float` <= 1"),
        ({"data_dir": ""}, "missing required field `data_dir`"),
        ({"data_dir": '"~/metasrv"'}, "data_dir: '~/metasrv' is not the path of a folder, written out"),
        ({"colour": '"red"'}, "unknown field `colour`"),
        ({"listen": '"127.0.0.1'}, "not valid TOML"),
    ],
)
def test_bad_configuration_names_the_field(tmp_path: Path, changes: dict[str, str], says: str) -> None:
    """Every wrong value is refused with its field and what is allowed, in one line."""
    with pytest.raises(BadInput) as refused:
        load(_toml(tmp_path, **changes))
    assert says in str(refused.value)
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize(
    ("section", "text", "field"),
    [
        ("etcd", '{ endpoints = ["127.0.0.1:1"], key = "-----BEGIN PRIVATE KEY-----\\nSECRET" }', "etcd.key"),
        ("veto", '{ url = "http://127.0.0.1:1", secret_file = "whsec_SECRET" }', "veto.secret_file"),
        ("etcd", '{ endpoints = ["https://root:SECRET@127.0.0.1:1"] }', "etcd.endpoints"),
    ],
)
def test_a_secret_in_the_wrong_place_is_not_printed(tmp_path: Path, section: str, text: str, field: str) -> None:
    """The error quoted it, and systemd keeps errors in its journal."""
    with pytest.raises(BadInput, match=f"{field}: ") as refused:
        load(_toml(tmp_path, **{section: text}))
    assert "SECRET" not in str(refused.value)


def test_a_file_as_windows_saves_it_is_taken(tmp_path: Path) -> None:
    """With a byte order mark, which nobody sees, it had an invalid statement in its first column."""
    plain = load(file := _toml(tmp_path))
    file.write_text(file.read_text(), encoding="utf-8-sig", newline="\r\n")
    assert load(file) == plain


def test_a_good_configuration_is_taken(tmp_path: Path) -> None:
    """Timing and policy become the part that every leader agrees on."""
    config = load(_toml(tmp_path, timing="{ lease_ms = 1000, beat_ms = 100 }", policy="{ breaker_fraction = 0.25 }"))
    agreed = replicated(config)
    assert (agreed.lease_ms, agreed.beat_ms, agreed.breaker_fraction) == (1_000, 100, 0.25)


def test_a_folder_has_one_owner(tmp_path: Path) -> None:
    """T20: a data folder is locked by one process and belongs to one cluster and replica."""
    first = DataFolder(tmp_path / "data", CLUSTER, "metasrv-1")
    first.open()
    with pytest.raises(BadInput, match="locked by a live process"):
        DataFolder(tmp_path / "data", CLUSTER, "metasrv-1").open()
    first.close()
    for cluster_id, node_id, says in [
        ("f" * 32, "metasrv-1", "belongs to cluster_id"),
        (CLUSTER, "m-2", "belongs to node_id metasrv-1"),
    ]:
        other = DataFolder(tmp_path / "data", cluster_id, node_id)
        with pytest.raises(BadInput, match=says):
            other.open()
        other.close()
    (tmp_path / "file").write_text("")
    with pytest.raises(BadInput, match="cannot write in"):
        DataFolder(tmp_path / "file" / "data", CLUSTER, "metasrv-1").open()


def test_a_folder_of_another_account_says_what_to_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a `chown` of the whole folder, the line had only said that the permission was denied."""

    def refuse(path: Path, *_: object) -> int:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    with monkeypatch.context() as patch, pytest.raises(BadInput, match="chown -R"):
        patch.setattr(os, "open", refuse)
        DataFolder(tmp_path, CLUSTER, "metasrv-1").open()


def _one_line(path: Path) -> str:
    done = subprocess.run([*COMMAND, str(path)], capture_output=True, text=True, timeout=60)
    errors = [line for line in done.stderr.splitlines() if not line.startswith("{")]
    assert done.returncode == 2, done.stderr
    assert len(errors) == 1, done.stderr
    return errors[0]


def test_a_process_starts_answers_and_stops(tmp_path: Path) -> None:
    """A single replica bootstraps, is ready, keeps its port and folder to itself, and ends with 0 on SIGTERM."""
    path = _toml(tmp_path)
    config = load(path)
    with running(*COMMAND, str(path)) as process:
        asyncio.run(_until_ready(config.http_listen, process))
        assert "locked by a live process" in _one_line(path)
        peers = f'{{ "metasrv-1" = "{config.listen}" }}'
        again = _toml(tmp_path, data_dir=f'"{tmp_path}/other"', listen=f'"{config.listen}"', peers=peers)
        assert f"cannot listen on {config.listen}" in _one_line(again)
        process.send_signal(signal.SIGTERM)
        _, stderr = process.communicate(timeout=30)
        assert process.returncode == 0, stderr
        assert "Traceback" not in stderr


async def _until_ready(address: str, process: "subprocess.Popen[str]") -> None:
    async with httpx.AsyncClient(base_url=f"http://{address}", trust_env=False, verify=False) as http:
        while process.poll() is None:
            try:
                if (await http.get("/ready")).status_code == 200:
                    return
            except httpx.TransportError:
                pass  # it has not come so far
            await asyncio.sleep(0.05)
    raise AssertionError(f"it ended with {process.returncode}")


@pytest.mark.slow
def test_a_damaged_journal_says_what_to_do(tmp_path: Path) -> None:
    """Damage in the middle of the journal: the process does not start, and its one line names the way out."""
    path = _toml(tmp_path)
    config = load(path)
    with running(*COMMAND, str(path), stderr=subprocess.DEVNULL) as process:
        asyncio.run(_until_ready(config.http_listen, process))
        process.kill()
    journal = Path(config.data_dir) / "raft" / "journal"
    raw = bytearray(journal.read_bytes())
    raw[raw.index(MARK) + 20] ^= 0xFF  # in the first frame: others were written after it
    journal.write_bytes(raw)
    assert "error: Damaged: " in (line := _one_line(path)), line
    assert "restore" in line or "--rejoin" in line, line


def test_p2_a_replica_does_not_start_among_other_peers(tmp_path: Path) -> None:
    """P2: with only itself in `peers` it was a second leader, and two tables got the same regions."""
    folder = DataFolder(tmp_path, CLUSTER, "a")
    folder.keep_peers(1, ["a", "b", "c"])
    folder.check_peers(1, ["a"])  # it has no log
    (tmp_path / "raft").mkdir()
    (tmp_path / "raft" / "journal").touch()
    folder.check_peers(1, ["c", "b", "a"])
    folder.check_peers(2, ["a", "d", "e"])
    for others in (["a"], ["a", "b", "d"], ["a", "b", "c", "d", "e"]):
        with pytest.raises(BadInput, match="kept its log among a, b, c"):
            folder.check_peers(1, others)
