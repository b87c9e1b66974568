"""A replica runs, and what it writes no longer reaches the folder from which it would start again."""

import shutil
from pathlib import Path

import pytest

from groundwork.raft import journal
from tests.integration.raft.cluster import NAMES, Cluster, run, until


@pytest.fixture(autouse=True)
def _looks_before_each_write(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "LOOK_S", 0.0)


def test_p1_a_replica_ends_when_a_copy_takes_the_place_of_its_folder(tmp_path: Path) -> None:
    """P1: it went on counting as a copy, and its next start lacked all that it had acknowledged since."""
    folder = tmp_path / NAMES[0]

    async def story(cluster: Cluster) -> None:
        await cluster.start_all()
        await cluster.propose(b"before")
        await cluster.same_everywhere()
        copy = shutil.copytree(folder, tmp_path / "copy")
        copied = (copy / "journal").read_bytes()
        folder.rename(tmp_path / "old")
        copy.rename(folder)
        await cluster.propose(b"after")
        await until(lambda: cluster.fatal, "its end")
        assert (folder / "journal").read_bytes() == copied, "it may be the only copy of another log"

    (reason,) = run(tmp_path, story).fatal
    assert reason.startswith(f"{folder / 'journal'} is no longer the file that this replica writes")
