"""Where rows were deleted or written again, and their files do not fit into one: which part to merge first.

A step merges the rows of a group that lie before some time, and writes the rest of each file anew. Each rest keeps its
file's place in the order of writes, and the merged file shares that of the newest. Files that share a place never
overlap. What a step reads does not grow with the group, and the next one goes on behind it.
"""

from bisect import bisect_left
from collections.abc import Collection, Sequence
from itertools import accumulate
from typing import NamedTuple

from datanode_agent.core.compaction import Group, are_oldest, grouped
from groundwork.core.manifest import Sst, in_order
from groundwork.core.table import TIME_MAX

FILES_MAX = 40  # of one step: a merge holds some megabytes of each
READ_MAX = 4  # times `file_bytes_max`: what a step reads, and what it writes at most
PARTS_LEVEL = 2  # the feature level from which files may share a place: release 0.5 would end at that
WASTE_SHARE = 2  # a group is due once such a part of its rows may be deleted or replaced


class Merge(NamedTuple):
    """Files whose rows before `until` become one file, oldest first."""

    ssts: list[Sst]
    until: int = TIME_MAX

    def is_oldest(self, files: Collection[Sst]) -> bool:
        """Whether no other file has older rows of the times that are merged."""
        return are_oldest(self.ssts, [sst for sst in files if sst.min_ts < self.until])


def next_step(files: Collection[Sst], file_bytes_max: int, demanded: bool, level: int) -> Merge | None:
    """None where nothing is due. If an operator has `demanded` it, all files that overlap are."""

    def is_due(group: Group) -> bool:
        return len(group.ssts) > 1 and (demanded or _is_wasteful(group.ssts, file_bytes_max))

    for group in filter(is_due, grouped(files)):
        step = _first_part(group, file_bytes_max)
        if step and (step.until == TIME_MAX or level >= PARTS_LEVEL):
            return step
        if step is None:
            # The oldest become one large file. Parts of it would stay in the group, and be merged and cut for ever.
            for some in filter(is_due, grouped(_oldest(group.ssts, file_bytes_max))):
                return Merge(in_order(some.ssts))
    return None


def _readable(ssts: Sequence[Sst], file_bytes_max: int) -> Sequence[Sst]:
    """So many of the first as one step reads."""
    sizes = accumulate(sst.bytes for sst in ssts[:FILES_MAX])
    return ssts[: sum(size <= READ_MAX * file_bytes_max for size in sizes)]


def _oldest(ssts: Sequence[Sst], file_bytes_max: int) -> list[Sst]:
    """As many as one step reads. Those that share a place in the order of writes come together, or not at all."""
    ordered = in_order(ssts)
    first = _readable(ordered, file_bytes_max)
    return [sst for sst in first if len(first) == len(ordered) or sst.max_order < ordered[len(first)].max_order]


def _is_wasteful(ssts: Sequence[Sst], file_bytes_max: int) -> bool:
    """Deletions take next to no bytes, so rows are counted. Other files that fit into one are merged anyway."""
    deleted = sum(sst.deletions for sst in ssts)
    fit = sum(sst.bytes for sst in ssts) <= file_bytes_max
    if fit and not deleted:
        return False
    apart: list[tuple[int, int]] = []  # the times of the largest files that do not overlap each other
    below = above = 0
    for sst in sorted(ssts, key=lambda one: one.deletions - one.rows):
        at = bisect_left(apart, (sst.max_ts + 1,))
        if at and apart[at - 1][1] >= sst.min_ts:
            above += sst.rows - sst.deletions
        else:
            apart.insert(at, (sst.min_ts, sst.max_ts))
            below += sst.rows - sst.deletions
    return WASTE_SHARE * (deleted + (0 if fit else above)) >= below


def _first_part(group: Group, file_bytes_max: int) -> Merge | None:
    """As much as makes one file. None where too many files have rows of the first times."""
    first = _readable(group.ssts, file_bytes_max)
    low, high = group.min_ts, group.ssts[len(first)].min_ts if len(first) < len(group.ssts) else group.max_ts + 1
    while low < high:
        middle = (low + high + 1) // 2
        low, high = (middle, high) if _before(first, middle) <= file_bytes_max else (low, middle - 1)

    def left_over(until: int) -> int:
        return sum(sst.bytes for sst in first if sst.min_ts < until) - _before(first, until)

    ends = [sst.max_ts + 1 for sst in first if sst.max_ts < low]
    until = min([low, *(end for end in ends if 2 * _before(first, end) >= _before(first, low))], key=left_over)
    if until == group.min_ts or left_over(until) > READ_MAX * _before(first, until):
        return None
    return Merge(in_order(sst for sst in first if sst.min_ts < until), until if until <= group.max_ts else TIME_MAX)


def _before(ssts: Sequence[Sst], until: int) -> int:
    """How many of their bytes lie before that time, if the rows of each are spread evenly."""
    spans = ((sst, sst.max_ts + 1 - sst.min_ts) for sst in ssts if sst.min_ts < until)
    return sum(sst.bytes * min(span, until - sst.min_ts) // span for sst, span in spans)
