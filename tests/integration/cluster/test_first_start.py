"""The first start of a standalone is cut off while it writes its settings."""

import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from metactl.local.moving import SETTINGS
from tests.integration.cluster.metactl_runner import in_process
from tests.ports import free_ports

KILLED = """
import os, signal, sys
from pathlib import Path
from metactl.local.standalone import write_settings

def kill(event, arguments):
    if event == "os.rename" and Path(arguments[1]).name == sys.argv[2]:
        os.kill(os.getpid(), signal.SIGKILL)

sys.addaudithook(kill)
write_settings(Path(sys.argv[1]), int(sys.argv[3]))
"""


def killed_before(file: Path) -> int:
    """Write settings in a process that dies just before this file would be there. Returns their port."""
    [port] = free_ports(1)
    ended = subprocess.run([sys.executable, "-c", KILLED, file.parent, file.name, str(port)], check=False)
    assert ended.returncode == -signal.SIGKILL
    return port


def refusal(data: Path, port: int) -> str:
    """What the next start ends with. Its port is taken, so it never runs."""
    with socket.create_server(("127.0.0.1", port)):
        return in_process(data.parent, "standalone", "--data", str(data), "--port", str(port)).stderr


@pytest.mark.slow
@pytest.mark.parametrize("name", ["frontend.toml", "metasrv.toml"])
def test_p1_the_next_start_has_all_settings_and_begins_no_new_store(tmp_path: Path, name: str) -> None:
    """P1: it asked for files that nobody ever had. To write new ones would begin on a disk that is not mounted."""
    data = tmp_path / "data"
    port = killed_before(data / name)
    (data / "objects").rename(tmp_path / "not mounted")
    assert "this standalone had one there: mount its store" in refusal(data, port)
    assert {file.name for file in data.iterdir()} == set(SETTINGS)


@pytest.mark.slow
def test_a_part_of_the_settings_never_counts(tmp_path: Path) -> None:
    """Where not all were written, the next start is a first one, which begins with a look at its ports."""
    data = tmp_path / "data"
    port = killed_before(data / "metasrv.draft")
    assert "another program listens" in refusal(data, port)
    assert not list(data.glob("*.toml"))
