"""The simulated disk uses real descriptors, in a process that other tests share."""

import contextlib
import os
import random
from pathlib import Path

import pytest

from groundwork.raft.journal import Journal, Membership
from groundwork.runtime.disk import Disk
from tests.sim.clock import SimClock
from tests.sim.disk import SimDisk
from tests.sim.processes import ClusterLoop, SimProcess


def test_a_dead_process_closes_no_file_of_another(tmp_path: Path) -> None:
    """It cleans up after the run, when somebody else may have got the numbers of its descriptors."""
    with contextlib.closing(ClusterLoop()) as loop, (tmp_path / "other").open("wb") as other:
        process = SimProcess(loop, "store", SimClock(loop=loop))
        disk = SimDisk(process, random.Random(1))
        process.crash()
        disk.process_gone(power_lost=False)
        process.reap()
        disk.close(other.fileno())
        assert os.write(other.fileno(), b"open") == 4


@pytest.mark.parametrize("returns", [False, True])
def test_a_power_loss_during_a_sync_that_hangs_does_not_look_like_damage(tmp_path: Path, returns: bool) -> None:
    """The simulated process goes on, but a real one writes no receipt before that sync has returned."""
    for seed in range(30):
        with contextlib.closing(ClusterLoop()) as loop:
            disk = SimDisk(SimProcess(loop, "store", SimClock(loop=loop)), random.Random(seed))
            journal = Journal.create(tmp_path / "journal", "c" * 32, "store-1", Membership.JOINED, disk)
            for index, hang_s in ((2, 0.0), (3, 1.0)):
                disk.hang_s = hang_s
                journal.add(b"\0entry", index, 1)
                journal.sync()
            if returns:
                disk.returned()
            disk.process_gone(power_lost=True)
        with contextlib.closing(Journal.open(tmp_path / "journal", "c" * 32, "store-1", Disk())) as found:
            assert found.last_index in ((3,) if returns else (2, 3))
