"""The messages of the PostgreSQL protocol, version 3: those of clients read, those of a server made.

What a client sends is never trusted: each length is compared with what is there.
"""

import struct
from array import array
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from groundwork.core.errors import MetasrvError

PROTOCOL = 3 << 16
CANCEL, TLS, GSS = 80877102, 80877103, 80877104  # instead of a version, in the first message of a connection


class BadMessage(MetasrvError):
    """Bytes that are no message of the protocol: nothing after them can be understood."""


class Startup(NamedTuple):
    """Who comes, and to which database."""

    parameters: dict[str, str]
    minor: int = 0  # of the protocol


class Cancel(NamedTuple):
    """Asks to end what another connection runs."""

    process: int
    secret: int


class Query(NamedTuple):
    """Statements to run now."""

    sql: str


class Parse(NamedTuple):
    """A statement to keep. A type of 0 is for the server to find."""

    name: str
    sql: str
    types: Sequence[int]  # an array: as a tuple they take ten times as much


class Bind(NamedTuple):
    """Values for a kept statement. Formats: none is text, one is for all; 0 is text, 1 is binary."""

    portal: str
    statement: str
    formats: tuple[int, ...]
    values: tuple[bytes | None, ...]
    result_formats: tuple[int, ...]


class Describe(NamedTuple):
    """Asks for the columns of a statement ("S") or a portal ("P")."""

    kind: str
    name: str


class Execute(NamedTuple):
    """Run a portal, or go on with it; 0 rows are all."""

    portal: str
    rows: int


class Close(NamedTuple):
    """Forget a statement ("S") or a portal ("P")."""

    kind: str
    name: str


class Password(NamedTuple):
    """One step of showing who one is."""

    body: bytes


class Sync(NamedTuple):
    """The end of a group of messages: after an error, all before it are skipped."""


class Flush(NamedTuple):
    """Asks for what is there."""


class Terminate(NamedTuple):
    """Goodbye."""


class CopyPart(NamedTuple):
    """Of a COPY: some of its rows (d), its end (c), or why the client gives it up (f)."""

    kind: str
    body: bytes


Message = Query | Parse | Bind | Describe | Execute | Close | Password | Sync | Flush | Terminate | CopyPart


class _Body:
    """Reads the fields of one message in order."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self._at = 0

    def number(self, form: str) -> int:
        size = struct.calcsize(form)
        found: int = struct.unpack(form, self.bytes(size))[0]
        return found

    def numbers(self, form: str) -> tuple[int, ...]:
        count = self.number(">H")
        return struct.unpack(f">{count}{form}", self.bytes(count * struct.calcsize(">" + form)))

    def bytes(self, size: int) -> bytes:
        if size < 0 or self._at + size > len(self._body):
            raise BadMessage(f"a message ends within a field of {size} bytes")
        self._at += size
        return self._body[self._at - size : self._at]

    def text(self) -> str:
        end = self._body.find(b"\0", self._at)
        if end < 0:
            raise BadMessage("a text in a message has no end")
        found = self._body[self._at : end]
        self._at = end + 1
        try:
            return found.decode()
        except UnicodeDecodeError as error:
            raise BadMessage(f"a text in a message is not UTF-8, the only encoding here: {error}") from error

    def end(self) -> None:
        if self._at != len(self._body):
            raise BadMessage(f"a message has {len(self._body) - self._at} bytes too many")

    @property
    def left(self) -> int:
        return len(self._body) - self._at


def read_first(body: bytes) -> Startup | Cancel | int:
    """The first message of a connection, without its length: also TLS and GSS, which ask for an encryption."""
    fields = _Body(body)
    code = fields.number(">I")
    if code in (TLS, GSS):
        fields.end()
        return code
    if code == CANCEL:
        return Cancel(fields.number(">i"), fields.number(">i"))
    if code >> 16 != PROTOCOL >> 16:
        raise BadMessage(f"version {code >> 16}.{code & 0xFFFF} of the protocol is not spoken here: use version 3")
    parameters = {}
    while fields.left > 1:
        name = fields.text()
        parameters[name] = fields.text()
    return Startup(parameters, code & 0xFFFF)


def read_message(kind: bytes, body: bytes) -> Message:
    """Any later message, from its letter and what follows its length. Raises BadMessage."""
    fields = _Body(body)
    message: Message
    match kind:
        case b"Q":
            message = Query(fields.text())
        case b"P":
            message = Parse(fields.text(), fields.text(), array("I", fields.numbers("I")))
        case b"B":
            message = _read_bind(fields)
        case b"D" | b"C":
            target = fields.bytes(1).decode("latin-1")
            if target not in ("S", "P"):
                raise BadMessage(f"{target!r} is neither a statement nor a portal")
            message = (Describe if kind == b"D" else Close)(target, fields.text())
        case b"E":
            message = Execute(fields.text(), fields.number(">i"))
        case b"p":
            return Password(body)
        case b"S":
            message = Sync()
        case b"H":
            message = Flush()
        case b"X":
            message = Terminate()
        case b"d" | b"c" | b"f":
            return CopyPart(kind.decode(), body)
        case _:
            raise BadMessage(f"there is no message {kind!r} from a client here")
    fields.end()
    return message


def read_sasl_first(body: bytes) -> str:
    """What a client says first of the way that it chose to show who it is. Raises BadMessage."""
    fields = _Body(body)
    fields.text()
    return fields.bytes(fields.number(">i")).decode("latin-1")


def _read_bind(fields: _Body) -> Bind:
    portal, statement, formats = fields.text(), fields.text(), fields.numbers("H")
    values: list[bytes | None] = []
    for _ in range(fields.number(">H")):
        size = fields.number(">i")
        values.append(None if size == -1 else fields.bytes(size))
    return Bind(portal, statement, formats, tuple(values), fields.numbers("H"))


class Column(NamedTuple):
    """A column of a result as the protocol tells it. `size` is -1 where it varies."""

    name: str
    type: int
    size: int
    binary: bool


def _message(kind: bytes, body: bytes = b"") -> bytes:
    return kind + struct.pack(">I", len(body) + 4) + body


def _text(text: str) -> bytes:
    return text.replace("\0", "").encode() + b"\0"


def authentication(step: int, body: bytes = b"") -> bytes:
    """0: done; 10, 11, 12: the steps of SASL."""
    return _message(b"R", struct.pack(">I", step) + body)


def parameter_status(name: str, value: str) -> bytes:
    """A setting that clients follow."""
    return _message(b"S", _text(name) + _text(value))


def negotiation(options: Sequence[str]) -> bytes:
    """Which version is spoken here, and the options of the protocol that are not known."""
    return _message(b"v", struct.pack(">II", PROTOCOL, len(options)) + b"".join(map(_text, options)))


def backend_key(process: int, secret: int) -> bytes:
    """What a client needs to cancel."""
    return _message(b"K", struct.pack(">ii", process, secret))


def ready(status: str) -> bytes:
    """Another statement may come: I idle, T in a transaction block, E in one that has failed."""
    return _message(b"Z", status.encode())


def row_description(columns: Sequence[Column]) -> bytes:
    """What the rows to come have."""
    fields = b"".join(_text(c.name) + struct.pack(">IHIhiH", 0, 0, c.type, c.size, -1, int(c.binary)) for c in columns)
    return _message(b"T", struct.pack(">H", len(columns)) + fields)


def parameter_description(types: Sequence[int]) -> bytes:
    """The types of a statement's parameters."""
    return _message(b"t", struct.pack(f">H{len(types)}I", len(types), *types))


def copying(kind: bytes, columns: int, binary: bool) -> bytes:
    """Rows of so many columns follow, as text or binary: from the client (G), or to it (H)."""
    return _message(kind, struct.pack(f">bH{columns}H", binary, columns, *[binary] * columns))


def complete(tag: str) -> bytes:
    """A statement is done."""
    return _message(b"C", _text(tag))


def report(kind: bytes, fields: Mapping[str, str]) -> bytes:
    """An error (E) or a notice (N)."""
    return _message(kind, b"".join(name.encode() + _text(value) for name, value in fields.items()) + b"\0")


PARSED, BOUND, CLOSED = _message(b"1"), _message(b"2"), _message(b"3")
NO_DATA, EMPTY, SUSPENDED, COPIED = _message(b"n"), _message(b"I"), _message(b"s"), _message(b"c")
