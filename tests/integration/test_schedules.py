"""`metactl backup schedule` and `metactl proof schedule`. `make guide` has a real systemd do what they say."""

import io
import subprocess
from pathlib import Path

import pytest

from metactl.commands import schedule
from metactl.commands.schedule import RUNNING
from tests.integration.cluster.metactl_runner import in_process


def test_a_script_says_what_is_done(tmp_path: Path) -> None:
    """It has what this metactl was told, so that the backup of the night asks the same cluster."""
    options = ("--metasrv", "127.0.0.1:4001", "backup", "schedule", "always", "my backups", "--rate", "50MB", "--print")
    done = in_process(tmp_path, *options)
    assert done.returncode == 0, done.stderr
    subprocess.run(["sh", "-n"], input=done.stdout, text=True, check=True)
    assert f"BACKUP_PLACE='{tmp_path}/my backups'\nMETASRV_ADDR=127.0.0.1:4001\nBACKUP_RATE=50MB\n" in done.stdout
    assert "systemctl restart metasrv-backup.timer metasrv-backup-follow.service\n" in done.stdout
    off = in_process(tmp_path, "backup", "schedule", "off", "--print").stdout
    assert "systemctl disable --quiet --now metasrv-backup.timer\n" in off and "systemctl restart" not in off
    assert "metasrv-proof.timer" in in_process(tmp_path, "proof", "schedule", "nightly", "--print").stdout


def test_the_server_of_the_backups_is_not_that_of_the_cluster(tmp_path: Path) -> None:
    """Both had one variable, so the backups went to the server of the cluster, or that was looked for on theirs."""
    named = ("backup", "schedule", "nightly", "s3://kept", "--endpoint=https://far.example.net", "--print")
    script = in_process(tmp_path, *named).stdout
    assert [line for line in script.splitlines() if "far.example" in line] == [
        "BACKUP_ENDPOINT=https://far.example.net"
    ]


@pytest.mark.parametrize("option", ["--endpoint=https://new.example.net", "--rate=5MB"])
def test_an_option_without_a_place_is_refused(tmp_path: Path, option: str) -> None:
    """It was passed over without a word, and backups went on to the former server."""
    done = in_process(tmp_path, "backup", "schedule", "always", option, "--print")
    assert (done.returncode, done.stdout) == (2, "")
    assert "it counts only with a PLACE" in done.stderr


@pytest.mark.skipif(Path(RUNNING).exists(), reason="systemd runs here")
@pytest.mark.parametrize("command", ["backup schedule", "backup schedule nightly kept", "proof schedule nightly"])
def test_where_systemd_does_not_run(tmp_path: Path, command: str) -> None:
    """One line says so, and what to do instead."""
    done = in_process(tmp_path, *command.split())
    assert (done.returncode, done.stderr.count("\n"), done.stdout) == (2, 1, "")
    assert "systemd: it does not run here: have cron" in done.stderr


@pytest.mark.parametrize(
    ("command", "plan"),
    [
        ("backup schedule nightly kept", "delete those that are there, except what `backup prune --last 7 --days 14"),
        ("backup schedule off", "end the backups"),
        ("proof schedule off", "end the proofs"),
    ],
)
def test_no_schedule_changes_unasked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, plan: str) -> None:
    """The first run begins at once, and deletes old backups. Here it is as if root typed it where systemd runs."""
    units = tmp_path / "units"
    units.mkdir()
    as_if = {"RUNNING": str(units), "FOLDER": str(units), "SETTINGS": f"{units}/env", "ACCOUNT": "root", "HIDDEN": ()}
    for name, value in as_if.items():
        monkeypatch.setattr(schedule, name, value)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("sys.stdin", io.StringIO())
    monkeypatch.setenv("PATH", "")  # so the services of this machine are out of reach, whatever goes wrong
    done = in_process(tmp_path, "--metasrv", "127.0.0.1:1", *command.split())
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done
    assert "--yes: there is nobody to ask" in done.stderr and plan in done.stderr
    assert not list(units.iterdir())
