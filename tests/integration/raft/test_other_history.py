"""All three replicas begin anew in empty folders, and then get their own ones back, one after the other."""

import shutil
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.core.errors import StoreUnavailable
from groundwork.raft.again import begin_with
from groundwork.raft.config import RaftConfig
from groundwork.raft.history import HISTORY
from tests.integration.raft.cluster import CLUSTER, NAMES, Cluster, run, until

RIGHT = [b"right %d" % number for number in range(6)]


async def _write(cluster: Cluster, folder: Path, commands: list[bytes]) -> None:
    cluster.folder = folder
    await cluster.start_all()
    for command in commands:
        await cluster.propose(command)
        await cluster.same_everywhere()
    await cluster.stop_all()


@pytest.mark.slow
@pytest.mark.parametrize(("meanwhile", "grown"), [(3, False), (12, False), (12, True)])
def test_p1_a_log_that_began_anew_is_not_joined_to_the_former(tmp_path: Path, meanwhile: int, grown: bool) -> None:
    """No disk was mounted. Each replica that had its own again lost commands, or went on with a mix of both logs."""

    async def story(cluster: Cluster) -> None:
        for name in NAMES if grown else ():
            begin_with(RaftConfig(CLUSTER, name, {}, tmp_path / "right" / name), 2, iter(()))
        await _write(cluster, tmp_path / "right", RIGHT)
        await _write(cluster, tmp_path / "anew", [b"anew"] * meanwhile)
        cluster.listen()
        with capture_logs() as logs:
            for name, folder in zip(NAMES, ("right", "anew", "anew"), strict=True):
                cluster.folder = tmp_path / folder
                await cluster.start(name)
            await cluster.propose(b"anew")
            first = cluster.nodes[NAMES[0]]
            await until(
                lambda: first.leadership().leader_id or sum("a second time" in str(line) for line in logs) >= 4,
                "each link is refused",
            )
        assert (first.leadership().leader_id, cluster.fatal) == (None, [])
        assert "Keep the other folders" in first.leadership().why_none, "`stores` and `doctor` show that"
        await cluster.stop_all()
        await _write(cluster, tmp_path / "right", [b"later"])
        assert cluster.machines[NAMES[0]].commands == [*RIGHT, b"later"]

    run(tmp_path, story)


@pytest.mark.slow
def test_a_new_disk_learns_the_name_behind_a_snapshot(tmp_path: Path) -> None:
    """The entry that has the name is gone by then. The name of a log that was deleted does not count."""
    path = tmp_path / "right" / NAMES[0] / HISTORY

    async def story(cluster: Cluster) -> None:
        await _write(cluster, tmp_path / "anew", RIGHT)
        await _write(cluster, tmp_path / "right", RIGHT * 5)
        name = path.read_bytes()
        shutil.rmtree(path.parent)
        path.parent.mkdir()
        shutil.copy(tmp_path / "anew" / NAMES[0] / HISTORY, path)
        await _write(cluster, tmp_path / "right", RIGHT)
        assert path.read_bytes() == name

    run(tmp_path, story, journal_entries_max=10, journal_tail_entries=2)


@pytest.mark.slow
def test_a_damaged_name_keeps_nobody_out(tmp_path: Path) -> None:
    """It is learnt again."""
    path = tmp_path / NAMES[0] / HISTORY

    async def story(cluster: Cluster) -> None:
        await _write(cluster, tmp_path, RIGHT)
        name = path.read_bytes()
        path.write_bytes(bytes(len(name)))
        await _write(cluster, tmp_path, RIGHT)
        assert path.read_bytes() == name

    run(tmp_path, story)


@pytest.mark.parametrize("file", [HISTORY, "held-by-all"])
def test_a_file_that_cannot_be_read_is_told_in_a_sentence(tmp_path: Path, file: str) -> None:
    """A bad sector under one of these ended the start with a traceback."""

    async def story(cluster: Cluster) -> None:
        await _write(cluster, tmp_path, RIGHT[:1])
        (path := tmp_path / NAMES[0] / file).unlink(missing_ok=True)
        path.mkdir()  # root would read a file without permissions
        cluster.listen()
        with pytest.raises(StoreUnavailable, match=r"the disk failed .* start this replica again"):
            await cluster.start(NAMES[0])

    run(tmp_path, story)
