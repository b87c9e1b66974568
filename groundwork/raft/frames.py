"""Frames of the journal: a checksum over each, and the place where it belongs.

frame = mark, length u32, crc u32 of what follows, the frame's own offset u64, body
"""

import struct

from zlib_ng.zlib_ng import crc32

from groundwork.core.check import require

MARK = b"\xf5fr\xa1"
FRAME_BYTES_MAX = 256 << 20
HEAD = struct.Struct("<4sIIQ")


def frame(body: bytes, offset: int) -> bytes:
    """A frame that belongs at `offset`."""
    require(len(body) <= FRAME_BYTES_MAX, f"a frame of {len(body)} bytes, which no replica would read back")
    return HEAD.pack(MARK, len(body), _crc(body, offset), offset) + body


def frame_at(data: bytes, offset: int) -> tuple[int, bytes] | None:
    """The good frame at `offset`: where it says that it belongs, and its body."""
    if offset + HEAD.size > len(data):
        return None
    mark, length, crc, own = HEAD.unpack_from(data, offset)
    body = data[offset + HEAD.size : offset + HEAD.size + length]
    if mark != MARK or not 0 < length <= FRAME_BYTES_MAX or len(body) != length or _crc(body, own) != crc:
        return None
    return own, body


def good_one_behind(data: bytes, offset: int) -> bool:
    """Whether a good frame follows that belongs behind `offset`.

    One that belongs before it is only a copy, in a command that happens to contain a piece of a journal.
    """
    later = data.find(MARK, offset)
    while later >= 0:
        found = frame_at(data, later)
        if found and found[0] >= offset:
            return True
        later = data.find(MARK, later + 1)
    return False


def _crc(body: bytes, offset: int) -> int:
    return crc32(body, crc32(offset.to_bytes(8, "little")))
