"""The bodies that one site has on its disk.

    00000000, 00000001, ...     the long space of bytes, in files of 64 MiB; what has gone, or never came, is a hole
    large/{begun}-{nonce}       each large body; under its name only when it is whole and durable
    large/{the same}.damaged    empty: a read of that one failed, and it has not been copied anew

What is written into the long space is also in the log until it is synced here: the log is cut only after that. One
thread does all that waits for the disk, in order, so whoever waits for a sync has waited for those before it, too.
"""

import errno
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor, Future
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

import structlog

from groundwork.core.errors import Refused
from groundwork.objects.sites import NO_ROOM
from groundwork.runtime.clock import boottime_ms
from groundwork.runtime.disk import FULL, Disk, exists, make_folder
from sitestore.core.body import BLOCK_BYTES, PIECE_BYTES, SEGMENT_BYTES, Body, is_file_name
from sitestore.disk_watch import READ_HANGS_MS, DiskWatch
from sitestore.large_file import DAMAGED, PART, LargeFile

log = structlog.get_logger()
T = TypeVar("T")
SYNC_BYTES = 256 << 10  # a sync of the log waits for all that the disk has to write, so that is kept little
WARN_MS = 60_000  # between two lines about the same failure
_SECTOR_BYTES = 512
_CLOSE = 4  # bodies lie close together if the space from the first to the last is at most so many times theirs
_OF_THE_PROCESS = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EACCES)  # these say nothing about the disk
_SEGMENT = re.compile("[0-9a-f]{8}")
_NO_HOLES = (
    "this file system makes no holes in files. One small object keeps up to 64 MiB in use, so the disk may fill up: "
    "move `data_dir` to ext4, XFS or Btrfs"
)


class Bodies:
    """write() and sync() are called on the loop, and do not wait; reads are for a worker."""

    def __init__(self, folder: Path, disk: Disk, writer: Executor, reserve_bytes: int = 0) -> None:
        self._folder, self._large = folder, folder / "large"
        self._disk, self._reserve_bytes = disk, reserve_bytes
        self._coming_bytes = 0  # of the large bodies that are on their way to the disk
        make_folder(self._large, disk.sync_folder)
        with suppress(OSError):  # one that stays does no harm
            _each(Path.unlink, self._large.glob(f"*{PART}"))
        disk.sync_folder(self._large)  # who gave one of them its name may have been killed before that was durable
        self._unsynced: dict[int, int] = {}  # segment -> descriptor: only one that was open hears of a failed write
        self._unsynced_bytes = 0  # in whole blocks, as the disk writes them
        self._has_new_names = True  # who made a segment may have been killed before its name was durable
        self._syncing: Future[None] | None = None  # the last one that nobody asked for
        self._no_room: dict[int, bytes] = {}  # by place: what the disk was too full for
        self._writer, self.sync_bytes = writer, SYNC_BYTES
        self.watch, self.reads = DiskWatch(), DiskWatch(hangs_ms=READ_HANGS_MS)
        self._failed: OSError | None = None
        self.reads_refused = 0  # for lack of descriptors, memory or rights
        self._gaps_asked = 0  # how often give_back_gaps() was called
        self._warn_at_ms: dict[tuple[str, int | None], float] = {}  # by event and errno

    def close(self) -> None:
        """Wait for what was begun."""
        self.sync()
        self._writer.shutdown()

    def _segment(self, number: int) -> Path:
        return self._folder / f"{number:08x}"

    # ---------------------------------------------------------------- the long space

    def write(self, body: Body, content: bytes) -> bool:
        """Put a body in its place; durable after the next sync().

        False where the disk is full: then it is kept in memory, and has to be written again.
        """
        return self._write(body.at, content)

    def write_again(self) -> bool:
        """Write what the disk was too full for; whether all of it has found room."""
        return all(self._write(at, self._no_room[at]) for at in list(self._no_room))

    def _write(self, at: int, content: bytes) -> bool:
        number = at // SEGMENT_BYTES
        try:
            if number not in self._unsynced:
                path = self._segment(number)
                is_new = not exists(path)
                self._has_new_names |= is_new
                self._unsynced[number] = self._disk.open(path, create=is_new)
            self._disk.write(self._unsynced[number], content, at % SEGMENT_BYTES)
        except OSError as error:
            if error.errno not in FULL:
                raise
            self._no_room[at] = content
            return False
        self._no_room.pop(at, None)
        self._unsynced_bytes += _in_blocks(len(content))
        if self._unsynced_bytes > self.sync_bytes and (self._syncing is None or self._syncing.done()):
            self._syncing = self.sync()
        return True

    @property
    def waits_for_room(self) -> bool:
        """Whether any body is in memory, and in the log, only."""
        return bool(self._no_room)

    def is_in_memory(self, body: Body) -> bool:
        """Whether it is one of those."""
        return not body.file and body.at in self._no_room

    def sync(self, found: Iterable[Body] = ()) -> "Future[None]":
        """Done when all that was written before is durable. Its result() raises OSError when any sync ever failed.

        `found` are living bodies that were on this disk already: who wrote them may have been killed before its sync.
        """
        for number in {body.at // SEGMENT_BYTES for body in found if not body.file} - self._unsynced.keys():
            self._unsynced[number] = self._disk.open(self._segment(number))
        size = self._unsynced_bytes
        written, self._unsynced, self._unsynced_bytes = list(self._unsynced.values()), {}, 0
        names = self._has_new_names and bool(written)
        self._has_new_names &= not names

        @self.watch.waiting(size)
        def wait() -> None:
            try:
                for descriptor in written:
                    self._disk.sync(descriptor)
                    self._disk.close(descriptor)
                if names:
                    self._disk.sync_folder(self._folder)
            except OSError as error:
                log.exception("bodies_not_synced", means="this process ends before it cuts its log")
                self._failed = error  # for good: a later sync may report success although these writes are gone
            if self._failed is not None:
                raise self._failed

        return self._writer.submit(wait)

    def give_back(self, gone: Sequence[Body]) -> None:
        """Free the space of bodies that no name has any more."""
        for body in gone:
            if not body.file and not body.is_inline:
                self._no_room.pop(body.at, None)

        def free(body: Body) -> None:
            if body.file:
                self._unlink(body.file)
            elif not body.is_inline:
                self._punch(body.at // SEGMENT_BYTES, [(body.at % SEGMENT_BYTES, body.size)])

        self._later(lambda: _each(free, gone))

    def give_back_segments(self, is_used: Callable[[int], bool]) -> None:
        """Delete the files of the long space in which nothing lives. `is_used` is asked now."""
        unused = [number for number in self._segments() if not is_used(number)]
        self._later(lambda: _each(Path.unlink, map(self._segment, unused)))

    def give_back_gaps(self, living: Mapping[int, Sequence[tuple[int, int]]], end: int) -> None:
        """Free all below `end` but what lives, by segment, as sorted (offset, size): deletes were missed.

        That takes seconds where very many live, and the loop may wait for a sync. So syncs come between two segments.
        """
        places = {number * SEGMENT_BYTES + offset for number, spans in living.items() for offset, _ in spans}
        self._no_room = {at: content for at, content in self._no_room.items() if at in places}

        def gaps(number: int) -> Iterator[tuple[int, int]]:
            at, stop = 0, min(SEGMENT_BYTES, end - number * SEGMENT_BYTES)
            for offset, size in [*living.get(number, ()), (stop, 0)]:
                if offset > at:
                    yield at, offset - at
                at = _in_blocks(offset + size)

        def free(numbers: list[int], failed: OSError | None = None) -> None:
            if numbers and self._gaps_asked == asked:  # else a later call frees all this, too
                try:
                    self._punch(number := numbers.pop(), list(gaps(number)))
                except OSError as error:
                    failed = failed or error
                with suppress(RuntimeError):  # it was closed: the next start does the rest
                    self._later(lambda: free(numbers, failed))
            elif failed is not None:
                raise failed

        asked = self._gaps_asked = self._gaps_asked + 1
        self._later(lambda: free(self._segments()))

    def _later(
        self,
        work: Callable[[], object],
        event: str = "space_not_given_back",
        means: str = "tried again at the next start",
    ) -> None:
        def run() -> None:
            try:
                work()
            except OSError as error:
                self._warn(event, error, _NO_HOLES if error.errno == errno.EOPNOTSUPP else means)

        self._writer.submit(run)

    def _warn(self, event: str, error: OSError, means: str) -> None:
        if boottime_ms() >= self._warn_at_ms.get((event, error.errno), 0.0):
            self._warn_at_ms[event, error.errno] = boottime_ms() + WARN_MS
            log.warning(event, reason=str(error), means=means)

    def _segments(self) -> list[int]:
        return [int(path.name, 16) for path in self._folder.iterdir() if _SEGMENT.fullmatch(path.name)]

    def _punch(self, number: int, spans: Sequence[tuple[int, int]]) -> None:
        path = self._segment(number)
        if not spans or not exists(path):
            return
        descriptor = self._disk.open(path)
        try:
            for start, size in spans:
                self._disk.punch(descriptor, start, _in_blocks(size))
        finally:
            self._disk.close(descriptor)

    # ---------------------------------------------------------------- reads

    def read(self, body: Body, number: int = 0) -> bytes | None:
        """One piece, or None where this site lacks it or has it damaged."""
        if body.is_inline:
            return body.inline
        in_memory = None if body.file else self._no_room.get(body.at)
        return self._found(body, number) if in_memory is None else in_memory

    def read_each(self, bodies: Sequence[Body]) -> list[bytes | None]:
        """What read() finds of each. Those that lie close together, as the objects of a lane do, take one read."""
        logged = [body for body in bodies if not body.file and not body.is_inline]
        start, span = min((body.at for body in logged), default=0), b""
        size = max((body.at + body.size for body in logged), default=0) - start
        if 0 < size <= _CLOSE * sum(body.size for body in logged):
            with suppress(OSError), self.reads.waiting():  # read() meets it again, and says so
                span = _part(self._segment(start // SEGMENT_BYTES), start % SEGMENT_BYTES, size)
        found = [b"" if body.file else span[body.at - start : body.at - start + body.size] for body in bodies]
        return [
            piece if piece and not body.is_inline and body.piece_is_whole(0, piece) else self.read(body)
            for body, piece in zip(bodies, found, strict=True)
        ]

    def lacks(self, body: Body, number: int) -> bool:
        """Whether a piece is certainly not on this disk. One that cannot be read may be there."""
        if body.is_inline or self.is_in_memory(body):
            return False
        try:
            return self._read(body, number) is None
        except OSError:
            return False

    def has(self, body: Body) -> bool:
        """Whether it is on this disk. A large one is if it has its name and size; reads look at its checksums."""
        if body.file:
            try:
                return (self._large / body.file).stat().st_size == body.size
            except OSError:
                return False
        # One that found no room may be there from an earlier start. It holds up the log until it is written again.
        return body.is_inline or (body.at not in self._no_room and self._found(body, 0) is not None)

    def is_spoiled(self, body: Body) -> bool:
        """Whether the disk has damaged it. What is missing, or has a hole, may never have been written to its end."""
        try:
            if body.file:
                return (self._large / body.file).stat().st_size != body.size
            with self.reads.waiting():
                found = _part(self._segment(body.at // SEGMENT_BYTES), body.at % SEGMENT_BYTES, body.size)
        except OSError as error:
            return error.errno == errno.EIO
        is_written = all(any(found[at : at + _SECTOR_BYTES]) for at in range(0, body.size, _SECTOR_BYTES))
        return is_written and not body.piece_is_whole(0, found)

    def note_damage(self, body: Body) -> None:
        """So that a restart does not count a large one by its size. The checksum of any other is looked at then."""

        def note() -> None:
            self._disk.close(self._disk.open(self._large / f"{body.file}{DAMAGED}", create=True))
            self._disk.sync_folder(self._large)

        if body.file:
            self._later(note, "damage_not_noted", "a restart forgets it")

    def is_damaged(self, body: Body) -> bool:
        """Whether that was noted."""
        return bool(body.file) and os.path.exists(self._large / f"{body.file}{DAMAGED}")  # noqa: PTH110 - never raises

    def has_part_of(self, body: Body) -> bool:
        """Whether any piece of it may be on this disk."""
        if not body.file:
            return not self.lacks(body, 0)
        try:
            return (self._large / body.file).stat().st_size > 0
        except OSError as error:
            return not isinstance(error, FileNotFoundError)

    def _found(self, body: Body, number: int) -> bytes | None:
        try:
            return self._read(body, number)
        except OSError as error:
            self.reads_refused += error.errno in _OF_THE_PROCESS
            self._warn("body_unreadable", error, "another site is asked for it")
            return None

    def _read(self, body: Body, number: int) -> bytes | None:
        """One piece; None where it was never written, or is damaged. Raises OSError where the disk does not say."""
        path = self._large / body.file if body.file else self._segment(body.at // SEGMENT_BYTES)
        offset = number * PIECE_BYTES + (0 if body.file else body.at % SEGMENT_BYTES)
        try:
            with self.reads.waiting():
                piece = _part(path, offset, min(PIECE_BYTES, body.size - number * PIECE_BYTES))
        except FileNotFoundError:
            return None
        return piece if body.piece_is_whole(number, piece) else None

    # ---------------------------------------------------------------- large bodies

    def free_bytes(self) -> int:
        """The room on their disk."""
        return self._disk.free_bytes(self._folder)

    def may_write_files(self) -> bool:
        """Whether their folder takes new ones. A folder that is gone is made anew."""
        return os.access(self._large, os.W_OK | os.X_OK) or not os.access(self._large, os.F_OK)

    def has_room(self, size: int = 0) -> bool:
        """Whether another one may come. The reserve is for the log: without that, nothing could be deleted here.

        The last one may take half of it, so that a site which takes no more is one that is seen to be full.
        """
        left = self.free_bytes() - self._coming_bytes
        return left >= self._reserve_bytes and left - size >= self._reserve_bytes // 2

    @contextmanager
    def room_for(self, size: int) -> Iterator[None]:
        """While one is written, others count it as if it were there. Raises Refused where none may come."""
        if not self.has_room(size):
            raise Refused(NO_ROOM, "this site has no room for it beyond its reserve_bytes")
        self._coming_bytes += size
        try:
            yield
        finally:
            self._coming_bytes -= size

    def files(self) -> list[str]:
        """Those of large bodies that are here."""
        return [path.name for path in self._large.iterdir() if is_file_name(path.name)]

    def drop_file(self, file: str) -> None:
        """Delete a large body."""
        self._later(lambda: self._unlink(file))

    def _unlink(self, file: str) -> None:
        (self._large / file).unlink(missing_ok=True)
        (self._large / f"{file}{DAMAGED}").unlink(missing_ok=True)

    @contextmanager
    def taken_in(self, file: str) -> Iterator[LargeFile]:
        """A large body on its way to the disk. Nothing is left of one that is not finished."""
        large = LargeFile(self._large / file, self._disk, self.watch)
        try:
            yield large
        finally:
            self._later(large.close)


def _each(work: Callable[[T], object], items: Iterable[T]) -> None:
    """Raises the first OSError, when all were tried."""
    failed = list[OSError]()
    for item in items:
        try:
            work(item)
        except OSError as error:
            failed.append(error)
    if failed:
        raise failed[0]


def _in_blocks(size: int) -> int:
    return -(-size // BLOCK_BYTES) * BLOCK_BYTES


def _part(path: Path, offset: int, size: int) -> bytes:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.pread(descriptor, size, offset)
    finally:
        os.close(descriptor)
