"""Where a body is, and how to know it.

A body of up to 512 bytes is kept with its name. One of up to 256 KiB travels in the log, and then lies in one long
space of bytes, at a place that follows from the log alone: it is the same in every site, so what a site lacks can be
copied to where it belongs. A larger one is a file of its own, put aside before it is named.
"""

import re

import msgspec
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import BadInput

INLINE_BYTES = 512
LOGGED_BYTES = 256 << 10
BODY_BYTES_MAX = 16 << 30  # its checksums go into a snapshot with those of 499 others, as one slice
PIECE_BYTES = 1 << 20
BLOCK_BYTES = 4 << 10
SEGMENT_BYTES = 64 << 20
_SUM_BYTES = 4
_FILE = re.compile("[0-9a-f]{16}-[0-9a-f]{16}")


class Body(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One object's body. `sums` holds the checksum of each MiB, so that a part can be read and trusted."""

    size: int
    sums: bytes
    at: int = 0  # in the long space
    file: str = ""  # the name of its own file
    inline: bytes = b""

    @property
    def is_inline(self) -> bool:
        return not self.file and self.size <= INLINE_BYTES

    @property
    def pieces(self) -> int:
        """How many pieces it has, each of 1 MiB but the last."""
        return len(self.sums) // _SUM_BYTES

    def piece_is_whole(self, number: int, piece: bytes) -> bool:
        """Whether these bytes are that piece."""
        last = number == self.pieces - 1
        size = self.size - number * PIECE_BYTES if last else PIECE_BYTES
        return len(piece) == size and checksum(piece) == self.sums[number * _SUM_BYTES : (number + 1) * _SUM_BYTES]


def checksum(piece: bytes) -> bytes:
    """What `sums` has of a piece."""
    return crc32(piece).to_bytes(_SUM_BYTES, "little")


def place(end: int, size: int) -> int:
    """Where the next body lies in the long space, when all before it end at `end`.

    It begins a block, so that its space can be given back, and never lies across two files.
    """
    start = -(-end // BLOCK_BYTES) * BLOCK_BYTES
    if start // SEGMENT_BYTES != (start + size - 1) // SEGMENT_BYTES:
        start = (start // SEGMENT_BYTES + 1) * SEGMENT_BYTES
    return start


def file_name(begun: int, nonce: str) -> str:
    """The name of a large body's file: the place in the log at which it was begun, and what never repeats."""
    return f"{begun:016x}-{nonce}"


def is_file_name(name: str) -> bool:
    """Whether a file can be that of a large body: people and file systems may put others beside them."""
    return _FILE.fullmatch(name) is not None


def check_file(file: str) -> str:
    """Return the name of a large body's file, or raise BadInput: another process sent it."""
    if not is_file_name(file):
        raise BadInput("file", f"{file!r} is not the name of a body's file")
    return file


def begun(file: str) -> int:
    """The place in the log that a file's name carries."""
    return int(file[:16], 16)
