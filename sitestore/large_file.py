"""A large body on its way to the disk. It has its name only when it is whole and durable."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Lock

from groundwork.runtime.disk import Disk, exists
from sitestore.core.body import checksum
from sitestore.disk_watch import DiskWatch

PART, DAMAGED = ".part", ".damaged"


class LargeFile:
    """Its methods are for workers, one after the other.

    A worker goes on when its caller is cancelled. If close() freed the descriptor then, the worker could write into
    another file. If close() waited, it would hold up all syncs. So that worker closes the file itself.
    """

    def __init__(self, path: Path, disk: Disk, watch: DiskWatch | None = None) -> None:
        self._path, self._disk, self._watch = path, disk, watch or DiskWatch()
        self._part = path.with_name(f"{path.name}.{secrets.token_hex(4)}{PART}")  # it may arrive twice at once
        self._lock, self._closed = Lock(), False
        self._descriptor = -1
        self.size = 0
        self.sums = b""

    def add(self, piece: bytes, gently: bool = False) -> None:
        """The next piece. `gently` syncs it at once: that is slower, but no sync of the log waits for a whole file.

        It also keeps the piece out of the page cache. Else all that a site copies would push out what is being read.
        """
        with self._in_use():
            if self._closed:
                return
            if self._descriptor < 0:
                if not exists(self._part.parent):  # somebody has deleted it
                    self._part.parent.mkdir(exist_ok=True)
                    self._disk.sync_folder(self._part.parent.parent)
                self._descriptor = self._disk.open(self._part, create=True)
            self._disk.write(self._descriptor, piece, self.size)
            if gently:
                self._disk.sync(self._descriptor)
                self._disk.drop_from_cache(self._descriptor)
            self.size += len(piece)
            self.sums += checksum(piece)

    def finish(self) -> None:
        """Durable, and under its name, when it returns."""
        with self._in_use(self.size):
            if not self._closed:
                self._disk.sync(self._descriptor)
                self._disk.replace(self._part, self._path)
                self._path.with_name(f"{self._path.name}{DAMAGED}").unlink(missing_ok=True)

    def close(self) -> None:
        """Leave nothing of what was not finished."""
        self._closed = True
        if self._lock.acquire(blocking=False):
            descriptor, self._descriptor = self._descriptor, -1
            self._lock.release()
            if descriptor >= 0:
                self._disk.close(descriptor)
            self._part.unlink(missing_ok=True)

    @contextmanager
    def _in_use(self, unsynced_bytes: int = 0) -> Iterator[None]:
        try:
            with self._lock, self._watch.waiting(unsynced_bytes):
                yield
        finally:
            if self._closed:
                self.close()
