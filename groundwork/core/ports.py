"""The ports: what the cores ask of the world. Each has one contract suite in tests/contracts.

Everything here is driven from one event loop. Nothing may assume real time or threads, so that a simulator can take
the place of each.
"""

from collections.abc import AsyncIterator, Callable, Collection, Sequence
from typing import NamedTuple, Protocol, TypeVar

from groundwork.core.backlog import Backlog
from groundwork.core.ids import Lane

T = TypeVar("T")


class Clock(Protocol):
    """A clock that only grows and goes on through suspend (CLOCK_BOOTTIME). Wall time is for people only."""

    def now_ms(self) -> float:
        """Milliseconds since an arbitrary point."""
        ...

    def wall_ms(self) -> int:
        """Milliseconds since 1970, for people: nothing may be decided by it."""
        ...

    async def sleep(self, ms: float) -> None:
        """Let other work run for so long."""
        ...


class Workers(Protocol):
    """Where blocking or heavy work runs, off the event loop (a simulator runs it in place)."""

    async def run(self, work: Callable[[], T]) -> T:
        """Run `work` in a worker thread and return what it returns or raises."""
        ...


class ObjectStore(Protocol):
    """Strongly consistent object storage with put-if-absent. Keys are '/'-separated; bodies are whole.

    A large body need not be in memory: it may be a map of a file (groundwork/runtime/spool.py), and no implementation
    copies it as a whole.

    Implementations never retry a create by themselves: a retry of one's own put that landed would look like someone
    else's. Errors are those of groundwork.core.errors.
    """

    async def create(self, key: str, body: bytes | memoryview) -> None:
        """Put-if-absent; durable when it returns, and never visible before its bytes are durable.

        Raises AlreadyExists, or StoreUnavailable where the outcome is not known: it may still take effect, at any later
        time, and also after a delete of that name. No store can rule that out for a request that is on its way, so who
        deletes a name leaves something that tells a late object: a lane its trim marker, a region newer manifests.
        """
        ...

    async def get(self, key: str) -> bytes:
        """The whole body. Raises NotFound, Lost, StoreUnavailable."""
        ...

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        """The bytes in [start, end) of a body: fewer where it ends before `end`, and none where it ends before `start`.

        Raises NotFound, Lost, StoreUnavailable.
        """
        ...

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        """The bodies of a few objects, None where there is none: for what is read one after another anyway.

        One that is lost is empty here, and does not keep the others from being read: who asks checks what he gets.
        Raises StoreUnavailable.
        """
        ...

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        """The keys under `prefix` (a folder, with its '/'), sorted, those after `start_after` only."""
        ...

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete; an absent key is fine."""
        ...


class Chunk(NamedTuple):
    """What one append of a lane wrote: encoded entries, back to back. `damage` says why `body` is not to be used.

    `wall_ms` is when its writer began to put it, by its own clock. A restore to a moment asks for it, and nobody else.
    """

    position: int
    body: bytes | memoryview
    damage: str | None = None
    wall_ms: int = 0


# Called on the loop, in lane order, for every append that became durable, before the append's own caller resumes.
# So memtables are filled in lane order, acknowledged or not.
Sink = Callable[[int, Sequence[bytes | memoryview]], None]


class LaneWriter(Protocol):
    """The one writer of a lane. Its OPEN mark is durable when open_writer returns."""

    lane: Lane
    backlog: Backlog

    @property
    def next_position(self) -> int:
        """No entry appended from now on will lie below this position; all below it were handed to the store."""
        ...

    def admit(self, level: int = 1) -> None:
        """A grant that names this lane, asked for after OPEN was durable, has arrived: appends may be acknowledged.

        It writes nothing that is newer than this feature level. It is called again when a higher one is active.
        """
        ...

    async def append(self, *parts: bytes | memoryview, entries: int = 1) -> int:
        """Group-commit an encoded entry with those of other callers; its position, durable, in contiguous prefix.

        It may come in parts, which are copied once: into what the store gets. They may also hold several `entries`, one
        behind the other. These get one position, and reach the sink as one piece.
        Waits for admit(). Raises Sealed (out for good), or StoreUnavailable when the deadline of the store ran out:
        the entry may still become durable, and then reaches the sink in its place.
        """
        ...

    def pauses(self) -> bool:
        """Whether entries wait for a reason that is no hang: the next put is not due yet, or a large one needs time."""
        ...

    def hurry(self) -> None:
        """Somebody waits for what is appended in this turn of the loop, or was before: it is put off no longer."""
        ...

    async def close(self) -> None:
        """Wait for what is in flight and stop; the lane is not sealed by it."""
        ...


class LogReader(Protocol):
    """Lanes, to read only."""

    def read(self, lane: Lane, start: int, end: int | None) -> AsyncIterator[Chunk]:
        """Chunks in [start, end), in order; with end None up to what is there now, or the SEAL.

        Raises Trimmed when `start` lies below the trim point, and whenever a position that must exist is absent, also
        where the lane ends or is sealed below `end`: an `end` is what its caller needs.
        A chunk that fails its checksum is yielded with `damage` set: never skipped silently.
        """
        ...


class LogStore(LogReader, Protocol):
    """Lanes on a shared medium. Rules: docs/lanes.md."""

    in_store: bool  # whether that is the object store: then an append shows that this works, too

    async def open_writer(self, lane: Lane, sink: Sink) -> LaneWriter:
        """Put the OPEN mark. Raises Sealed where the lane is over already."""
        ...

    async def seal(self, lane: Lane) -> int:
        """End the lane for good; its end position. Idempotent, any number of sealers.

        No append is acknowledged at or above the end after this returns. The caller must know that the lane is
        committed as over.
        """
        ...

    async def end_behind(self, lane: Lane, position: int) -> int | None:
        """Where the lane ends, if it may go on behind a position at which a read stopped. Raises StoreUnavailable.

        A read without an end takes a deleted object for the end of the lane. A read up to this end finds the gap.
        """
        ...

    async def trim(self, lane: Lane, below: int) -> None:
        """Delete entries below a position. OPEN and SEAL stay. The trim point only grows."""
        ...

    async def forget(self, lanes: Collection[Lane]) -> None:
        """Nobody will append to these lanes, seal or read them again: what is left of them may go.

        What keeps a late writer out must stay.
        """
        ...
