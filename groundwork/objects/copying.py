"""Copying what one object store has into another."""

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Protocol

from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import Damaged
from groundwork.core.ports import ObjectStore, Workers
from groundwork.objects.directory import DirectoryStore
from groundwork.runtime.spool import Spool

PART_BYTES = 8 << 20


class Source(Protocol):
    """What it takes of an object store to fetch from it."""

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        """As ObjectStore.get_part."""
        ...


async def fetch(source: Source, key: str, workers: Workers) -> bytes | memoryview:
    """get() of what may be large. Of a body that is longer than a part no more than that is in memory.

    Raises what get_part() does, and StoreUnavailable where there is no room for it here.
    """
    part = await source.get_part(key, 0, PART_BYTES)
    if len(part) < PART_BYTES:
        return part
    spool, size = await workers.run(Spool), 0
    while part:
        size += await workers.run(partial(spool.write, part))
        part = b""  # not while the next one comes
        if size % PART_BYTES == 0:
            part = await source.get_part(key, size, size + PART_BYTES)
    return await workers.run(spool.body)


async def copy_object(
    source: ObjectStore, source_key: str, target: ObjectStore, key: str, crc: int, workers: Workers
) -> None:
    """Put-if-absent of a body with this CRC-32. Raises what get() and create() do, and Damaged where it is another one.

    Between directories it goes piece by piece: to fill new memory with all of a large body takes longer than the rest.
    """
    if isinstance(source, DirectoryStore) and isinstance(target, DirectoryStore):
        await target.create_of(key, _checked(source.pieces(source_key), source_key, crc))
        return
    body = await fetch(source, source_key, workers)
    await workers.run(lambda: list(_checked([memoryview(body)], source_key, crc)))
    await target.create(key, body)


def _checked(pieces: Iterable[memoryview], key: str, crc: int) -> Iterator[memoryview]:
    found = 0
    for piece in pieces:
        found = crc32(piece, found)
        yield piece
    if found != crc:
        raise Damaged(f"{key} was altered: it has another CRC-32")
