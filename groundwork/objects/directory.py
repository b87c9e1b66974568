"""Object storage in a directory: of one machine, or of a file system that all datanodes mount.

A create writes a temporary file, syncs it, links it under its name, and syncs the folder. The link is what makes it
put-if-absent (it fails where the name exists) and keeps a name from being seen before its bytes are durable. A name
that is seen by others before its own folder was synced does no harm: whoever acts on it by a create in the same
folder syncs that folder first.
"""

import errno
import itertools
import os
import secrets
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import structlog

from groundwork.core.errors import AlreadyExists, BadInput, NotFound, StoreUnavailable
from groundwork.core.ports import Workers
from groundwork.objects.keys import check_key, check_prefix
from groundwork.runtime.disk import make_folder, sync_folder

log = structlog.get_logger()
PIECE_BYTES = 1 << 20
BEGIN_BYTES = 8 << 20
_TEMPORARY = ".tmp"
_TEMPORARY_S_MAX = 24 * 3600  # a create takes seconds; nobody is still writing a file that is this old
Keys = list[str]


class DirectoryStore:
    """The ObjectStore port on a directory. Any number of processes may share it."""

    def __init__(self, root: Path, workers: Workers, only_read: bool = False) -> None:
        """With `only_read` the directory may be one that nobody may write to. Else it is made where it is not there."""
        self._root = str(root)
        self._workers = workers
        self._temporary = f"{self._root}/{_TEMPORARY}"
        self._name = f"{self._temporary}/{secrets.token_hex(8)}-"
        self._count = itertools.count()  # next() on it is one step, also for many threads
        self._durable: set[str] = set()  # folders whose own names are known to be durable
        self._lost: set[str] = set()  # folders that failed a sync: the kernel may have dropped what it could not write
        if only_read:
            return
        try:
            make_folder(Path(self._temporary))
            self._sweep()
        except OSError as error:
            raise BadInput("object_store.directory", f"cannot use {root}: {error.strerror}") from error

    async def create(self, key: str, body: bytes | memoryview) -> None:
        check_key(key)
        await self._workers.run(lambda: self._create(key, (body,)))

    async def create_of(self, key: str, pieces: Iterable[memoryview]) -> None:
        """create() of a body that comes in pieces, on a worker. What they raise leaves nothing behind."""
        check_key(key)
        await self._workers.run(lambda: self._create(key, pieces))

    def pieces(self, key: str) -> Iterator[memoryview]:
        """get() for create_of() of another directory: each piece takes the place of the one before it."""
        check_key(key)
        piece = memoryview(bytearray(PIECE_BYTES))
        with _reading(key):
            descriptor = os.open(f"{self._root}/{key}", os.O_RDONLY)
            try:
                while size := os.readv(descriptor, [piece]):
                    yield piece[:size]
            finally:
                os.close(descriptor)

    async def get(self, key: str) -> bytes:
        check_key(key)
        return await self._workers.run(lambda: self._get(key))

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        check_key(key)
        return await self._workers.run(lambda: self._get(key, start, end))

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        for key in keys:
            check_key(key)
        return await self._workers.run(lambda: [self._find(key) for key in keys])

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        check_prefix(prefix)
        return await self._workers.run(lambda: self._list(prefix, start_after))

    async def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            check_key(key)
        await self._workers.run(lambda: self._delete(keys))

    def _sweep(self) -> None:
        """Drop what dead processes left. Age is by the file system's own clock: that of a probe against theirs."""
        probe = Path(f"{self._name}probe")
        probe.touch()
        now_s = probe.stat().st_mtime
        for path in Path(self._temporary).iterdir():
            try:
                if path == probe or now_s - path.stat().st_mtime > _TEMPORARY_S_MAX:
                    path.unlink()
            except FileNotFoundError:
                continue  # its process was alive and is done with it

    # ---------------------------------------------------------------- blocking, on a worker

    def _create(self, key: str, pieces: Iterable[bytes | memoryview]) -> None:
        path = f"{self._root}/{key}"
        folder = path.rpartition("/")[0]
        temporary = f"{self._name}{next(self._count)}"
        try:
            self._make_folder(folder)
            try:
                _write_durably(temporary, pieces)
                try:
                    os.link(temporary, path)
                    exists = False
                except FileExistsError:
                    exists = True
            finally:
                Path(temporary).unlink(missing_ok=True)
            # Also where it exists: it may be one's own from an attempt that failed to sync the folder.
            self._sync_folder(folder)
        except OSError as error:
            raise _unavailable("create", key, error) from error
        if exists:
            raise AlreadyExists(f"{key} exists")

    def _make_folder(self, folder: str) -> None:
        """Create a folder and those above it; each name is durable before anything is put under it."""
        if folder in self._durable:
            return
        if len(folder) > len(self._root):
            parent = folder.rpartition("/")[0]
            self._make_folder(parent)
            try:
                Path(folder).mkdir()
            except FileExistsError:
                pass  # perhaps by another process that has not synced it yet: sync in any case
            self._sync_folder(parent)
        self._durable.add(folder)

    def _sync_folder(self, folder: str) -> None:
        if folder in self._lost:
            raise OSError(errno.EIO, f"an earlier sync of {folder} failed: restart, after the disk is repaired")
        try:
            sync_folder(folder)
        except OSError:
            # A second sync may report success although the first one's writes are gone.
            self._lost.add(folder)
            log.exception("folder_sync_failed", folder=folder)
            raise

    def _get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        with _reading(key):
            return _read(f"{self._root}/{key}", start, end)

    def _find(self, key: str) -> bytes | None:
        try:
            return self._get(key)
        except NotFound:
            return None

    def _list(self, prefix: str, start_after: str) -> Keys:
        found: Keys = []
        try:
            self._walk(prefix, start_after, found)
        except OSError as error:
            raise _unavailable("list", prefix, error) from error
        return sorted(found)

    def _walk(self, prefix: str, start_after: str, found: Keys) -> None:
        folder = f"{self._root}/{prefix}".removesuffix("/")
        try:
            entries = os.scandir(folder)
        except (FileNotFoundError, NotADirectoryError):
            return
        with entries:
            for entry in entries:
                key = prefix + entry.name
                if entry.name.startswith("."):
                    continue
                if entry.is_dir():
                    # All keys below begin with `key/`: a start_after above them all makes the walk needless.
                    if f"{key}0" > start_after:
                        self._walk(f"{key}/", start_after, found)
                    continue
                self._durable.add(folder)  # whoever put an object here had made sure of that
                if key > start_after:
                    found.append(key)

    def _delete(self, keys: Sequence[str]) -> None:
        folders: set[str] = set()
        for key in keys:
            path = f"{self._root}/{key}"
            try:
                Path(path).unlink()
            except (FileNotFoundError, NotADirectoryError):
                continue
            except OSError as error:
                raise _unavailable("delete", key, error) from error
            folders.add(path.rpartition("/")[0])
        for folder in folders:
            try:
                self._sync_folder(folder)
            except OSError as error:
                raise _unavailable("delete", folder, error) from error


def _write_durably(path: str, pieces: Iterable[bytes | memoryview]) -> None:
    """The disk begins with a large file while the rest of it comes, so that less is left for the sync."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    try:
        written = begun = 0
        for piece in pieces:
            view = memoryview(piece)
            while view:
                count = os.write(descriptor, view[:BEGIN_BYTES])
                view, written = view[count:], written + count
                if written - begun >= BEGIN_BYTES:
                    # It stays in memory: this drops only what is on the disk already, and begins with the rest.
                    os.posix_fadvise(descriptor, begun, written - begun, os.POSIX_FADV_DONTNEED)
                    begun = written
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def _reading(key: str) -> Iterator[None]:
    try:
        yield
    except (FileNotFoundError, NotADirectoryError, IsADirectoryError) as error:
        raise NotFound(f"{key} does not exist") from error
    except OSError as error:
        raise _unavailable("get", key, error) from error


def _read(path: str, start: int, end: int | None) -> bytes:
    """One read of the size that the file has (objects never change), instead of a growing buffer."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        ends = os.fstat(descriptor).st_size
        size = max(0, (ends if end is None else min(ends, end)) - start)
        body = os.pread(descriptor, size, start)
        while len(body) < size:
            more = os.pread(descriptor, size - len(body), start + len(body))
            if not more:
                break  # shorter than its inode says: whoever reads it finds the damage
            body += more
        return body
    finally:
        os.close(descriptor)


def _unavailable(what: str, key: str, error: OSError) -> StoreUnavailable:
    return StoreUnavailable(f"{what} {key}: {error.strerror or error}; its outcome is not known")
