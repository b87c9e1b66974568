"""The objects of a lane: a header that says which place in which lane it is, and the entries of one group commit.

offset  bytes  field
0       4      magic "MLO" and the format version
4       1      kind
5       1      pending: how many objects, up to this one, were not acknowledged when it was sent; 0 in version 1
6       2      not used, 0
8       4      lane index
12      4      body length in bytes
16      8      lane incarnation
24      8      seq
32      8      when its writer began to put it, in milliseconds since 1970 by its own clock; 0 of OPEN and SEAL
40      16     nonce of the attempt that made it
56      4      CRC-32 of the 56 bytes above and the body
60      4      not used, 0
64             body: entries back to back

Nothing is decided by that time: it is there for who wants a moment back from a backup.
"""

import enum
import struct
from collections.abc import Sequence
from typing import NamedTuple

from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import NewerFormat
from groundwork.core.ids import Lane

FORMAT_VERSION = 2
PENDING_LEVEL = 2  # the feature level from which objects may say how many are pending
NONCE_BYTES = 16
_MAGIC = int.from_bytes(b"MLO", "little")
_MARKS = (_MAGIC | 1 << 24, _MAGIC | FORMAT_VERSION << 24)  # without `pending`, and with it
_HEAD = struct.Struct("<IBB2xIIQQQ16s")
HEADER_BYTES, VERSION_AT = 64, 3


class ObjectKind(enum.IntEnum):
    """What an object of a lane is."""

    OPEN = 1
    DATA = 2
    SEAL = 3


class LaneObject(NamedTuple):
    """A decoded object. With `damage` set, nothing else of it is to be believed."""

    kind: ObjectKind | None
    body: bytes | memoryview
    damage: str | None = None
    wall_ms: int = 0
    pending: int = 0


def encode_object(
    kind: ObjectKind,
    lane: Lane,
    seq: int,
    nonce: bytes,
    parts: Sequence[bytes | memoryview],
    wall_ms: int = 0,
    *,
    pending: int = 0,
) -> bytes:
    length = sum(map(len, parts))
    head = _HEAD.pack(_MARKS[pending > 0], kind, pending, lane.index, length, lane.incarnation, seq, wall_ms, nonce)
    crc = crc32(head)
    for part in parts:
        crc = crc32(part, crc)
    return b"".join((head, crc.to_bytes(4, "little"), b"\0\0\0\0", *parts))


def decode_object(raw: bytes | memoryview, lane: Lane, seq: int) -> LaneObject:
    """Check everything that can be checked of the object found at this place. Damage is returned, not raised.

    Raises NewerFormat: such an object is whole, and to take it for damage would lose it.
    """
    if len(raw) < HEADER_BYTES:
        return LaneObject(None, raw, f"{len(raw)} bytes are too few for a header")
    mark, kind, pending, index, length, incarnation, found, wall_ms, _ = _HEAD.unpack_from(raw)
    view = memoryview(raw)
    if mark & 0xFFFFFF == _MAGIC and mark >> 24 > FORMAT_VERSION:
        # The checksum covers the version. If it fits a known one, no newer release wrote this.
        known = _MARKS[pending > 0].to_bytes(4, "little") + view[4:56]
        if crc32(view[HEADER_BYTES:], crc32(known)) == int.from_bytes(view[56:60], "little"):
            return LaneObject(None, view[HEADER_BYTES:], "fails its checksum")
        raise NewerFormat(
            f"object {seq} of lane {lane} has format {mark >> 24}, and this release knows {FORMAT_VERSION}:"
            " run the newer release"
        )
    if mark not in _MARKS:
        return LaneObject(None, view, "no object of a lane")
    if length != len(raw) - HEADER_BYTES:
        return LaneObject(None, view, f"{len(raw) - HEADER_BYTES} bytes of body, the header says {length}")
    body = view[HEADER_BYTES:]
    if crc32(body, crc32(view[:56])) != int.from_bytes(view[56:60], "little"):
        return LaneObject(None, body, "fails its checksum")
    if (incarnation, index, found) != (lane.incarnation, lane.index, seq):
        return LaneObject(None, body, f"belongs to {incarnation:016x}/{index} at {found}: it was moved or copied")
    return LaneObject(ObjectKind(kind), body, None, wall_ms, pending)


def claims_of(raw: bytes) -> tuple[int, bytes]:
    """The seq and the nonce that an object names, unchecked; (0, b"") where it has no header."""
    if len(raw) < HEADER_BYTES:
        return 0, b""
    *_, seq, _, nonce = _HEAD.unpack_from(raw)
    return seq, nonce


def decode_segment(raw: bytes, lane: Lane, start: int) -> list[LaneObject | None]:
    """The objects from `start` on that lie back to back here, up to the first that is not whole."""
    found: list[LaneObject | None] = []
    view, at = memoryview(raw), 0
    while at + HEADER_BYTES <= len(raw):
        end = at + HEADER_BYTES + int.from_bytes(view[at + 12 : at + 16], "little")
        part = decode_object(view[at:end], lane, start + len(found))
        if part.damage is not None or part.kind is not ObjectKind.DATA:
            break
        found.append(part)
        at = end
    return found
