"""A replica runs, and what it writes no longer reaches the folder from which it would start again."""

import errno
import shutil
import threading
from pathlib import Path

import pytest

from groundwork.raft import dead_disk, journal
from groundwork.runtime.disk import Disk
from tests.integration.raft.cluster import NAMES, Cluster, run, until


class _DyingDisk(Disk):
    def __init__(self) -> None:
        self.syncs, self.is_dead = 0, False

    def sync(self, descriptor: int) -> None:
        if self.is_dead:
            raise OSError(errno.EIO, "Input/output error")
        super().sync(descriptor)
        self.syncs += 1


@pytest.fixture(autouse=True)
def _looks_before_each_write(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "LOOK_S", 0.0)


async def _folder_of_a_follower(cluster: Cluster) -> Path:
    await cluster.start_all()
    await cluster.propose(b"before")
    await cluster.same_everywhere()
    return cluster.folder / (await cluster.leader()).config.others[0]


def test_p1_a_replica_ends_when_a_copy_takes_the_place_of_its_folder(tmp_path: Path) -> None:
    """P1: it went on counting as a copy, and its next start lacked all that it had acknowledged since."""

    async def story(cluster: Cluster) -> None:
        folder = await _folder_of_a_follower(cluster)
        copy = shutil.copytree(folder, tmp_path / "copy")
        copied = (copy / "journal").read_bytes()
        folder.rename(tmp_path / "old")
        copy.rename(folder)
        await cluster.propose(b"after")
        await until(lambda: cluster.fatal, "its end")
        assert (folder / "journal").read_bytes() == copied, "it may be the only copy of another log"
        assert cluster.fatal[0].startswith(f"{folder / 'journal'} is no longer the file that this replica writes")

    assert len(run(tmp_path, story).fatal) == 1


def test_a_replica_whose_folder_is_deleted_does_not_blame_its_disk(tmp_path: Path) -> None:
    """It once ended with a traceback, and said that the disk failed."""

    async def story(cluster: Cluster) -> None:
        folder = await _folder_of_a_follower(cluster)
        shutil.rmtree(folder.rename(tmp_path / "aside"))  # so nothing is written there meanwhile
        await cluster.propose(b"after")
        await until(lambda: cluster.fatal, "its end")
        assert str(folder) in cluster.fatal[0]

    (reason,) = run(tmp_path, story).fatal
    assert "the disk failed" not in reason


@pytest.mark.parametrize("leads", [False, True])
def test_a_replica_at_rest_finds_that_its_disk_is_dead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, leads: bool
) -> None:
    """It passed for well until another one was lost, and then it ended, too: nobody led."""
    monkeypatch.setattr(dead_disk, "TRY_S", 0.05)

    async def story(cluster: Cluster) -> None:
        disks = {name: _DyingDisk() for name in NAMES}
        cluster.listen()
        for name, disk in disks.items():
            await cluster.start(name, disk)
        await cluster.propose(b"before")
        await cluster.same_everywhere()
        leader = (await cluster.leader()).config.node_id
        disk = disks[next(name for name in NAMES if (name == leader) is leads)]
        before = disk.syncs
        await until(lambda: disk.syncs > before + 2, "it tries its disk again and again")
        disk.is_dead = True
        await until(lambda: cluster.fatal, "its end")

    (reason,) = run(tmp_path, story).fatal
    assert reason.startswith("the disk failed")


@pytest.mark.parametrize("is_copied", [False, True])
def test_a_replica_at_rest_finds_that_its_folder_is_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_copied: bool
) -> None:
    """It found out at the election after the loss of another site, and ended then: nobody led."""
    monkeypatch.setattr(dead_disk, "TRY_S", 0.05)

    async def story(cluster: Cluster) -> None:
        folder = await _folder_of_a_follower(cluster)
        monkeypatch.setattr(journal, "LOOK_S", 3_600.0)  # so that no late write of the journal finds it out
        await cluster.propose(b"last")
        await cluster.same_everywhere()
        other = shutil.copytree(folder, tmp_path / "other", ignore=lambda _, names: [] if is_copied else names)
        folder.rename(tmp_path / "old")
        other.rename(folder)
        await until(lambda: cluster.fatal, "its end")

    (reason,) = run(tmp_path, story).fatal
    assert "its folder was moved, or a disk was mounted" in reason


class _Troubled(Disk):
    """Its lock files are full or hang, and all else is well."""

    def __init__(self) -> None:
        self.tries, self.goes_on = 0, threading.Event()

    def sync(self, descriptor: int) -> None:
        if Path(f"/proc/self/fd/{descriptor}").readlink().name == "lock":
            self.tries += 1
            if self.tries == 1:
                raise OSError(errno.ENOSPC, "No space left on device")
            self.goes_on.wait()
        super().sync(descriptor)


def test_to_try_a_disk_that_is_full_or_hangs_holds_up_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All three may share that fate, and a cluster at rest needs no disk to give leases."""
    monkeypatch.setattr(dead_disk, "TRY_S", 0.05)

    async def story(cluster: Cluster) -> None:
        disks = [_Troubled() for _ in NAMES]
        cluster.listen()
        try:
            for name, disk in zip(NAMES, disks, strict=True):
                await cluster.start(name, disk)
            await until(lambda: all(disk.tries == 2 for disk in disks), "all of them hang")
            await cluster.propose(b"meanwhile")
            await cluster.same_everywhere()
            await cluster.stop_all()
        finally:
            for disk in disks:
                disk.goes_on.set()

    assert not run(tmp_path, story).fatal
