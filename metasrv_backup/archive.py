"""The log behind the last backup, copied while it is written: so a disaster costs a second or two.

No datanode takes part in it. What a region wrote behind its files comes back with the backup (restoring.py). Where it
gets another owner, it is noted in which lane its log goes on, and that is copied as well. What was damaged in the log,
or deleted before it was copied, ends the copy of that lane up to the next backup, whose files have it. So there is
never a hole.

Up to when all of it is copied is noted beside it. Without such a note, only what a backup has is sure to come back.
"""

import secrets
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from itertools import chain
from typing import NamedTuple

from groundwork.core.errors import Damaged, MetasrvError, Refused, StoreUnavailable, Trimmed
from groundwork.core.ids import Lane, table_of
from groundwork.core.manifest import Manifest
from groundwork.core.ports import Chunk, Clock, LogReader
from groundwork.lanes.format import NONCE_BYTES, LaneObject, ObjectKind, decode_segment, encode_object
from groundwork.objects.manifests import last_manifests
from metasrv_backup.core.behind import (
    LOG,
    Piece,
    behind_files,
    last_of,
    note_for,
    piece_of,
    reaches,
    stays_of,
    up_to,
    without_gaps,
)
from metasrv_backup.core.documents import COPIED, MOVES, Copied, Move, Moves, Record, decode, encode
from metasrv_backup.core.ports import Cluster
from metasrv_backup.patience import PatientStore
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import Traffic, together

READ_BYTES_MAX = 128 << 20  # of the copied log, that a restore holds
PIECE_BYTES = 8 << 20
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
        self._leaving: set[Lane] = set()  # the last backup does not name them: they are copied up to the next one
        self._entered: set[Lane] = set()  # by regions since the last backup: the next one may not know of it
        self.behind: Record | None = None  # the backup that it goes on from
        self._known = Placement.of(cluster)  # by that backup
        self.copied_ms = 0  # everything that was written before is copied
        self._known_since = 0  # the number of the first backup that knew the same
        self._copied: Copied | None = None  # what is to be noted
        self._noted: Copied | None = None
        self.ended: dict[Lane, MetasrvError] = {}  # those that cannot be copied further before the next backup, and why

    def go_on_from(self, record: Record, known: Placement) -> None:
        """It copies on where it was, also what the files have meanwhile: who wants a moment in between needs that."""
        if self.behind is None:  # it did not know the lanes so far
            self.copied_ms = record.began_ms
        if self.behind is None or known != self._known:
            self._known_since = record.number
        self.behind, self._known = record, known
        named = {lane: at for lane, at in self._next.items() if lane in self._entered} | dict(record.log)
        self._entered = set()
        self._leaving = self._next.keys() - named.keys() - self._leaving
        self._next = {lane: self._next.get(lane, named.get(lane, 0)) for lane in (*named, *self._leaving)}
        self._first = {lane: self._first.get(lane, start) for lane, start in self._next.items()}
        self.ended = {}

    async def copy(self) -> None:
        """What came since the last time. Raises StoreUnavailable, Refused."""
        began_ms, ended = self._clock.wall_ms(), self.ended
        await self._note_moves()
        await together([self._copy(lane, start, ended) for lane, start in self._next.items() if lane not in ended])
        if self.behind is None or ended is not self.ended:  # a backup that was finished meanwhile may name other lanes
            return
        if not ended and self._known.holds(Placement.of(self._cluster)):
            self.copied_ms = began_ms
            if len(self._known.owners) >= self.behind.regions:  # else one opens, in a lane that may be unknown
                self._copied = Copied(self._sure_ms(self.behind), self._known_since, tuple(self._next.items()))
        elif all(isinstance(why, NotInStore) for why in ended.values()):  # nothing failed, and only the backup is sure
            self.copied_ms = max(self.copied_ms, self.behind.began_ms)

    def _sure_ms(self, behind: Record) -> int:
        """No later than the routes are known for; and by the clocks of the datanodes, where all of these are behind."""
        routes_ms = self._clock.wall_ms() - self._cluster.routes_age_ms()
        ahead_ms = max(0, -behind.clocks.most) if behind.clocks is not None else 0
        return int(max(0, min(self.copied_ms, routes_ms) - ahead_ms))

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
        earliest_ms = min(chunk.wall_ms for chunk in chunks)
        piece = Piece(lane, chunks[0].position, chunks[-1].position + 1, self._clock.wall_ms(), earliest_ms)
        body = b"".join(
            encode_object(ObjectKind.DATA, lane, chunk.position, bytes(NONCE_BYTES), [bytes(chunk.body)], chunk.wall_ms)
            for chunk in chunks
        )
        async with self._traffic.room_for(len(body)):
            await self._shelf.store.put(piece.key, body)
        if lane in self._next:  # a backup that was finished meanwhile may know that it is over
            self._next[lane] = max(self._next[lane], piece.end)


def _whole(lane: Lane, chunk: Chunk) -> Chunk:
    """Raises Damaged where it is not."""
    if chunk.damage is not None:
        raise Damaged(f"position {chunk.position} of lane {lane} is damaged: {chunk.damage}")
    return chunk


class End(NamedTuple):
    """How far a lane comes back."""

    position: int  # behind its last commit that does
    wall_ms: int  # when that was, by the clock of its datanode
    wanted: int  # what is between the two positions may have to come back as well, and cannot be read


class KeptLog:
    """The LogReader port on what was copied: of each lane up to its last commit at or before a moment, or all.

    Whatever the clock of its datanode did meanwhile, that is the beginning of the lane, without a hole.
    """

    def __init__(self, shelf: Shelf, to_ms: int | None = None, advice: Callable[[str], str] = lambda _: "") -> None:
        """`advice` says how to do without the object that has this key."""
        self._shelf, self._to_ms, self._advice = shelf, to_ms, advice
        self._moves: dict[int, list[Move]] | None = None
        self._seen: dict[Lane, list[Piece]] = {}
        self._read, self._read_bytes = dict[str, bytes](), 0  # pieces by their keys: each table asks for the same

    async def behind(self, record: Record, manifests: Iterable[Manifest]) -> list[Manifest]:
        """Those of a backup that go on behind it, each with the stays that come back."""
        moves = await self._moved()
        found = [behind_files(manifest, record.log, moves.get(manifest.region, ())) for manifest in manifests]
        going_on = [manifest for manifest in found if manifest is not None]
        left = {stay.lane for manifest in going_on for stay in manifest.stays if stay.end is not None}
        for stay in chain.from_iterable(manifest.stays for manifest in going_on):
            if stay.end is not None and stay.covered < stay.end:
                await self._look_up_to(stay.lane, stay.end)
        ends = dict[Lane, int]()
        for lane in left if self._to_ms is not None else ():
            known = await self._pieces(lane)
            position = (await self._end(known)).position
            if position < max((piece.end for piece in known), default=0):  # else it was copied no further
                ends[lane] = position
        return [up_to(manifest, ends) for manifest in going_on]

    async def _moved(self) -> dict[int, list[Move]]:
        """By region; read once."""
        if self._moves is None:
            moves: dict[int, list[Move]] = {}
            keys = await self._shelf.keys(MOVES)
            for key, body in zip(keys, await together(map(self._get, keys)), strict=True):
                for move in decode(body, Moves, key, self._advice(key)).regions if body is not None else ():
                    moves.setdefault(move.region, []).append(move)
            self._moves = moves
        return self._moves

    async def read(self, lane: Lane, start: int, end: int | None) -> AsyncIterator[Chunk]:
        """As the port has it. Raises Trimmed, too, where there is more behind a piece that is gone or was altered."""
        known = await self._pieces(lane)
        last = await self._end(known)
        stop = last.position if end is None else min(end, last.position)
        for piece in without_gaps(known, start) if start < stop else ():
            for position, found in enumerate(await self._commits(piece), piece.start):
                if position == start < stop:
                    yield Chunk(position, found.body, None, found.wall_ms)
                    start += 1
            if start < piece.end or start == stop:
                break
        # Nobody knows when the commits of a gap were written, unless one before it was too late already.
        too_late = any(piece.start <= start and piece.end > last.position for piece in known)
        at_gap = not too_late and any(piece.start > start for piece in known)
        if start != end and (start < last.wanted or at_gap):
            raise Trimmed(f"what lane {lane} had at position {start} is gone from the backups, or was altered")

    async def kept_ms(self, record: Record, clock: Clock) -> int:
        """Everything that was acknowledged before this moment comes back with that backup, but for what that lacks.

        To be asked first: pieces are listed once, and those that a later note counts on would be missed.
        """
        note = await self._note(record, clock)
        if note is None:
            return record.began_ms
        ends = dict(note.ends)
        for lane, start in record.log:
            if lane not in ends or not reaches(await self._pieces(lane), start, ends[lane]):
                return record.began_ms
        return max(record.began_ms, min(note.until_ms, self._to_ms or note.until_ms))

    async def _note(self, record: Record, clock: Clock) -> Copied | None:
        """None, too, where it is damaged: no row needs it, so it must not stop a restore."""
        while key := note_for(record.number, await self._shelf.keys(COPIED), clock.wall_ms()):
            body = await self._get(key)
            if body is not None:  # else a newer one took its place
                try:
                    return decode(body, Copied, key)
                except Damaged:
                    return None
        return None

    async def newest_ms(self, record: Record) -> int:
        """When the last commit of any lane was that comes back behind this backup; 0 where there is none."""
        found, starts = [0], dict(record.log)
        for move in chain.from_iterable((await self._moved()).values()):
            for stay in move.stays:
                starts.setdefault(stay.lane, stay.start)
        for lane, start in starts.items():
            known = await self._pieces(lane)
            last = last_of(known, self._to_ms)
            if last is not None and last.end > start:
                reached = await self._end(without_gaps(known, start))  # nothing, perhaps: then what is read says why
                found.append(max(record.began_ms, reached.wall_ms))
        return max(found)

    async def _end(self, pieces: Sequence[Piece]) -> End:
        """Of these of one lane."""
        last = last_of(pieces, self._to_ms)
        if last is None:
            return End(0, 0, 0)
        commits = await self._commits(last)
        in_time = [n for n, found in enumerate(commits) if self._to_ms is None or found.wall_ms <= self._to_ms]
        position = last.start + in_time[-1] + 1 if in_time else last.start
        whole = last.start + len(commits) == last.end
        return End(position, commits[in_time[-1]].wall_ms if in_time else 0, position if whole else last.end)

    async def _commits(self, piece: Piece) -> list[LaneObject]:
        """Up to the first that is not whole."""
        raw = self._read.get(piece.key)
        if raw is None:
            raw = await self._get(piece.key)
            if raw and piece.key not in self._read and self._read_bytes + len(raw) <= READ_BYTES_MAX:
                self._read[piece.key] = raw
                self._read_bytes += len(raw)
        return [found for found in decode_segment(raw or b"", piece.lane, piece.start) if found is not None]

    async def _get(self, key: str) -> bytes | None:
        """None where it is gone. One that cannot be read is not taken for gone: its store may only be away."""
        try:
            return (await self._shelf.store.get_many([key]))[0]
        except (Refused, StoreUnavailable) as error:
            if advice := self._advice(key):
                error.args = (f"{error}. {advice}",)
            raise

    async def _pieces(self, lane: Lane) -> list[Piece]:
        """As the plan of a restore found them: what is copied later stays away, and what is pruned is missed."""
        if lane not in self._seen:
            self._seen[lane] = [piece_of(key) for key in sorted(await self._shelf.keys(f"{LOG}{lane}/"))]
        return self._seen[lane]

    async def _look_up_to(self, lane: Lane, end: int) -> None:
        """A move is noted a moment before the end of the former lane is copied, and the plan may come in between."""
        known = await self._pieces(lane)
        if not any(piece.end >= end for piece in reversed(known)):
            found = map(piece_of, await self._shelf.keys(f"{LOG}{lane}/"))
            self._seen[lane] = sorted({*self._seen[lane], *(piece for piece in found if piece.start < end)})


async def all_kept_ms(shelf: Shelf, clock: Clock) -> int:
    """Everything that was acknowledged before this moment would come back, if all else were lost now.

    It goes by the last backup without an incomplete region, where there is one.
    """
    record = await shelf.record()
    if record.incomplete:
        record = next((one for one in reversed(await shelf.records()) if not one.incomplete), record)
    return await KeptLog(shelf).kept_ms(record, clock)
