"""What a store does in the background neither stops its loop where it has very many names, nor ends it."""

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.runtime.disk import Disk
from groundwork.runtime.workers import ThreadWorkers
from sitestore.agreement import Agreement
from sitestore.bodies import Bodies
from sitestore.core.body import Body, file_name
from sitestore.machine import GIVEN_UP_MAX, Machine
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
    shutil.rmtree(tmp_path / "large")
    with capture_logs() as logs:
        await Sweeper(*parts, Agreement(consensus, parts[0], {}, ""), consensus).sweep_once()
    assert [line["event"] for line in logs] == ["space_not_given_back"]
