"""Rows with times far from all others: files stay apart, they expire, and a scan holds few of them."""

import asyncio
import random

import msgspec
import pyarrow as pa
import pytest

from datanode_agent.core.compaction import grouped
from datanode_agent.engine.cleaning import clean
from groundwork.core.manifest import Sst
from tests.integration.engine.cluster import QUIET, Node, R, Row
from tests.sim.objects import Bucket

MINUTE_NS = 60 * 10**9
YEAR_NS = 365 * 24 * 60 * MINUTE_NS


def files(node: Node) -> tuple[Sst, ...]:
    """Those of the region."""
    manifest = node.engine._regions[R].manifest
    assert manifest is not None
    return manifest.ssts


async def flushed(node: Node, rows: list[Row]) -> None:
    """They are in files."""
    await node.put(10, rows)
    await node.engine.flush([])


async def test_a_row_of_the_far_future_is_merged_with_none_of_today(bucket: Bucket) -> None:
    """Their file would overlap all later ones."""
    a = await Node(bucket, "a", 1, QUIET).start()
    await a.open(10)
    await flushed(a, [("wrong", 70 * YEAR_NS, 0.0)])
    for minute in range(5):
        await flushed(a, [("h", minute * MINUTE_NS, 0.0)])
    await a.engine.flush([], merge=True)
    assert max(file.max_ts - file.min_ts for file in files(a)) in (3 * MINUTE_NS, 4 * MINUTE_NS)
    await a.kill()


async def test_a_flush_with_rows_of_wrong_clocks_cuts_the_others_as_ever(bucket: Bucket) -> None:
    """Else all files of today form a chain, since each flush has some rows of the same seconds as the next one."""
    a = await Node(bucket, "a", 1, QUIET).start()
    await a.open(10)
    today = [50 * YEAR_NS + n for n in (-2, -1, 0, 1)]
    await flushed(a, [("h", ts, 0.0) for ts in (0, *today, 90 * YEAR_NS)])
    assert sorted((file.min_ts, file.rows) for file in files(a)) == [
        (0, 1), (today[0], 2), (today[2], 2), (90 * YEAR_NS, 1)
    ]  # fmt: skip
    await a.kill()


async def test_a_file_that_reaches_over_all_others_does_not_keep_them_for_ever(bucket: Bucket) -> None:
    """It is too large to be merged with them, so it is written anew by itself, without its expired rows."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, tick_ms=100, file_bytes_max=10_000)).start()
    await a.open(10, ttl_ms=10_000)
    now_ns, chance = a.clock.wall_ms() * 10**6, random.Random(1)
    await flushed(a, [("h", now_ns, 0.0)])
    await flushed(a, [("ahead", now_ns + 600 * MINUTE_NS, 0.0)])
    await a.engine.flush([], merge=True)
    await flushed(a, [("h", now_ns + n, chance.random()) for n in range(1, 3_000)])
    await asyncio.sleep(20)
    assert len(files(a)) == 2
    assert await a.engine._orders.flusher.compact(a.engine._regions[R])
    await asyncio.sleep(1)
    await clean(a.engine._regions[R])
    assert [file.rows for file in files(a)] == [1] and [row[0] for row in await a.rows(10)] == ["ahead"]
    await a.kill()


@pytest.mark.slow
async def test_a_long_chain_of_files_is_scanned_a_part_at_a_time(bucket: Bucket) -> None:
    """Each overlaps only the next. A scan held them all, and was refused once they were some gigabytes."""
    config = msgspec.structs.replace(QUIET, file_bytes_max=1, scan_budget_bytes=1 << 20)
    a = await Node(bucket, "a", 1, config).start()
    a.engine.admit([], level=1)  # else such large files are cut
    await a.open(10)
    for n in range(100):
        await flushed(a, [("h", n, float(n)), ("h", n + 1, -1.0)])
    assert len(grouped(files(a))) == 1
    assert set(await a.rows(10)) == {*(("h", n, float(n)) for n in range(100)), ("h", 100, -1.0)}
    counted = await a.scan(10, columns=["value"], from_ns=7, to_ns=77)
    assert isinstance(counted, pa.Table) and counted.num_rows == 70
    await a.kill()
