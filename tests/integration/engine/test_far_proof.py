"""Where the backups are far away, a proof does not wait for one small file after the other."""

from metactl.proving import prove
from tests.integration.engine.cluster import R
from tests.integration.engine.test_rescued_log import _followed
from tests.sim.objects import Bucket, Faults

TRIP_MS = 80
FAR = Faults(latency_ms=(TRIP_MS / 2, TRIP_MS / 2))


async def _trips_of_a_proof(bucket: Bucket, files: int) -> float:
    async with _followed(bucket) as one:
        one.loses_files = False
        for value in range(files):
            await one.node.put(one.epoch, [("h", 10 + value, 1.0)])
            await one.node.engine.flush([R])
        record, shelf = await one.take(), one.world.shelf(FAR)
        assert record.files > files
        proof = await prove(shelf, record, await shelf.contents(record), 0, one.clock, one.workers, lambda _: None)
        assert not proof.wrong and proof.tables[0].rows == record.rows
        return proof.took_ms / TRIP_MS


async def test_the_small_files_of_a_region_share_round_trips() -> None:
    """A follower leaves up to eight in each region, and each took a round trip of its own."""
    assert await _trips_of_a_proof(Bucket(), 6) <= await _trips_of_a_proof(Bucket(), 0)
