"""P3: the disk of a datanode is full. It keeps no rows there, so that must not keep its regions out of service."""

import errno
from pathlib import Path

import pytest

from groundwork.runtime.disk import Disk
from tests.sim.traps.stage import Stage
from tests.sim.traps.told import told


@told(keys=2)
async def test_p3_a_datanode_that_cannot_write_its_folder_serves_after_a_restart(stage: Stage) -> None:
    """It registered, got its regions back and ended, again and again. So it was never silent for a lease."""
    owner, put = stage.an_owner(), Disk.put

    def put_if_room(disk: Disk, path: Path, data: bytes) -> None:
        if path.parent.name == owner.name:
            raise OSError(errno.ENOSPC, "No space left on device")
        put(disk, path, data)

    with pytest.MonkeyPatch.context() as changed:
        changed.setattr(Disk, "put", put_if_room)
        stage.kill(owner, again=True)
        await stage.until(lambda: bool(stage.said("registration_not_written", by=owner)), 5.0, "it is back")
        await stage.writes_go_on(5.0)
    assert owner.starts == 2
