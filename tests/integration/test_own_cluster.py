"""The tests keep away from the cluster of whoever runs them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
INNER = """
from click.testing import CliRunner

from metactl.main import cli


def test_no_cluster_is_known():
    assert "no cluster named" in CliRunner().invoke(cli, ["--deadline=0.1", "status"]).stderr
"""


@pytest.mark.slow
def test_a_test_finds_neither_his_environment_nor_his_context(tmp_path: Path) -> None:
    """A port of his last `dev up` is given to some test now and then, which took that cluster's id with it."""
    context = tmp_path / "metasrv" / "context.json"
    context.parent.mkdir()
    context.write_text('{"cluster_id": "his", "metasrv": ["127.0.0.1:1"]}')
    (tmp_path / "test_inner.py").write_text(INNER)
    his = {"XDG_CONFIG_HOME": str(tmp_path), "METASRV_ADDR": "127.0.0.1:1", "METASRV_ACCESS_TOKEN": "his"}
    environment = {name: value for name, value in os.environ.items() if name != "METACTL_CONTEXT"} | his
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", "-p", "no:cacheprovider"]
    command += [f"--basetemp={tmp_path / 'inner'}", str(tmp_path / "test_inner.py")]
    ran = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert (ran.returncode, "1 passed" in ran.stdout) == (0, True), ran.stdout + ran.stderr
