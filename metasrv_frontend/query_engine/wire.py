"""What a frontend and a process of its engine say to each other: a message, and behind it rows as they are."""

import socket
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeVar

import msgspec

from groundwork.core.table import Table
from metasrv_frontend.core.pushdown import Need, Split
from metasrv_frontend.core.results import Code
from metasrv_frontend.core.session import Session, TableName
from metasrv_frontend.core.views import ListedView

M = TypeVar("M", bound=msgspec.Struct)
SIZE_BYTES = 8


class ViewText(NamedTuple):
    """A view that a query may read."""

    database: str
    name: str
    sql: str


class Query(msgspec.Struct, frozen=True):
    """The text of a query, the tables that it may read, and whose it is."""

    sql: str
    tables: tuple[Table, ...]
    session: Session
    system: dict[str, bytes] = {}  # tables that the frontend has itself, as Arrow streams, by `schema.name`
    views: tuple[ViewText, ...] = ()  # each behind those that it reads
    analyzes: bool = False  # an EXPLAIN that runs the query, too
    expired_at_ms: int = 0  # where regions send expired rows too: the wall time by which only STORED has them
    present_ns: int = 0  # what now() is, both when it is planned and when it runs; 0: the engine looks at its clock


class Question(msgspec.Struct, frozen=True):
    """A query. Behind it come the Arrow streams of its parts' or tables' regions; without them it is only planned."""

    query: Query
    # By part, or by table id: the bytes of each region's stream, as they come, or the file that has it.
    regions: dict[int, list[int | str]] | None = None
    split: Split = Split()
    arrow: bool = False  # the form of the result: an Arrow stream, else JSON
    flows: bool = False  # that stream comes as its rows do, each message behind an answer of its own
    rows_max: int = 0  # of JSON
    disk_max: int = 0  # bytes that it may put there when memory ends


class SystemQuestion(msgspec.Struct, frozen=True):
    """A query of PostgreSQL's system tables, and what these tell of."""

    sql: str
    tables: list[Table]
    views: list[ListedView]
    databases: list[str]
    session: dict[str, str]  # its user, database and schema
    settings: dict[str, str]


class Answer(msgspec.Struct, frozen=True):
    """What the query needs of each table, or how big the result is that comes behind it; or why there is none."""

    needs: dict[int, Need] = {}
    split: Split = Split()
    schema: bytes = b""  # of the result, in Arrow's form
    rows: int = 0
    size: int = 0
    refused: Code | None = None
    message: str = ""
    too_big: bool = False  # the refusal is a TooBig
    missing: TableName | None = None
    more: bool = False  # another answer follows
    worn: bool = False  # this process has used up much of its limit of memory for good: the next query needs another


# Made before there are threads: msgspec ends the process where two of them need the description of a new type at once.
_DECODERS: dict[type[msgspec.Struct], msgspec.msgpack.Decoder[Any]] = {
    kind: msgspec.msgpack.Decoder(kind) for kind in (Question, SystemQuestion, Answer)
}


class Wire:
    """One end of the connection. Blocks; raises OSError and EOFError when the other end is gone."""

    def __init__(self, end: socket.socket) -> None:
        self._socket = end
        self._reader = end.makefile("rb")

    def send(self, message: Question | SystemQuestion | Answer, parts: Iterable[bytes] = ()) -> None:
        """A message, and what belongs to it."""
        body = msgspec.msgpack.encode(message)
        self._socket.sendall(len(body).to_bytes(SIZE_BYTES, "big") + body)
        for part in parts:
            self._socket.sendall(part)

    def receive(self, kind: type[M]) -> M:
        """The next message."""
        body = self.read(int.from_bytes(self.read(SIZE_BYTES), "big"))
        message: M = _DECODERS[kind].decode(body)
        return message

    def read(self, size: int) -> bytes:
        """So many bytes that follow a message."""
        found = self._reader.read(size)
        if len(found) < size:
            raise EOFError("the other end is gone")
        return found

    def close(self) -> None:
        """Let go of it."""
        self._reader.close()
        self._socket.close()
