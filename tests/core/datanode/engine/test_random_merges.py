"""Random histories of flushes and merges, on the real rules and files that are dictionaries: thousands in a minute."""

from collections.abc import Iterable
from itertools import chain, pairwise
from random import Random

import pytest

from datanode_agent.core.compaction import choose, grouped, size_of
from datanode_agent.core.reclaiming import PARTS_LEVEL, Merge, next_step
from groundwork.core.manifest import Manifest, Sst, compacted, flushed, in_order
from groundwork.core.table import TIME_MAX, TIME_MIN, Table
from tests.effort import examples
from tests.integration.engine.cluster import V1

Rows = dict[int, tuple[int, bool]]  # by time: the number of the last write, and whether that is a deletion
MERGES_MAX = 300  # on demand, at the end
FOUND = (314, 358)  # seeds that have shown rare defects


class History:
    """One series of one region."""

    def __init__(self, seed: int) -> None:
        self.chance = Random(seed)
        self.file_bytes_max, self.span = self.chance.choice((100, 160, 240)), self.chance.choice((20, 40, 100))
        self.manifest = Manifest(region=1, version=1, epoch=1, owner="a", nonce="", table=Table(1, "t", V1))
        self.bodies: dict[str, Rows] = {}
        self.written: Rows = {}
        self.writes = 0

    def file(self, rows: Rows, newest: int) -> list[Sst]:
        """None for no rows. A deletion takes a tenth of a row."""
        key, deletions = str(len(self.bodies)), sum(deleted for _, deleted in rows.values())
        self.bodies[key], size = rows, 5 + 10 * len(rows) - 9 * deletions
        return [Sst(key, len(rows), size, min(rows), max(rows), (1, 0), (1, newest), 0, 1, deletions)] if rows else []

    def read(self, ssts: Iterable[Sst], start: int = TIME_MIN, end: int = TIME_MAX) -> Rows:
        """The last write of each time wins."""
        writes = sorted((write, ts) for sst in ssts for ts, write in self.bodies[sst.key].items() if start <= ts < end)
        return {ts: write for write, ts in writes}

    def flush(self) -> None:
        """Some rows, or some deletions."""
        chance, rows = self.chance, Rows()
        first, width, deletes = chance.randrange(self.span), chance.choice((3, 10, self.span)), chance.random() < 0.3
        for _ in range(chance.choice((2, 4, 8, 16))):
            self.writes += 1
            rows[first + chance.randrange(width)] = self.writes, deletes
        self.add(rows)

    def add(self, rows: Rows) -> None:
        """As one file."""
        self.written |= rows
        self.manifest = flushed(self.manifest, 1, "", tuple(self.file(rows, self.writes)), 0)

    def due(self, files_max: int) -> Merge | None:
        """As the datanode chooses."""
        files = self.manifest.ssts
        chosen = choose(files, files_max, self.file_bytes_max, far=TIME_MAX)
        return Merge(chosen) if chosen else next_step(files, self.file_bytes_max, not files_max, PARTS_LEVEL)

    def made(self, merge: Merge) -> list[Sst]:
        """The new files, as the datanode makes them."""
        added, oldest = [], merge.is_oldest(self.manifest.ssts)
        for start, end in pairwise((TIME_MIN, *merge.cuts, merge.until)):
            rows = self.read(merge.ssts, start, end)
            added += self.file(_living(rows) if oldest else rows, merge.ssts[-1].max_order[1])
        rests = (self.file(self.read([sst], merge.until), sst.max_order[1]) for sst in merge.ssts)
        return [*added, *chain(*rests)]

    def commit(self, merge: Merge, added: list[Sst]) -> None:
        """They replace the old ones."""
        self.manifest = compacted(self.manifest, 1, "", {sst.key for sst in merge.ssts}, tuple(added), merge.until)

    def merge(self, merge: Merge) -> None:
        """With a flush in between now and then. The rows are right afterwards."""
        added = self.made(merge)
        if self.chance.random() < 0.2:
            self.flush()
        self.commit(merge, added)
        by_order = {ts: write for sst in in_order(self.manifest.ssts) for ts, write in self.bodies[sst.key].items()}
        assert _living(self.read(self.manifest.ssts)) == _living(by_order) == _living(self.written)


def _living(rows: Rows) -> Rows:
    return {ts: write for ts, write in rows.items() if not write[1]}


@pytest.mark.slow
@pytest.mark.more
def test_p1_no_merge_brings_a_deleted_row_back() -> None:
    """P1: of two files with a row of one time, the later in order has the later write. No overlap stays."""
    for seed in (*range(examples(400)), *FOUND):
        history = History(seed)
        files_max = history.chance.choice((1, 3, 8))
        for _ in range(50):
            history.flush()
            for _ in range(history.chance.randrange(4)):
                if merge := history.due(files_max):
                    history.merge(merge)
        for _ in range(MERGES_MAX):
            if (merge := history.due(0)) is None:
                break
            history.merge(merge)
        assert merge is None, seed
        assert all(len(group.ssts) == 1 for group in grouped(history.manifest.ssts)), seed


@pytest.mark.slow
@pytest.mark.parametrize("again", [False, True])
def test_few_files_overlap_after_an_import_series_by_series(again: bool) -> None:
    """Each flush has rows of all times, and they make 32 full files. These overlapped for good, and scans were refused.

    The same happened where rows were written `again` all over. With `-s` it prints how often a row was written anew.
    """
    history, flushes, each = History(0), 128, 64
    history.file_bytes_max = 4 * (5 + 10 * each)
    times, deepest, rewritten = range(flushes * each), 0, 0
    for flush in range(flushes * (3 if again else 1)):
        chosen = history.chance.sample(times, each) if flush >= flushes else times[flush::flushes]
        history.writes += each
        history.add({ts: (history.writes - at, False) for at, ts in enumerate(chosen)})
        while merge := history.due(8):
            history.commit(merge, added := history.made(merge))
            rewritten += sum(sst.rows for sst in added)
        files = history.manifest.ssts
        deepest = max(deepest, *(sum(sst.min_ts <= one.min_ts <= sst.max_ts for sst in files) for one in files))
    print(f"at most {deepest} files overlapped, and a row was written anew {rewritten / history.writes:.1f} times")
    assert deepest <= 12 and rewritten <= 10 * history.writes
    assert size_of(files) < 1.6 * 10 * len(times)
    assert history.read(files) == history.written
