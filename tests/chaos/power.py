"""A real file system that can lose its power: the kernel forgets whatever no sync has brought to the disk."""

import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from metactl.drill.waiting import until

_SHUTDOWN, _WITHOUT_FLUSH = 0x8004587D, struct.pack("I", 2)  # ext4 and XFS know this ioctl by the same number


class LoopDisk:
    """A file system in a file, mounted at `folder`."""

    def __init__(self, folder: Path, kind: str) -> None:
        self.folder = folder
        self._options = "loop,nouuid" if kind == "xfs" else "loop"  # else XFS refuses the copy of one that is mounted
        self.image = folder.with_suffix(".img")

    def lose_power(self) -> None:
        """Nothing more reaches the disk. Stop its programs before, so that they do not see its errors."""
        descriptor = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _SHUTDOWN, _WITHOUT_FLUSH)
        finally:
            os.close(descriptor)

    def start_again(self) -> None:
        """Mount it anew, as the next boot does. Its programs must have been killed.

        It goes on with a copy of its file. Another namespace of mounts may keep the dead one in the old file.
        """
        self.unmount()
        copy = self.image.with_suffix(".copy")
        subprocess.run(["cp", "--sparse=always", self.image, copy], check=True)
        copy.replace(self.image)
        assert self.mount()

    def mount(self) -> bool:
        """Whether this process was allowed to."""
        return subprocess.run(["mount", "-o", self._options, self.image, self.folder], check=False).returncode == 0

    def unmount(self) -> None:
        """Wait until the children of killed programs have let go of it."""
        command = ["umount", str(self.folder)]
        until("the disk is free", lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0)


@contextmanager
def loop_disk(folder: Path, kind: str) -> Iterator[LoopDisk]:
    """A new one of that kind, `ext4` or `xfs`. The test is skipped where there can be none."""
    if not shutil.which(f"mkfs.{kind}"):
        pytest.skip(f"there is no mkfs.{kind}")
    disk = LoopDisk(folder, kind)
    folder.mkdir()
    with disk.image.open("wb") as image:
        image.truncate(4 << 30)
    try:
        subprocess.run([f"mkfs.{kind}", "-q", disk.image], check=True)
        if not disk.mount():
            pytest.skip("nobody lets this process mount a disk")
        try:
            yield disk
        finally:
            disk.unmount()
    finally:
        disk.image.unlink()
