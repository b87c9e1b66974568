"""A region moves while a backup is taken, into a lane that this backup does not name."""

import pytest
from msgspec.structs import replace

from tests.integration.engine.cluster import Node, R
from tests.integration.engine.test_kept_damage import _damage_newest
from tests.integration.engine.test_kept_log import _kept
from tests.sim.objects import Bucket


@pytest.mark.parametrize("drained_before", [False, True])
async def test_p1_a_lane_that_a_region_has_just_entered_is_not_given_up(bucket: Bucket, drained_before: bool) -> None:
    """P1: it was taken for one that all regions have left, so its copy ended without a word."""
    kept = await _kept(bucket)
    a, b = kept.node, await Node(bucket, "b", 2).start()
    if drained_before:
        kept.go_on_from(replace(kept.record, log=(*kept.record.log, (b.lane, 1))))
        kept.go_on_from(kept.record)
    await b.open(6, R, ends=[(a.lane, 5, a.info(R).lane_end)])
    kept.routes.epochs[R] = 6
    await kept.archive.copy()
    kept.go_on_from(kept.record)
    for value in (3.0, 4.0):
        await b.put(6, [("h", int(value), value)], R)
    _damage_newest(bucket, b.lane)
    await kept.archive.copy()
    assert (await kept.rows())[R] == [3.0]
    assert b.lane in kept.archive.ended
    kept.go_on_from(kept.record)  # this one began after the move: it would name a lane that is still needed
    await kept.archive.copy()
    assert not kept.archive.ended
    await a.kill()
    await b.kill()
