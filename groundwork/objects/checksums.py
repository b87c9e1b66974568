"""Checksums of an SST. They lie between its pages and its footer, where no reader of Parquet looks.

    pages | one sum for each block of the pages | MARK | CRC-32 of the sums and the footer | footer

The sum of a block is the CRC-32 of the file up to the end of that block. So one call checks any run of blocks.
Parquet's own checksums would not do: they leave out the footer and the headers of pages.
"""

import io
import math
from collections.abc import Callable
from typing import NamedTuple

from zlib_ng.zlib_ng import crc32

from groundwork.runtime.spool import Spool

MARK = b"\x89metasrv sums 1\n"
FOOTER_BEGINS = (b"\x15\x02\x19", b"\x15\x04\x19")  # in Thrift: version 1 or 2, and then the list of columns
BLOCK_BYTES, SUM_BYTES = 4096, 4
Bytes = bytes | memoryview


class SummedSink:
    """What a writer of Parquet writes to. The bytes go on to `sink`."""

    closed = False  # Arrow asks

    def __init__(self, sink: io.BytesIO | Spool) -> None:
        self._sink = sink
        self._crc, self._sums = 0, bytearray()
        self._last: bytearray | None = None  # what the writer sends while it closes

    def write(self, piece: Bytes) -> int:
        """Take the whole piece, and return its length."""
        if self._last is None:
            self._add_pages(memoryview(piece))
        else:
            self._last += piece
        return len(piece)

    def finish(self, close_writer: Callable[[], None]) -> int:
        """Close the writer, and put the checksums before its footer. Returns the size of the file."""
        self._last = bytearray()
        close_writer()
        last = memoryview(self._last)
        footer = last[-_footer_bytes(last) :]
        self._add_pages(last[: -len(footer)])
        sums = bytes(self._sums) + _stored(self._crc)  # the last block is shorter, or empty
        self._sink.write(sums + _marked(sums, footer) + footer)
        return self._sink.tell()

    def _add_pages(self, piece: memoryview) -> None:
        start = 0
        for end in range(BLOCK_BYTES - self._sink.tell() % BLOCK_BYTES, len(piece) + 1, BLOCK_BYTES):
            self._crc, start = crc32(piece[start:end], self._crc), end
            self._sums += _stored(self._crc)
        self._crc = crc32(piece[start:], self._crc)
        self._sink.write(piece)


class Checksums(NamedTuple):
    """The checksums of one file. A file of release 0.5 has none, and passes every check."""

    sums: bytes = b""
    pages_end: int = 0

    def blocks(self, start: int, end: int) -> tuple[int, int]:
        """What has to be read so that [start, end) can be checked."""
        if not self.sums:
            return start, end
        return start - start % BLOCK_BYTES, min(BLOCK_BYTES * math.ceil(end / BLOCK_BYTES), self.pages_end)

    def check(self, start: int, blocks: Bytes) -> None:
        """Raises OSError, as the library does for damage, where these blocks are not those that were written."""
        end = min(start + len(blocks), self.pages_end)
        if self.sums and crc32(memoryview(blocks)[: end - start], self._up_to(start)) != self._up_to(end):
            raise OSError(f"its bytes {start:,} to {end:,} fail their checksum")

    def _up_to(self, end: int) -> int:
        at = SUM_BYTES * math.ceil(end / BLOCK_BYTES)
        return int.from_bytes(self.sums[at - SUM_BYTES : at], "little") if at else 0


def tail_bytes(tail: Bytes, size: int) -> int:
    """How many bytes follow the pages of a file. `tail` is its end, and `size` its whole length."""
    behind_sums = len(MARK) + SUM_BYTES + _footer_bytes(tail)
    return SUM_BYTES * math.ceil((size - behind_sums) / (BLOCK_BYTES + SUM_BYTES)) + behind_sums


def checksums_in(tail: Bytes, size: int) -> Checksums:
    """Read the checksums from the last tail_bytes() of a file. Raises OSError if they or the footer are damaged."""
    sums_at, footer_at = -tail_bytes(tail, size), -_footer_bytes(tail)
    mark_at = footer_at - SUM_BYTES - len(MARK)
    sums, marked = bytes(tail[sums_at:mark_at]), bytes(tail[mark_at:footer_at])
    if not marked.startswith(MARK):
        return Checksums()
    if marked != _marked(sums, tail[footer_at:]):
        raise OSError("its footer fails its checksum")
    return Checksums(sums, size + sums_at)


def seems_whole(body: Bytes, size: int) -> bool:
    """Whether a file has that size and passes its checksums. A file without checksums must at least have a footer."""
    try:
        checksums = checksums_in(body, len(body))
        checksums.check(0, body)
    except OSError:
        return False
    return len(body) == size and (bool(checksums.sums) or _has_a_footer(body))


def _has_a_footer(body: Bytes) -> bool:
    """Whether the footer begins and ends as in Parquet. Damage that destroys MARK mostly hits its beginning, too."""
    at = len(body) - _footer_bytes(body)
    return at > 0 and bytes(body[at : at + 3]) in FOOTER_BEGINS and body[-4:] == b"PAR1"


def _footer_bytes(tail: Bytes) -> int:
    """The size of the footer, with the eight bytes that end each Parquet file."""
    return 8 + int.from_bytes(tail[-8:-4], "little")


def _marked(sums: bytes, footer: Bytes) -> bytes:
    return MARK + _stored(crc32(footer, crc32(sums)))


def _stored(crc: int) -> bytes:
    return crc.to_bytes(SUM_BYTES, "little")
