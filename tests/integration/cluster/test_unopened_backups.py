"""A proof that cannot even open its backup."""

from pathlib import Path

import pytest

from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.test_backup import database, write


@pytest.mark.slow
def test_the_cluster_hears_of_it(tmp_path: Path) -> None:
    """Else the last good proof stands, and no alert comes for eight days."""
    with database(tmp_path, "first") as address:
        write(address, 0, 10, 1)
        assert in_process(tmp_path, "backup", "create", "kept").returncode == 0
        for folder in ("contents", "backups"):
            assert in_process(tmp_path, "proof", "kept").returncode == 0
            assert "proof" not in in_process(tmp_path, "doctor").stdout
            (path,) = (tmp_path / "kept" / folder).iterdir()
            whole = path.read_bytes()
            path.write_bytes(whole[:-9])
            assert in_process(tmp_path, "proof", "kept").returncode == 1
            assert "the last proof of a backup found 1 fault" in in_process(tmp_path, "doctor").stdout
            path.write_bytes(whole)
