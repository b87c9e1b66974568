"""Encodes and decodes a WriteRequest with one large batch. The protobuf library would copy that twice on each side.

The result is an ordinary message, which any datanode can decode. The batch is its last field. A field of padding before
it aligns the batch to 8 bytes, so that Arrow can read it in place. The numbers below are field numbers:

    the request without writes, 2 { the write without its batch, 15 { padding }, 5 { batch } }
"""

from typing import NamedTuple, TypeAlias

from groundwork.core.entry import Bytes
from groundwork.protos.datanode.v1 import datanode_pb2 as pb

LARGE_BYTES = 256 << 10  # smaller batches share a request, and are copied
ALIGNED = 8
_WRITES, _BATCH, _PADDING = (bytes([number << 3 | 2]) for number in (2, 5, 15))  # the tags of these fields
_VARINT, _FIXED64, _BYTES = range(3)
_FIELDS_MAX = 16  # that are looked at


class LargeWrite(NamedTuple):
    """A RegionWrite whose batch looks into the message that brought it."""

    region_id: int
    epoch: int
    schema_version: int
    rows: int
    batch: memoryview
    deletes: bool
    within_ms: int


Write: TypeAlias = pb.RegionWrite | LargeWrite


class LargeRequest(NamedTuple):
    """A WriteRequest of one such write."""

    target: pb.Target
    writes: tuple[LargeWrite]
    sender: int
    round: int


def encode_large(request: pb.WriteRequest, batch: Bytes) -> bytes:
    """Encode `request`, whose only write has no batch yet, with `batch` in that write."""
    [write] = request.writes
    head = pb.WriteRequest(target=request.target, sender=request.sender, round=request.round).SerializeToString()
    fields, before_batch = write.SerializeToString(), _BATCH + _varint(len(batch))
    padding = 0
    while True:
        inner = fields + _PADDING + _varint(padding) + bytes(padding) + before_batch
        before = head + _WRITES + _varint(len(inner) + len(batch)) + inner
        if len(before) % ALIGNED == 0:
            return b"".join((before, batch))
        padding += 1


def decode_request(raw: bytes) -> pb.WriteRequest | LargeRequest:
    """Decode any WriteRequest. A single large, aligned batch is not copied. Raises DecodeError."""
    writes = _last_field(raw, 0, _WRITES) if len(raw) >= LARGE_BYTES else None
    batch = _last_field(raw, writes[1], _BATCH) if writes else None
    if not writes or not batch or batch[1] % ALIGNED:
        return pb.WriteRequest.FromString(raw)
    request, write = pb.WriteRequest.FromString(raw[: writes[0]]), pb.RegionWrite.FromString(raw[writes[1] : batch[0]])
    view = memoryview(raw)[batch[1] :]
    large = LargeWrite(
        write.region_id, write.epoch, write.schema_version, write.rows, view, write.deletes, write.within_ms
    )
    return LargeRequest(request.target, (large,), request.sender, request.round)


def _last_field(raw: bytes, at: int, tag: bytes) -> tuple[int, int] | None:
    """The offsets of the first field with that tag and of its content. None unless that field ends the message."""
    try:
        for _ in range(_FIELDS_MAX):
            begins, (key, at) = at, _read_varint(raw, at)
            if key & 7 == _FIXED64:
                at += 8
            elif key & 7 == _VARINT:
                _, at = _read_varint(raw, at)
            elif key & 7 == _BYTES:
                size, at = _read_varint(raw, at)
                if key == tag[0]:
                    return (begins, at) if at + size == len(raw) else None
                at += size
            else:
                return None
    except IndexError:
        return None  # the library will say what is wrong with it
    return None


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)


def _read_varint(raw: bytes, at: int) -> tuple[int, int]:
    """The number, and where it ends. Raises IndexError."""
    number = 0
    for place in range(10):
        number |= (raw[at + place] & 0x7F) << 7 * place
        if raw[at + place] < 0x80:
            return number, at + place + 1
    raise IndexError("no number is so long")
