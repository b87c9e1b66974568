"""Reading the log that a follower has copied (archive.py): what comes back of it, and up to which moment."""

from bisect import bisect_left
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from itertools import chain
from typing import NamedTuple

from groundwork.core.errors import Damaged, Refused, StoreUnavailable, Trimmed
from groundwork.core.ids import Lane
from groundwork.core.manifest import Manifest
from groundwork.core.ports import Chunk, Clock
from groundwork.lanes.format import LaneObject, decode_segment
from metasrv_backup.core.behind import (
    LOG,
    Piece,
    behind_files,
    last_of,
    note_for,
    piece_of,
    reaches,
    up_to,
    without_gaps,
)
from metasrv_backup.core.documents import COPIED, MOVES, Copied, Move, Moves, Record, decode, number_of
from metasrv_backup.shelf import Shelf
from metasrv_backup.traffic import together

READ_BYTES_MAX = 128 << 20  # of the copied log, that a restore holds
PIECES_AT_ONCE = 8  # are read at once, and held beside READ_BYTES_MAX; each has up to about 8 MB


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
        self.cut_short = list[Lane]()  # as kept_ms() found: a note counts on last pieces that are not there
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
        """As the port has it. Raises Trimmed, too, where there is more behind a gap, or behind an altered piece."""
        known = await self._pieces(lane)
        last = await self._end(known)
        stop = last.position if end is None else min(end, last.position)
        async for piece, commits in self._in_order(_needed(known, start, stop)):
            for position, found in enumerate(commits, piece.start):
                if position == start < stop:
                    yield Chunk(position, found.body, None, found.wall_ms)
                    start += 1
            if start < piece.end or start == stop:
                break
        # Nobody knows when the commits of a gap were written, unless one before it was too late already.
        too_late = any(piece.start <= start and piece.end > last.position for piece in known)
        at_gap = not too_late and any(piece.start > start for piece in known)
        if start != end and (start < last.wanted or at_gap):
            why = "was never copied, is gone from the backups, or was altered"
            raise Trimmed(f"what lane {lane} had at position {start} {why}")

    async def _in_order(self, pieces: Sequence[Piece]) -> AsyncIterator[tuple[Piece, list[LaneObject]]]:
        """Each with its commits. A lane has one for each second, so several wait for a far store side by side."""
        for at in range(0, len(pieces), PIECES_AT_ONCE):
            some = pieces[at : at + PIECES_AT_ONCE]
            for one in zip(some, await together(map(self._commits, some)), strict=True):
                yield one

    async def passed_over(self, record: Record) -> list[str]:
        """The keys of the objects that were set aside, and may have rows behind this backup or lead to some.

        Nothing else shows that the last piece of a lane is missing, or a note of moves.
        """
        starts = dict(record.log)

        def is_needed(piece: Piece) -> bool:
            is_behind = piece.end > starts[piece.lane] if piece.lane in starts else piece.copied_ms >= record.began_ms
            return is_behind and (self._to_ms is None or piece.earliest_ms <= self._to_ms)

        moves = [key for key in await self._shelf.set_aside(MOVES) if number_of(key) >= record.began_ms]
        return moves + [key for key in await self._shelf.set_aside(LOG) if is_needed(piece_of(key))]

    async def kept_ms(self, record: Record, clock: Clock) -> int:
        """Everything that was acknowledged before this moment comes back with that backup, but for what that lacks.

        To be asked first: pieces are listed once, and those that a later note counts on would be missed.
        """
        note = await self._note(record, clock)
        if note is None:
            return record.began_ms
        ends = dict(note.ends)
        for lane, start in record.log:
            if ends.get(lane, 0) > max([start, *(piece.end for piece in await self._pieces(lane))]):
                self.cut_short.append(lane)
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


def _needed(known: Sequence[Piece], start: int, stop: int) -> list[Piece]:
    """Those with the positions [start, stop), up to the first gap. A later one is not read: it may be unreadable."""
    pieces = without_gaps(known, start) if start < stop else []
    return pieces[: bisect_left(pieces, stop, key=lambda piece: piece.end) + 1]


async def all_kept_ms(shelf: Shelf, clock: Clock) -> int:
    """Everything that was acknowledged before this moment would come back, if all else were lost now.

    It goes by the last backup without an incomplete region, where there is one.
    """
    record = await shelf.record()
    if record.incomplete:
        record = next((one for one in reversed(await shelf.records()) if not one.incomplete), record)
    return await KeptLog(shelf).kept_ms(record, clock)
