"""In a container an account often has no home, or one where it cannot write."""

import pwd
import subprocess
from pathlib import Path

import pytest

from metactl.context import Settings
from tests.integration.cluster.metactl_runner import METACTL
from tests.integration.cluster.standalones import prepared
from tests.programs import running


def test_a_named_cluster_is_asked_without_a_home(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HOME", "XDG_CONFIG_HOME", "METACTL_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    assert Settings("127.0.0.1:9", "", "table", 1.0, None).addresses() == (["127.0.0.1:9"], "")


@pytest.mark.slow
def test_a_standalone_needs_no_context_file(tmp_path: Path) -> None:
    """It says how metactl finds it instead, and its stop is no failure."""
    prepared(tmp_path / "data")
    command = ("/usr/bin/env", "METACTL_CONTEXT=/dev/null/x", str(METACTL), "standalone", f"--data={tmp_path}/data")
    with running(*command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        next(line for line in process.stdout if line.endswith("  ready\n"))
        process.terminate()
        assert "METASRV_ADDR=127.0.0.1:" in process.stdout.read()
        assert process.wait() == 0
