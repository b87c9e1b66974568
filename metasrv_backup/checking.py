"""Reading the copies of a backup again, and the copied log: the name of each says what is in it."""

import hashlib
from collections.abc import Callable, Container, Iterable
from functools import partial
from typing import NamedTuple

from groundwork.core.errors import Damaged, Lost, NewerFormat, NotFound, Refused, StoreUnavailable
from groundwork.core.manifest import sst_folder
from groundwork.core.ports import Workers
from groundwork.core.words import counted
from groundwork.lanes.format import decode_segment
from groundwork.objects.copying import Source, fetch
from metasrv_backup.core.behind import LOG, piece_of
from metasrv_backup.core.documents import MOVES, Contents, File, Moves, decode
from metasrv_backup.core.returning import returns, title
from metasrv_backup.patience import Hangs, PatientStore
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import BODIES_MAX, Traffic, together

PIECE_BYTES = 2 << 20
LOG_READERS = 8  # each holds one piece of the log
NAMED_MAX = 10


async def read_copy(store: Source, file: File, workers: Workers) -> bytes | memoryview:
    """What the cluster had under this name. Raises Damaged where the copy is gone, or is not that any more."""
    try:
        body = await fetch(store, file.key, workers)
    except NotFound as error:
        raise Damaged(f"{file.key} is gone") from error
    if await workers.run(lambda: hashlib.sha256(body).hexdigest()) != file.copy.digest:
        raise _altered(file)
    return body


async def check_copy(store: PatientStore, file: File, size: int, traffic: Traffic, workers: Workers) -> None:
    """Look at all that read_copy() reads, of which little is in memory. Raises as that does."""
    found = hashlib.sha256()
    for start in range(0, size, PIECE_BYTES):
        end = start + PIECE_BYTES if start + PIECE_BYTES < size else size + 1  # it may have become longer
        async with traffic.room_for(min(end, size) - start):
            try:
                piece = await store.get_part(file.key, start, end)
            except NotFound as error:
                raise Damaged(f"{file.key} is gone") from error
            await workers.run(partial(found.update, piece))
        if len(piece) < end - start:
            break
    if found.hexdigest() != file.copy.digest:
        raise _altered(file)


async def fault_of(shelf: Shelf, file: File, size: int, traffic: Traffic, workers: Workers, mark: bool) -> str:
    """What is wrong with a copy; "" where nothing is. With `mark`, the next backup is told to mend it.

    So it is for one that a working store does not give, as on a bad sector. Only the first is waited for: minutes.
    """
    try:
        await check_copy(shelf.store.once() if shelf.has_unreadable else shelf.store, file, size, traffic, workers)
    except Damaged as error:
        if mark:
            await shelf.store.put(file.mark, b"")
        return str(error)
    except (Refused, StoreUnavailable) as error:
        if not mark or not await _is_marked(shelf, file):
            raise
        shelf.has_unreadable = True
        return f"a copy cannot be read, so the next backup makes it anew: {error}"
    return ""


async def is_unreadable(shelf: Shelf, file: File, size: int, other: str, traffic: Traffic, workers: Workers) -> bool:
    """Whether the store fails for this copy, and gives the object `other`. Raises Damaged, Hangs."""
    store, works = shelf.store.once(), False
    try:
        await store.get_many([other])
        works = True
        await check_copy(store, file, size, traffic, workers)
    except Hangs:
        raise
    except (Refused, StoreUnavailable):
        return works
    return False


async def _is_marked(shelf: Shelf, file: File) -> bool:
    """It is not where the whole store is away, which says nothing of this copy."""
    try:
        await shelf.store.once().put(file.mark, b"")
    except (Refused, StoreUnavailable):
        return False
    return True


def _altered(file: File) -> Damaged:
    return Damaged(f"{file.key} was altered: it is not what its name says")


async def bring_back(file: File, store: PatientStore, target: PatientStore, key: str, workers: Workers) -> None:
    """Put it into the store of a cluster, under that name. Raises as read_copy does.

    The CRC-32 is compared where it is known: the SHA-256 takes longer than all else that a restore does.
    """
    if file.copy.crc is None:
        await target.put(key, await read_copy(store, file, workers))
        return
    try:
        await target.copy(key, store, file.key, file.copy.crc, workers)
    except NotFound as error:
        raise Damaged(f"{file.key} is gone") from error


async def damage(
    shelf: Shelf, contents: Contents, traffic: Traffic, workers: Workers, told: Callable[[int], None],
    known: Container[str] = (), mark: bool = False,
) -> dict[str, list[str]]:  # fmt: skip
    """What is wrong with the copies of each table; a table is absent where nothing is. `told` gets the bytes so far.

    Those with a `known` key are not read.
    """
    read = 0

    async def look(file: File, size: int) -> str:
        nonlocal read
        fault = await fault_of(shelf, file, size, traffic, workers, mark)
        read += size
        told(read)
        return fault

    found: dict[str, list[str]] = {}
    for one in returns(contents):
        files = zip(one.files, one.ssts, strict=True)
        said = await together(look(file, sst.bytes) for file, sst in files if file.key not in known)
        wrong = [text for text in said if text]
        if wrong:
            found[title(one.table)] = wrong
    return found


class CheckedLog(NamedTuple):
    """The pieces of the copied log and the notes of moves: how many were read, and the keys of the damaged ones."""

    objects: int
    damaged: list[str]

    def complaint(self) -> str:
        """For people; "" where nothing is damaged."""
        if not self.damaged:
            return ""
        return (
            f"the copied log is damaged in {len(self.damaged):,} of {counted(self.objects, 'object')}"
            f" ({', '.join(self.damaged[:NAMED_MAX])}). A restore that needs one of them lacks rows, or fails. A backup"
            " that is named by its number needs none. Check the disk, take a new backup, and then delete these objects"
        )


async def check_log(shelf: Shelf, traffic: Traffic, workers: Workers, told: Callable[[int], None]) -> CheckedLog:
    """Read all of the copied log. What is pruned meanwhile does not count. `told` gets the objects so far."""
    waiting, read, damaged = iter([*await shelf.keys(MOVES), *await shelf.keys(LOG)]), 0, list[str]()

    async def work() -> None:
        nonlocal read
        for key in waiting:
            (body,) = await shelf.store.get_many([key])
            if body is None:
                continue
            async with traffic.room_for(len(body)):  # only now its size is known
                if not await workers.run(partial(_is_whole, key, body)):
                    damaged.append(key)
            read += 1
            told(read)

    await together(work() for _ in range(LOG_READERS))
    return CheckedLog(read, sorted(damaged))


def _is_whole(key: str, body: bytes) -> bool:
    """Raises NewerFormat."""
    if key.startswith(LOG):
        piece = piece_of(key)
        return len(decode_segment(body, piece.lane, piece.start)) == piece.end - piece.start
    try:
        decode(body, Moves, key)
    except NewerFormat:
        raise
    except Damaged:
        return False
    return True


async def copied_before(target: PatientStore, region_ids: Iterable[int]) -> set[str]:
    """The files that an earlier attempt has brought back. Stores that began again since may have only their names."""
    keys = [key for found in await together(target.list(sst_folder(one)) for one in region_ids) for key in found]
    lost: list[str] = []

    async def look(key: str) -> None:
        try:
            await target.get_part(key, 0, 1)
        except (Lost, NotFound):
            lost.append(key)

    for start in range(0, len(keys), BODIES_MAX):
        await together(map(look, keys[start : start + BODIES_MAX]))
    if lost:
        await target.delete(lost)
    return set(keys).difference(lost)
