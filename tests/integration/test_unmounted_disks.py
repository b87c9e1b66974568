"""Nothing is begun in the empty folder that a disk leaves while it is not mounted."""

import asyncio
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing, nullcontext
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.runtime.config import ObjectStoreConfig
from groundwork.runtime.mounts import check_mounted
from metactl.backups import World
from metactl.local.layout import to_toml
from metasrv.main import Replica
from sitestore.config import data_folder
from sitestore.environment import of_this_machine
from sitestore.service import Service
from tests.integration.cluster.metactl_runner import in_process, metactl
from tests.integration.cluster.standalones import prepared
from tests.integration.metasrv.world import configs
from tests.integration.small_disk import small_disk
from tests.integration.test_damaged_backups import backup_in
from tests.stores import Stores

Table = Callable[[str], object]
SAID = "and none is mounted there"


@pytest.fixture
def table(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Table:
    """Writes the table of file systems. The folder `disk` is there, and is empty."""
    (tmp_path / "disk").mkdir()
    monkeypatch.setenv("LIBMOUNT_FSTAB", str(tmp_path / "fstab"))
    return lambda text: (tmp_path / "fstab").write_text(text.replace("HERE", str(tmp_path)))


@pytest.mark.parametrize(
    ("line", "folder"),
    [
        ("UUID=1 HERE/disk ext4 nofail 0 2", "disk"),
        ("  nas:/a\tHERE/disk/ nfs", "disk/not/yet"),
        ("UUID=1 HERE/gone ext4 noauto", "gone/backups"),
        ("UUID=1 HERE/my\\040disk ext4 defaults", "my disk"),
        ("UUID=1 HERE/disk ext4 defaults", "link/backups"),
        ("UUID=1 HERE/link ext4 defaults", "link/backups"),
        ("UUID=1 HERE/link/gone ext4 defaults", "link/gone/backups"),
        ("UUID=1 HERE/link/gone ext4 defaults", "disk/gone/backups"),
    ],
)
def test_a_folder_on_a_disk_that_is_not_mounted(tmp_path: Path, table: Table, line: str, folder: str) -> None:
    """However the table writes it, and whichever way leads there."""
    (tmp_path / "link").symlink_to("disk")
    table(f"# a comment\n\nUUID=0 / ext4 defaults 0 1\n/swap none swap sw\n{line}\n")
    with pytest.raises(BadInput, match=SAID):
        check_mounted(tmp_path / folder, "PLACE")


@pytest.mark.parametrize(
    ("line", "folder"),
    [
        ("UUID=0 / ext4 defaults", "disk"),
        ("proc /proc proc defaults", "/proc/backups"),
        ("#UUID=1 HERE/disk ext4 defaults", "disk"),
        ("UUID=1 HERE/disk ext4 defaults", "disk-2"),
        ("UUID=1 HERE/disk/below ext4 defaults", "disk"),
        ("/srv HERE/disk none ro,bind", "disk"),
        ("UUID=1 HERE/disk ext4 nofail\n/srv HERE/disk/below none bind", "disk/below"),
        ("nonsense", "disk"),
    ],
)
def test_other_folders_are_not_refused(tmp_path: Path, table: Table, line: str, folder: str) -> None:
    """A false refusal would cost a night's backup. Beside that line, the rest of the table still counts."""
    table(line)
    check_mounted(tmp_path / folder, "PLACE")
    table(f"{line}\nUUID=2 HERE/other ext4 defaults")
    with pytest.raises(BadInput, match=SAID):
        check_mounted(tmp_path / "other", "PLACE")


def test_a_file_system_that_is_mounted_inside_itself(tmp_path: Path, table: Table) -> None:
    """It has the device of the folder above it. So has a folder that systemd has mounted on itself for a service."""
    with small_disk(tmp_path / "disk", "size=1m") as disk:
        (point := disk / "again").mkdir()
        table(f"UUID=1 {point} ext4 defaults")
        for source, outcome in ((disk, nullcontext()), (point, pytest.raises(BadInput, match=SAID))):
            subprocess.run(["mount", "--bind", source, point], check=True)
            try:
                with outcome:
                    check_mounted(point / "backups", "PLACE")
            finally:
                subprocess.run(["umount", point], check=True)


def test_no_backup_is_begun_there(tmp_path: Path, table: Table) -> None:
    """It was backup 1 again, on the disk of the system, and `metactl status` called the backups fresh."""
    table("UUID=1 HERE/disk ext4 nofail")
    world = World()
    with closing(world.workers), pytest.raises(BadInput, match=SAID):
        asyncio.run(world.shelf(str(tmp_path / "disk"), "", new=True))
    assert not list((tmp_path / "disk").iterdir())


def test_backups_that_are_there_can_be_read(tmp_path: Path, table: Table) -> None:
    """An older release may have left them. Where there are none, the line says why."""
    table("UUID=1 HERE/disk ext4 nofail")
    assert SAID in in_process(tmp_path, "restore", "disk").stderr
    backup_in(tmp_path / "disk")
    assert "backup 1 is whole" in in_process(tmp_path, "backup", "verify", "disk").stdout


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--data", "--store"])
def test_p1_no_standalone_is_begun_there(tmp_path: Path, table: Table, option: str) -> None:
    """It began without any table, and the next mount hid the rows that it had acknowledged."""
    table("UUID=1 HERE/disk ext4 nofail")
    done = metactl(tmp_path, "standalone", option, "./disk/metrics", timeout_s=20)
    assert (done.returncode, f"{option}: " in done.stderr, SAID in done.stderr) == (2, True, True), done.stderr
    assert not list((tmp_path / "disk").iterdir())


@pytest.mark.slow
def test_a_standalone_that_lives_there_is_not_locked_out(tmp_path: Path, table: Table) -> None:
    """The line in the table may be older than the database. It gets as far as its port, which is taken."""
    store = tmp_path / "disk" / "store"
    address, _ = prepared(tmp_path / "disk" / "data", ObjectStoreConfig(directory=str(store)))
    table("UUID=1 HERE/disk ext4 noauto")
    with socket.create_server(("127.0.0.1", int(address.rpartition(":")[2]))):
        done = metactl(tmp_path, "standalone", "--data", "disk/data", "--store", str(store), timeout_s=60)
    assert (done.returncode, address in done.stderr) == (2, True), done.stderr


def test_p1_no_store_is_begun_there(tmp_path: Path, table: Table) -> None:
    """Three empty folders would be a new cluster, and the next mount would hide what it had acknowledged."""
    table("UUID=1 HERE/disk ext4 nofail")
    config = replace(Stores(tmp_path).configs["store-1"], data_dir=str(tmp_path / "disk" / "store"))
    needed = ("cluster_id", "node_id", "data_dir", "listen", "http_listen", "peers")
    (tmp_path / "sitestore.toml").write_text(to_toml({name: msgspec.to_builtins(config)[name] for name in needed}))
    typed = [sys.executable, "-m", "sitestore.main", "--config", str(tmp_path / "sitestore.toml")]
    done = subprocess.run(typed, capture_output=True, text=True, timeout=30, check=False)
    (line,) = done.stderr.splitlines()
    assert (done.returncode, line.startswith("error: data_dir: "), SAID in line) == (2, True, True), line
    assert not list((tmp_path / "disk").iterdir())


def test_p1_no_bodies_are_begun_there(tmp_path: Path, table: Table) -> None:
    """They may have a disk of their own. The next mount would hide those that the store had taken meanwhile."""
    table("UUID=1 HERE/disk/bodies ext4 nofail")
    config = replace(Stores(tmp_path).configs["store-1"], data_dir=str(tmp_path / "disk"))
    with pytest.raises(BadInput, match=SAID):
        Service(config, False, of_this_machine())
    assert not (tmp_path / "disk" / "bodies").exists()


def test_p1_no_replica_is_begun_there(tmp_path: Path, table: Table) -> None:
    """The same holds for metasrv."""
    table("UUID=1 HERE/disk ext4 nofail")
    with pytest.raises(BadInput, match=SAID):
        Replica(replace(configs(tmp_path, 3)[0], data_dir=str(tmp_path / "disk")))
    assert not list((tmp_path / "disk").iterdir())


def test_a_store_that_lives_there_is_not_locked_out(tmp_path: Path, table: Table) -> None:
    """The line in the table may be older than the store. Only the folder that is in use is spared."""
    config = Stores(tmp_path).configs["store-1"]
    used, new = (data_folder(replace(config, data_dir=str(tmp_path / "disk" / name))) for name in ("used", "new"))
    used.open()
    used.close()
    table("UUID=1 HERE/disk ext4 noauto")
    used.open()
    used.close()
    with pytest.raises(BadInput, match=SAID):
        new.open()
