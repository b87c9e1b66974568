"""A replica comes back on an older copy of its disk: a volume was restored, or a disk was not mounted for a while."""

import shutil
from pathlib import Path

import pytest

from groundwork.core.consensus import REJOINS, Applied
from groundwork.core.errors import BadInput
from groundwork.raft.held import KEEP_S, OTHER_HISTORY, HeldByAll, OtherHistory
from groundwork.raft.journal import Membership
from groundwork.runtime.disk import Disk
from tests.effort import SEEDS
from tests.sim.raft.hardened import Hardened, Slow
from tests.sim.raft.test_random import quiet
from tests.sim.raft.trio import A, B, C, Trio, trio
from tests.sim.raft.world import NAMES, Faults, World

__all__ = ["quiet", "trio"]


def _write_for_a_while(trio: Trio) -> None:
    for _ in range(3):
        trio.propose(A, b"held by all")
        trio.pump(seconds=KEEP_S / 2 + 0.5)


def _copied(trio: Trio, *names: str) -> None:
    """A leads, copies of these are put aside, and all go on."""
    trio.elect(A)
    trio.pump()
    for name in names:
        shutil.copytree(trio.folder / name, trio.folder / f"{name}.old")
    _write_for_a_while(trio)


def _set_back(trio: Trio, name: str) -> None:
    trio.crash(name)
    shutil.rmtree(trio.folder / name)
    (trio.folder / f"{name}.old").rename(trio.folder / name)
    trio.boot(name)


def test_an_older_copy_has_no_vote(trio: Trio) -> None:
    """P1: it would elect one that lacks what it promised. That one knows better, even after a loss of power."""
    _copied(trio, B)
    trio.crash(C)
    answers = trio.propose(A, b"held by a and b")
    trio.pump()
    assert isinstance(answers[0], Applied)
    trio.crash(A)
    _set_back(trio, B)
    trio.boot(C)
    trio.pump(seconds=10)
    assert not any(replica.leadership().is_leader for replica in trio.replicas.values())
    assert trio.replicas[B].leadership().why_none == REJOINS
    trio.boot(A)
    trio.pump(seconds=20)
    assert trio.machines[B].commands[-1] == trio.machines[C].commands[-1] == b"held by a and b"
    assert trio.replicas[B].journal.standing is Membership.JOINED


@pytest.mark.parametrize("idle", [False, True])
def test_an_older_copy_hears_it_from_the_first_word_of_the_leader(trio: Trio, idle: bool) -> None:
    """P1: with a part of what it missed it would seem whole to the third replica."""
    _copied(trio, B)
    _set_back(trio, B)
    if idle:
        assert trio.replicas[A].signs.say()
    else:
        trio.replicas[A].core.send_entries()
        trio.replicas[A].turn()
    trio.deliver(A, B, count=1)
    assert trio.replicas[B].journal.standing is Membership.REJOINING


@pytest.mark.parametrize("has_won", [False, True])
def test_two_older_copies_stop_when_the_third_speaks(trio: Trio, has_won: bool) -> None:
    """P1: one of them may have stood for election by then, or have won it."""
    _copied(trio, A, B)
    for name in (A, B):
        _set_back(trio, name)
    trio.now += 5
    for name in (A, C):
        trio.replicas[name].core.start_election()
        trio.replicas[name].turn()
    # B grants that A may ask. Then A asks for its vote.
    trio.deliver(A, B)
    trio.deliver(B, A)
    trio.deliver(A, B)
    if has_won:
        trio.deliver(B, A)
    assert trio.replicas[A].core.leads is has_won
    trio.deliver(C, A)
    trio.deliver(B, A)
    assert trio.replicas[A].journal.standing is Membership.REJOINING
    assert not trio.replicas[A].core.leads


def test_two_older_copies_hear_it_before_they_stand(trio: Trio) -> None:
    """P1: the third refused their questions, they needed only each other, and then it took their log."""
    _copied(trio, A, B)
    for name in (A, B):
        _set_back(trio, name)
    trio.crash(C)
    trio.boot(C)
    trio.now += 5
    trio.replicas[A].turn()
    trio.deliver(A, C)
    trio.deliver(C, A, count=1)
    assert trio.replicas[A].journal.standing is Membership.REJOINING
    trio.pump(seconds=20)
    assert not any(replica.leadership().is_leader for replica in trio.replicas.values())


@pytest.mark.parametrize("same_term", [False, True])
def test_the_third_keeps_its_log_where_two_older_copies_went_on(trio: Trio, same_term: bool) -> None:
    """P1: it has the only copy of what came after them. Their term may be one that it has, too, with other entries."""
    trio.elect(A)
    trio.pump()
    for name in (A, B):
        shutil.copytree(trio.folder / name, trio.folder / f"{name}.old")
    if same_term:
        trio.crash(A)
        trio.elect(B)
        trio.boot(A)
    for _ in range(3):
        trio.propose(B if same_term else A, b"held by all")
        trio.pump(seconds=KEEP_S / 2 + 0.5)
    had = trio.replicas[C].journal.commands(0)
    trio.crash(C)
    for name in (A, B):
        _set_back(trio, name)
    trio.elect(A, A, B)
    trio.boot(C)
    trio.propose(A, b"another history")
    with pytest.raises(OtherHistory, match="older copies"):
        trio.pump()
    trio.crash(C)
    with pytest.raises(BadInput, match="begin-again"):  # systemd starts it again
        trio.boot(C)
    (trio.folder / C / OTHER_HISTORY).unlink()
    assert trio.boot(C).journal.commands(0) == had


def test_what_an_older_copy_never_committed_is_replaced(trio: Trio) -> None:
    """P5: its log reaches beyond what all have held, with other entries. It must not take those for the true ones."""
    trio.elect(A)
    trio.pump()
    trio.propose(A, *[b"never sent"] * 20)
    trio.replicas[A].turn()
    trio.crash(A)
    shutil.copytree(trio.folder / A, trio.folder / f"{A}.old")
    trio.elect(B)
    trio.boot(A)
    trio.propose(B, b"held by all")
    trio.pump(seconds=2)
    _set_back(trio, A)
    trio.pump(seconds=2)
    assert trio.machines[A].commands == [b"held by all"]


def test_a_replica_that_was_only_away_keeps_its_vote(trio: Trio) -> None:
    """P5: what was committed without it says nothing against it."""
    _copied(trio)
    trio.crash(B)
    _write_for_a_while(trio)
    trio.crash(A)
    trio.boot(B)
    assert trio.elect(C).leadership().is_leader


def test_what_is_remembered_of_a_deleted_log_is_forgotten(trio: Trio) -> None:
    """P5: a cluster that begins anew in the same folders would take its members for older copies."""
    _copied(trio)
    last = trio.replicas[C].journal.last_index
    assert HeldByAll(trio.folder / C, last, Disk()).index > 2
    assert HeldByAll(trio.folder / C, 1, Disk()).index == 0


class SetsBack(World):
    """Where a disk would be lost, it goes back to an older copy, if both other replicas remember a later time."""

    def __init__(self, seed: int, folder: Path) -> None:
        self._copies: dict[str, int] = {}  # where the log of each ends
        self._forgot: dict[str, int] = {}
        self.set_backs = 0
        super().__init__(seed, folder, Slow if seed % 2 else Hardened, Faults(wipe=0.006))

    def boot(self, name: str, rejoin: bool = False) -> None:
        """What is on its disk at a start may be copied."""
        super().boot(name, rejoin)
        node = self.nodes[name]
        if isinstance(node, Hardened) and name not in self._copies and node.settled():
            shutil.copytree(self.folder / name, self.folder / f"{name}.old")
            self._copies[name] = node.replica.journal.last_index

    def wipe(self, name: str) -> None:
        """Else it only loses its power."""
        if self.nodes[name] is not None:
            self.crash(name)
        others = [other for other in NAMES if other != name]
        remembered = min(HeldByAll(self.folder / other, 1 << 60, Disk()).index for other in others)
        if name in self._copies and self._copies[name] < remembered:
            super().wipe(name)
            (self.folder / f"{name}.old").rename(self.folder / name)
            self._forgot[name] = self._copies.pop(name)
            self.set_backs += 1

    def _without_disk(self) -> set[str]:
        """An older copy seems whole until it is told otherwise."""
        for name, last in list(self._forgot.items()):
            if (node := self.nodes[name]) is not None and node.settled() and node.applied() > last:
                del self._forgot[name]
        return set(self._forgot)


@pytest.mark.more
@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, SEEDS, 10))
def test_random_histories_with_older_copies(first: int, tmp_path: Path) -> None:
    """P1, P2: one disk at a time is set back, among losses of power and broken links."""
    worlds = []
    for seed in range(first, first + 10):
        (tmp_path / str(seed)).mkdir()
        worlds.append(world := SetsBack(seed, tmp_path / str(seed)))
        world.run(5000)
        for name, disk in world.disks.items():
            world.abandon(name)
            disk.lose_unsynced()
    assert {seed + first: world.failures for seed, world in enumerate(worlds) if world.failures} == {}
    assert sum(world.set_backs for world in worlds) > 5
