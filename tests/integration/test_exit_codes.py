"""What a script can tell from the exit code of metactl."""

from pathlib import Path

import pytest

from metactl.local.standalone import PORT, write_settings
from tests.integration.cluster.metactl_runner import in_process


@pytest.mark.parametrize("typed", ["status", "backup create place --config data/datanode.toml"])
def test_it_is_3_where_no_replica_answers(typed: str, tmp_path: Path) -> None:
    """A script that tries again after 3 gave up on a backup while metasrv was still starting."""
    write_settings(tmp_path / "data", PORT, None, None)
    ended = in_process(tmp_path, "--metasrv", "127.0.0.1:9", "--deadline", "0.1", *typed.split())
    assert (ended.returncode, "127.0.0.1:9" in ended.stderr) == (3, True), ended.stderr
