"""What the objects of an owned log look like: a mark, the version, a checksum, and a record in msgpack."""

import enum
import struct
from typing import TypeVar

import msgspec
import structlog
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import OR_DAMAGED, Damaged, NewerFormat

log = structlog.get_logger()
VERSION = 1
_HEAD = struct.Struct("<7sBI")
_MAGIC = b"msrvown"
T = TypeVar("T")


class Kind(enum.IntEnum):
    """What a record of the log is."""

    BEGIN = 0  # at place 0: whose log it is
    MARK = 1  # from here on the log belongs to `owner`
    COMMANDS = 2
    END = 3  # a cluster went on with the state: nobody writes behind it


class Record(msgspec.Struct, frozen=True, array_like=True):
    """One object of the log. `process` is a random id of who made it, `owner` says for people who that is."""

    kind: Kind
    cluster_id: str
    process: str = ""
    owner: str = ""
    commands: list[bytes] = []


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The state after all records up to the place that its name says.

    `revision` is that of the last command in it. Below `swept` only marks are left of the log.
    """

    cluster_id: str
    revision: int
    swept: int
    slices: list[bytes]


def encode(record: Record | Snapshot) -> bytes:
    body = msgspec.msgpack.encode(record)
    return _HEAD.pack(_MAGIC, VERSION, crc32(body)) + body


def decode(key: str, raw: bytes, kind: type[T]) -> T:
    """The record under `key`. Raises Damaged, NewerFormat."""
    if len(raw) < _HEAD.size or not raw.startswith(_MAGIC):
        raise Damaged(f"{key} is no part of the metadata: restore a backup")
    _, version, crc = _HEAD.unpack_from(raw)
    if version > VERSION:
        raise NewerFormat(
            f"{key} has format {version}, and this release knows {VERSION}: run the newer release. {OR_DAMAGED}"
        )
    body = memoryview(raw)[_HEAD.size :]
    if crc32(body) != crc:
        raise Damaged(f"{key} fails its checksum: restore a backup")
    return msgspec.msgpack.decode(body, type=kind)


def has_commands(key: str, raw: bytes) -> bool:
    """Not where it is damaged: it may be a mark."""
    try:
        return decode(key, raw, Record).kind is Kind.COMMANDS
    except Damaged:
        log.warning("metadata_record_damaged", key=key, means="a snapshot covers it, so nothing is lost")
        return False
