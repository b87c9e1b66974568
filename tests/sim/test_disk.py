"""The simulated disk uses real descriptors, in a process that other tests share."""

import contextlib
import os
import random
from pathlib import Path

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
