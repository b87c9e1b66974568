"""Somebody deletes the files of replicas that run."""

from pathlib import Path

import pytest

from groundwork.raft.journal import LOOK_S
from tests.sim.raft.trio import NAMES, A, Trio


@pytest.mark.parametrize("commands", [3, 60])
def test_p1_journal_and_snapshot_are_written_anew(tmp_path: Path, commands: int) -> None:
    """P1: the replicas went on counting as copies, and had nothing at their next start."""
    trio = Trio(tmp_path, journal_entries_max=20, journal_tail_entries=4)
    trio.elect(A)
    trio.propose(A, *[b"before"] * commands)
    trio.pump(seconds=2 * LOOK_S)
    assert (tmp_path / A / "snapshot").exists() is (commands > 20)
    for file in tmp_path.glob("*/*"):
        file.unlink()
    trio.propose(A, b"after")
    trio.pump(seconds=2)
    for name in NAMES:
        trio.crash(name)
    for name in NAMES:
        trio.boot(name)
    trio.elect(A)
    assert trio.machines[A].commands == [*[b"before"] * commands, b"after"]
    for name in NAMES:
        trio.crash(name)
