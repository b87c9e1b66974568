"""Rows that were deleted or written again give their room back, also where their files do not fit into one."""

import asyncio
import random

import msgspec
import pytest

from datanode_agent.core.compaction import grouped
from datanode_agent.core.reclaiming import Merge
from datanode_agent.engine.new_files import Target, carry_out
from datanode_agent.engine.old_files import OldFiles
from datanode_agent.engine.sst import SstWriter
from groundwork.core.manifest import Sst
from groundwork.core.table import TIME_MIN
from tests.integration.engine.cluster import QUIET, V1, Node, R, Row
from tests.integration.engine.test_wrong_clocks import files, flushed
from tests.sim.objects import Bucket

ROWS = 4_000  # of one file, which is nearly full with them
CONFIG = msgspec.structs.replace(QUIET, file_bytes_max=40_000)


def rows(host: str, first: int, count: int = ROWS) -> list[Row]:
    """With values that take room."""
    chance = random.Random(first)
    return [(host, ts, chance.random()) for ts in range(first, first + count)]


async def merged(node: Node) -> int:
    """As after a flush that was due; how many rows the files have then."""
    while await node.engine._orders.flusher.compact(node.engine._regions[R]):
        pass
    return sum(file.rows for file in files(node))


async def test_deleted_rows_go(bucket: Bucket) -> None:
    """Deletions take few bytes, so they never seemed worth a merge. And one file of them joined all others."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for n in range(7):
        await flushed(a, rows("h", n * ROWS))
    await a.put(10, [("h", ts, None) for ts in range(6 * ROWS + 10)], deletes=True)
    await a.engine.flush([])
    assert await merged(a) < 2 * ROWS
    assert set(await a.rows(10)) == set(rows("h", 6 * ROWS)[10:])
    await a.kill()


async def test_an_import_that_is_repeated_takes_no_more_room(bucket: Bucket) -> None:
    """Two files of the same times did not fit into one, so each import left its own."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for _ in range(6):
        for host in ("h1", "h2"):
            await flushed(a, rows(host, 0))
            assert await merged(a) <= 3 * ROWS
    await a.engine.flush([], merge=True)
    assert [len(group.ssts) for group in grouped(files(a))] == [1] * len(files(a))
    assert set(await a.rows(10)) == {*rows("h1", 0), *rows("h2", 0)}
    await a.kill()


async def test_imports_that_have_piled_up_become_one(bucket: Bucket) -> None:
    """No merge ran in between, and one step cannot read them all."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for _ in range(8):
        await flushed(a, rows("h", 0))
    assert await merged(a) < 2 * ROWS
    await a.kill()


async def test_p1_many_full_files_of_the_same_times_are_cut_by_time(bucket: Bucket) -> None:
    """P1: as an import series by series leaves them. One step cannot read them all, and no row is there twice."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    hosts = [f"h{n}" for n in range(12)]
    for host in hosts:
        await flushed(a, rows(host, 0))
    await a.engine.flush([], merge=True)
    assert [len(group.ssts) for group in grouped(files(a))] == [1] * len(files(a))
    assert max(file.bytes for file in files(a)) < 1.5 * CONFIG.file_bytes_max
    assert set(await a.rows(10)) == {row for host in hosts for row in rows(host, 0)}
    await a.kill()


async def test_a_file_that_is_too_large_for_a_step_is_cut_first(bucket: Bucket) -> None:
    """Else nothing of its times could ever be merged, nor deleted."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    await flushed(a, rows("h", 0, 6 * ROWS))
    await a.put(10, [("h", ts, None) for ts in range(6 * ROWS - 1)], deletes=True)
    await a.engine.flush([])
    assert await merged(a) == 1
    await a.kill()


async def test_the_next_owner_goes_on_with_merges_that_were_due(bucket: Bucket) -> None:
    """They waited for the next flush, which never comes after an import."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for _ in range(3):
        await flushed(a, rows("h", 0))
    await a.kill()
    b = await Node(bucket, "b", 2, msgspec.structs.replace(CONFIG, tick_ms=100)).start()
    await b.open(20, over=[a.lane])
    await asyncio.sleep(2 * CONFIG.delete_grace_ms / 1000)
    assert sum(file.rows for file in files(b)) == ROWS
    await b.kill()


async def test_no_file_is_cut_while_an_older_release_may_get_the_region(bucket: Bucket) -> None:
    """Release 0.5 ends where files share a place in the order of writes."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    a.engine.admit([], level=1)
    await a.open(10)
    for _ in range(2):
        await flushed(a, rows("h", 0))
    assert await merged(a) == 2 * ROWS
    await a.kill()


async def test_a_merge_on_demand_takes_turns_with_one_that_runs(bucket: Bucket) -> None:
    """Two chose the same step, and who came second took that for the end."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(CONFIG, flushes_parallel_max=4)).start()
    await a.open(10)
    for n in range(8):
        await flushed(a, rows("h", n * ROWS // 2))
    flusher, region = a.engine._orders.flusher, a.engine._regions[R]
    a.store.faults.latency_ms = (5.0, 5.0)
    assert all(await asyncio.gather(flusher.compact(region), flusher.compact(region, files_max=0)))
    await a.kill()


async def test_a_flush_is_not_merged_with_a_file_that_is_nearly_full(bucket: Bucket) -> None:
    """Once a region had nine of those, each flush of some rows wrote the last one again."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for n in range(10):
        await flushed(a, rows("h", n * ROWS))
    await merged(a)
    before = set(files(a))
    for n in range(3):
        await flushed(a, rows("h", 10 * ROWS + n, 1))
        await merged(a)
    assert before <= set(files(a))
    await a.kill()


async def test_p1_the_rest_of_a_file_keeps_its_rows_and_its_place(bucket: Bucket) -> None:
    """P1: its last write lies before the cut. With the order of an earlier one, it might pass for the older file."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for host in ("h1", "h2"):
        await a.put(10, [(host, 9, 1.0)])
        await flushed(a, [(host, 0, 1.0)])
    context, old = a.engine._context, files(a)
    target = Target(V1, R, "name", 10, 1, True, TIME_MIN)
    made = await carry_out(Merge(list(old), 9), target, OldFiles(context, lambda read, _: read()), context.workers)
    assert [(sst.max_ts, sst.rows) for _, sst in made] == [(0, 2), (9, 1), (9, 1)]
    assert [sst.max_order for _, sst in made[1:]] == [sst.max_order for sst in old]
    await a.kill()


async def test_a_new_file_that_gets_few_rows_holds_only_their_tags(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It held those of all the rows that were merged beside them, so a merge with several new files took gigabytes."""
    a = await Node(bucket, "a", 1, CONFIG).start()
    await a.open(10)
    for _ in range(2):
        await flushed(a, [(f"{n:0200}", 0 if n % 100 else 9, 1.0) for n in range(ROWS)])
    held: list[int] = []
    context, finish = a.engine._context, SstWriter.finish

    def watched(writer: SstWriter) -> Sst | None:
        held.append(sum(rows.get_total_buffer_size() for rows in writer._held))
        return finish(writer)

    monkeypatch.setattr(SstWriter, "finish", watched)
    target, old = Target(V1, R, "name", 10, 1, True, TIME_MIN), OldFiles(context, lambda read, _: read())
    await carry_out(Merge(list(files(a)), cuts=(5,)), target, old, context.workers)
    assert 0 < 20 * held[1] < held[0]
    await a.kill()
