"""The age of the copied log says what a disaster would cost, also where only a backup can protect the rows."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.ids import region_id
from tests.integration.engine.cluster import TABLE, Node, R
from tests.integration.engine.test_kept_log import Kept, S, _kept
from tests.sim.objects import Bucket


async def _age_ms(kept: Kept) -> int:
    """After five seconds, and a round of copying."""
    await asyncio.sleep(5)
    now_ms = kept.node.clock.wall_ms()
    await kept.archive.copy()
    return round(now_ms - kept.archive.copied_ms, -3)


def _back_up(kept: Kept) -> None:
    kept.go_on_from(replace(kept.record, began_ms=kept.node.clock.wall_ms()))


@pytest.mark.parametrize(
    ("epochs", "version"),
    [({R: 5, S: 5, region_id(TABLE + 1, 0): 6}, 1), ({R: 6, S: 5}, 1), ({S: 5}, 1), ({R: 5, S: 5}, 2)],
    ids=["a new table", "a move", "a region that opens", "a new column"],
)
async def test_p1_what_the_backup_does_not_know_is_not_called_copied(
    bucket: Bucket, epochs: dict[int, int], version: int
) -> None:
    """P1: the age stayed at a second while such rows could not come back."""
    kept = await _kept(bucket)
    assert await _age_ms(kept) == 0
    kept.routes.epochs, kept.routes.version = epochs, version
    assert [await _age_ms(kept), await _age_ms(kept)] == [5_000, 10_000]
    _back_up(kept)
    assert await _age_ms(kept) == 0
    await kept.node.kill()


async def test_a_dropped_table_needs_no_new_backup(bucket: Bucket) -> None:
    """Its regions have no owner any more, and take no writes."""
    kept = await _kept(bucket)
    kept.routes.epochs = {}
    assert await _age_ms(kept) == 0
    await kept.node.kill()


@pytest.mark.parametrize(("deleted", "ages_ms"), [(False, [5_000, 5_000]), (True, [5_000, 10_000])])
async def test_a_log_in_kafka_is_as_old_as_the_last_backup(bucket: Bucket, deleted: bool, ages_ms: list[int]) -> None:
    """So it raises no alert. A lane that was deleted does: its datanode writes on into the object store."""
    kept = await _kept(bucket)
    for key in [key for key in bucket.objects if key.startswith("lanes/")]:
        del bucket.objects[key]
    if deleted:
        await kept.node.put(5, [("h", 3, 3.0)], S)
    for age_ms in ages_ms:
        _back_up(kept)
        assert await _age_ms(kept) == age_ms
    await kept.node.kill()


async def test_p1_nothing_counts_as_copied_while_the_first_backup_is_taken(bucket: Bucket) -> None:
    """P1: no lane is known until it is done, which may take hours. It has only what came before it began."""
    node = await Node(bucket, "a", 1).start()
    await node.clock.sleep(1_000)
    kept, began_ms = Kept(node, Bucket()), node.clock.wall_ms()
    await node.clock.sleep(5_000)
    await kept.archive.copy()
    kept.go_on_from(replace(kept.record, began_ms=began_ms))
    assert kept.archive.copied_ms == began_ms
    await node.kill()
