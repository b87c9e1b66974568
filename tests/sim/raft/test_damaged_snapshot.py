"""The snapshot of a leader that runs is damaged, and a follower needs it."""

from collections.abc import Callable
from pathlib import Path

import pytest

from groundwork.core.consensus import Applied
from tests.sim.raft.trio import A, B, C, Trio


def _flip(at: int) -> Callable[[Path], object]:
    def flip(path: Path) -> None:
        body = bytearray(path.read_bytes())
        body[at] ^= 1
        path.write_bytes(body)

    return flip


HARMS: dict[str, Callable[[Path], object]] = {
    "header": _flip(20),
    "slice": _flip(500),
    "end": _flip(-1),
    "gone": Path.unlink,
    "shorter": lambda path: path.write_bytes(path.read_bytes()[:500]),
}


@pytest.mark.parametrize("chunk_bytes", [64, 1 << 20])
@pytest.mark.parametrize("harm", HARMS)
def test_the_leader_writes_it_anew(tmp_path: Path, harm: str, chunk_bytes: int) -> None:
    """The follower refused it for ever. One that was gone ended the leader, and a shorter one filled its memory."""
    trio = Trio(tmp_path, journal_entries_max=20, journal_tail_entries=0, chunk_bytes=chunk_bytes)
    trio.elect(A)
    trio.pump()
    trio.crash(C)
    trio.propose(A, *(b"%d" % number for number in range(50)))
    trio.pump(A, B, seconds=2)
    HARMS[harm](tmp_path / A / "snapshot")
    trio.boot(C)
    trio.pump(seconds=3)
    trio.crash(B)
    answers = trio.propose(A, b"without the third")
    trio.pump()
    assert [type(answer) for answer in answers] == [Applied]
    trio.crash(A)
    trio.boot(A)
    trio.elect(C)
    trio.pump()
    assert trio.machines[A].commands == trio.machines[C].commands
    assert len(trio.machines[C].commands) == 51
    for name in (A, C):
        trio.crash(name)
