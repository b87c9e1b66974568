"""The folder for what queries put on the disk. Other users, and cleaners, share the place where it is."""

import contextlib
import errno
import fcntl
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path

from groundwork.runtime.disk import exists

PREFIX = "metasrv-queries-"
LOCKED = "locked"  # in a folder whose process has locked it: without that lock, nobody uses it any more


class QueriesFolder:
    """Locked for as long as this process lives. `path` is None where there is no place for temporary files."""

    def __init__(self) -> None:
        self.path: Path | None = None
        self._open = contextlib.ExitStack()
        with contextlib.suppress(OSError):  # without its lock it only has to be deleted by hand, after a kill
            self.path = Path(tempfile.mkdtemp(prefix=PREFIX))
            self._open.callback(shutil.rmtree, self.path, ignore_errors=True)
            self._open.enter_context(_locked(self.path))
            (self.path / LOCKED).mkdir()
            for other in self.path.parent.glob(f"{PREFIX}*"):
                _delete_if_left(other)

    def close(self) -> None:
        """Delete it."""
        self._open.close()


def make_within(folder: Path) -> None:
    """Make a folder in that of the queries, and that one again if somebody has deleted it. Raises OSError."""
    if exists(folder) and _is_mine(folder.parent):  # the kernel knows that without the disk, which may hang
        return
    folder.parent.mkdir(mode=0o700, exist_ok=True)
    if not _is_mine(folder.parent):
        raise PermissionError(errno.EACCES, "its folder was replaced by somebody else's")
    folder.mkdir(mode=0o700, exist_ok=True)


def _is_mine(folder: Path) -> bool:
    found = folder.lstat()
    return stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid()


@contextlib.contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Raises OSError where another process has the lock."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)


def _delete_if_left(folder: Path) -> None:
    """Delete the folder of a frontend that was killed together with its engines."""
    with contextlib.suppress(OSError):  # it is in use, or gone
        if _is_mine(folder) and exists(folder / LOCKED):
            with _locked(folder):
                shutil.rmtree(folder)
