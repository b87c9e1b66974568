"""The replicated state: which names exist, and where the body of each is.

Each site applies the same commands in the same order, so all of them agree on every name and place. The bodies are not
here: apply() says what has to be written and what may go, and whoever drives it does that.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

import msgspec

from groundwork.core.errors import NewerFormat
from sitestore.core.body import INLINE_BYTES, SEGMENT_BYTES, Body, begun, checksum, place
from sitestore.core.commands import Command, Create, Delete, Name, Outcome, RaiseFloor
from sitestore.core.keys import SortedKeys

VERSION = 1
_SLICE_NAMES = 500
_AFTER_ALL = "\x7f"  # no key has a letter above this one


class Change(NamedTuple):
    """What one command did. `written` came with it and belongs into the long space; `gone` is needed no more."""

    outcome: Outcome
    added: tuple[str, Body] | None = None
    written: bytes = b""
    gone: Sequence[tuple[str, Body]] = ()


class _Head(msgspec.Struct, frozen=True, array_like=True):
    """The first slice of a snapshot."""

    version: int
    revision: int
    floor: int
    end: int


class Names:
    """See the module docstring."""

    def __init__(self) -> None:
        self.revision = 0
        self.floor = 0
        self.end = 0  # of the long space
        self.size = 0  # of all bodies
        self.files: set[str] = set()  # those of large bodies that have a name
        self._bodies: dict[str, Body] = {}
        self._sorted = SortedKeys()
        self._living: Counter[int] = Counter()  # bodies in each segment of the long space

    def __len__(self) -> int:
        return len(self._bodies)

    def apply(self, revision: int, command: Command) -> Change:
        """Apply one committed command."""
        self.revision = revision
        match command:
            case Create(key, content):
                return self._create(key, content)
            case Name(key, file, size, sums):
                return self._name(key, Body(size, sums, file=file))
            case Delete(keys):
                gone = [(key, body) for key in keys if (body := self._remove(key)) is not None]
                return Change(Outcome.DONE, gone=gone)
            case RaiseFloor(floor):
                self.floor = max(self.floor, floor)
        return Change(Outcome.DONE)

    def _create(self, key: str, content: bytes) -> Change:
        if key in self._bodies:
            return Change(Outcome.EXISTED)
        if len(content) <= INLINE_BYTES:
            return self._add(key, Body(len(content), checksum(content), inline=content))
        at = place(self.end, len(content))
        self.end = at + len(content)
        return self._add(key, Body(len(content), checksum(content), at))._replace(written=content)

    def _name(self, key: str, body: Body) -> Change:
        if begun(body.file) < self.floor:
            return Change(Outcome.TOO_OLD)  # some site may have swept its file already
        if key in self._bodies:
            return Change(Outcome.EXISTED)
        return self._add(key, body)

    def _add(self, key: str, body: Body) -> Change:
        self._bodies[key] = body
        self._sorted.add(key)
        self._count(body, 1)
        return Change(Outcome.DONE, (key, body))

    def _remove(self, key: str) -> Body | None:
        body = self._bodies.pop(key, None)
        if body is not None:
            self._sorted.remove(key)
            self._count(body, -1)
        return body

    def _count(self, body: Body, by: int) -> None:
        self.size += by * body.size
        if body.file:
            (self.files.add if by > 0 else self.files.discard)(body.file)
        elif not body.is_inline:
            self._living[body.at // SEGMENT_BYTES] += by

    # ---------------------------------------------------------------- questions

    def find(self, key: str) -> Body | None:
        """Its body, None where there is no such name."""
        return self._bodies.get(key)

    def under(self, prefix: str, start_after: str, most: int) -> list[str]:
        """The names in a folder, sorted, behind that one, and at most so many."""
        behind = start_after + "\0" if start_after else ""
        return self._sorted.between(max(prefix, behind), prefix + _AFTER_ALL, most)

    def is_used(self, segment: int) -> bool:
        """Whether a segment of the long space holds a living body, or will get the next one."""
        return self._living[segment] > 0 or segment >= self.end // SEGMENT_BYTES

    def may_be_swept(self, file: str) -> bool:
        """Whether the file of a large body has no name and will never get one."""
        return file not in self.files and begun(file) < self.floor

    def all_keys(self) -> list[str]:
        """All names as of this call. That is far quicker than a copy of bodies()."""
        return list(self._bodies)

    def bodies(self) -> Iterable[tuple[str, Body]]:
        """All names with their bodies."""
        return self._bodies.items()

    # ---------------------------------------------------------------- snapshots

    def snapshot(self) -> Iterator[bytes]:
        """The state as of this call, in slices."""
        head = _Head(VERSION, self.revision, self.floor, self.end)
        bodies = zip(list(self._bodies), list(self._bodies.values()), strict=True)  # to make all pairs now takes long

        def slices() -> Iterator[bytes]:
            yield msgspec.msgpack.encode(head)
            while some := list(islice(bodies, _SLICE_NAMES)):
                yield msgspec.msgpack.encode(some)

        return slices()

    @classmethod
    def restored(cls, slices: Iterable[bytes]) -> "Names":
        """The state that a snapshot holds. Raises NewerFormat."""
        pieces = iter(slices)
        first = next(pieces)
        if (version := msgspec.msgpack.decode(first)[0]) > VERSION:
            raise NewerFormat(f"the snapshot is of version {version}, this release reads {VERSION}: run the newer one")
        names, head = cls(), msgspec.msgpack.decode(first, type=_Head)
        names.revision, names.floor, names.end = head.revision, head.floor, head.end
        for piece in pieces:
            names._bodies.update(msgspec.msgpack.decode(piece, type=list[tuple[str, Body]]))
        names._sorted = SortedKeys(names._bodies)
        for body in names._bodies.values():
            names._count(body, 1)
        return names
