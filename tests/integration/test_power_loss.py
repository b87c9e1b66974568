"""What a directory store has acknowledged is on the disk, and not only in the memory of the kernel.

The disk is a file here. A copy of it, taken while it is mounted, is what a power loss would leave.
"""

import asyncio
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from groundwork.objects.directory import DirectoryStore
from groundwork.runtime import file_system
from groundwork.runtime.workers import ThreadWorkers

KEYS = [f"regions/{number}/manifest" for number in range(300)]


@contextmanager
def _mounted(disk: Path) -> Iterator[Path]:
    folder = disk.with_suffix("")
    folder.mkdir()
    if subprocess.run(["mount", "-o", "loop", disk, folder], check=False).returncode:
        pytest.skip("nobody lets this process mount a disk")
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)


@pytest.mark.long
@pytest.mark.parametrize("unwritten_kib", [0, 1 << 30], ids=["one sync for all", "syncs for each"])
@pytest.mark.parametrize("make", ["mkfs.ext4 -q", "mkfs.ext4 -q -O ^has_journal", "mkfs.xfs -q"])
def test_p1_creates_at_once_outlast_a_power_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, make: str, unwritten_kib: int
) -> None:
    """P1: all of them are there with their bytes, on each file system that is trusted with one sync for all."""
    if not shutil.which(make.split(maxsplit=1)[0]):
        pytest.skip(f"there is no {make}")
    monkeypatch.setattr(file_system, "MEMORY", tmp_path / "meminfo")
    file_system.MEMORY.write_text(f"Dirty: {unwritten_kib} kB\n")
    disk, left = tmp_path / "disk.img", tmp_path / "left.img"
    subprocess.run(["truncate", "-s", "320M", disk], check=True)
    subprocess.run([*make.split(), disk], check=True)

    async def create(store: DirectoryStore) -> None:
        await asyncio.gather(*(store.create(key, key.encode()) for key in KEYS))

    with _mounted(disk) as folder, closing(ThreadWorkers("store", 32)) as workers:
        asyncio.run(create(DirectoryStore(folder / "store", workers)))
        subprocess.run(["cp", "--sparse=always", disk, left], check=True)
    if "ext4" in make:
        assert subprocess.run(["e2fsck", "-fy", left], check=False).returncode <= 1  # 1: it was repaired
    with _mounted(left) as folder:
        assert [(folder / "store" / key).read_text() for key in KEYS] == KEYS
