"""The whole cluster in one thread: some fixed seeds, and fresh ones in `make soak`."""

import os
import resource
import subprocess
import sys

import msgspec
import pytest

from tests.effort import SEEDS
from tests.sim import changing, standalones, transitions
from tests.sim.cramped import FIRST_SEED, LAST_DIGIT
from tests.sim.run import Report

CHUNK = min(10, SEEDS)
CPU_S_MAX = 60
pytestmark = pytest.mark.timeout(0)


def _run(first: int, seeds: int, step: int = 1) -> list[Report]:
    """In a process of its own, where sets of strings have one order."""
    command = [sys.executable, "-m", "tests.sim.run", "--seed", str(first), "--seeds", str(seeds), "--json"]
    command += ["--step", str(step)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env={**os.environ, "PYTHONHASHSEED": "0"}
    ) as process:
        # A history that does not end is ended by what it used, not by the clock: other work may take the processors.
        resource.prlimit(process.pid, resource.RLIMIT_CPU, (CPU_S_MAX, CPU_S_MAX))
        told, trouble = process.communicate()
    reports = [msgspec.json.decode(line, type=Report) for line in told.splitlines() if line.startswith("{")]
    assert len(reports) == seeds, told[-3000:] + trouble[-3000:]
    return reports


@pytest.mark.more
@pytest.mark.parametrize("first", range(1, 1 + SEEDS, CHUNK))
def test_nothing_acknowledged_is_lost(first: int) -> None:
    """P1, P2, P6: through every fault that the nemesis knows, and everything converges when the faults stop."""
    reports = _run(first, CHUNK)
    failed = {f"python -m tests.sim.run --seed {r.seed}": r.failures[:4] for r in reports if r.failures}
    assert failed == {}
    assert sum(r.writes for r in reports) > 100, "the histories must be about something"
    assert sum(r.backups for r in reports), "no backup was taken in any of them"
    if first == 1 and CHUNK > 1:  # seed 2 is of stores alone
        assert any("body_healed" in r.marks for r in reports), "no body was damaged and healed in any of them"


@pytest.mark.slow
def test_nothing_acknowledged_is_lost_where_regions_are_put_off() -> None:
    """P1, P2: datanodes with too little memory for what they take over open it in several passes, and in time."""
    reports = _run(FIRST_SEED + LAST_DIGIT, 10, step=10)
    assert {f"python -m tests.sim.run --seed {r.seed}": r.failures[:4] for r in reports if r.failures} == {}
    assert any("replay_put_off" in r.marks for r in reports), "no region was put off in any of them"


@pytest.mark.slow
def test_nothing_acknowledged_is_lost_where_a_standalone_is_replaced() -> None:
    """P1, P2: a standalone is started on a second machine while the first is dead, asleep or at work."""
    reports = _run(FIRST_SEED + standalones.LAST_DIGIT, 10, step=10)
    assert {f"python -m tests.sim.run --seed {r.seed}": r.failures[:4] for r in reports if r.failures} == {}
    assert {r.layout for r in reports} == {"standalone"}
    assert any("zombie" in r.faults and "standalone_replaced" in r.marks for r in reports), "no zombie was replaced"


@pytest.mark.slow
def test_tables_that_are_altered_and_dropped_show_what_was_written() -> None:
    """P1: no row or value is lost, comes back after its deletion, or shows in a later column or table of its name."""
    reports = _run(FIRST_SEED + changing.LAST_DIGIT, 10, step=10)
    assert {f"python -m tests.sim.run --seed {r.seed}": r.failures[:4] for r in reports if r.failures} == {}
    for mark in ("table_altered", "table_dropped", "changed_table_compared"):
        assert sum(r.marks.get(mark, 0) for r in reports) >= 10, mark


@pytest.mark.slow
def test_nothing_acknowledged_is_lost_where_a_standalone_becomes_a_cluster_and_back() -> None:
    """P1, P2: rows and tables outlive each transition, the metadata have one owner, and one of the two forms starts."""
    reports = _run(FIRST_SEED + transitions.LAST_DIGIT, 8, step=10)
    assert {f"python -m tests.sim.run --seed {r.seed}": r.failures[:4] for r in reports if r.failures} == {}
    for mark in ("became_a_cluster", "became_a_standalone"):
        assert sum(r.marks.get(mark, 0) for r in reports) >= 8, mark


@pytest.mark.long
def test_the_same_seed_is_the_same_history() -> None:
    """A failure is a seed: a history that follows others in its process and one that comes first differ in nothing."""
    [_, second] = _run(20, 2)
    [alone] = _run(21, 1)
    assert second.digest == alone.digest
    assert second.writes == alone.writes
