"""Where `metactl standalone` does not start, since the rows that it took or has would be lost."""

from pathlib import Path

from groundwork.runtime.config import ObjectStoreConfig
from tests.integration.cluster.metactl_runner import metactl
from tests.integration.cluster.standalones import prepared


def test_p1_not_on_a_store_that_is_not_mounted(tmp_path: Path) -> None:
    """It would begin without any table, and what it took there would be hidden by the next mount."""
    store = tmp_path / "shared"
    prepared(tmp_path / "data", ObjectStoreConfig(directory=str(store)))
    store.rename(tmp_path / "away")
    store.mkdir()
    done = metactl(tmp_path, "standalone", "--data", "data", timeout_s=20)
    assert (done.returncode, f"{store} has no metadata/log/" in done.stderr) == (2, True), done.stderr
    assert not (store / "metadata").exists()
