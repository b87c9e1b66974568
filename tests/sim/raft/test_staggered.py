"""The disks of replicas do not all have their extra work at the same commit."""

from collections import Counter

from groundwork.raft.journal import ROOM_BYTES
from tests.sim.raft.trio import NAMES, A, Trio, trio

__all__ = ["trio"]
COMMAND = bytes(ROOM_BYTES // 32)


def test_journals_grow_at_different_commits(trio: Trio) -> None:
    """A majority can leave one slow sync behind, but not three at once."""
    trio.elect(A)
    grown = Counter[int]()

    def sizes() -> set[tuple[str, int]]:
        return {(name, (trio.folder / name / "journal").stat().st_size) for name in NAMES}

    for _ in range(70):
        before = sizes()
        trio.propose(A, COMMAND)
        trio.pump(seconds=0.05)
        grown[len(sizes() - before)] += 1
    assert grown == {0: 64, 1: 6}
