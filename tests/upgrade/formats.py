"""What outlives a release, as text: each record with its fields, under the version that a reader looks at.

`python -m tests.upgrade.formats` writes formats.txt, which is that of the last release.
"""

import enum
import re
import typing
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from struct import Struct as Packed
from typing import Any

import msgspec

from groundwork.core import entry, manifest
from groundwork.lanes import format as lanes
from groundwork.owned import format as owned
from groundwork.protos.datanode.v1 import datanode_pb2
from groundwork.protos.metasrv.v1 import (
    admin_pb2,
    catalog_pb2,
    heartbeat_pb2,
    nodes_pb2,
    replica_pb2,
    routes_pb2,
    types_pb2,
)
from groundwork.protos.raft.v1 import raft_pb2
from groundwork.protos.sitestore.v1 import sitestore_pb2
from groundwork.raft import frames, journal, journal_header, snapshot
from groundwork.runtime import served_calls, streams
from metasrv.core import commands
from metasrv.core.replicated import snapshots
from metasrv_backup.core import documents
from sitestore.core import commands as store_commands
from sitestore.core import names
from sitestore.core.body import checksum, file_name

RELEASED = Path(__file__).with_name("formats.txt")
COMMANDS, MESSAGES = "commands of metasrv", "messages"
STORE_NAMES = "names of the stores"
# What a program of the last release may be the next to read, though no operator has activated anything.
WITHOUT_LEVEL = ("commands of the stores", STORE_NAMES, "manifests", "entries")
PROTOCOLS: typing.Sequence[Any] = (
    admin_pb2, catalog_pb2, datanode_pb2, heartbeat_pb2, nodes_pb2, raft_pb2, replica_pb2, routes_pb2, sitestore_pb2,
    types_pb2,
)  # fmt: skip
# By subject: the version, and what is written.
SUBJECTS: dict[str, tuple[int, typing.Sequence[Any]]] = {
    COMMANDS: (commands.FEATURE_LEVEL, commands.Command.__subclasses__()),
    "commands of the stores": (names.VERSION, typing.get_args(store_commands.Command)),
    "state of metasrv": (commands.FEATURE_LEVEL, [snapshots._Scalars, *snapshots._LISTS.values()]),
    STORE_NAMES: (names.VERSION, [names._Head, names.Body]),
    "manifests": (manifest.FORMAT_VERSION, [manifest._File, manifest.Manifest]),
    "entries": (entry.FORMAT_VERSION, [entry._HEADER, entry.EntryKind]),
    "lanes": (lanes.FORMAT_VERSION, [lanes._HEAD, lanes.ObjectKind]),
    "log of a standalone": (owned.VERSION, [owned._HEAD, owned.Record, owned.Snapshot]),
    "logs of replicas": (
        journal_header.VERSION,
        [journal_header._HEAD, journal._ENTRY, journal._BASE, journal._TRUNCATE, journal._META, frames.HEAD],
    ),
    "snapshots of replicas": (snapshot.VERSION, [snapshot._HEAD, snapshot._SLICE]),
    "calls": (1, [streams._LENGTH, served_calls.HEAD, served_calls.TAKEN, served_calls.Failure]),
    "backups": (
        documents.FORMAT_VERSION,
        [documents.Record, documents.Contents, documents.Staying, documents.Proof, documents.Losses],
    ),
    "moves behind backups": (documents.FORMAT_VERSION, [documents.Moves]),
    "notes of the copied log": (documents.FORMAT_VERSION, [documents.Copied]),
}


def written() -> dict[str, tuple[int, list[str]]]:
    """By subject: the version, and a line for each record."""
    found = {subject: (version, list(records_of(kinds))) for subject, (version, kinds) in SUBJECTS.items()}
    found[STORE_NAMES][1].append(f"what a history comes to: {_stored()}")
    return found | {MESSAGES: (1, [text for protocol in PROTOCOLS for text in _messages(protocol.DESCRIPTOR)])}


def released() -> dict[str, tuple[int, list[str]]]:
    """The same of the last release."""
    found = {}
    for part in RELEASED.read_text().split("\n\n"):
        head, *records = part.strip().splitlines()
        subject, _, version = head.rpartition(" ")
        found[subject] = int(version), records
    return found


def records_of(kinds: typing.Iterable[Any]) -> Iterator[str]:
    """Those of the records, and of all that they hold."""
    waiting, seen = list(kinds), set[Any]()
    while waiting:
        kind = waiting.pop(0)
        if isinstance(kind, Packed):
            yield f"packed {kind.format}"
            continue
        waiting += typing.get_args(kind)
        if not isinstance(kind, type) or kind in seen:
            continue
        seen.add(kind)
        if issubclass(kind, enum.Enum):
            yield f"{kind.__name__}: {', '.join(f'{one.name} {one.value}' for one in kind)}"
        elif issubclass(kind, msgspec.Struct) or hasattr(kind, "_fields"):
            hints = typing.get_type_hints(kind)
            fields = kind.__struct_fields__ if issubclass(kind, msgspec.Struct) else kind._fields
            yield f"{kind.__name__}: {', '.join(f'{name} {_said(hints[name])}' for name in fields)}"
            waiting += [hints[name] for name in fields]


def _stored() -> str:
    """The names and places that a store makes of a history. All sites must come to the same, whatever their release."""
    state = names.Names()
    for at in range(1, 2_000):
        key, body = str(at % 700), bytes([at % 251]) * (at**3 % 130_000)
        command: store_commands.Command = store_commands.Create(key, body)
        if at % 11 == 0:
            command = store_commands.Delete([str(one % 700) for one in range(at, at + 5)])
        elif at % 13 == 0:
            file = file_name(at - at % 150, f"{at:016x}")
            command = store_commands.Name(key, file, len(body), checksum(body))
        elif at % 97 == 0:
            command = store_commands.RaiseFloor(at - 100)
        state.apply(at, store_commands.decode(store_commands.encode(command)))
    return sha256(b"".join(state.snapshot())).hexdigest()


def _messages(protocol: Any) -> Iterator[str]:
    """A line for each service, and for each message with the numbers and types of its fields."""
    for service in protocol.services_by_name.values():
        yield f"{service.full_name}: {', '.join(method.name for method in service.methods)}"
    waiting = list(protocol.message_types_by_name.values())
    for message in waiting:
        waiting += message.nested_types
        yield f"{message.full_name}: {', '.join(f'{one.name} {one.number} {one.type}' for one in message.fields)}"


def _said(hint: Any) -> str:
    """A type without the modules that its parts are in, spelled the same by each version of Python."""
    text = re.sub(r"(?:\w+\.)+", "", str(hint) if typing.get_args(hint) else getattr(hint, "__name__", str(hint)))
    return re.sub(r"Optional\[(\w+)\]", r"\1 | None", text)


if __name__ == "__main__":
    parts = ["\n".join([f"{subject} {version}", *records]) for subject, (version, records) in written().items()]
    RELEASED.write_text("\n\n".join(parts) + "\n")
