"""The log behind a backup is trimmed before it is copied: the flushes of a slow backup allow that before it is done."""

from msgspec.structs import replace

from metasrv_backup.kept_log import KeptLog
from tests.integration.engine.cluster import R
from tests.integration.engine.test_kept_log import Kept, S, _kept
from tests.sim.objects import Bucket


async def _written(kept: Kept, value: int) -> None:
    """And copied, if that can be."""
    await kept.node.put(5, [("h", value, float(value))], S)
    await kept.archive.copy()


async def _trimmed(kept: Kept) -> None:
    await kept.node.engine.flush([R, S])
    await kept.node.logs.trim(kept.node.lane, kept.node.info(S).lane_end)


async def _late(bucket: Bucket) -> Kept:
    """Where its first backup is done, the beginning of the log behind that is gone."""
    kept = await _kept(bucket)
    await kept.node.put(5, [("h", 3, 3.0)], S)
    await _trimmed(kept)
    await kept.archive.copy()
    assert "below the trim point" in str(kept.archive.ended[kept.node.lane])
    return kept


async def test_the_log_is_copied_again_though_each_backup_is_slower_than_its_trim(bucket: Bucket) -> None:
    """It waited for the next backup each time, and was too late for that one, too."""
    kept = await _late(bucket)
    await _written(kept, 4)
    await kept.node.engine.flush([S])
    began = ((kept.node.lane, kept.node.info(S).lane_end),)
    await _written(kept, 5)
    assert not kept.archive.copied_ms, "it says that everything is copied"
    await _trimmed(kept)
    kept.record = replace(kept.record, log=began)
    kept.go_on_from(kept.record)
    await _written(kept, 6)
    assert kept.archive.copied_ms and not kept.archive.ended
    assert (await kept.rows())[S] == [5.0, 6.0]
    await kept.node.kill()


async def test_p1_a_gap_counts_until_a_backup_has_its_rows(bucket: Bucket) -> None:
    """P1: a backup that began before the end of the gap does not close it."""
    kept = await _late(bucket)
    await _written(kept, 4)
    kept.go_on_from(kept.record)
    await _written(kept, 5)
    assert kept.archive.ended and not kept.archive.copied_ms
    await kept.node.kill()


async def test_p1_no_row_behind_an_open_gap_comes_back(bucket: Bucket) -> None:
    """P1: at no moment. Whoever restores learns that the gap may never have been copied."""
    kept = await _late(bucket)
    within_ms = kept.node.clock.wall_ms()
    await kept.node.clock.sleep(10)
    await _written(kept, 4)
    await kept.archive.note_copied()
    assert await kept.shelf.keys("log/")
    for to_ms in (None, within_ms, kept.node.clock.wall_ms()):
        assert await kept.rows(to_ms, lacks="was never copied") == {R: [], S: []}
        assert await KeptLog(kept.shelf, to_ms).kept_ms(kept.record, kept.node.clock) == kept.record.began_ms
    await kept.node.kill()


async def test_p1_a_backup_between_two_gaps_closes_only_the_first(bucket: Bucket) -> None:
    """P1: the second one is met again, so the log does not count as copied."""
    kept = await _late(bucket)
    between = ((kept.node.lane, kept.node.info(S).lane_end),)
    await kept.node.put(5, [("h", 4, 4.0)], S)
    await _trimmed(kept)
    await _written(kept, 5)
    kept.go_on_from(replace(kept.record, log=between))
    await _written(kept, 6)
    assert kept.archive.ended and not kept.archive.copied_ms
    await kept.node.kill()


async def test_p1_a_gap_counts_though_a_backup_is_finished_while_it_is_met(bucket: Bucket) -> None:
    """P1: that backup began before the gap, so the copy must not pass over it in silence."""
    kept = await _kept(bucket)
    await kept.node.put(5, [("h", 3, 3.0)], S)
    await _trimmed(kept)

    async def gate(_operation: str, _key: str, _when: str) -> None:
        kept.node.store.gate = None
        kept.go_on_from(kept.record)

    kept.node.store.gate = gate
    await kept.archive.copy()
    await _written(kept, 4)
    assert kept.archive.ended and not kept.archive.copied_ms
    await kept.node.kill()
