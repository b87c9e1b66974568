"""A proof of the night that cannot try the loss of a site."""

import os
from pathlib import Path

import pytest

from tests.integration.cluster.metactl_runner import in_process, metactl
from tests.integration.cluster.test_dev_cluster import frontend_of, http


@pytest.mark.long
def test_the_cluster_hears_of_it(tmp_path: Path) -> None:
    """Else the last good proof stands, and where there never was one, no alert ever comes."""

    def is_doubted() -> bool:
        return "not proven that the loss of each site" in in_process(tmp_path, "doctor").stdout

    done = metactl(tmp_path, "dev", "up", "--detach", "--dir=here", f"--pid={os.getpid()}")
    assert done.returncode == 0, done.stderr
    try:
        http(frontend_of(tmp_path), "/write", "cpu v=1 1")
        assert metactl(tmp_path, "backup", "create", "kept").returncode == 0
        assert metactl(tmp_path, "proof", "kept", "--sites", "--config=mistyped.toml").returncode == 2
        assert not is_doubted()
        assert metactl(tmp_path, "proof", "kept", "--all", "--config=gone.toml").returncode == 2
        assert is_doubted()
        assert metactl(tmp_path, "proof", "kept", "--all").returncode == 0
        assert not is_doubted()
    finally:
        metactl(tmp_path, "dev", "down", "--dir=here")
