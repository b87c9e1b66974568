"""Object storage in a directory: of one machine, or of a file system that all datanodes mount.

A create writes a temporary file, syncs it, links it under its name, and syncs the folder. The link is what makes it
put-if-absent (it fails where the name exists) and keeps a name from being seen before its bytes are durable. A name
that is seen by others before its own folder was synced does no harm: whoever acts on it by a create in the same
folder syncs that folder first.

A batch of creates takes the same steps, with one sync of the file system for all its files and one for all its folders.
"""

import errno
import itertools
import os
import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import structlog

from groundwork.core.errors import AlreadyExists, BadInput, NotFound, StoreRefused, StoreUnavailable, Unreadable
from groundwork.core.ports import Workers
from groundwork.objects.batches import Batches, BatchWorkers
from groundwork.objects.keys import check_key, check_prefix
from groundwork.objects.reserve import LANES, Reserve
from groundwork.runtime.disk import FULL, make_folder, sync_folder
from groundwork.runtime.file_system import is_worth_a_whole_sync, sync_whole, watched

log = structlog.get_logger()
PIECE_BYTES = 1 << 20
BEGIN_BYTES = 8 << 20
_TEMPORARY = ".tmp"
_TEMPORARY_S_MAX = 24 * 3600  # a create takes seconds; nobody is still writing a file that is this old
_BAD_MEDIUM = (errno.EIO, errno.EBADMSG)  # the second is a failed checksum of the file system
_NO_LINKS = frozenset({errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP})
Keys = list[str]
New = tuple[str, bytes | memoryview]  # a key and its body


@dataclass(slots=True)
class _File:
    """An object that is being created."""

    key: str
    pieces: Iterable[bytes | memoryview]
    folder: str
    temporary: str
    size: int  # 0 where the pieces are still to come
    existed: bool = False
    error: Exception | None = None  # in a batch: why it is left behind

    def drop(self) -> None:
        """Delete its temporary name."""
        with suppress(FileNotFoundError):
            os.unlink(self.temporary)  # noqa: PTH108  # a Path costs as much as the call


class DirectoryStore:
    """The ObjectStore port on a directory. Any number of processes may share it."""

    def __init__(
        self, root: Path, workers: Workers, only_read: bool = False, keeps_reserve: bool = False, mends: bool = False
    ) -> None:
        """With `only_read` the directory may be one that nobody may write to. Else it is made where it is not there.

        With `keeps_reserve`, create() leaves some room on the disk (reserve.py).
        With `mends`, a folder that somebody has deleted is made anew. A cluster must not do so: a seal may be gone.
        """
        self._mends = mends
        self.refusals_for_room = 0  # of objects of lanes: whoever shares the directory would have met the same
        self.root = str(root)
        self._reserve, self._keeps_reserve = Reserve(self.root), keeps_reserve
        self._workers = workers
        self._temporary = f"{self.root}/{_TEMPORARY}"
        self._name = f"{self._temporary}/{secrets.token_hex(8)}-"
        self._count = itertools.count()  # next() on it is one step, also for many threads
        self._durable: set[str] = set()  # folders whose own names are known to be durable
        self._lost: set[str] = set()  # folders that failed a sync: the kernel may have dropped what it could not write
        self._together = BatchWorkers(workers)
        self._gets, self._lists = self._together.batches(self._get), self._together.batches(self._list)
        self._creates = Batches(lambda new: workers.run(lambda: self._create_one(new)), self._create_many)
        if only_read:
            return
        try:
            make_folder(Path(self._temporary))
            self._sweep()
        except OSError as error:
            raise BadInput("object_store.directory", f"cannot use {root}: {error.strerror}") from error

    async def create(self, key: str, body: bytes | memoryview) -> None:
        check_key(key)
        await self._creates.call((key, body), key, len(body))

    async def create_of(self, key: str, pieces: Iterable[memoryview]) -> None:
        """create() of a body that comes in pieces, on a worker. What they raise leaves nothing behind."""
        check_key(key)
        await self._workers.run(lambda: self._create(key, pieces))

    def pieces(self, key: str) -> Iterator[memoryview]:
        """get() for create_of() of another directory: each piece takes the place of the one before it."""
        check_key(key)
        piece = memoryview(bytearray(PIECE_BYTES))
        try:
            descriptor = os.open(f"{self.root}/{key}", os.O_RDONLY)
            try:
                while size := os.readv(descriptor, [piece]):
                    yield piece[:size]
            finally:
                os.close(descriptor)
        except OSError as error:
            raise _unread(key, error) from error

    async def get(self, key: str) -> bytes:
        check_key(key)
        return await self._gets.call(key, key)

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        check_key(key)
        return await self._workers.run(lambda: self._get(key, start, end))

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        for key in keys:
            check_key(key)
        return await self._workers.run(lambda: [self._find(key) for key in keys])

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        check_prefix(prefix)
        return await self._lists.call((prefix, start_after), prefix)

    async def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            check_key(key)
        await self._workers.run(lambda: self._delete(keys))

    @property
    def is_full(self) -> bool:
        """Whether only the reserve was left when room_bytes() or a create last looked."""
        return self._reserve.room_bytes <= 0

    async def room_bytes(self) -> int:
        """How much room its disk has beyond the reserve. Raises StoreUnavailable."""
        try:
            return max(0, await self._workers.run(self._reserve.look))
        except OSError as error:
            raise StoreUnavailable(f"cannot look at the disk of {self.root}: {error.strerror}") from error

    async def _create_many(self, batch: Sequence[New]) -> Sequence[Exception | None]:
        if not await self._workers.run(lambda: is_worth_a_whole_sync(self.root, len(batch))):
            return await self._together.each(self._create_one, batch)
        files = [self._file(key, (body,), len(body)) for key, body in batch]
        try:
            with watched(self.root) as descriptor:
                await self._create_together(files, lambda: sync_whole(self.root, descriptor))
        except OSError as error:
            await self._together.each(_File.drop, files)
            return [_unavailable("create", file.key, error) for file in files]
        return [self._outcome(file) for file in files]

    def _outcome(self, file: _File) -> Exception | None:
        error = file.error or (_failed_before(file.folder) if file.folder in self._lost else None)
        if error is not None:
            return _unavailable("create", file.key, error) if isinstance(error, OSError) else error
        return AlreadyExists(f"{file.key} exists") if file.existed else None

    async def _create_together(self, files: Sequence[_File], sync: Callable[[], None]) -> None:
        """Raises OSError where a sync fails. What fails for one file only is noted in that file."""

        async def step(work: Callable[[_File], None]) -> None:
            well = [file for file in files if file.error is None]
            for file, error in zip(well, await self._together.each(work, well), strict=True):
                file.error = error

        await step(self._put_aside)
        await self._workers.run(sync)
        await step(self._give_name)
        try:
            await self._workers.run(sync)
        except OSError:
            self._lost.update(file.folder for file in files)  # as in _sync_folder()
            log.exception("folder_sync_failed", folder=self.root)
            raise

    def _sweep(self) -> None:
        """Drop what dead processes left. Age is by the file system's own clock: that of a probe against theirs."""
        probe = Path(f"{self._name}probe")
        try:
            probe.touch()
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                return  # who comes to make room must get in; the next one sweeps
            raise
        now_s = probe.stat().st_mtime
        for path in Path(self._temporary).iterdir():
            try:
                if path == probe or now_s - path.stat().st_mtime > _TEMPORARY_S_MAX:
                    path.unlink()
            except FileNotFoundError:
                continue  # its process was alive and is done with it
            except OSError as error:
                log.warning("leftover_not_deleted", path=str(path), reason=error.strerror)

    # ---------------------------------------------------------------- blocking, on a worker

    def _create(self, key: str, pieces: Iterable[bytes | memoryview], size: int = 0) -> None:
        file = self._file(key, pieces, size)
        try:
            self._put_aside(file, sync=True)
            self._give_name(file)
            # Also where it exists: it may be one's own from an attempt that failed to sync the folder.
            self._sync_folder(file.folder)
        except OSError as error:
            raise _unavailable("create", key, error) from error
        if file.existed:
            raise AlreadyExists(f"{key} exists")

    def _create_one(self, new: New) -> None:
        self._create(new[0], (new[1],), len(new[1]))

    def _file(self, key: str, pieces: Iterable[bytes | memoryview], size: int) -> _File:
        return _File(key, pieces, f"{self.root}/{key}".rpartition("/")[0], f"{self._name}{next(self._count)}", size)

    def _put_aside(self, file: _File, sync: bool = False) -> None:
        try:
            if self._keeps_reserve:
                self._reserve.check(file.key, file.size)
            self._make_folder(file.folder)
            _write(file.temporary, file.pieces, sync)
        except BaseException as error:
            if isinstance(error, OSError) and error.errno in FULL and file.key.startswith(LANES):
                self.refusals_for_room += 1
            file.drop()
            raise

    def _give_name(self, file: _File) -> None:
        try:
            os.link(file.temporary, f"{self.root}/{file.key}")
        except FileExistsError:
            file.existed = True
        except FileNotFoundError:
            if self._mends:  # for the next attempt. Where the disk is not mounted, the file could not be written
                self._durable.clear()
            raise
        finally:
            file.drop()

    def _make_folder(self, folder: str) -> None:
        """Create a folder and those above it; each name is durable before anything is put under it."""
        if folder in self._durable:
            return
        if len(folder) > len(self.root):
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
            raise _failed_before(folder)
        try:
            sync_folder(folder)
        except OSError as error:
            if error.filename is not None:  # it could not be opened, as for lack of descriptors: nothing was synced
                raise
            # A second sync may report success although the first one's writes are gone.
            self._lost.add(folder)
            log.exception("folder_sync_failed", folder=folder)
            raise

    def _get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        try:
            return _read(f"{self.root}/{key}", start, end)
        except OSError as error:
            raise _unread(key, error) from error

    def _find(self, key: str) -> bytes | None:
        try:
            return self._get(key)
        except NotFound:
            return None

    def _list(self, asked: tuple[str, str]) -> Keys:
        prefix, start_after = asked
        found: Keys = []
        try:
            self._walk(prefix, start_after, found)
        except OSError as error:
            raise _unavailable("list", prefix, error) from error
        return sorted(found)

    def _walk(self, prefix: str, start_after: str, found: Keys) -> None:
        folder = f"{self.root}/{prefix}".removesuffix("/")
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
        folders, failed = set[str](), list[tuple[str, OSError]]()
        for key in keys:
            path = f"{self.root}/{key}"
            try:
                Path(path).unlink()
            except (FileNotFoundError, NotADirectoryError):
                continue
            except OSError as error:
                failed.append((key, error))  # as in a bucket, the others go all the same
                continue
            folders.add(path.rpartition("/")[0])
        for folder in folders:
            try:
                self._sync_folder(folder)
            except OSError as error:
                failed.append((folder, error))
        if failed:
            raise _unavailable("delete", *failed[0]) from failed[0][1]


def _write(path: str, pieces: Iterable[bytes | memoryview], sync: bool) -> None:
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
        if sync:
            os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _unread(key: str, error: OSError) -> Exception:
    if isinstance(error, FileNotFoundError | NotADirectoryError | IsADirectoryError):
        return NotFound(f"{key} does not exist")
    if error.errno in _BAD_MEDIUM:
        return Unreadable(f"get {key}: {error.strerror}")
    return _unavailable("get", key, error)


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


def _failed_before(folder: str) -> OSError:
    return OSError(errno.EIO, f"an earlier sync of {folder} failed: restart, after the disk is repaired")


def _unavailable(what: str, key: str, error: OSError) -> StoreUnavailable:
    if error.filename2 is not None and error.errno in _NO_LINKS:  # only a link has two names
        return StoreRefused(
            f"{what} {key}: its file system makes no hard link ({error.strerror}). exFAT, FAT and mounted buckets have"
            " none: use another, such as ext4 or NTFS"
        )
    return StoreUnavailable(f"{what} {key}: {error.strerror or error}; its outcome is not known")
