"""`metactl` where no cluster answers, and nobody is asked: each says in one line what is wrong."""

import io
import subprocess
from pathlib import Path

import msgspec
import pytest

from metactl.commands import operate
from metactl.local.dev import LocalCluster
from metactl.local.layout import LocalTiming, StoreKind
from metasrv.core.cures import DEV_STATE_FILE
from metasrv_frontend.core.users import has_password, read_users
from tests.integration.cluster.metactl_runner import METACTL, environment, in_process


def test_an_unreachable_cluster_is_exit_3(tmp_path: Path) -> None:
    """Nobody at that address: one line, exit 3."""
    done = in_process(tmp_path, "--metasrv", "127.0.0.1:1", "--deadline", "0.5", "status")
    assert (done.returncode, done.stderr.count("\n")) == (3, 1)
    assert "127.0.0.1:1" in done.stderr


def test_text_that_is_not_utf_8_is_exit_2(tmp_path: Path) -> None:
    """As a terminal with another encoding sends it: one line, and no traceback."""
    typed = "pause cluster --for 1h --yes --reason caf\udce9"
    done = in_process(tmp_path, "--metasrv", "127.0.0.1:1", "--deadline", "0.1", *typed.split())
    assert (done.returncode, done.stderr.count("\n"), "not UTF-8" in done.stderr) == (2, 1, True)


CHANGES = (
    "migrate 1.0", "drain dn-1", "drain dn-1 --undo", "pause cluster --for 1h", "resume cluster", "cancel 0x1",
    "stop-expecting log",
    "accept-loss 1.0", "rebalance", "forget dn-1", "transfer-leader metasrv-2", "set moves_max 8", "activate",
)  # fmt: skip


def test_nothing_changes_unasked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With nobody at a terminal (a script, cron) each command that changes the cluster wants --yes, and asks nobody."""
    assert {line.split()[0] for line in CHANGES} == {command.name for command in operate.COMMANDS}
    monkeypatch.setattr("sys.stdin", io.StringIO())
    for command in (*CHANGES, "meta export", "stores --lead store-2"):
        done = in_process(tmp_path, "--metasrv", "127.0.0.1:1", "--deadline", "0.1", *command.split())
        assert (done.returncode, done.stderr.count("\n")) == (2, 1), f"{command}: {done.stderr}"
        assert "--yes" in done.stderr, command


@pytest.mark.slow
@pytest.mark.parametrize(("sent", "said"), [("s3cret\n", "ann=SCRAM-SHA-256$"), ("", "error: --password: there is no")])
def test_a_password_without_a_terminal(tmp_path: Path, sent: str, said: str) -> None:
    """A script sends it. Where nobody does that is said in one line."""
    done = subprocess.run(
        [METACTL, "user", "ann"], env=environment(tmp_path), input=sent, text=True, start_new_session=True,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False,
    )  # fmt: skip
    assert (done.stdout.startswith(said), done.stdout.count("\n")) == (True, 1), done.stdout


def test_a_password_from_a_file_of_windows(tmp_path: Path) -> None:
    """Its carriage return became a part of the password, so nobody could log in."""
    done = subprocess.run(
        [METACTL, "user", "ann"], env=environment(tmp_path), input=b"s3cret\r\n",
        start_new_session=True, capture_output=True, check=True,
    )  # fmt: skip
    assert has_password(read_users(done.stdout.decode())["ann"], "s3cret")


def test_no_cluster_named_is_exit_2(tmp_path: Path) -> None:
    """Without a context file metactl says how to name a cluster."""
    done = in_process(tmp_path, "status")
    assert (done.returncode, "METASRV_ADDR" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("kept", "asked", "said"),
    [
        ("sites", ["--layout=pair"], "error: --layout: the data in here is of --layout=sites: leave it out"),
        ("shared", ["--layout=sites"], "error: --layout: the data in here is of --layout=shared: leave it out"),
        ("sites", ["--store=./elsewhere"], "error: --store: the data in here is of --layout=sites: leave it out"),
    ],
)
def test_a_layout_that_contradicts_the_data_is_refused(
    tmp_path: Path, kept: StoreKind, asked: list[str], said: str
) -> None:
    """P1: objects that are in the sites are in no other place. One line, and the data is as it was."""
    state = tmp_path / "here" / DEV_STATE_FILE
    state.parent.mkdir()
    state.write_bytes(msgspec.json.encode(LocalCluster(1, "a" * 32, [1, 2], LocalTiming(), stores=kept)))
    before = state.read_bytes()
    done = in_process(tmp_path, "dev", "up", "--dir", "here", *asked)
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr
    assert done.stderr.startswith(said)
    assert [path.read_bytes() for path in tmp_path.glob("here/*")] == [before]


def test_an_option_that_is_needed_is_asked_for(tmp_path: Path) -> None:
    """By its name, and before any cluster is."""
    done = in_process(tmp_path, "--metasrv", "127.0.0.1:1", "pause", "cluster", "--yes")
    assert done.returncode == 2 and "--for" in done.stderr, done
