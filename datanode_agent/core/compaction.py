"""Which SSTs to merge, and which to let go: so that few overlap, their number is bounded, and no old value returns.

A flush cuts its rows at the borders of windows of time, so files overlap within a window only. There they are merged
soon: a scan reads files that overlap none as they are. Those are merged where too many are small, neighbours in time;
tiers grow by four. Files are merged only where no other file that has rows of their times lies between them in the
order of writes: a merged row has one place in that order, and an old field in it would otherwise win over a newer one
(tests/model/merge_model.py).

No file is made to reach over a long gap in time beside which rows still come. One row of a wrong clock would else be
in a file that overlaps all later ones: none of them could expire, and a scan would have to hold them all at once.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from heapq import heappop, heappush
from itertools import groupby, pairwise
from math import isqrt
from operator import attrgetter, itemgetter
from typing import NamedTuple

from msgspec.structs import replace

from groundwork.core.manifest import Sst, columns_of, in_order, of_times

Unit = list[Sst]  # merged as a whole, or not at all

TIER_FACTOR = 4
TIER_LOWEST_BYTES = 64 << 10  # a follower of backups has a slow region flush some rows every ten seconds
LATE_SHARE = 16  # of a window that no longer gets most rows: merged for late ones that are such a part of it
SLICE_FILES = 12  # that a scan merges at once, unless more than half of them have rows of one moment
FAR_S = 24 * 3600  # files with no longer gap in time between them are one era
ERAS_APART = 3  # so many of those that were last written to are merged with no other
FOOTER_SHARE = 200  # a footer in the making takes about rows * columns**2 / FOOTER_SHARE bytes of memory


class Group(NamedTuple):
    """SSTs whose times overlap, directly or over others, and from when to when. No other file has rows of that time."""

    ssts: list[Sst]
    min_ts: int
    max_ts: int


def grouped(files: Iterable[Sst], gap: int = 0) -> list[Group]:
    """In the order of time. With a `gap`, files that are no further apart than that count as overlapping."""
    groups, ssts, end = list[Group](), list[Sst](), 0
    for sst in sorted(files, key=attrgetter("min_ts")):
        if ssts and sst.min_ts > end + gap:
            groups.append(Group(ssts, ssts[0].min_ts, end))
            ssts = []
        if not ssts or sst.max_ts > end:
            end = sst.max_ts
        ssts.append(sst)
    return [*groups, Group(ssts, ssts[0].min_ts, end)] if ssts else []


def condensed(files: Iterable[Sst], file_bytes_max: int, far: int) -> list[Sst]:
    """The same for the choice of a merge, which then takes far less time. `far` is FAR_S in their unit.

    A full file that overlaps none and has no deletions only keeps others apart. So one stands for each run of such.
    """

    def is_done(group: Group) -> bool:
        return len(group.ssts) == 1 and group.ssts[0].bytes >= _full(file_bytes_max) and not group.ssts[0].deletions

    left = list[Sst]()
    for done, groups in groupby(grouped(files), key=is_done):
        some = [sst for group in groups for sst in group.ssts]
        if done:
            eras = [(max(era.ssts, key=attrgetter("max_order")), era) for era in grouped(some, far)]
            some = [replace(newest, min_ts=era.min_ts, max_ts=era.max_ts) for newest, era in eras]
        left += some
    return left


def sliced(group: Group) -> Iterator[Group]:
    """The same times in parts that have fewer files each, where it has many. A file may be in several parts.

    Files may form a chain in which each overlaps only the next, or one of them may reach over all others.
    """
    start, ssts, ends = group.min_ts, list[Sst](), list[int]()
    for sst in group.ssts:  # as grouped() has sorted them
        while ends and ends[0] < sst.min_ts:
            heappop(ends)
        if len(ssts) >= max(SLICE_FILES, 2 * len(ends)):  # else most of them would be read twice
            yield Group(ssts, start, sst.min_ts - 1)
            start, ssts = sst.min_ts, [one for one in ssts if one.max_ts >= sst.min_ts]
        ssts.append(sst)
        heappush(ends, sst.max_ts)
    yield Group(ssts, start, group.max_ts)


def weighed(sst: Sst, columns: int) -> Sst:
    """The file as merges have to count it: no smaller than the memory that a new footer for its rows would take.

    The footer has an entry for each column of each row group, and the more columns, the fewer rows fit into a group.
    So a few megabytes of rows that are older than most columns of their table may take gigabytes.
    """
    footer_bytes = sst.rows * columns**2 // FOOTER_SHARE
    return replace(sst, bytes=footer_bytes) if footer_bytes > sst.bytes else sst


def width(sst: Sst, columns: int, beside: Mapping[str, int]) -> int:
    """The columns by which it is weighed: its own, or as many as a merge found in it and its neighbours together."""
    return max(columns_of(sst.key, columns), min(columns, beside.get(sst.key, 0)))


def columns_max(widths: Mapping[Sst, int], file_bytes_max: int) -> int:
    """How many columns these files may have together, if their merge is to take no more than it was chosen for."""
    allowed = max(file_bytes_max, size_of(weighed(sst, columns) for sst, columns in widths.items()))
    return max(min(widths.values()), isqrt(allowed * FOOTER_SHARE // sum(sst.rows for sst in widths)))


def tier_of(size: int) -> int:
    """The tier of a file: 0 up to 64 KiB, and one more for each factor of four."""
    tier, limit = 0, TIER_LOWEST_BYTES
    while size > limit:
        tier, limit = tier + 1, limit * TIER_FACTOR
    return tier


def choose(files: Collection[Sst], files_max: int, file_bytes_max: int, far: int) -> list[Sst]:
    """The files to merge into one now, oldest first; empty where none are due. `far` is FAR_S in their unit."""
    if not files:
        return []
    # A merge holds some megabytes of each file, and flushes may have left many more of them than are due.
    fitting = partial(_fitting, file_bytes_max=file_bytes_max, count_max=TIER_FACTOR * (files_max + 2))
    newest = in_order(files)[-1]
    groups = [group.ssts for group in grouped(files)]
    for group in groups:
        share = 1 if newest in group else LATE_SHARE
        for _, run in _runs([[sst] for sst in in_order(group)], file_bytes_max):
            while len(run) > 1 and _is_worth(share, [unit[0] for unit in run]) and (chosen := fitting(run)):
                if _is_worth(LATE_SHARE, chosen) and not _would_tie(chosen, group):
                    return chosen
                run = run[run.index([chosen[-1]]) :]
    for tier, run in (found for part in _parts(files, far) for found in _runs(part, _full(file_bytes_max))):
        of_tier = sum(tier_of(size_of(unit)) == tier for unit in run)
        if of_tier > files_max or len(run) > TIER_FACTOR * files_max:
            # More rows come to the times of the newest: a large file there would be merged with them at each question.
            settled = run[:-1] if len(run) > 2 and newest in run[-1] else run
            chosen = fitting(settled)
            if chosen:
                return in_order(chosen)
    return []


def _full(file_bytes_max: int) -> int:
    """A merged file is never quite full. If it counted as small, each flush would be merged with the last such file."""
    return file_bytes_max // 2


def _is_worth(share: int, files: Sequence[Sst]) -> bool:
    """Whether the others are such a part of the largest one, which a merge writes again for their sake."""
    largest = max(file.bytes for file in files)
    return share * (size_of(files) - largest) >= largest


def _would_tie(chosen: Sequence[Sst], files: Iterable[Sst]) -> bool:
    """Parts of one file have one place in the order of writes. Should they overlap, nobody knew which is the older."""
    return any(file.max_order == chosen[-1].max_order and file not in chosen for file in of_times(chosen, files))


def _parts(files: Collection[Sst], far: int) -> Iterator[list[Unit]]:
    """The groups of each era that was lately written to, and those of all eras between two such."""
    eras = grouped(files, far)
    lately = sorted(range(len(eras)), key=lambda at: max(file.max_order for file in eras[at].ssts))[-ERAS_APART:]
    borders = sorted({0, len(eras), *lately, *(at + 1 for at in lately)})
    for start, end in pairwise(borders):
        yield [group.ssts for group in grouped(file for era in eras[start:end] for file in era.ssts)]


def size_of(files: Iterable[Sst]) -> int:
    """In bytes."""
    return sum(file.bytes for file in files)


def _runs(units: Sequence[Unit], file_bytes_max: int) -> Iterator[tuple[int, list[Unit]]]:
    """Neighbours up to each tier, the lowest first. One that is too large to be merged keeps others apart."""
    sizes = [size_of(unit) for unit in units]
    for tier in sorted({tier_of(size) for size in sizes if size < file_bytes_max}):
        small = [size < file_bytes_max and tier_of(size) <= tier for size in sizes]
        for together, run in groupby(zip(small, units, strict=True), key=itemgetter(0)):
            if together:
                yield tier, [unit for _, unit in run]


def _fitting(run: Sequence[Unit], file_bytes_max: int, count_max: int) -> list[Sst]:
    """The first of them that fit into one file, at least two."""
    for start in range(len(run) - 1):
        end, size = start, 0
        while end < min(len(run), start + count_max) and size + size_of(run[end]) <= file_bytes_max:
            size += size_of(run[end])
            end += 1
        if end - start > 1:
            return [file for unit in run[start:end] for file in unit]
    return []


def are_oldest(chosen: Collection[Sst], files: Collection[Sst]) -> bool:
    """Whether no other file has older rows of these times: then no deletion among them has anything left to delete."""
    return set(chosen) == set(in_order(of_times(chosen, files))[: len(chosen)])


def expired(files: Collection[Sst], before: int) -> list[Sst]:
    """Files that may go, since all of their rows have times below `before`.

    One goes only with all older ones that have rows of its times: a deleted row, or an old value, would be back if the
    time to live were raised.
    """
    going: list[Sst] = []
    stays_from: int | None = None  # the earliest time in older files that stay
    for file in in_order(files):
        if file.max_ts < before and (stays_from is None or file.max_ts < stays_from):
            going.append(file)
        else:
            stays_from = file.min_ts if stays_from is None else min(stays_from, file.min_ts)
    return going


def in_the_way(files: Collection[Sst], before: int) -> list[Sst]:
    """A file to write anew without its expired rows, since it keeps more than its own size from going; or none."""
    across = in_order(file for file in files if file.min_ts < before <= file.max_ts)[:1]
    if not across or not are_oldest(across, files):
        return []
    freed = size_of(expired([file for file in files if file not in across], before)) - size_of(expired(files, before))
    return across if freed > size_of(across) else []
