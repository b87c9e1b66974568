"""Backups on a disk that is full, or only read: a real one, small, which only root can make."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from groundwork.objects.directory import DirectoryStore
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.workers import ThreadWorkers
from metactl.backups import World
from metasrv_backup import patience, trial
from metasrv_backup.patience import PatientStore
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.cluster.test_backup import database, rows
from tests.integration.cluster.test_dev_cluster import http
from tests.integration.small_disk import small_disk
from tests.integration.test_damaged_backups import backup_in

MIB = 1 << 20


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A disk of 4 MiB."""
    with small_disk(tmp_path, "size=4m,nr_inodes=100"):
        yield tmp_path


async def test_it_goes_on_when_there_is_room(disk: Path) -> None:
    """A backup or a restore that fills the disk says why it waits, leaves no part of a file, and then it is whole."""
    others, body = disk / "others", os.urandom(2 * MIB)
    others.write_bytes(bytes(3 * MIB))
    full, workers = asyncio.Event(), ThreadWorkers("store", 1)
    said = list[str]()

    def told(why: str) -> None:
        said.append(why)
        full.set()

    store = PatientStore(DirectoryStore(disk / "store", workers), SystemClock(), told)
    putting = asyncio.create_task(store.put("files/a", body))
    await full.wait()
    assert "No space left on device" in said[0] and await store.list("") == []
    others.unlink()
    await putting
    assert await store.get("files/a") == body
    workers.close()


def test_old_backups_go_from_a_disk_that_is_full(disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """To the last byte, and it takes no empty file either, as XFS does not then."""

    async def keep_room() -> None:
        world = World()
        await (await world.shelf(str(disk / "kept"), "", new=True)).keep_room()
        world.workers.close()

    monkeypatch.setattr(patience, "PATIENCE_MS", 0)
    backup_in(disk / "kept", backups=2)
    asyncio.run(keep_room())
    for number in range(100):
        with suppress(OSError):
            (disk / f"others-{number}").write_bytes(bytes(4 * MIB))
    assert (os.statvfs(disk).f_bfree, os.statvfs(disk).f_ffree) == (0, 0)
    done = in_process(disk, "backup", "prune", "kept", "--last=1", "--yes")
    assert done.returncode == 0, done.stderr
    assert [path.name for path in (disk / "kept/backups").iterdir()] == ["0000000002"]
    assert "2 is whole" in in_process(disk, "backup", "verify", "kept").stdout


@pytest.mark.long
def test_a_restore_goes_on_with_room_for_the_rest(
    disk: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One of two tables is back when the store fails. It says what to do, and a trial takes no room then."""
    folder = tmp_path_factory.mktemp("standalones")
    monkeypatch.setattr(patience, "PATIENCE_MS", 5_000)
    monkeypatch.setattr(trial, "LONG_ENOUGH_MS", 60_000)
    monkeypatch.setattr("metasrv_backup.restoring.TABLES_AT_ONCE", 1)  # else the copy that fails may hold up the other
    with database(folder, "first") as address:
        for table in ("one", "two"):
            lines = (f'{table} s="{os.urandom(1_000).hex()}" {n}000000' for n in range(1_400))
            http(address, "/v1/influxdb/write?db=public", "\n".join(lines))
        assert in_process(folder, "backup", "create", "kept").returncode == 0
    (folder / "second").mkdir()
    (folder / "second/objects").symlink_to(disk)
    with database(folder, "second") as address:
        in_the_way = disk / "regions/2"
        in_the_way.parent.mkdir(exist_ok=True)
        in_the_way.touch()
        failed = in_process(folder, "restore", "kept", "--yes")
        assert (failed.returncode, "type the same again: it goes on" in failed.stderr) == (1, True), failed
        ((back,),) = rows(address, "SHOW TABLES")
        assert rows(address, f"SELECT count(*) FROM {back}") == [[1_400]]
        in_the_way.unlink()
        done = in_process(folder, "restore", "kept", "--yes")
        assert done.returncode == 0, done.stderr
        assert [rows(address, f"SELECT count(*) FROM {table}") for table in ("one", "two")] == [[[1_400]]] * 2


def test_a_full_disk_is_told_before_a_proof(disk: Path) -> None:
    """Its record is written in the end: a large backup would be read for nothing."""
    backup_in(disk / "kept")
    (disk / "others").write_bytes(bytes(3 * MIB + MIB // 2))
    done = in_process(disk, "proof", "kept")
    assert (done.returncode, done.stderr.count("\n")) == (2, 1)
    assert "kept is full, and a proof leaves its record there" in done.stderr


def test_backups_on_a_disk_that_is_only_read(disk: Path) -> None:
    """So it is mounted by who wants to keep them whatever is typed now."""
    backup_in(disk / "kept")
    subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
    assert "1 is whole" in in_process(disk, "backup", "verify", "kept").stdout
    done = in_process(disk, "backup", "prune", "kept", "--yes")
    assert (done.returncode, "Read-only file system" in done.stderr) == (2, True)
