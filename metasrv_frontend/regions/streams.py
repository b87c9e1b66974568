"""What regions send for one query: in memory while it has room there, and then in files, up to a bound."""

import asyncio
import contextlib
import secrets
import shutil
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path

from groundwork.core.arrow import END_OF_STREAM
from groundwork.runtime.outcomes import outcome_seen
from groundwork.runtime.workers import ThreadWorkers
from metasrv_frontend.core.budget import Overloaded, Share, TooMuchData
from metasrv_frontend.temporary import make_within


class Disk:
    """What one query has there, in a folder of its own.

    Only `worker` touches the disk, which may hang. It has one thread, so a deletion never overtakes a write.
    """

    def __init__(self, parent: Path, bytes_max: int, worker: ThreadWorkers) -> None:
        self.held = 0
        self._parent = parent
        self._folder = parent / secrets.token_hex(8)
        self._bytes_max = bytes_max
        self._worker = worker
        self._files = 0

    def new_file(self) -> Path:
        """The name of a file for another region."""
        self._files += 1
        return self._folder / str(self._files)

    async def append(self, path: Path, pieces: Sequence[bytes]) -> None:
        """Write them behind what the file has. Raises TooMuchData."""
        size = sum(map(len, pieces))
        if self.held + size > self._bytes_max:
            raise TooMuchData(
                f"the query reads more than fits into memory (query_bytes_max), and into {self._bytes_max} bytes on "
                "the disk (query_disk_bytes_max): narrow its time range, its columns or its tags"
            )
        self.held += size
        try:
            await self._worker.run(partial(_append, path, pieces))
        except OSError as error:
            raise self._refused(error) from error

    def _refused(self, error: OSError) -> TooMuchData:
        return TooMuchData(
            f"the query reads more than fits into memory (query_bytes_max), and the disk does not take it: "
            f"{error.strerror}. Narrow the query, or make room in {self._parent}"
        )

    def delete(self, path: Path, size: int) -> None:
        """Let go of one that nobody needs."""
        self._worker.start(path.unlink).add_done_callback(outcome_seen)
        self.held -= size

    async def close(self) -> None:
        """Delete it. A query that was cancelled does not wait for that: nothing would end its wait."""
        if self._files:
            deleted = self._worker.start(partial(shutil.rmtree, self._folder, ignore_errors=True))
            query = asyncio.current_task()
            if query is not None and not query.cancelling():
                await asyncio.wait([deleted])


def _append(path: Path, pieces: Sequence[bytes]) -> None:
    make_within(path.parent)
    with path.open("ab") as file:
        file.writelines(pieces)


@contextlib.asynccontextmanager
async def disk_of_query(parent: Path | None, bytes_max: int, worker: ThreadWorkers) -> AsyncIterator[Disk | None]:
    """For the time of one query. None where it may use no disk."""
    if parent is None or not bytes_max:
        yield None
        return
    disk = Disk(parent, bytes_max, worker)
    try:
        yield disk
    finally:
        await disk.close()


class Stream:
    """Of one region: an Arrow stream in pieces."""

    def __init__(self, memory: Share, disk: Disk | None) -> None:
        self.pieces = memory.new_list()
        self.file: Path | None = None  # that has them instead
        self.size = 0
        self.is_whole = False
        self._memory = memory
        self._disk = disk

    async def add(self, piece: bytes) -> None:
        """Keep the next one. Raises TooMuchData, Overloaded."""
        if self.file is None:
            self.pieces.append(piece)
            try:
                self._memory.take(len(piece))
            except (TooMuchData, Overloaded):
                if self._disk is None:
                    raise
                file = self._disk.new_file()
                await self._disk.append(file, self.pieces)
                self._memory.give_back(self.size)
                self.pieces.clear()
                self.file = file
        elif self._disk is not None:
            await self._disk.append(self.file, [piece])
        self.size += len(piece)
        self.is_whole = piece == END_OF_STREAM

    def give_up(self) -> None:
        """It broke: what came of it is thrown away."""
        if self.file is None:
            self._memory.give_back(self.size)
        elif self._disk is not None:
            self._disk.delete(self.file, self.size)
        self.pieces.clear()
