"""When to flush, what to merge, what memory allows, and what a replay keeps."""

import cProfile

from msgspec.structs import replace

from datanode_agent.core import compaction
from datanode_agent.core.flush_policy import Flush, FlushLimits, LaneLoad, RegionLoad, choose
from datanode_agent.core.memory import MUCH_BYTES, MemoryBudget
from datanode_agent.core.replay import Damage, Demux, Digest, Found, digest, unbroken
from datanode_agent.core.replay_pace import READS_FREE, ReplayPace
from datanode_agent.engine.warm import Warm
from groundwork.core.backlog import Work
from groundwork.core.entry import Entry, EntryKind, encode
from groundwork.core.ids import Lane
from groundwork.core.manifest import Sst
from groundwork.core.ports import Chunk

LANE = Lane("a", 1, 0)
LIMITS = FlushLimits(1_000, 10_000, 500, 1_000, False, 20)


def load(
    region: int, size: int = 10, age: float = 0, covered: int = 0, closed: bool = False, commit: float = 0
) -> RegionLoad:
    """One region's load in lane 0."""
    return RegionLoad(region, 0, size, age, covered, closed, commit)


def test_replay_objective_flushes_what_reaches_back_furthest() -> None:
    """Of a replay of 1,000 ms: regions are flushed, oldest first, until 700 are left, of all lanes together."""
    lane = LaneLoad(0, 101, lambda start: 10.0 * (100 - start))
    regions = [load(1, covered=80), load(2, covered=10), load(3, covered=25), load(4, covered=60)]
    assert choose([lane], regions, LIMITS) == [Flush(2, "objective"), Flush(3, "objective")]
    other = LaneLoad(1, 101, lambda start: 0.0)
    assert choose([lane, other], regions, LIMITS) == [
        Flush(2, "objective"),
        Flush(3, "objective"),
        Flush(4, "objective"),
    ]


def test_a_replay_is_told_in_requests_entries_and_bytes() -> None:
    """P3: many small objects cost as much as many bytes; a slow store makes both dearer, and a fast one cheaper."""
    pace = ReplayPace()
    small, large = Work(10_000, 10_000, 1 << 20), Work(25, 1_000, 100 << 20)
    assert pace.replay_ms(small) > 5_000
    assert 300 < pace.replay_ms(large) < 700
    assert pace.replay_ms(Work(READS_FREE, 0, 0)) == 0, "no flush makes these fewer"
    before = pace.replay_ms(small)
    for _ in range(20):
        pace.asked(200.0)
    assert pace.replay_ms(small) > 5 * before
    for _ in range(20):
        pace.asked(0.1)
        pace.fetched(8 << 20, 8.0)
    assert pace.replay_ms(small) < 4_000
    assert pace.replay_ms(large) < 150


def test_each_reason_to_flush() -> None:
    """Size, age, a takeover, an idle region that holds a trim back, and memory, each at most once a region."""
    lane = LaneLoad(0, 50, lambda start: 0.0)
    regions = [
        load(1, size=1_000), load(2, age=10_000), load(3, size=0, closed=True, commit=500),
        load(4, size=0, covered=29, commit=10_000), load(5), load(6, size=0, covered=30, commit=99_999),
    ]  # fmt: skip
    assert choose([lane], regions, LIMITS) == [
        Flush(1, "size"), Flush(2, "age"), Flush(3, "takeover"), Flush(4, "trim"),
    ]  # fmt: skip
    assert choose([lane], [load(1), load(2, size=90)], LIMITS._replace(memory_pressed=True)) == [Flush(2, "memory")]
    assert choose([lane], [replace(load(1), deletes=True)], LIMITS) == [Flush(1, "clean")]


def test_memory_budget() -> None:
    """A budget admits up to its limit, one large write when it is empty, and says when to try again."""
    budget = MemoryBudget(1_000)
    assert budget.admits(5_000)
    budget.take(900)
    assert not budget.admits(200) and budget.admits(100) and budget.pressed
    assert 10 <= budget.retry_after_ms(200) <= 5_000
    budget.give(900)
    assert budget.used_bytes == 0 and not budget.pressed


def test_memory_is_given_back_when_most_of_much_is_free() -> None:
    """Once, until there is much again: it takes time, and freed memory is used again where rows keep coming."""
    budget, much = MemoryBudget(1 << 30), MUCH_BYTES
    budget.take(much - 1)
    budget.give(much - 1)
    assert not budget.emptied()
    budget.take(much)
    budget.give(much // 2)
    assert not budget.emptied()
    budget.give(much // 2)
    assert budget.emptied() and not budget.emptied()


FAR = 1_000


def sst(order: int, size: int, first: int = 0, last: int | None = None) -> Sst:
    """A file of a size, with rows from one time to another; its name is its place in the order of writes."""
    return Sst(str(order), 1, size, first, first if last is None else last, (1, order), (1, order))


def chosen(files: list[Sst], files_max: int = 4, file_bytes_max: int = 1 << 30) -> str:
    """The names of those that are merged."""
    return " ".join(file.key for file in compaction.choose(files, files_max, file_bytes_max, FAR))


def test_files_of_the_same_times_are_merged_soon() -> None:
    """Like sizes first, oldest first, so that each row is merged few times; what overlaps none stays as it is."""
    assert chosen([sst(1, 900), sst(2, 900)]) == "1 2"
    assert chosen([sst(1, 900, 0, 9), sst(2, 900, 10, 19), sst(3, 900, 19)]) == "2 3"
    assert chosen([sst(1, 9 << 20), sst(2, 900)]) == "", "most of it is merged already, and more will come"
    assert chosen([sst(1, 9 << 20), sst(2, 900), sst(3, 900)]) == "2 3"
    assert chosen([sst(1, 9 << 20), sst(2, 1 << 20), sst(3, 900, 7)]) == "1 2", "the newest rows have other times"
    assert chosen([sst(1, 9 << 20), sst(2, 900), sst(3, 900, 7)]) == "", "few late rows are not worth it"
    assert chosen([sst(1, 5 << 18), sst(2, 5 << 18)], file_bytes_max=5 << 18) == "", "too large to be merged"


def test_files_that_overlap_none_are_merged_where_many_are_small() -> None:
    """Neighbours in time, whatever the order of their writes; what overlaps goes with them, or not at all."""
    apart = [sst(9 - n, 1_000, 10 * n, 10 * n + 9) for n in range(6)]
    newest = sst(20, 1_000, 99)
    assert chosen([*apart, newest], 7) == ""
    assert chosen([*apart, newest], 6) == "4 5 6 7 8 9", "but for the newest: more rows of its times will come"
    assert chosen([*apart, newest], 3, 3_000) == "7 8 9"
    assert chosen(apart[:2], 1) == "8 9"
    late = sst(15, 10, 30)
    assert chosen([*apart, late, newest], 5) == "4 5 6 7 8 9 15"
    between = sst(10, 5 << 20, 30)
    assert chosen([*apart, between, newest], 5, 1 << 20) == "", "a full one keeps the others apart"
    like = [sst(1, 3 << 20, 0), *(sst(n, 5 << 18, 10 * n) for n in (2, 3, 4))]
    assert chosen(like, 3, 5 << 20) == "", "nor does it count with them"
    odd = [sst(n, 1_000 if n % 2 else 5 << 20, n) for n in range(61)]
    assert chosen(odd, 40) == ""
    assert len(chosen(odd, 14).split()) == 60, "however sizes alternate, there is a bound"
    assert len(chosen(odd, 8).split()) == 40, "what piled up is merged in several goes"


def test_a_large_file_is_not_written_again_for_a_few_rows() -> None:
    """The group is worth a merge, but the only two that fit into one file are not."""
    assert chosen([sst(1, 700), sst(2, 700), sst(3, 1)], file_bytes_max=1_000) == ""
    assert chosen([sst(n, 1_500 if n else 900_000, n) for n in range(7)]) == "1 2 3 4 5", "nor that of a slow region"
    behind = [sst(1, 900), sst(2, 1), sst(3, 450), sst(4, 450)]
    assert chosen(behind, file_bytes_max=1_000) == "2 3 4", "and that holds up no others"


def test_files_far_apart_are_merged_once_no_rows_come_beside_them() -> None:
    """So a table that gets one row a week keeps a bounded number of files, too."""
    weekly = [sst(n, 1_000, 7 * FAR * n) for n in range(9)]
    assert chosen(weekly) == "0 1 2 3 4 5"
    wrong = sst(0, 1_000, 99 * FAR)
    assert chosen([wrong, *(sst(n, 1_000, n) for n in range(1, 7))]) == "1 2 3 4 5"


def test_a_file_is_written_anew_only_where_that_frees_more_than_it_costs() -> None:
    """And only where its expired rows can go: else it would be written again and again."""
    wide, late = sst(2, 100, 0, 99), [sst(3, 60, 1), sst(4, 60, 2)]
    assert compaction.in_the_way([wide, *late], before=10) == [wide]
    assert compaction.in_the_way([wide, late[0]], before=10) == []
    assert compaction.in_the_way([sst(1, 100, 50), wide, *late], before=10) == []
    assert compaction.in_the_way([sst(1, 10, 5, 20), wide, *late], before=10) == [], "the wide one would keep them"


def test_compaction_merges_neighbours_in_the_order_of_writes() -> None:
    """A file between others is merged with them, or keeps them apart where it is too large (P1 for single fields)."""
    small, full = [sst(2 * n, 1_000) for n in range(1, 6)], sst(5, 9 << 20)
    assert chosen([*small, sst(5, 900)]) == "2 4 5 6 8 10"
    assert chosen([*small, full], file_bytes_max=8 << 20) == "2 4"
    assert chosen([*small[1:], full], file_bytes_max=8 << 20) == "6 8 10"
    assert compaction.are_oldest(small[:2], [*small, full]) and not compaction.are_oldest(small[2:], [*small, full])
    assert compaction.are_oldest(small[2:], [*small[2:], sst(1, 900, 7)]), "what is older has other times"


def test_files_expire_with_all_older_ones_of_their_times() -> None:
    """Else an old value, or a deleted row, would be back once the time to live is raised."""

    def file(order: int, first: int, last: int) -> Sst:
        return Sst(f"{order}", 1, 1, first, last, (1, order), (1, order))

    old, late, other, new = file(1, 0, 5), file(2, 8, 30), file(3, 6, 7), file(4, 8, 9)
    assert compaction.expired([new, other, late, old], before=10) == [old, other]
    assert compaction.expired([new, other, late, old], before=31) == [old, late, other, new]
    assert compaction.expired([new, late], before=8) == []


def chunk(position: int, *entries: tuple[int, int, int], damage: str | None = None) -> Chunk:
    """A chunk of (region, sequence, rows)."""
    body = b"".join(encode(Entry(EntryKind.DATA, r, 5, s, n, 1, b"payload"), LANE) for r, s, n in entries)
    return Chunk(position, body, damage)


def test_demux_skips_what_is_covered_and_not_wanted() -> None:
    """Each region gets its own entries from its own position on, in order."""
    demux = Demux({1: 2, 2: 0})
    for position in range(4):
        demux.feed(chunk(position, (1, position * 2, 2), (2, position, 1), (3, 0, 1)))
    assert demux.start == 0
    assert [r.position for r in demux.take(1, 2, 99).rows] == [2, 3]
    assert [r.position for r in demux.take(2, 1, 3).rows] == [1, 2]
    assert demux.take(1, 0, 99).digest == Digest(1, 14) and demux.take(2, 1, 2).digest == Digest(1, 7)
    assert demux.take(3, 0, 99) == Found()


def test_a_pass_knows_the_newest_schema_of_each_region() -> None:
    """Opening refuses rows of a schema that it does not know, wherever among the entries they are."""
    demux = Demux({1: 0, 2: 0})
    for position, (region, version) in enumerate([(1, 2), (1, 4), (2, 1), (1, 3)]):
        demux.feed(Chunk(position, encode(Entry(EntryKind.DATA, region, 5, position, 1, version, b"ab"), LANE), None))
    assert [demux.take(region, 0, 99).digest for region in (1, 2)] == [Digest(4, 6), Digest(1, 2)]
    assert demux.take(1, 3, 99).digest == Digest(3, 2)
    assert demux.take(1, 0, 2) + demux.take(1, 2, 99) == demux.take(1, 0, 99)
    assert Found([], [Damage(1, "torn")]) + Found() == Found([], [Damage(1, "torn")])


def test_a_region_that_alone_is_too_large_stays_and_costs_no_look_at_all_others() -> None:
    """Each further chunk had all regions of the pass looked at, also those without rows."""
    demux = Demux(dict.fromkeys(range(1, 1_001), 0), copies=True)
    for position, region in enumerate((7, 8, 7)):
        demux.feed(Chunk(position, encode(Entry(EntryKind.DATA, region, 5, position, 1, 1, b"ab"), LANE), None))
    demux.shrink(1)
    with cProfile.Profile() as profile:
        demux.shrink(1)
    assert sum(function.callcount for function in profile.getstats()) < 20
    assert (7 in demux.regions, len(demux.regions), len(demux.take(8, 0, 9).rows)) == (False, 999, 1)


def test_warm_rows_are_told_without_a_look_at_each() -> None:
    """All of them with the digest that was kept; a part of them with a digest of its own."""
    budget = MemoryBudget(1_000)
    warm = Warm(1, 9, budget)
    for positions in ((1, 2, 2), (5, 8)):
        rows = [Entry(EntryKind.DATA, 1, 7, p * 10, 2, p, b"xyz", p) for p in positions]
        warm.take(Found(rows, [], digest(rows)))
    assert warm.between(1, 9) == Found(warm.rows, [], Digest(8, 15))
    assert warm.between(1, 9).rows is not warm.rows
    assert warm.between(2, 8) == Found(warm.rows[1:4], [], Digest(5, 9))
    assert warm.between(1, 8) == Found(warm.rows[:4], [], Digest(5, 12))
    assert warm.between(9, 9) == Found()


def test_damage_is_cleared_only_by_an_unbroken_sequence() -> None:
    """A region that runs on across the damage lost nothing there; at its end, or across a gap, it may have."""
    demux = Demux({1: 0, 2: 0, 3: 0})
    demux.feed(chunk(1, (1, 1, 1), (2, 1, 1), (3, 1, 1)))
    demux.feed(Chunk(2, b"", "bad checksum"))
    demux.feed(chunk(3, (1, 2, 1), (2, 3, 1)))
    assert demux.take(1, 0, 99).damage == []
    assert len(demux.take(2, 0, 99).damage) == 1, "sequence 2 is missing"
    assert len(demux.take(3, 0, 99).damage) == 1, "nobody knows"
    assert demux.take(3, 0, 2).damage == [], "the damage lies behind its stay"
    assert not unbroken([Entry(EntryKind.DATA, 1, 5, 1, 1, 1, b"", 1)], 2)
