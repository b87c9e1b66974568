"""A proof opens the last backup with checksums. A restore takes the newest one, and the proof counts on that."""

import json
from pathlib import Path

import pytest

from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.test_backup import database, write


@pytest.mark.slow
def test_p1_it_fails_where_the_newest_backup_lacks_a_file(tmp_path: Path) -> None:
    """P1: it said that all was well, and that nothing before the newest backup would be lost."""
    with database(tmp_path, "first") as address:
        for first, options in ((0, ()), (10, ("--no-sums",))):
            write(address, first, 10, 1)
            assert in_process(tmp_path, "backup", "create", "kept", *options).returncode == 0
        assert {pin.name[:10] for pin in (tmp_path / "kept/pinned").iterdir()} == {"0000000001", "0000000002"}
        assert "backup 1 is proven" in in_process(tmp_path, "proof", "kept").stdout
        next((tmp_path / "kept/files").rglob("*.0000000002.*")).unlink()
        done = in_process(tmp_path, "proof", "kept")
    assert (done.returncode, "backup 2, the newest, cannot restore cpu" in done.stderr) == (1, True), done
    proof = json.loads(max((tmp_path / "kept/proofs").glob("*[0-9]")).read_bytes())["backup"]
    assert proof["kept_ms"] == proof["taken_ms"]
