"""A log in object storage that belongs to one process at a time. Whoever takes it over puts the one before it out.

    metadata/log/{at:020d}          BEGIN at 0, then commands and marks, without gaps
    metadata/snapshots/{at:020d}    the state after the record `at`: the newest counts
    metadata/come/{id}              the replica `id`, one of those in it, waits for the others to go on with the state
    moving/{cluster}                a standalone is on its way into this store, and not all of it is here
    metadata/begun/{at:020d}/{id}   it has begun with the state at the END `at`

All rests on put-if-absent. Who takes the log over reads it to its end and puts a mark at the first free place. The
owner before it finds that mark where its next record should go, and is out: it never acknowledges again. Each rule is
tried, and left out, in tests/model/owned_model.py:

- A record is put only when the one before it is durable, so that nothing of an old owner can land behind a mark.
- Marks are never deleted: a name that is free again would let an old owner go on.
- Records are deleted only when a snapshot that covers them is durable. Who finds a newer snapshot than it began from,
  after its mark, begins anew: what it read may have lacked what was deleted meanwhile.
- That it still owns the log, the owner knows from a look at the next name, begun after it was asked.

An owner that finds a record or a snapshot which it does not remember was set back with its memory, and ends.
"""

import asyncio
import contextlib
import math
import secrets
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator
from functools import partial
from typing import TypeVar

import structlog

from groundwork.core.consensus import Applied, StateMachine
from groundwork.core.errors import AlreadyExists, BadInput, Damaged, ForeignCluster, NotFound, StoreUnavailable
from groundwork.core.ids import numbered
from groundwork.core.ports import Clock, ObjectStore
from groundwork.objects import generations
from groundwork.objects.keys import METADATA
from groundwork.objects.manifests import Readable
from groundwork.owned.format import Kind, Record, Snapshot, decode, encode
from groundwork.owned.sweeping import delete_commands, try_to_delete
from groundwork.owned.waiting import COME, come, patiently, read_own, until_all_have_come
from groundwork.runtime.retry import get_each
from groundwork.runtime.turns import Replaced

log = structlog.get_logger()
T = TypeVar("T")

LOG, SNAPSHOTS, BEGUN = f"{METADATA}log/", f"{METADATA}snapshots/", f"{METADATA}begun/"
FIRST = f"{LOG}{0:020d}"
MOVER = "who moved it into another store"  # as the old log names him
RECORDS_MAX = 500  # since the last snapshot; then there is a new one
READ_AT_ONCE = 32
SLICE_WAIT_MS = 10.0
PUT_BACK = "put back what was deleted or has expired, or restore a backup into another store"
SET_BACK = "this machine was set back to a snapshot with its memory: start it again, and it reads what it forgot"


async def listed_in(store: Readable, folder: str, start_after: str = "") -> list[str]:
    """The records, or the snapshots. Raises StoreUnavailable."""
    return numbered(await store.list(folder, start_after), folder)


async def has_log(store: ObjectStore, clock: Clock, patience_ms: float = math.inf) -> bool:
    """Whether a standalone has lived in the store. Waits for one that does not answer, as OwnedLog does."""
    return (await patiently(clock, lambda: store.get_many([FIRST]), patience_ms))[0] is not None


async def cluster_of(store: ObjectStore, new: str) -> str:
    """The cluster whose log the store holds; else `new`, and a log begins for that one, unless it is "".

    Raises BadInput where the store holds a cluster that keeps its metadata elsewhere, StoreUnavailable.
    """
    begun = await store.list(generations.PREFIX)  # first: a cluster of this kind begins with its log
    try:
        found = await store.get(FIRST)
    except NotFound:
        if not (begun or new):
            return new
        # An export puts record 1 before the first. The first is read again, since another may have begun just now.
        if await listed_in(store, LOG, _key(1)) and (await store.get_many([FIRST]))[0] is None:
            raise BadInput("object_store", f"it lacks {FIRST}, and has later records: {PUT_BACK}") from None
        if begun:
            raise BadInput(
                "object_store", "it holds a cluster whose metadata is on the disks of its metasrv: name an empty folder"
            ) from None
        try:
            await store.create(FIRST, encode(Record(Kind.BEGIN, new)))
        except AlreadyExists:
            found = await store.get(FIRST)
        else:
            return new
    return decode(FIRST, found, Record).cluster_id


class OwnedLog:
    """The log as one process sees it. `owner` says who that is, to the one that it replaces and to people.

    A request that the store has not done after `patience_ms` raises StoreUnavailable.
    """

    def __init__(
        self, store: ObjectStore, clock: Clock, machine: StateMachine, cluster_id: str, owner: str,
        records_max: int = RECORDS_MAX, patience_ms: float = math.inf,
    ) -> None:  # fmt: skip
        self._store, self._clock, self._machine, self._patience_ms = store, clock, machine, patience_ms
        self._cluster_id, self._owner, self._records_max = cluster_id, owner, records_max
        self._process = secrets.token_hex(16)
        self._swept = self._damaged = 0
        self._snapshot = 0  # where the newest one ends
        self._revision, self._next = 0, 1
        self._ended = False  # the last record that was read is an END
        self._last_owner = ""  # whose that record is
        self.term = 0  # the place of its mark: a later owner has a higher one

    # ---------------------------------------------------------------- taking it over

    async def take_over(self) -> None:
        """Bring the machine to where the log ends, and own it from there on. Waits for a store that does not answer.

        Raises ForeignCluster, BadInput, Damaged.
        """
        await self._take(Kind.MARK)

    async def _check_ours(self) -> None:
        held = await self._patiently(lambda: cluster_of(self._store, self._cluster_id))
        if held != self._cluster_id:
            raise ForeignCluster(
                f"cluster_id: the object store belongs to cluster {held}, this is {self._cluster_id}: "
                "correct cluster_id, or use an object store (or prefix) of its own"
            )

    async def end(self, replica_id: str, replicas: Collection[str]) -> None:
        """Bring the machine to where the log ends, and let nobody write there again: replicas go on from there.

        Not before all of them have come: else the owner would be out, and nobody in its place.
        """
        await self._check_ours()
        await come(self._store, self._clock, replica_id, replicas)
        await until_all_have_come(self._store, self._clock, replicas)
        await self._take(Kind.END, replicas)

    async def finish(self) -> None:
        """Bring the machine to where the log ends, and let nobody write there again."""
        await self._take(Kind.END)

    @property
    def ended_by(self) -> str | None:
        """Who ended it, so that nobody may write behind what was read; None where nobody has."""
        return self._last_owner if self._ended else None

    async def read(self) -> None:
        """Bring the machine to where the log is by now, and change nothing."""
        whole = False
        while not whole:
            if await self._restore():
                await self._read()
                whole = await self._newest() == self._snapshot

    async def begin(self, who: str, mine: bytes) -> bool:
        """Whether `who` may go on with what finish() has read: not a second time, when it forgot what it promised.

        It keeps `mine` until it has begun: who comes with other bytes has lost its disk.
        """
        try:
            await self._patiently(lambda: self._store.create(self._begun(who), mine))
        except AlreadyExists:
            return (await self._get([self._begun(who)]))[0] == mine
        return True

    async def who_began(self) -> set[str]:
        """Those who have gone on with it before."""
        return {key.rpartition("/")[2] for key in await self._patiently(lambda: self._store.list(self._begun("")))}

    def _begun(self, who: str) -> str:
        return f"{BEGUN}{self._next - 1:020d}/{who}"

    async def go_on(self, closed: int, revision: int, state: list[bytes]) -> None:
        """Keep the last state of a cluster as a snapshot behind the END, so that a standalone may start from it.

        Any number may call it, at any time: nothing happens where somebody has gone on from there already, which shows
        in the revision that the log ends with. `closed` is the one after which the cluster changed nothing.
        """
        if not await has_log(self._store, self._clock):  # it was a cluster from its first day on
            for at, kind in ((1, Kind.END), (0, Kind.BEGIN)):  # never a log that could be taken over
                with contextlib.suppress(AlreadyExists):
                    record = encode(Record(kind, self._cluster_id))
                    await self._patiently(lambda at=at, record=record: self._store.create(_key(at), record))  # type: ignore[misc]
        await self.read()
        if not self._ended or self._revision >= closed:
            return
        came = await self._patiently(lambda: self._store.list(COME))
        await self._patiently(lambda: self._store.delete(came))
        body = encode(Snapshot(self._cluster_id, revision, self._swept, state))
        with contextlib.suppress(AlreadyExists):
            await self._patiently(lambda: self._store.create(_snapshot_key(self._next), body))
        log.info("state_is_in_the_store", means="a standalone may start there", revision=revision)

    async def _take(self, kind: Kind, replicas: Collection[str] = ()) -> None:
        await self._check_ours()
        while not await self._try_to_take(kind, replicas):
            log.info("metadata_read_again", reason="a newer snapshot has come while it was read")

    async def _try_to_take(self, kind: Kind, replicas: Collection[str]) -> bool:
        """False where the owner before took a snapshot meanwhile, and may have deleted what is missing here."""
        if not await self._restore():
            return False
        # The others may have been a cluster meanwhile. go_on() deletes who has come before it puts its snapshot.
        await until_all_have_come(self._store, self._clock, replicas)
        mark = encode(Record(kind, self._cluster_id, self._process, self._owner))
        while not await self._read():
            if self.ended_by == MOVER != self._owner:
                then = "name that one" if kind is Kind.END else "type the command that moved it again"
                raise BadInput("object_store", f"all of it is in another store: {then}")
            if self._ended and kind is Kind.END:
                break
            if self._ended:
                raise BadInput(
                    "object_store", "a cluster lives there: `metactl meta export` gives it up for a standalone"
                )
            try:
                await self._patiently(lambda: self._store.create(_key(self._next), mark))
            except AlreadyExists:
                continue  # the owner was faster, or this is the mark of which nobody answered: it is read in any case
        return await self._newest() == self._snapshot

    async def _restore(self) -> bool:
        at = self._snapshot = await self._newest()
        if at:
            try:
                raw = await self._patiently(lambda: self._store.get(_snapshot_key(at)))
            except NotFound:
                return False
            found = decode(_snapshot_key(at), raw, Snapshot)
            self._machine.restore(found.slices)
            self._revision, self._swept = found.revision, found.swept
        self._next, self._ended = at + 1, False
        return True

    async def _read(self) -> bool:
        """Apply what is there; True at this process's own mark. Raises Damaged."""
        keys = await self._patiently(self._unread)
        whole = [key for at, key in enumerate(keys, self._next) if key == _key(at)]
        for start in range(0, len(whole), READ_AT_ONCE):
            few = whole[start : start + READ_AT_ONCE]
            for key, raw in zip(few, await self._get(few), strict=True):
                if raw is None:
                    return False  # deleted just now: the look behind the mark finds the snapshot
                record = decode(key, raw, Record)
                self._next += 1
                self._ended, self._last_owner = record.kind is Kind.END, record.owner
                if record.process == self._process:
                    self.term = self._next - 1
                    return True
                self._apply(record.commands)
        if len(whole) < len(keys):
            await self._check_gap()
        return False

    async def _unread(self) -> list[str]:
        """The records that follow. To the client of S3, an error page with the status 200 is an empty listing."""
        listed = partial(listed_in, self._store, LOG, _key(self._next - 1))
        keys = await listed()
        if not keys and (await self._store.get_many([_key(self._next)]))[0] and not (keys := await listed()):
            raise StoreUnavailable(f"the store has {_key(self._next)}, and does not list it")
        return keys

    async def _check_gap(self) -> None:
        """Raises Damaged, unless the listing missed a record that was just put, or a newer snapshot covers it."""
        key = _key(self._next)
        if (await self._get([key]))[0] is None and await self._newest() == self._snapshot:
            raise Damaged(
                f"{key} is missing, or a snapshot in {SNAPSHOTS} that covers it, and later records are there: "
                "put it back, or restore a backup"
            )

    async def _newest(self) -> int:
        keys = await self._patiently(lambda: listed_in(self._store, SNAPSHOTS))
        return int(keys[-1].removeprefix(SNAPSHOTS)) if keys else 0

    # ---------------------------------------------------------------- owning it

    async def append(self, commands: list[bytes]) -> list[Applied]:
        """Make commands durable, and apply them. One call at a time. Raises Replaced."""
        await self._put(Kind.COMMANDS, commands)
        return self._apply(commands)

    async def give_up(self) -> None:
        """End it as finish() does, but only where nobody has taken it over since. Raises Replaced."""
        await self._put(Kind.END, [])

    async def _put(self, kind: Kind, commands: list[bytes]) -> None:
        key, body = _key(self._next), encode(Record(kind, self._cluster_id, self._process, self._owner, commands))
        while True:
            try:
                await self._patiently(lambda: self._store.create(key, body))
                break
            except AlreadyExists:
                if await self._has(key, body):
                    break  # of which nobody answered
        self._next += 1

    def _apply(self, commands: list[bytes]) -> list[Applied]:
        applied = []
        for command in commands:
            self._revision += 1
            applied.append(Applied(self._revision, self._machine.apply(self._revision, command)))
        return applied

    async def look(self) -> None:
        """Know that this process owned the log after the call. Not while append() runs. Raises Replaced, Damaged."""
        await self._has(_key(self._next), None)

    async def is_intact(self) -> bool:
        """Whether the store still has this process's last record, or its mark where a snapshot covers that record."""
        at = self._next - 1 if self._next - 1 > self._snapshot else self.term
        try:
            is_there = self._if_mine(_key(at), await read_own(self._store, self._clock, _key(at), FIRST)) is not None
        except Damaged:
            self._damaged = at  # only the memory has what it said, so this process must go on: a snapshot is due
            return True
        if not is_there and self.term != at <= self._snapshot:  # it has deleted that one itself meanwhile
            return await self.is_intact()
        # A snapshot that it has forgotten would have freed the names of its next records, and left its mark.
        if (not is_there or at == self.term) and (newest := await self._newest()) >= self._next:
            await self.look()  # it may be that of a later owner
            raise Damaged(f"{_snapshot_key(newest)} is ahead of this process, so {SET_BACK}")
        return is_there

    async def _has(self, key: str, sent: bytes | None) -> bool:
        """Whether the record is there. Raises Replaced, and Damaged for one of its own that is not the one it sent."""
        raw = self._if_mine(key, (await self._get([key]))[0])
        if raw not in (None, sent):
            raise Damaged(f"{key} is of this process, which does not remember it, so {SET_BACK}")
        return raw is not None

    def _if_mine(self, key: str, raw: bytes | None) -> bytes | None:
        """The record of this process; None where there is none. Raises Replaced where it is another's."""
        if raw is not None and (record := decode(key, raw, Record)).process != self._process:
            raise Replaced(record.owner)
        return raw

    # ---------------------------------------------------------------- snapshots

    @property
    def is_long(self) -> bool:
        """Whether a snapshot is due."""
        return self._next - 1 - self._snapshot >= self._records_max or self._damaged > self._snapshot

    def compact(self) -> Coroutine[None, None, None]:
        """Keep the state as of this call as a snapshot, and delete what it covers. One at a time."""
        return self._compact(self._next - 1, self._revision, self._machine.snapshot())

    async def _compact(self, at: int, revision: int, slices: Iterator[bytes]) -> None:
        held: list[bytes] = []
        for piece in slices:
            held.append(piece)
            await (asyncio.sleep(0) if piece else self._clock.sleep(SLICE_WAIT_MS))
        body = encode(Snapshot(self._cluster_id, revision, self._swept, [piece for piece in held if piece]))
        with contextlib.suppress(AlreadyExists):  # its own, of which nobody answered, or the same state from another
            await self._patiently(lambda: self._store.create(_snapshot_key(at), body))
        self._snapshot = at
        log.info("metadata_snapshot", at=at, size_bytes=len(body))
        await self._sweep(at)

    async def _sweep(self, end: int) -> None:
        """Delete the commands up to `end`, and older snapshots. Marks stay. What the store keeps is tried next time."""
        are_gone = True
        keys = await self._patiently(lambda: listed_in(self._store, LOG, _key(self._swept)))
        covered = [key for key in keys if key <= _key(end)]
        for start in range(0, len(covered), READ_AT_ONCE):
            are_gone &= await delete_commands(self._store, covered[start : start + READ_AT_ONCE])
        self._swept = end if are_gone else self._swept
        snapshots = await self._patiently(lambda: listed_in(self._store, SNAPSHOTS))
        await try_to_delete(self._store, [key for key in snapshots if key < _snapshot_key(end)])

    async def _get(self, keys: list[str]) -> list[bytes | None]:
        return list(await get_each(self._store, keys, self._patiently))

    async def _patiently(self, call: Callable[[], Awaitable[T]]) -> T:
        """Repeat what may be repeated: reads, and puts of the same bytes under the same name."""
        return await patiently(self._clock, call, self._patience_ms)


def _key(at: int) -> str:
    return f"{LOG}{at:020d}"


def _snapshot_key(at: int) -> str:
    return f"{SNAPSHOTS}{at:020d}"
