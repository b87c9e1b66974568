"""The copied log has a piece for each second, and its store may be far away."""

import pytest

from groundwork.core.errors import StoreRefused
from metasrv_backup.core.behind import LOG, piece_of
from metasrv_backup.kept_log import PIECES_AT_ONCE, KeptLog
from metasrv_backup.patience import PatientStore
from tests.integration.engine.cluster import R
from tests.integration.engine.test_kept_log import Kept, S, _kept
from tests.sim.objects import Bucket, Faults, SimObjectStore

PIECES, TRIP_MS = 80, 80


async def _many_pieces(bucket: Bucket) -> Kept:
    kept = await _kept(bucket)
    for value in range(PIECES):
        await kept.node.put(5, [("h", 10 + value, float(value))], S)
        await kept.archive.copy()
    await kept.node.kill()
    return kept


async def test_p1_pieces_are_read_side_by_side_and_come_back_in_order(bucket: Bucket) -> None:
    """P1: each took a round trip of its own, so an hour of one lane took five minutes."""
    kept = await _many_pieces(bucket)
    clock, far = kept.node.clock, SimObjectStore(kept.place, Faults(latency_ms=(TRIP_MS / 4, TRIP_MS / 2)))
    kept.shelf.store, began_ms = PatientStore(far, clock, lambda _: None), clock.now_ms()
    assert await kept.rows() == {R: [], S: list(map(float, range(PIECES)))}
    assert PIECES / PIECES_AT_ONCE / 2 < (clock.now_ms() - began_ms) / TRIP_MS < PIECES / 4


@pytest.mark.parametrize("needed", [1, PIECES_AT_ONCE, PIECES_AT_ONCE + 1])
async def test_no_piece_is_read_behind_the_last_that_is_needed(bucket: Bucket, needed: int) -> None:
    """One that cannot be read would stop a restore that can do without it."""
    kept = await _many_pieces(bucket)
    pieces = list(map(piece_of, await kept.shelf.keys(LOG)))

    def get(key: str) -> None:
        if key == pieces[needed].key:
            raise StoreRefused(key)

    kept.place.on_get = get
    start, end = pieces[0].start, pieces[needed - 1].end
    chunks = KeptLog(kept.shelf).read(pieces[0].lane, start, end)
    assert [chunk.position async for chunk in chunks] == list(range(start, end))
