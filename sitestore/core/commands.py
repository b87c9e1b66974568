"""The commands of the log, as msgpack: a kind, then its fields.

What a command does never changes, nor do its fields. A release that needs more adds one with a tag of its own, and an
older store stops at it (docs/decisions/0026).
"""

from enum import IntEnum
from typing import TypeAlias

import msgspec

from groundwork.core.errors import BadInput, NewerFormat
from sitestore.core.body import PIECE_BYTES, check_file, checksum


class Create(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=0):
    """Put-if-absent of a body that comes with its command."""

    key: str
    body: bytes


class Name(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1):
    """Put-if-absent of a body that two sites hold already, in a file of that name."""

    key: str
    file: str
    size: int
    sums: bytes


class Delete(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2):
    """Names that go; absent ones are fine."""

    keys: list[str]


class RaiseFloor(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=3):
    """From now on no file gets a name that was begun before that place in the log."""

    floor: int


Command: TypeAlias = Create | Name | Delete | RaiseFloor
_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)


class Outcome(IntEnum):
    """What a command did."""

    DONE = 0
    EXISTED = 1  # nothing was changed
    TOO_OLD = 2  # nothing was changed: the file may have been swept


def encode(command: Command) -> bytes:
    return msgspec.msgpack.encode(command)


def decode(raw: bytes) -> Command:
    """Raises NewerFormat for a command that this release does not know: what the others apply may not be skipped."""
    try:
        return _decoder.decode(raw)
    except msgspec.DecodeError as error:
        raise NewerFormat(f"a command of the store cannot be read ({error}): run the release that wrote it") from error


def check(raw: bytes) -> None:
    """Raise NewerFormat or BadInput for what another site must not have committed: it would stop every site."""
    command = decode(raw)
    if isinstance(command, Name):
        check_file(command.file)
        sums_bytes = -(-command.size // PIECE_BYTES) * len(checksum(b""))
        if command.size <= 0 or len(command.sums) != sums_bytes:
            raise BadInput(
                "command", f"{len(command.sums)} bytes of checksums do not fit a body of {command.size} bytes"
            )
