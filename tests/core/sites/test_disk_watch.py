"""A disk that hangs is noticed, and one that has much to write is left to it."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from groundwork.runtime.disk import Disk
from sitestore.bodies import Bodies
from sitestore.core.body import PIECE_BYTES, Body, checksum
from sitestore.disk_watch import HANGS_MS, SYNCED_BYTES_A_SECOND_MIN, DiskWatch


def test_a_wait_has_time_for_all_bytes_that_shared_the_disk_with_it() -> None:
    """Those that were durable before it began do not count."""
    now_ms = 0
    watch = DiskWatch(lambda: now_ms)
    with watch.waiting(100 * SYNCED_BYTES_A_SECOND_MIN):
        pass
    with watch.waiting():
        with watch.waiting(3 * SYNCED_BYTES_A_SECOND_MIN):
            now_ms = HANGS_MS + 3_000
        seen = [watch.hangs]
        now_ms += 1
        seen.append(watch.hangs)
    assert [*seen, watch.hangs] == [False, True, False]


def test_a_sync_that_is_late_for_a_small_body_is_in_time_for_a_large_one(tmp_path: Path) -> None:
    """The long space is watched as files are."""
    seen: list[bool] = []

    class SlowDisk(Disk):
        now_ms = 0

        def sync(self, descriptor: int) -> None:
            self.now_ms += HANGS_MS + 50
            seen.append(bodies.watch.hangs)

    with closing(Bodies(tmp_path, disk := SlowDisk(), ThreadPoolExecutor(1))) as bodies:
        bodies.watch = DiskWatch(lambda: disk.now_ms)
        bodies.write(Body(1, checksum(b"x"), at=0), b"x")
        bodies.sync().result()
        for size in (1, PIECE_BYTES):
            with bodies.taken_in("file") as large:
                large.add(bytes(size))
                large.finish()
    assert seen == [True, True, False]
