"""The log behind the last backup, copied while it is written: so a disaster costs a second or two.

No datanode takes part in it. What a region wrote behind its files comes back with the backup (restoring.py). Where it
gets another owner, it is noted in which lane its log goes on, and that is copied as well. What was damaged in the log,
or deleted before it was copied, ends what comes back of that lane up to the next backup, whose files have it. So there
is never a hole. Behind a trim it copies on all the same: the next trim may come before that backup is done.

Up to when all of it is copied is noted beside it. Without such a note, only what a backup has is sure to come back.
"""

import asyncio
import math
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakValueDictionary

from groundwork.core.errors import Damaged, MetasrvError, Trimmed
from groundwork.core.ids import Lane, table_of
from groundwork.core.ports import Chunk, Clock, LogReader
from groundwork.lanes.format import NONCE_BYTES, ObjectKind, encode_object
from groundwork.objects.manifests import last_manifests
from metasrv_backup.core.behind import (
    Piece,
    stays_of,
)
from metasrv_backup.core.documents import MOVES, Copied, Move, Moves, Record, encode
from metasrv_backup.core.ports import Cluster
from metasrv_backup.patience import PatientStore
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import Traffic, together

PIECE_BYTES = 8 << 20
LATE_MS = 2_000  # a round that takes longer is waited for by no lane
VERSIONS_MAX = 16  # of a manifest, in which a move is looked for


class NotInStore(Trimmed):
    """The object store has nothing of a lane, as where the log is in Kafka. Only backups protect its rows."""


class Placement(NamedTuple):
    """What the routes say at one moment. A backup that begins after it knows all of that."""

    owners: Mapping[int, int]
    versions: Mapping[int, int]

    @classmethod
    def of(cls, cluster: Cluster) -> "Placement":
        """As it is now."""
        return cls(cluster.owners(), cluster.versions())

    def includes(self, later: "Placement") -> bool:
        """Whether no region has got an owner since, and no table was made or altered."""
        no_new_owner = later.owners is self.owners or later.owners.items() <= self.owners.items()
        return no_new_owner and later.versions.items() <= self.versions.items()

    def holds(self, later: "Placement") -> bool:
        """Whether no region is on its way to an owner, either: it takes writes there before it counts as serving."""
        away = () if later.owners is self.owners else self.owners.keys() - later.owners.keys()
        return self.includes(later) and not any(table_of(region) in later.versions for region in away)


class Archive:
    """Copies the lanes that the last backup names, and those to which regions have moved since."""

    def __init__(
        self, cluster: Cluster, source: PatientStore, logs: LogReader, shelf: Shelf, traffic: Traffic, clock: Clock
    ) -> None:
        """To be made before the first backup begins: it notes which regions get other owners from now on."""
        self._cluster, self._source = cluster, source
        self._logs, self._shelf, self._traffic, self._clock = logs, shelf, traffic, clock
        self._owners = dict(cluster.owners())
        self._looked_at: Placement | None = None  # its moves are noted
        self._first: dict[Lane, int] = {}  # where the copy of each lane begins
        self._next: dict[Lane, int] = {}
        self._turns = WeakValueDictionary[Lane, asyncio.Lock]()  # one copies a lane at a time
        self._round_ms = math.inf  # when the copy() began that is under way
        self._leaving: set[Lane] = set()  # the last backup does not name them: they are copied up to the next one
        self._entered: set[Lane] = set()  # by regions since the last backup: the next one may not know of it
        self.behind: Record | None = None  # the backup that it goes on from
        self._known = Placement.of(cluster)  # by that backup
        self.copied_ms = 0  # everything that was written before is copied
        self.found_ms = 0  # when there was last something to copy
        self._known_since = 0  # the number of the first backup that knew the same
        self._copied: Copied | None = None  # what is to be noted
        self._noted: Copied | None = None
        self.ended: dict[Lane, MetasrvError] = {}  # those that have a gap up to the next backup, and why
        self._gaps: dict[Lane, range] = {}  # those behind which it has copied on

    def go_on_from(self, record: Record, known: Placement) -> None:
        """It copies on where it was, also what the files have meanwhile: who wants a moment in between needs that."""
        if self.behind is None:  # it did not know the lanes so far
            self.copied_ms = record.began_ms
        if self.behind is None or known != self._known:
            self._known_since = record.number
        self.behind, self._known = record, known
        for lane, gap in self._gaps.items():
            if dict(record.log).get(lane, 0) < gap.stop:  # its files may lack some of that, so it has to be met again
                self._next[lane] = min(self._next[lane], gap.start)
        named = {lane: at for lane, at in self._next.items() if lane in self._entered} | dict(record.log)
        self._entered = set()
        self._leaving = self._next.keys() - named.keys() - self._leaving
        self._next = {lane: self._next.get(lane, named.get(lane, 0)) for lane in (*named, *self._leaving)}
        self._first = {lane: self._first.get(lane, start) for lane, start in self._next.items()}
        self.ended, self._gaps = {}, {}

    async def copy(self) -> None:
        """What came since the last time. Raises StoreUnavailable, Refused."""
        began_ms, ended = self._clock.wall_ms(), self.ended
        self._round_ms = self._clock.now_ms()
        try:
            await self._note_moves()
            await together([self._in_turn(lane, ended) for lane in self._next if self._goes_on(lane)])
        finally:
            self._round_ms = math.inf
        if self.behind is None or ended is not self.ended:  # a backup that was finished meanwhile may name other lanes
            return
        if not ended and self._known.holds(Placement.of(self._cluster)):
            self.copied_ms = began_ms
            if len(self._known.owners) >= self.behind.regions:  # else one opens, in a lane that may be unknown
                self._copied = Copied(self._sure_ms(self.behind), self._known_since, tuple(self._next.items()))
        elif all(isinstance(why, NotInStore) for why in ended.values()):  # nothing failed, and only the backup is sure
            self.copied_ms = max(self.copied_ms, self.behind.began_ms)

    async def copy_beside(self, every_ms: float) -> None:
        """For ever: while copy() waits for one object, all other lanes are copied on. They would be trimmed else."""

        async def read_on(lane: Lane) -> None:
            if not self._turns.setdefault(lane, asyncio.Lock()).locked() and self._goes_on(lane):
                with suppress(MetasrvError):  # the next copy() meets the same, and says so
                    await self._in_turn(lane, self.ended)

        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._clock.sleep(every_ms)
                for lane in self._next if self._clock.now_ms() - self._round_ms >= LATE_MS else ():
                    tasks.create_task(read_on(lane))

    def _goes_on(self, lane: Lane) -> bool:
        """Behind one gap, and not behind a second one, or damage."""
        why, gap = self.ended.get(lane), self._gaps.get(lane)
        return why is None or (gap is not None and isinstance(why, Trimmed) and why.gone is gap)

    async def _in_turn(self, lane: Lane, ended: dict[Lane, MetasrvError]) -> None:
        async with self._turns.setdefault(lane, asyncio.Lock()):
            if lane in self._next:
                await self._copy(lane, self._next[lane], ended)

    def _sure_ms(self, behind: Record) -> int:
        """No later than the routes are known for; and by the clocks of the datanodes, where all of these are behind."""
        routes_ms = self._clock.wall_ms() - self._cluster.routes_age_ms()
        ahead_ms = max(0, -behind.clocks.most) if behind.clocks is not None else 0
        return int(max(0, min(self.copied_ms, routes_ms) - ahead_ms))

    def has_all(self, but_ms: float) -> bool:
        """Whether the last backup and the copied log have all rows, but for those of the last so many milliseconds."""
        if self.behind is None or self.behind.incomplete or self._copied is None:
            return False
        is_recent = 0 <= self._clock.wall_ms() - self._copied.until_ms <= but_ms
        return is_recent and not self.ended and self._known.holds(Placement.of(self._cluster))

    async def note_copied(self) -> None:
        """Write down how far everything is copied, if that is news. Raises StoreUnavailable, Refused.

        It takes the place of the last note, unless that speaks of backups with other tables or owners.
        """
        note, before = self._copied, self._noted
        if note is None or (before is not None and before.key == note.key):
            return
        await self._shelf.store.put(note.key, encode(note))
        self._noted = note
        if before is not None and before.first == note.first:
            await self._shelf.store.delete([before.key])

    async def _note_moves(self) -> None:
        """Where the log of regions goes on that have another owner than the last time, or had before their drop."""
        owners, tables = now = Placement.of(self._cluster)
        if now == self._looked_at:
            return
        moved = [region for region, epoch in owners.items() if self._owners.get(region, epoch) != epoch]
        dropped = [region for region in self._owners.keys() - owners.keys() if table_of(region) not in tables]
        found = await together(self._move(region, owners.get(region, 0)) for region in (*moved, *dropped))
        moves = [move for move in found if move is not None and move.epoch != self._owners[move.region]]
        if moves:
            key = f"{MOVES}{self._clock.wall_ms()}-{secrets.token_hex(8)}"
            await self._shelf.store.put(key, encode(Moves(tuple(moves))))
        for move in moves:
            for stay in move.stays:
                if stay.epoch > self._owners[move.region]:
                    self._enter(stay.lane, stay.start)
        self._owners |= owners
        for region in dropped:
            del self._owners[region]
        self._looked_at = now

    def _enter(self, lane: Lane, start: int) -> None:
        """The log of a region goes on there."""
        self._entered.add(lane)
        self._leaving.discard(lane)
        if lane not in self._next or start < self._first[lane]:
            self._first[lane] = self._next[lane] = start

    async def _move(self, region: int, epoch: int) -> Move | None:
        """None where its manifest is damaged: the next backup says so."""
        try:
            versions = await last_manifests(self._source, region, 2)
            if versions and versions[0].epoch > self._owners[region]:  # the way there is in older ones
                versions = await last_manifests(self._source, region, VERSIONS_MAX)
        except Damaged:
            return None
        versions = [one for one in versions if not one.tombstone]
        return Move(region, max(epoch, versions[-1].epoch), stays_of(versions)) if versions else None

    async def _copy(self, lane: Lane, start: int, ended: dict[Lane, MetasrvError]) -> None:
        """`ended` is that of the backup which it goes on from: the next one may have what is missing."""
        try:
            await self._read_on(lane, start)
        except (Damaged, Trimmed) as error:
            in_files = dict(self.behind.log).get(lane, 0) if self.behind is not None else 0
            if self._next.get(lane, in_files) < in_files:
                self._next[lane] = in_files
                await self._copy(lane, in_files, ended)
            elif lane in self._leaving:
                del self._next[lane]
            else:
                ended[lane] = error
                if isinstance(error, Trimmed) and error.gone and ended is self.ended and lane not in self._gaps:
                    self._gaps[lane], self._next[lane] = error.gone, error.gone.stop

    async def _read_on(self, lane: Lane, start: int) -> None:
        chunks, size = list[Chunk](), 0
        try:
            async for chunk in self._logs.read(lane, start, None):
                chunks.append(_whole(lane, chunk))
                size += len(chunk.body)
                if size >= PIECE_BYTES:
                    await self._put(lane, chunks)
                    chunks, size = [], 0
        except (Damaged, Trimmed):
            await self._put(lane, chunks)  # what came before it
            raise
        await self._put(lane, chunks)

    async def _put(self, lane: Lane, chunks: Sequence[Chunk]) -> None:
        """Nothing where there are none."""
        if not chunks:
            return
        self.found_ms = self._clock.wall_ms()
        earliest_ms = min(chunk.wall_ms for chunk in chunks)
        piece = Piece(lane, chunks[0].position, chunks[-1].position + 1, self._clock.wall_ms(), earliest_ms)
        body = b"".join(
            encode_object(ObjectKind.DATA, lane, chunk.position, bytes(NONCE_BYTES), [bytes(chunk.body)], chunk.wall_ms)
            for chunk in chunks
        )
        async with self._traffic.room_for(len(body), of_log=True):
            await self._shelf.store.put(piece.key, body)
        # A backup that was finished meanwhile may know that it is over, and a move may have set it back. 0 is no chunk.
        if lane in self._next and piece.start <= max(1, self._next[lane]):
            self._next[lane] = max(self._next[lane], piece.end)


def _whole(lane: Lane, chunk: Chunk) -> Chunk:
    """Raises Damaged where it is not."""
    if chunk.damage is not None:
        raise Damaged(f"position {chunk.position} of lane {lane} is damaged: {chunk.damage}")
    return chunk
