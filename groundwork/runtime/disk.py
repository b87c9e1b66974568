"""The calls that change files, in one place, so that a test can fail or tear each of them.

A file or folder may vanish with its name in a power loss until the folder above it is synced.
"""

import ctypes
import errno
import fcntl
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

FULL = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}
)  # EFBIG: no file may be so long, by `ulimit -f` or LimitFSIZE=
_PUNCH_HOLE = 0x02 | 0x01  # and keep the file's size
_fallocate = ctypes.CDLL(None, use_errno=True).fallocate
_fallocate.argtypes = [ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64]


class Disk:
    """Plain files. Every method is one step of a crash: before it or after it, never half seen by its caller."""

    def open(self, path: Path, create: bool = False) -> int:
        """A descriptor for reading and writing; with `create` of a new, empty file in place of any old one."""
        flags = os.O_RDWR | os.O_CLOEXEC | (os.O_CREAT | os.O_TRUNC if create else 0)
        return os.open(path, flags, 0o600)

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`."""
        view = memoryview(data)
        while view:
            written = os.pwrite(descriptor, view, offset)
            view = view[written:]
            offset += written

    def truncate(self, descriptor: int, size: int) -> None:
        os.ftruncate(descriptor, size)

    def punch(self, descriptor: int, offset: int, size: int) -> None:
        """Give whole blocks back to the file system: they read as zeros from now on."""
        if _fallocate(descriptor, _PUNCH_HOLE, offset, size) != 0:
            raise OSError(ctypes.get_errno(), "cannot give back the space of a part of a file")

    def sync(self, descriptor: int) -> None:
        """Wait until what was written, and the size, are on the medium.

        Where that fails, Linux keeps the pages in its cache as if they were written, and no later sync writes them. So
        they are dropped from it: whoever reads the file next, as after a restart, finds what is really there.
        """
        try:
            os.fdatasync(descriptor)
        except OSError:
            self.drop_from_cache(descriptor)
            raise

    def drop_from_cache(self, descriptor: int) -> None:
        """Free the memory in which Linux keeps what was synced of a file."""
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)

    def free_bytes(self, folder: Path) -> int:
        """How much room is left where `folder` is; none where no file can be made, for lack of inodes."""
        found = os.statvfs(folder)
        if found.f_files and not found.f_favail:  # btrfs counts none
            return 0
        return found.f_bavail * found.f_frsize

    def replace(self, source: Path, target: Path) -> None:
        """Rename over `target` and wait until the folder is on the medium."""
        source.replace(target)
        self.sync_folder(target.parent)

    def put(self, path: Path, data: bytes) -> None:
        """Make a file, or replace it, whole and for good."""
        part = path.with_suffix(".tmp")
        descriptor = self.open(part, create=True)
        try:
            self.write(descriptor, data, 0)
            self.sync(descriptor)
        finally:
            self.close(descriptor)
        self.replace(part, path)

    def sync_folder(self, folder: Path) -> None:
        """Wait until the names in `folder` are on the medium."""
        sync_folder(folder)

    def lock(self, path: Path) -> int:
        """A descriptor that keeps every other process from locking `path`, which is no link. Raises BlockingIOError."""
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise
        return descriptor

    def close(self, descriptor: int) -> None:
        os.close(descriptor)


def write_synced(path: Path, data: bytes) -> None:
    """Write a file with the usual rights, and wait until its bytes are on the medium. Its name may not be yet."""
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        os.fdatasync(file.fileno())


def sync_folder(folder: Path | str) -> None:
    """Wait until the names in a folder are on the medium."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def exists(path: Path) -> bool:
    """Whether the path exists. Raises OSError if that cannot be found out.

    Since Python 3.14, Path.exists returns False on any error. Its caller may then overwrite a file that has data.
    """
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def is_folder(path: Path) -> bool:
    """Whether the path is a folder. Raises OSError if that cannot be found out."""
    return exists(path) and stat.S_ISDIR(path.stat().st_mode)


def make_folder(path: Path, sync: Callable[[Path], None] = sync_folder, mode: int = 0o777) -> None:
    """Make a folder, and those above it that are missing, for good."""
    missing = [folder for folder in (path, *path.parents) if not exists(folder)]
    path.mkdir(mode, parents=True, exist_ok=True)
    for folder in missing:
        with suppress(PermissionError):  # a folder that may be written and not read cannot be synced
            sync(folder.parent)
