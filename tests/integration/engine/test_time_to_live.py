"""Rows that have passed their table's time to live: not shown at once, and then not stored."""

import asyncio

import msgspec
import pytest

from datanode_agent.core.cautious_time import DOUBT_MS
from groundwork.objects.manifests import newest_manifest
from tests.integration.engine.cluster import QUIET, V1, Node, R
from tests.sim.objects import Bucket

YEAR_MS = 365 * 86_400_000


async def test_expired_rows_are_not_shown_and_their_files_go(bucket: Bucket) -> None:
    """A file stays while one of its rows does; what has gone no longer counts as stored."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, tick_ms=100)).start()
    await a.open(10, ttl_ms=10_000)

    async def put(host: str, age_ms: int) -> None:
        await a.put(10, [(host, (a.clock.wall_ms() - age_ms) * 1_000_000, 1.0)])

    async def hosts() -> list[str]:
        return [host for host, _, _ in await a.rows(10)]

    await put("long ago", 10_001)
    assert await hosts() == []
    await put("old", 9_000)
    await put("new", 0)
    await a.engine.flush([])
    stored = a.info().sst_bytes
    assert await hosts() == ["new", "old"]
    await asyncio.sleep(2)
    assert await hosts() == ["new"] and a.info().sst_files == 1
    await put("newest", 0)
    await a.engine.flush([])
    assert a.info().sst_bytes > stored
    await asyncio.sleep(8.5)
    assert await hosts() == ["newest"] and a.info().sst_files == 1
    assert a.info().sst_bytes <= stored
    await asyncio.sleep(2)
    assert await hosts() == [] and a.info().sst_files == 0
    assert a.info().sst_bytes == 0
    await a.kill()


async def test_p1_nothing_expires_without_a_lease(bucket: Bucket) -> None:
    """P1: the time to live was raised while the datanode was cut off. Neither files nor a flush may lose the rows."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, tick_ms=100)).start()
    await a.open(10, ttl_ms=10_000)
    await a.put(10, [("in a file", a.clock.wall_ms() * 1_000_000, 1.0)])
    await a.engine.flush([])
    await a.put(10, [("in memory", a.clock.wall_ms() * 1_000_000, 1.0)])
    a.lease.on = False
    await asyncio.sleep(20)  # of virtual time
    await a.engine.flush([])
    a.tell(schema=msgspec.structs.replace(V1, version=2), ttl_ms=90_000)
    a.lease.on = True
    assert [host for host, _, _ in await a.rows(10)] == ["in a file", "in memory"]
    await a.kill()


@pytest.mark.slow
@pytest.mark.parametrize("who_is_right", ["the replicas", "its own clock a moment ago"])
async def test_p1_a_clock_that_is_ahead_deletes_nothing(bucket: Bucket, who_is_right: str) -> None:
    """P1: one second with a clock of next year was enough. A time that all have told for hours is believed."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, tick_ms=1_000)).start()
    right_ms = a.clock.wall_ms()
    if who_is_right == "the replicas":
        a.clock.set_wall(a.clock.wall_ms() - int(a.clock.now_ms()) + YEAR_MS)
        a.engine.note_time(right_ms)
    await a.open(10, ttl_ms=YEAR_MS // 12)
    await a.put(10, [("h", right_ms * 1_000_000, 1.0)])
    await a.engine.flush([])
    a.clock.set_wall(a.clock.wall_ms() - int(a.clock.now_ms()) + YEAR_MS)
    await asyncio.sleep(DOUBT_MS / 1000 - 10)  # of virtual time
    assert a.info().sst_files == 1
    await asyncio.sleep(DOUBT_MS / 1000 + 20)
    assert a.info().sst_files == 0
    await a.kill()


async def test_p1_a_new_time_to_live_reaches_the_manifest_without_a_write(bucket: Bucket) -> None:
    """P1: metasrv may begin again from a state that has the former one. Only manifests can tell it better."""
    a = await Node(bucket, "a", 1, msgspec.structs.replace(QUIET, tick_ms=100)).start()
    await a.open(10, ttl_ms=10_000)
    a.tell(schema=msgspec.structs.replace(V1, version=2), ttl_ms=90_000)
    await asyncio.sleep(1)  # of virtual time
    stored = await newest_manifest(a.store, R)
    assert stored is not None and stored.table.ttl_ms == 90_000
    await asyncio.sleep(1)
    assert await newest_manifest(a.store, R) == stored
    await a.kill()
