"""What a store does in the background neither stops its loop where it has very many names, nor ends it."""

import errno
import shutil
import threading
import tracemalloc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.runtime.disk import Disk
from groundwork.runtime.workers import ThreadWorkers
from sitestore.agreement import Agreement
from sitestore.bodies import Bodies
from sitestore.core.body import BLOCK_BYTES, SEGMENT_BYTES, Body, checksum, file_name
from sitestore.core.commands import Create
from sitestore.core.names import Names
from sitestore.machine import GIVEN_UP_MAX, Machine
from sitestore.set_back import SetBack
from sitestore.sweeping import Sweeper
from sitestore.witness import Witness
from tests.sim.solo import SoloConsensus

Parts = tuple[Machine, Bodies, ThreadWorkers]


@pytest.fixture
def parts(tmp_path: Path) -> Iterator[Parts]:
    """Of a witness."""
    bodies, workers = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)), ThreadWorkers("disk", 1)
    yield Machine(bodies, is_witness=True), bodies, workers
    workers.close()
    bodies.close()


def _files(count: int) -> dict[str, Body]:
    return {f"k{number}": Body(300_000, b"sums", file=file_name(1, f"{number:016x}")) for number in range(count)}


async def test_a_witness_ends_its_round_when_a_site_is_lost(parts: Parts) -> None:
    """It asked for each file that was left whether both sites are complete, just when the majority needed it."""
    answers = [1, 1, *[0] * 2_000]
    parts[0].unchecked.update(_files(1_000))
    await Witness(*parts, {}, lambda: answers.pop(0), "").give_up_files()
    assert len(answers) > 1_990
    assert len(parts[0].unchecked) == 1_000


def test_a_witness_that_has_started_goes_through_its_names_in_steps(parts: Parts) -> None:
    machine = parts[0]
    machine.for_a_time.update((key, (1, body)) for key, body in _files(GIVEN_UP_MAX + 1).items())
    machine.both_have(1)
    assert len(machine.for_a_time) == 1
    machine.both_have(1)
    assert not machine.for_a_time


async def test_a_sweep_that_cannot_list_the_files_does_not_end_the_store(parts: Parts, tmp_path: Path) -> None:
    consensus = SoloConsensus(parts[0], "store-1")
    agreement = Agreement(consensus, parts[0], {}, "")
    shutil.rmtree(tmp_path / "large")
    with capture_logs() as logs:
        await Sweeper(*parts, agreement, consensus, SetBack(parts[0], agreement)).sweep_once()
    assert [line["event"] for line in logs] == ["space_not_given_back"]


def test_a_snapshot_begins_without_an_object_for_each_name() -> None:
    """Its beginning stops the loop. The test measures memory, which varies less than time."""
    names = Names()
    for number in range(10_000):
        names.apply(number + 2, Create(f"k{number}", b""))
    tracemalloc.start()
    slices = names.snapshot()
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < 20 * len(names)
    assert len(Names.restored(slices)) == len(names)


class PunchingDisk(Disk):
    """Each punch needs a permit."""

    def __init__(self, fails: bool) -> None:
        self.permits, self.punched, self._fails = threading.Semaphore(0), threading.Semaphore(0), fails

    def punch(self, descriptor: int, offset: int, size: int) -> None:
        """Wait for one."""
        assert self.permits.acquire(timeout=20)
        try:
            if self._fails:
                raise OSError(errno.EOPNOTSUPP, "this file system cannot")
            super().punch(descriptor, offset, size)
        finally:
            self.punched.release()


@pytest.mark.parametrize("fails", [False, True])
def test_a_sync_does_not_wait_until_all_gaps_are_given_back(tmp_path: Path, fails: bool) -> None:
    """A store that was away starts, and gets a snapshot. For that its loop waits for a sync, and stood for seconds."""
    disk, content = PunchingDisk(fails), b"x" * BLOCK_BYTES
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    gone = [Body(BLOCK_BYTES, checksum(content), number * SEGMENT_BYTES) for number in range(3)]
    living = [Body(BLOCK_BYTES, checksum(content), body.at + SEGMENT_BYTES - BLOCK_BYTES) for body in gone]
    assert all(bodies.write(body, content) for body in gone + living)
    with capture_logs() as logs:
        spans = {number: [(SEGMENT_BYTES - BLOCK_BYTES, BLOCK_BYTES)] for number in range(3)}
        bodies.give_back_gaps(spans, 3 * SEGMENT_BYTES)
        synced = bodies.sync()
        disk.permits.release()
        synced.result(10)
        disk.permits.release(2)
        assert all(disk.punched.acquire(timeout=20) for _ in gone)
        bodies.sync().result(10)
        bodies.close()
    assert [bodies.has(body) for body in gone + living] == [fails] * 3 + [True] * 3
    assert [line["event"] for line in logs] == ["space_not_given_back"] * fails
    assert all("move `data_dir`" in line["means"] for line in logs), "no later start cures it"


def test_a_file_system_without_holes_is_not_logged_for_each_delete(tmp_path: Path) -> None:
    disk, content = PunchingDisk(fails=True), b"x" * BLOCK_BYTES
    bodies = Bodies(tmp_path, disk, ThreadPoolExecutor(1))
    gone = [Body(BLOCK_BYTES, checksum(content), number * BLOCK_BYTES) for number in range(20)]
    assert all(bodies.write(body, content) for body in gone)
    disk.permits.release(len(gone))
    with capture_logs() as logs:
        for body in gone:
            bodies.give_back([body])
        bodies.close()
    assert [line["event"] for line in logs] == ["space_not_given_back"]
