"""The log behind the files of a backup: what its pieces are called, and which part of it a region needs.

    log/dn-1/0000010000000005/0/00000000000000000007-00000000000000000012-1766178943000-1766178942204

has what that lane has at the positions 7 to 11. The last two numbers are moments, in milliseconds since 1970: when it
was copied, and of its commits the earliest, by the clock of the datanode. Pieces may overlap, where two processes copy
one lane.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from groundwork.core.ids import Count, Lane, generation_of
from groundwork.core.manifest import Manifest, Stay
from metasrv_backup.core.documents import KeptRegion, Move, number_of

LOG = "log/"
# The nonce of an incomplete region's manifest whose stay says exactly where its files end. Older releases refuse a new
# field, and pass over this.
RESUMABLE = "resumable"


class Piece(NamedTuple):
    """The positions [start, end) of a lane."""

    lane: Lane
    start: int
    end: int
    copied_ms: int
    earliest_ms: int  # clocks are set: this need not be the first of its commits

    @property
    def key(self) -> str:
        """Its name in the store of backups."""
        return f"{LOG}{self.lane}/{self.start:020d}-{self.end:020d}-{self.copied_ms}-{self.earliest_ms}"


def piece_of(key: str) -> Piece:
    """The inverse of Piece.key."""
    lane, _, numbers = key.removeprefix(LOG).rpartition("/")
    return Piece(Lane.parse(lane), *map(int, numbers.split("-")))


def without_gaps(pieces: Iterable[Piece], start: int) -> list[Piece]:
    """Those of one lane that have everything from `start` on, in order, up to the first gap."""
    found: list[Piece] = []
    for piece in sorted(pieces, key=lambda piece: (piece.start, piece.end)):
        if piece.end <= start:
            continue
        if piece.start > start:
            break
        found.append(piece)
        start = piece.end
    return found


def reaches(pieces: Iterable[Piece], start: int, end: int) -> bool:
    """Whether those of one lane have all positions of [start, end)."""
    return end <= max((piece.end for piece in without_gaps(pieces, start)), default=start)


def note_for(number: int, keys: Iterable[str], now_ms: int) -> str | None:
    """Of these keys of `Copied`, the latest that speaks of that backup. A moment that is still to come says nothing."""
    fitting = (key for key in keys if int(key.rpartition("-")[2]) <= number and number_of(key) <= now_ms)
    return max(fitting, key=number_of, default=None)


def last_of(pieces: Iterable[Piece], to_ms: int | None) -> Piece | None:
    """The piece of a lane with its last commit at or before that moment, or with its last one; None where none has."""
    wanted = (piece for piece in pieces if to_ms is None or piece.earliest_ms <= to_ms)
    return max(wanted, key=lambda piece: piece.end, default=None)


def stays_of(versions: Sequence[Manifest]) -> tuple[Stay, ...]:
    """Those of some versions of a manifest in a row, each as it was last named: oldest first.

    The last one names no stay any more that files cover to its end: that is where it was covered.
    """
    earlier = (stay for manifest in versions[:-1] for stay in manifest.stays)
    ended = (replace(stay, end=stay.covered) if stay.end is None else stay for stay in earlier)
    return tuple({stay.key: stay for stay in (*ended, *versions[-1].stays)}.values())


def log_starts(told: Mapping[Lane, int], regions: Iterable[KeptRegion]) -> tuple[tuple[Lane, Count], ...]:
    """From where on each lane has what the files of these regions lack: as its datanode told, else by their manifests.

    A datanode that did not answer may take writes all the same. An incomplete region does not count.
    """
    covered: dict[Lane, int] = {}
    for stay in (stay for region in regions if not region.lacks for stay in region.manifest.stays if stay.end is None):
        covered[stay.lane] = min(stay.covered, covered.get(stay.lane, stay.covered))
    return tuple(sorted({**covered, **told}.items()))


def goes_on(region: KeptRegion) -> bool:
    """Whether the log can be replayed behind its files without a hole."""
    return not region.lacks or region.manifest.nonce == RESUMABLE


def behind_files(manifest: Manifest, log: Sequence[tuple[Lane, Count]], moves: Iterable[Move]) -> Manifest | None:
    """With the stays that go on behind its files, up to the last that is known; None where nothing is.

    `log` says of each lane from where on it has what the files of the backup lack. An idle region's manifest may be
    much older than that, and its earlier stays have nothing that its files lack.
    """
    starts = dict(log)
    first = next((stay for stay in manifest.stays if stay.end is None), None)
    if first is None:
        return None
    if manifest.nonce == RESUMABLE:  # its files may end before those of the whole regions
        starts[first.lane] = first.covered
    stays, epoch = [replace(first, covered=max(first.covered, starts.get(first.lane, 0)))], manifest.epoch
    for move in sorted(moves, key=lambda move: move.epoch):
        if generation_of(move.epoch) > generation_of(manifest.epoch):
            break  # that one may have begun from an older state, and ended the stay before rows that were copied
        known = {stay.key: stay for stay in move.stays}
        last = known.get(stays[-1].key)
        if last is None:  # it is older than the backup, or nobody saw the way there
            continue
        behind = move.stays[move.stays.index(last) + 1 :]
        if last.end is not None:
            stays[-1] = replace(stays[-1], end=max(last.end, stays[-1].covered))
        stays += (replace(stay, covered=stay.start) for stay in behind)
        epoch = max(epoch, move.epoch)
    if len(stays) == 1 and first.lane not in starts:
        return None
    return replace(manifest, epoch=epoch, stays=tuple(stays))


def up_to(manifest: Manifest, ends: Mapping[Lane, int]) -> Manifest:
    """Without what its region wrote after it left a lane that comes back only up to an earlier position than that."""
    for place, stay in enumerate(manifest.stays):
        if stay.end is not None and ends.get(stay.lane, stay.end) < stay.end:
            return replace(manifest, stays=(*manifest.stays[:place], replace(stay, end=None)))
    return manifest
