"""The log behind a backup is copied, and a part of it is damaged."""

import asyncio

from msgspec.structs import replace

from groundwork.core.ids import Lane
from tests.integration.engine.test_kept_log import S, _kept
from tests.sim.objects import Bucket


def _damage_newest(bucket: Bucket, lane: Lane) -> None:
    newest = max(key for key in bucket.objects if key.startswith(f"lanes/{lane}/0"))
    bucket.objects[newest] = bucket.objects[newest][:-9] + b"\xff" * 9


async def test_a_backup_is_finished_while_the_log_is_copied(bucket: Bucket) -> None:
    """What is damaged in front of it holds nothing up any more, nor does a lane that it does not name."""
    kept = await _kept(bucket)
    await kept.node.put(5, [("h", 3, 3.0)], S)
    _damage_newest(bucket, kept.node.lane)
    behind = ((kept.node.lane, kept.node.info(S).lane_end),)
    for finished in ([()], [(), ()], [behind]):  # what each backup names that is finished meanwhile
        kept.go_on_from(kept.record)
        copying = asyncio.create_task(kept.archive.copy())
        await asyncio.sleep(0)  # it has chosen the lanes, and read nothing
        for log in finished:
            kept.go_on_from(replace(kept.record, log=log))
        await copying
        assert (kept.archive.ended, kept.archive.copied_ms) == ({}, 0)
    await kept.node.kill()


async def test_damage_in_a_lane_that_was_left_during_its_copy_holds_nothing_up(bucket: Bucket) -> None:
    """Two backups that do not name the lane are finished while it is being read."""
    kept = await _kept(bucket)
    await kept.node.put(5, [("h", 3, 3.0)], S)
    _damage_newest(bucket, kept.node.lane)

    async def gate(_operation: str, _key: str, _when: str) -> None:
        kept.node.store.gate = None
        for _ in range(2):
            kept.go_on_from(replace(kept.record, log=()))

    kept.node.store.gate = gate
    await kept.archive.copy()
    assert kept.archive.ended == {}
    await kept.node.kill()


async def test_what_is_damaged_waits_for_the_next_backup(bucket: Bucket) -> None:
    """Everything before it is there, the reason is known, and the next backup goes on behind it."""
    kept = await _kept(bucket)
    await kept.node.put(5, [("h", 3, 3.0)], S)
    await kept.node.put(5, [("h", 4, 4.0)], S)
    _damage_newest(bucket, kept.node.lane)
    await kept.node.put(5, [("h", 5, 5.0)], S)
    await kept.archive.copy()
    assert (await kept.rows())[S] == [3.0]
    assert "is damaged" in str(kept.archive.ended[kept.node.lane])
    assert not kept.archive.copied_ms, "it says that everything is copied"
    await kept.node.engine.flush([S])
    await kept.take()
    await kept.node.put(5, [("h", 6, 6.0)], S)
    await kept.archive.copy()
    assert kept.archive.copied_ms
    assert (await kept.rows())[S] == [6.0]
    await kept.node.kill()
