"""Where files of the same times do not fit into one: which part of them to merge first.

They are merged where rows were deleted or written again, and where several of like density have piled up. A step merges
their rows before some time, cuts them by time into full files, and writes the rest of each old file anew. Each rest
keeps its file's place in the order of writes, and the merged files share that of the newest. Files that share a place
never overlap. What a step reads does not grow with the region, and the next one goes on behind it.

A stack is the files that have rows of one moment. A pile is some of a stack that are neighbours in the order of writes.
The density of a file is its bytes for each unit of time.
"""

from collections.abc import Collection, Iterator, Sequence
from heapq import nlargest
from itertools import accumulate, pairwise
from typing import NamedTuple

from datanode_agent.core.compaction import Group, are_oldest, grouped, size_of
from groundwork.core.manifest import Sst, in_order
from groundwork.core.table import COLUMNS_MAX, TIME_MAX, TIME_MIN

FILES_MAX = 40  # of one step: a merge holds some megabytes of each
READ_MAX = 4  # times `file_bytes_max`: what a step reads, and what it writes at most
PARTS_LEVEL = 2  # the feature level from which files may share a place: release 0.5 would end at that
WASTE_SHARE = 2  # a group is due once such a part of its rows may be deleted or replaced
PILE_GAIN = 3  # a pile is due once it is so many times as dense as its densest file
PILES_MAX = 16  # that are tried: the datanode's loop waits meanwhile
DEPTH_MAX = 12  # where more files have rows of one moment, the best pile is due anyway
COST_FAIR = 1.25  # bytes written for each byte merged: a step ends at the first time that costs no more
COST_MAX = 5  # a step that would cost more is not taken


class Merge(NamedTuple):
    """Files whose rows before `until` are merged, oldest first. A new file begins at each time in `cuts`."""

    ssts: list[Sst]
    until: int = TIME_MAX
    cuts: tuple[int, ...] = ()
    columns_max: int = COLUMNS_MAX  # it is given up where the files have more together

    def bytes_expected(self) -> int:
        """Of the new files, if each deletion takes a row along, and no row is there twice."""
        rows = sum(sst.rows for sst in self.ssts)
        return size_of(self.ssts) * max(0, rows - 2 * sum(sst.deletions for sst in self.ssts)) // rows

    def is_oldest(self, files: Collection[Sst]) -> bool:
        """Whether no other file has older rows of the times that are merged."""
        return are_oldest(self.ssts, [sst for sst in files if sst.min_ts < self.until])


def next_step(files: Collection[Sst], file_bytes_max: int, demanded: bool, level: int) -> Merge | None:
    """None where nothing is due. If an operator has `demanded` it, all files that overlap are."""
    for group in grouped(files):
        if len(group.ssts) == 1 and not group.ssts[0].deletions:
            continue
        whole = demanded or _is_wasteful(group, file_bytes_max)
        step = _first_part(group, file_bytes_max) if whole else None
        if step is None and level >= PARTS_LEVEL:
            steps = (_first_part(some, file_bytes_max) for some in _due(group, file_bytes_max, whole))
            step = next(filter(None, steps), None)
        if step and (level >= PARTS_LEVEL or step == Merge(step.ssts)):
            return step
    return None


def _due(group: Group, file_bytes_max: int, whole: bool) -> Iterator[Group]:
    """Sets of its files that are worth a merge, the best first. Where the `whole` group is due, any pile is."""
    deepest = max((some for _, some in _stacks(group)), key=lambda some: (len(some), size_of(some)))
    stack = in_order(deepest)[-FILES_MAX:]
    for pile in nlargest(PILES_MAX, _piles(stack, file_bytes_max), key=_gain):
        if whole or _gain(pile) >= PILE_GAIN or len(stack) > DEPTH_MAX:
            between = (sst for sst in group.ssts if pile[0].max_order <= sst.max_order <= pile[-1].max_order)
            yield next(some for some in grouped(between) if pile[0] in some.ssts)
    if size_of(stack) > READ_MAX * file_bytes_max:  # a file is too large where its rows lay unevenly in time
        for sst in stack:
            if sst.bytes > 2 * file_bytes_max and _span(sst) > 1:
                yield from grouped([sst])


def _stacks(group: Group) -> Iterator[tuple[int, list[Sst]]]:
    """Each stretch of time of which the same files have rows: its length, and these files."""
    coming, stack = group.ssts[::-1], list[Sst]()
    for start, end in pairwise(sorted({time for sst in group.ssts for time in (sst.min_ts, sst.max_ts + 1)})):
        stack = [sst for sst in stack if sst.max_ts >= start]
        while coming and coming[-1].min_ts == start:
            stack.append(coming.pop())
        yield end - start, stack


def _piles(stack: Sequence[Sst], file_bytes_max: int) -> Iterator[Sequence[Sst]]:
    """Neighbours in the order of writes that one step can read."""
    for first in range(len(stack)):
        readable = _readable(stack[first:], file_bytes_max)
        yield from (readable[:count] for count in range(2, len(readable) + 1))


def _gain(pile: Sequence[Sst]) -> float:
    """How many times as dense as the densest of them they are together."""
    densities = [sst.bytes / _span(sst) for sst in pile]
    return sum(densities) / max(densities)


def _readable(ssts: Sequence[Sst], file_bytes_max: int) -> Sequence[Sst]:
    """So many of the first as one step reads."""
    sizes = accumulate(sst.bytes for sst in ssts[:FILES_MAX])
    return ssts[: max(1, sum(size <= READ_MAX * file_bytes_max for size in sizes))]


def _is_wasteful(group: Group, file_bytes_max: int) -> bool:
    """Deletions take next to no bytes, so rows are counted. Other files that fit into one are merged anyway."""
    deleted = sum(sst.deletions for sst in group.ssts)
    fit = size_of(group.ssts) <= file_bytes_max
    if fit and not deleted:
        return False
    # At each time, the rows of the densest file are all different ones. Those of the others may be the same.
    different = sum(
        max((sst.rows - sst.deletions) * length / _span(sst) for sst in stack)
        for length, stack in _stacks(group) if stack
    )  # fmt: skip
    replaced = 0 if fit else sum(sst.rows for sst in group.ssts) - deleted - different
    return WASTE_SHARE * (deleted + replaced) >= different


def _first_part(group: Group, file_bytes_max: int) -> Merge | None:
    """It ends where little is left to be written anew. None where too many files have rows of the first times."""
    first = _readable(group.ssts, file_bytes_max)
    last = group.ssts[len(first)].min_ts if len(first) < len(group.ssts) else group.max_ts + 1
    overlap = group.ssts[1].min_ts if len(group.ssts) > 1 else group.min_ts
    if last <= overlap:
        return None

    def cost(until: int) -> float:
        """The bytes that are written for each that is merged."""
        return max(COST_FAIR, size_of([sst for sst in first if sst.min_ts < until]) / max(1, _before(first, until)))

    ends = sorted(sst.max_ts + 1 for sst in first if sst.max_ts < last)
    until = min([*(end for end in ends if 2 * _before(first, end) >= file_bytes_max), last], key=cost)
    if cost(until) > COST_MAX:
        return None
    ssts = in_order(sst for sst in first if sst.min_ts < until)
    return Merge(ssts, until if until <= group.max_ts else TIME_MAX, _cuts(ssts, group.min_ts, until, file_bytes_max))


def _cuts(ssts: Sequence[Sst], start: int, end: int, file_bytes_max: int) -> tuple[int, ...]:
    """Where to cut their rows of those times into full files. At round times, so that other piles are cut alike."""
    bytes_max = max(file_bytes_max, _before(ssts, end) // READ_MAX)  # a merge holds some megabytes of each new file

    def fits(low: int, high: int) -> bool:
        return _before(ssts, high) - _before(ssts, low) <= bytes_max

    def halved(low: int, high: int) -> list[int]:
        if high - low == 1 or fits(low, high):
            return [high]
        zeros = ((low - TIME_MIN) ^ (high - 1 - TIME_MIN)).bit_length() - 1
        middle = (high - 1) >> zeros << zeros
        return halved(low, middle) + halved(middle, high)

    cuts = [start]
    for border, following in pairwise(halved(start, end)):
        if not fits(cuts[-1], following):
            cuts.append(border)
    return tuple(cuts[1:])


def _before(ssts: Sequence[Sst], until: int) -> int:
    """How many of their bytes lie before that time, if the rows of each are spread evenly."""
    return sum(sst.bytes * min(_span(sst), until - sst.min_ts) // _span(sst) for sst in ssts if sst.min_ts < until)


def _span(sst: Sst) -> int:
    return sst.max_ts + 1 - sst.min_ts
