"""The StateMachine port: names that change as the log says, and the bodies of this site's disk that follow them."""

import heapq
import itertools
from asyncio import Event, Future, get_running_loop
from collections import OrderedDict, defaultdict
from collections.abc import Iterable, Iterator, Sequence

from groundwork.core.consensus import DISK_HANGS, StateMachine
from sitestore.bodies import Bodies
from sitestore.core import commands
from sitestore.core.body import INLINE_BYTES, SEGMENT_BYTES, Body
from sitestore.core.commands import Command, Create, Outcome
from sitestore.core.names import Names

GIVEN_UP_MAX = 20_000  # bodies at one look: after each start, a witness goes through all names
NEW_FILES_MAX = 1_000  # some of them never get a name
BODIES_FULL = "the disk of its folder bodies is full; enlarge that disk, or replace this store"


class Machine(StateMachine):
    """`names` is replaced by restore(): do not keep a reference to it.

    `unseen` are the bodies that the log names and that nobody has found on this disk yet: what a site has is what its
    files say, never what the log says. `lost` are those that no site has. A witness looks for none: `for_a_time` are
    those that it may still have, each with the place in the log up to which both others must have everything before it
    goes. A file is `unchecked` from then on, until they have read it (witness.py).
    """

    def __init__(self, bodies: Bodies, is_witness: bool = False) -> None:
        self.names = Names()
        self.unseen: dict[str, Body] = {}
        self.unseen_bytes = 0
        self.due: dict[str, Body] = {}  # all of the `unseen`, but for those that are put off until there is room
        self.new_files: dict[str, None] = {}  # the oldest first
        self.lost: dict[str, tuple[Body, int]] = {}  # each with a piece that no site has
        self.lost_bytes = 0
        self.has_unseen = Event()
        self.is_witness = is_witness
        self.for_a_time = OrderedDict[str, tuple[int, Body]]()  # the oldest first
        self.unchecked: dict[str, Body] = {}
        self.has_unchecked = Event()
        self._bodies = bodies
        self._waiting: list[tuple[int, int, Future[None]]] = []
        self._count = itertools.count()

    @property
    def bodies_hang(self) -> bool:
        """Whether bodies wait for a disk that hangs. The log may work all the same."""
        return self._bodies.watch.hangs or self._bodies.reads.hangs

    def try_disk(self) -> str:
        """Write again what found no room, and say why no snapshot can end now, or ""."""
        if self._bodies.watch.hangs:
            return DISK_HANGS
        return "" if self._bodies.write_again() else BODIES_FULL

    def apply(self, revision: int, command: bytes) -> Outcome:
        change = self.names.apply(revision, commands.decode(command))
        if change.added is not None:
            key, body = change.added
            in_place = not change.written or self._bodies.write(body, change.written)
            if self.is_witness and not body.is_inline:
                self.for_a_time[key] = revision, body
            if not in_place or (body.file and not self.is_witness):
                self.look_for({key: body})
        if change.gone:
            for key, _ in change.gone:
                self._seen(key)
                self._not_lost(key)
                self.for_a_time.pop(key, None)
                self.unchecked.pop(key, None)
            self._bodies.give_back([body for _, body in change.gone])
        self._wake()
        return change.outcome

    def snapshot(self) -> Iterator[bytes]:
        """The names. The last slice comes when all bodies are durable that the log has until it is cut."""
        slices = self.names.snapshot()
        self._bodies.give_back_segments(self.names.is_used)

        def wait() -> Iterator[bytes]:
            yield from slices
            while self._bodies.waits_for_room:
                yield b""
            synced = self._bodies.sync()
            while not synced.done():
                yield b""
            synced.result()

        return wait()

    def restore(self, slices: Iterable[bytes], dropped: Sequence[bytes] = ()) -> None:
        self.names = Names.restored(slices)
        for command in map(commands.decode, dropped):
            self._keep(command)
        self._bodies.sync().result()  # the log that has them, too, is about to go
        living: dict[int, list[tuple[int, int]]] = defaultdict(list)
        self.unseen.clear()
        self.due.clear()
        self.lost.clear()
        self.unchecked.clear()
        self.unseen_bytes = self.lost_bytes = 0
        kept = {key: body for key, body in self.names.bodies() if not body.is_inline}
        if self.is_witness:
            self.for_a_time = OrderedDict((key, (self.names.revision, body)) for key, body in kept.items())
        else:
            self.look_for(kept)
        for body in kept.values():
            if not body.file:
                living[body.at // SEGMENT_BYTES].append((body.at % SEGMENT_BYTES, body.size))
        self._bodies.give_back_gaps({number: sorted(spans) for number, spans in living.items()}, self.names.end)
        self._wake()

    def _keep(self, command: Command) -> None:
        """Write the body of a command that was not applied here, if it was committed: others count on this copy."""
        if isinstance(command, Create) and len(command.body) > INLINE_BYTES:
            body = self.names.find(command.key)
            if body is not None and not body.file and body.piece_is_whole(0, command.body):
                self._bodies.write(body, command.body)

    def look_for(self, bodies: dict[str, Body]) -> None:
        """Have somebody find them on this disk, or copy them."""
        for key in bodies.keys() & self.unseen.keys():
            self._seen(key)
        for key in bodies.keys() & self.lost.keys():
            self._not_lost(key)
        self.unseen.update(bodies)
        self.due.update(bodies)
        self.unseen_bytes += sum(body.size for body in bodies.values())
        self.has_unseen.set()

    def found(self, bodies: Iterable[tuple[str, Body]]) -> None:
        """Nobody has to look for them any more: they are on this disk, for good."""
        for key, body in bodies:
            if self.unseen.get(key) == body:
                self._seen(key)

    def _seen(self, key: str) -> None:
        if (body := self.unseen.pop(key, None)) is not None:
            self.unseen_bytes -= body.size
            self.due.pop(key, None)
            self.new_files.pop(body.file, None)

    def put_off(self, key: str, body: Body) -> None:
        """There is no room for it. It stays among the `unseen`."""
        if self.unseen.get(key) == body:
            self.due.pop(key, None)

    def take_up(self, key: str, body: Body) -> None:
        """If it was put off, it is looked for once more."""
        if self.unseen.get(key) == body:
            self.due[key] = body

    def note_new(self, file: str) -> None:
        """This file is sent here. It counts as new until it was looked for, which only operators are told."""
        self.new_files[file] = None
        if len(self.new_files) > NEW_FILES_MAX:
            del self.new_files[next(iter(self.new_files))]

    def counts_as_here(self, key: str, body: Body) -> bool:
        """Whether the key names this body, and nothing says that this site lacks it. A witness may have given it up."""
        return self.names.find(key) == body and key not in self.unseen and key not in self.lost

    @property
    def lacks_only_new(self) -> bool:
        """Whether this site has lost none of the `unseen`: it has just written them, or gets their third copy."""
        return all(body.file in self.new_files for body in self.unseen.values())

    def give_up(self, key: str, body: Body, piece: int) -> None:
        """Look for it no more: no site has that piece of it."""
        if self.unseen.get(key) == body:
            self._seen(key)
            self.lost[key] = body, piece
            self.lost_bytes += body.size

    def _not_lost(self, key: str) -> None:
        if key in self.lost:
            self.lost_bytes -= self.lost.pop(key)[0].size

    def look_for_lost(self) -> None:
        """A disk may be back that has them."""
        if self.lost:
            self.look_for({key: body for key, (body, _) in self.lost.items()})

    def both_have(self, revision: int, but_for_lost: bool = False) -> None:
        """The two other sites have all bodies that were named up to there: a witness gives up the small ones.

        `but_for_lost` says that they count some as lost. Any body here may be one of those, so each is asked about.
        """
        gone = []
        for _ in range(min(len(self.for_a_time), GIVEN_UP_MAX)):
            if next(iter(self.for_a_time.values()))[0] > revision:
                break
            key, (_, body) = self.for_a_time.popitem(last=False)
            if body.file or but_for_lost:
                self.unchecked[key] = body
                self.has_unchecked.set()
            else:
                gone.append((key, body))
        if gone:
            self.leave_to_others(gone)

    def leave_to_others(self, bodies: Sequence[tuple[str, Body]]) -> None:
        """A witness deletes its copies of these."""
        self.found(bodies)  # as far as it is concerned: it may have had no room for them
        self._bodies.give_back([body for _, body in bodies])

    async def reached(self, revision: int) -> None:
        """Return when everything up to there has been applied here."""
        if self.names.revision < revision:
            there = get_running_loop().create_future()
            heapq.heappush(self._waiting, (revision, next(self._count), there))
            await there

    def _wake(self) -> None:
        while self._waiting and self._waiting[0][0] <= self.names.revision:
            there = heapq.heappop(self._waiting)[2]
            if not there.done():
                there.set_result(None)
