"""The cluster's store cannot read a new file. Only a bad sector makes an incomplete region of that."""

import errno
import os

import pytest

from groundwork.core.errors import StoreUnavailable, Unreadable
from groundwork.objects.directory import _unread
from metasrv_backup.patience import PATIENCE_MS
from tests.core.backup.world import World
from tests.integration.engine.test_rescued_log import _followed
from tests.sim.objects import Bucket


def _fail(bucket: Bucket, number: int, part: str) -> None:
    """As a directory does, for all such objects that are not there yet."""
    old = set(bucket.objects)

    def get(key: str) -> None:
        if part in key and key not in old:
            raise _unread(key, OSError(number, os.strerror(number)))

    bucket.on_get = get


@pytest.mark.parametrize("follower", [False, True])
async def test_the_other_regions_are_backed_up(follower: bool) -> None:
    """No table had a backup any more. The region is whole again once its file can be read."""
    world = World(1)
    for region in world.regions.values():
        await region.move()
        region.write()
    await world.take()
    for region in world.regions.values():
        region.write()
    _fail(world.live, errno.EIO, "regions/1/000000/sst/")
    record = await world.taking(world.shelf(), follower).run()
    contents = await world.shelf().contents(record)
    assert [len(world.rows(contents, region)) for region in world.regions] == [1, 2, 2, 2]
    assert record.incomplete == 1 and "Input/output error" in contents.regions[0].lacks
    assert (record.ended_ms - record.began_ms) // PATIENCE_MS == (0 if follower else 1)
    world.live.on_get = None
    assert not (await world.take()).incomplete


async def test_p1_its_rows_outlast_the_copied_log(bucket: Bucket) -> None:
    """P1: that log is their only other copy, and is pruned now that backups go on."""
    async with _followed(bucket) as one:
        one.loses_files = False
        _fail(bucket, errno.EIO, "/sst/")
        assert (await one.take()).incomplete
        await one.write(4)
        assert await one.restored() == [1, 2, 3, 4]
        await one.take()
        await one.hours_pass()
        assert await one.restored() == [1, 2, 3, 4]


@pytest.mark.parametrize(("number", "part"), [(errno.EACCES, "/sst/"), (errno.EIO, "regions/")])
async def test_other_failures_still_fail_the_backup(bucket: Bucket, number: int, part: str) -> None:
    """A missing right, or a disk that gives no manifest either, says nothing of one file."""
    async with _followed(bucket) as one:
        one.loses_files = False
        _fail(bucket, number, part)
        with pytest.raises(StoreUnavailable) as failed:
            await one.take()
        assert isinstance(failed.value, Unreadable) is (number == errno.EIO)
