"""A proof is told to the cluster whose backup it is, and to no other."""

import json
from pathlib import Path

import pytest

from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.test_backup import database, write


@pytest.mark.slow
def test_it_does_not_count_for_a_cluster_that_has_no_backup(tmp_path: Path) -> None:
    """After a disaster the schedule still named the old PLACE, and each night the new cluster counted as proven."""
    with database(tmp_path, "first") as address:
        write(address, 0, 10, 1)
        assert in_process(tmp_path, "backup", "create", "kept").returncode == 0
    with database(tmp_path, "second") as address:
        write(address, 0, 1, 1)
        cluster_id = json.loads((tmp_path / "context.json").read_text())["cluster_id"]
        done = in_process(tmp_path, "--cluster-id", cluster_id, "proof", "kept")
        status = in_process(tmp_path, "-o", "json", "status").stdout
    assert "backup 1 is proven" in done.stdout
    assert [one["kind"] for one in json.loads(status).get("backups", [])] == []
    assert "`metactl status` does not know of it" in done.stderr


@pytest.mark.slow
def test_the_sites_are_still_those_of_this_cluster(tmp_path: Path) -> None:
    """After a restore into a new cluster, `--all` went on with the id of the old one, and was refused."""
    with database(tmp_path, "first") as address:
        write(address, 0, 10, 1)
        assert in_process(tmp_path, "backup", "create", "kept").returncode == 0
    with database(tmp_path, "second") as address:
        write(address, 0, 1, 1)
        cluster_id = json.loads((tmp_path / "context.json").read_text())["cluster_id"]
        done = in_process(tmp_path, "--cluster-id", cluster_id, "proof", "kept", "--all")
    assert done.returncode == 0, done.stderr
