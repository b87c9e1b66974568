"""Snapshots of one's own and for others: in slices, within bounds, and never instead of what is needed."""

import itertools
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from groundwork.core.consensus import DISK_HANGS, Applied
from tests.sim.raft.crashing_disk import PowerLost
from tests.sim.raft.trio import NAMES, A, B, C, Trio


@pytest.fixture
def told(tmp_path: Path) -> Iterator[list[Trio]]:
    """Trios made by a test, taken down after it."""
    made: list[Trio] = []
    yield made
    for trio in made:
        for name in list(trio.replicas):
            trio.crash(name)


def test_a_snapshot_takes_many_short_turns(told: list[Trio], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No turn works at a snapshot for a tenth of an election, and writes go on between its slices without showing."""
    trio = Trio(tmp_path, journal_entries_max=300, journal_tail_entries=0, snapshot_turn_ms=2)
    told.append(trio)
    trio.elect(A)
    machine = trio.machines[A]
    frozen_at: list[int] = []
    plain = machine.snapshot

    def slow() -> Iterator[bytes]:
        frozen_at.append(len(machine.entries))
        for piece in list(plain()):
            trio.now += 0.0005
            yield piece

    monkeypatch.setattr(machine, "snapshot", slow)
    trio.propose(A, *(b"%d" % number for number in range(320)))
    leader, turns, longest = trio.replicas[A], 0, 0.0
    while not (tmp_path / A / "snapshot").exists():
        trio.pump(A, B, seconds=0.05)
        before = trio.now
        leader.turn()
        turns += bool(frozen_at)
        longest = max(longest, trio.now - before)
        trio.propose(A, b"meanwhile")
    assert turns > 5
    assert longest * 10 <= 1.0, "an election time-out is one second here"
    trio.crash(A)
    trio.boot(A)
    assert len(trio.machines[A].entries) == frozen_at[0]


def test_a_leader_with_a_slow_disk_is_heard_between_its_snapshot_and_the_cut(
    told: list[Trio], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each takes two syncs. All four in one turn would take longer than its followers wait for it."""
    trio = Trio(tmp_path, journal_entries_max=20, journal_tail_entries=0)
    told.append(trio)
    leader = trio.elect(A)
    trio.pump()

    def slow(sync: Callable[[object], None], what: object) -> None:
        trio.now += 0.3
        sync(what)

    for call in ("sync", "sync_folder"):
        monkeypatch.setattr(trio.disks[A], call, partial(slow, getattr(trio.disks[A], call)))
    trio.propose(A, *(b"%d" % number for number in range(30)))
    heard_s = trio.now
    for _ in range(10):
        began_s = trio.now
        leader.turn()
        if trio.deliver(A, B):
            heard_s = began_s
        assert trio.now - heard_s < leader.config.election_ms_min / 1000
        trio.deliver(B, A, turn=False)
    assert leader.journal.first_index > 1


def test_big_commands_are_compacted_by_bytes(told: list[Trio], tmp_path: Path) -> None:
    """Few but big entries must not fill the memory until there are as many as the limit of entries says."""
    trio = Trio(tmp_path, journal_bytes_max=100_000, command_bytes_max=20_000)
    told.append(trio)
    trio.elect(A)
    for number in range(40):
        answers = trio.propose(A, b"%d" % number + bytes(15_000))
        trio.pump(seconds=0.2)
        assert isinstance(answers[0], Applied)
    for replica in trio.replicas.values():
        assert replica.journal.payload_bytes < 200_000
        assert replica.journal.size_bytes < 300_000


def test_p1_what_takes_the_place_of_an_older_file_outlasts_a_power_loss(told: list[Trio], tmp_path: Path) -> None:
    """P1: journals that were cut, snapshots written and received: all lose power at once, and nothing is missing."""
    trio = Trio(tmp_path, journal_entries_max=20, journal_tail_entries=0)
    told.append(trio)
    trio.elect(A)
    trio.pump()
    trio.propose(A, b"before")
    trio.pump()
    assert all((tmp_path / name / "held-by-all").exists() for name in (A, B, C)), "made later, it would sync the folder"
    trio.crash(C)
    trio.propose(A, *(b"%d" % number for number in range(50)))
    trio.pump(A, B, seconds=2)
    trio.boot(C)
    trio.pump(seconds=6)
    assert all(replica.journal.first_index > 1 for replica in trio.replicas.values())
    answers = trio.propose(A, b"after")
    trio.pump(seconds=0.2)
    assert isinstance(answers[0], Applied)
    for name in (A, B, C):
        trio.crash(name)
    for name in (A, B, C):
        trio.boot(name)
    trio.elect(C)
    trio.pump(seconds=0.5)
    assert {tuple(machine.commands) for machine in trio.machines.values()} == {
        (b"before", *(b"%d" % number for number in range(50)), b"after")
    }


def test_a_full_disk_keeps_the_journal_whole(told: list[Trio], tmp_path: Path) -> None:
    """A snapshot that does not fit is given up; the journal is not cut before one is in place."""
    trio = Trio(tmp_path, journal_entries_max=20, journal_tail_entries=0)
    told.append(trio)
    trio.elect(A)
    trio.propose(A, *(b"%d" % number for number in range(15)))
    trio.pump()
    trio.disks[B].full = True
    trio.propose(A, *(b"%d" % number for number in range(15, 40)))
    trio.pump(seconds=2)
    trio.disks[B].full = False
    trio.pump(seconds=15)
    assert trio.machines[B].commands == trio.machines[A].commands
    trio.crash(B)
    trio.boot(B)
    trio.pump(seconds=3)
    assert trio.machines[B].commands == trio.machines[A].commands


def test_a_transfer_stays_within_its_window(told: list[Trio], tmp_path: Path) -> None:
    """A follower that does not answer is sent no more than the window, and hears a leader meanwhile."""
    trio = Trio(tmp_path, journal_entries_max=50, journal_tail_entries=0, chunk_bytes=64, chunks_in_flight_max=3)
    told.append(trio)
    trio.elect(A)
    trio.pump(seconds=0.5)
    trio.crash(C)
    trio.propose(A, *(b"%d" % number for number in range(200)))
    trio.pump(A, B, seconds=2)
    trio.boot(C)
    trio.pump(A, B, seconds=0.2)
    for _ in range(3):
        trio.deliver(A, C)
        trio.deliver(C, A, 1)
        trio.replicas[A].turn()
    trio.wires[C, A].clear()
    trio.pump(A, B, seconds=0.5)
    data = [message.snapshot_chunk for message in trio.wires[A, C] if message.HasField("snapshot_chunk")]
    assert data
    assert sum(len(chunk.data) for chunk in data) <= 3 * 64
    trio.pump(seconds=6)
    assert trio.machines[C].commands == trio.machines[A].commands


def test_a_snapshot_does_not_flood_a_slow_link(told: list[Trio], tmp_path: Path) -> None:
    """A window took longer than the leader waited. It sent each one again and again, and those held up the next."""
    trio = Trio(tmp_path, journal_entries_max=50, journal_tail_entries=0, chunk_bytes=64, chunks_in_flight_max=3)
    told.append(trio)
    trio.elect(A)
    trio.crash(C)
    trio.propose(A, *(b"%20d" % number for number in range(200)))
    trio.pump(A, B, seconds=2)
    trio.boot(C).core.postpone_election(1_000.0)
    carried = 0
    for _ in range(60):  # the link takes five seconds for what waits
        if trio.machines[C].commands == trio.machines[A].commands:
            break
        trio.pump(A, B, seconds=5)
        carried += sum(len(message.snapshot_chunk.data) for message in trio.deliver(A, C))
        trio.deliver(C, A)
    assert trio.machines[C].commands == trio.machines[A].commands
    assert carried < 1.3 * (tmp_path / A / "snapshot").stat().st_size


@pytest.mark.parametrize("limits", [{"journal_entries_max": 20}, {"journal_bytes_max": 100}])
def test_a_follower_that_takes_a_snapshot_slowly_keeps_no_endless_journal(
    told: list[Trio], tmp_path: Path, limits: dict[str, int]
) -> None:
    """The entries behind its snapshot are kept for it, but not for ever: the leader's memory and disk are bounded."""
    trio = Trio(tmp_path, **limits, journal_tail_entries=0, chunk_bytes=64, chunks_in_flight_max=1)
    told.append(trio)
    trio.elect(A)
    trio.crash(C)
    trio.propose(A, *(bytes(50) for _ in range(50)))
    trio.pump(A, B, seconds=2)
    trio.boot(C)
    longest = 0
    for _ in range(40):  # C is heard, and gets nothing more
        trio.propose(A, *(b"more" for _ in range(5)))
        trio.pump(A, B, seconds=0.1)
        trio.deliver(C, A)
        longest = max(longest, len(trio.replicas[A].journal))
    assert longest < 150
    trio.pump(seconds=20)
    assert trio.machines[C].commands == trio.machines[A].commands


def test_no_turn_proposes_or_applies_more_than_its_share(told: list[Trio], tmp_path: Path) -> None:
    """However much is asked for at once, a replica answers its peers in between."""
    trio = Trio(tmp_path, in_flight_max=7, apply_turn_max=3)
    told.append(trio)
    leader = trio.elect(A)
    trio.pump()
    before, answers = leader.journal.last_index, trio.propose(A, *(b"%d" % number for number in range(30)))
    leader.turn()
    assert leader.journal.last_index == before + 7
    applied = [0]
    while len(answers) < 30:
        trio.pump(seconds=0.05)
        applied.append(len(trio.machines[B].commands))
    assert max(after - before for before, after in itertools.pairwise(applied)) <= 4 * 3, "four turns in each step"


def test_a_follower_far_behind_is_not_flooded(told: list[Trio], tmp_path: Path) -> None:
    """What one turn sends to one peer is bounded, though the core would send its whole journal at once."""
    trio = Trio(tmp_path, command_bytes_max=1000, peer_window_bytes=4000)
    told.append(trio)
    trio.elect(A)
    trio.pump()
    trio.crash(C)
    for _ in range(10):
        trio.propose(A, *(bytes(900) for _ in range(10)))
        trio.pump(A, B, seconds=0.2)
    trio.boot(C)
    trio.replicas[A].turn()
    trio.wires[A, C].clear()
    most = 0
    for _ in range(200):
        trio.now += 0.05
        for name in (A, B, C):
            trio.replicas[name].turn()
        most = max(most, sum(message.ByteSize() for message in trio.wires[A, C]))
        for pair in list(trio.wires):
            trio.deliver(*pair)
    assert trio.machines[C].commands == trio.machines[A].commands
    assert most <= 3 * (4000 + 3000), "a window, a message over it, and the turns between two deliveries"


def test_a_follower_whose_disk_hangs_does_not_collect_what_the_others_write(told: list[Trio], tmp_path: Path) -> None:
    """It would fill its memory, and in the end be too much for one frame of the journal. It catches up afterwards."""
    trio = Trio(tmp_path)
    told.append(trio)
    trio.elect(A)
    trio.propose(A, b"first")
    trio.pump(A, B, seconds=0.1)
    trio.deliver(A, C, turn=False)
    follower = trio.replicas[C]
    follower.begin()
    follower.hang()
    before = follower.journal.last_index
    trio.propose(A, b"meanwhile")
    trio.pump(A, B, seconds=3)
    assert any(b"meanwhile" in message.SerializeToString() for message in trio.deliver(A, C, turn=False))
    follower.sync()
    follower.finish()
    assert follower.busy
    follower.turn()
    assert follower.journal.last_index == before
    trio.pump(seconds=3)
    assert trio.machines[C].commands == trio.machines[A].commands


def test_a_leader_whose_disk_has_hung_leads_no_more(told: list[Trio], tmp_path: Path) -> None:
    """The answers that came just before would make it believe so, although it has heard nothing since."""
    trio = Trio(tmp_path)
    told.append(trio)
    leader = trio.elect(A)
    trio.propose(A, b"last")
    leader.begin()
    for follower in (B, C):
        trio.deliver(A, follower)
        trio.deliver(follower, A, turn=False)
    leader.hang()
    trio.elect(B, B, C)
    leader.sync()
    leader.finish()
    leader.turn()
    assert not leader.leadership().is_leader
    trio.pump()
    assert leader.leadership().leader_id == B


def _left_behind(trio: Trio) -> None:
    """C has one command in its journal that it has not applied, and needs a snapshot for the others."""
    trio.propose(A, b"in its journal" + bytes(10_000))
    trio.replicas[A].turn()
    trio.deliver(A, C)
    trio.crash(C)
    trio.propose(A, *(b"%d" % number for number in range(50)))
    trio.pump(A, B, seconds=2)
    trio.boot(C)


def test_a_snapshot_that_is_received_leaves_nothing_of_the_old_journal(told: list[Trio], tmp_path: Path) -> None:
    """A follower behind a bad link may never take a snapshot of its own, which is when others cut theirs."""
    trio = Trio(tmp_path, journal_entries_max=20, journal_tail_entries=0)
    told.append(trio)
    trio.elect(A)
    trio.pump()
    _left_behind(trio)
    assert b"in its journal" in (tmp_path / C / "journal").read_bytes()
    trio.pump(seconds=3)
    assert trio.machines[C].commands == trio.machines[A].commands
    assert b"in its journal" not in (tmp_path / C / "journal").read_bytes()


def test_p1_a_follower_that_is_killed_while_it_restores_keeps_its_journal(
    told: list[Trio], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: a store saves the bodies of its journal when it restores a snapshot. Others count on that copy."""
    trio = Trio(tmp_path, journal_entries_max=20, journal_tail_entries=0)
    told.append(trio)
    trio.elect(A)
    trio.pump()
    _left_behind(trio)

    def killed(*_: object) -> None:
        raise PowerLost

    monkeypatch.setattr(trio.machines[C], "restore", killed)
    with pytest.raises(PowerLost):
        trio.pump(seconds=3)
    trio.crash(C)
    trio.boot(C)
    trio.pump(seconds=3)
    assert trio.machines[C].commands == trio.machines[A].commands
    assert any(command.startswith(b"in its journal") for command in trio.machines[C].dropped)


@pytest.mark.parametrize("limit", [{"journal_entries_max": 20}, {"journal_bytes_max": 2_000}], ids=["entries", "bytes"])
@pytest.mark.parametrize("stuck", [A, B], ids=["the leader", "a follower"])
def test_a_snapshot_that_waits_does_not_let_the_journal_grow_for_ever(
    told: list[Trio], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stuck: str, limit: dict[str, int]
) -> None:
    """As that of a store whose bodies hang. The others go on, and it catches up once the wait is over."""
    trio = Trio(tmp_path, journal_tail_entries=4, **limit)
    trio.hanging.add(stuck)
    told.append(trio)
    replica, snapshot = trio.replicas[stuck], trio.machines[stuck].snapshot

    def waiting(slices: Iterator[bytes]) -> Iterator[bytes]:
        yield from slices
        while trio.hanging:
            yield b""

    def write(rounds: int) -> None:
        for _ in range(rounds):
            leader = next((name for name in NAMES if trio.replicas[name].leadership().is_leader), A)
            trio.propose(leader, *[bytes(100)] * 5)
            trio.pump()

    monkeypatch.setattr(trio.machines[stuck], "snapshot", lambda: waiting(snapshot()))
    trio.elect(A)
    write(10)
    assert not replica.leadership().why_none, "a shorter wait costs no vote"
    write(50)
    assert len(replica.journal) < 100
    assert replica.leadership()[1:] == (None, False, DISK_HANGS)
    assert len(trio.machines[C].commands) > 250
    trio.hanging.clear()
    trio.pump(seconds=10)
    assert not replica.leadership().why_none
    assert trio.machines[stuck].commands == trio.machines[C].commands
