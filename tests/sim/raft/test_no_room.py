"""A follower has too little room for a snapshot, for days. That must cost its leader, and the line, little."""

import errno
import itertools
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from tests.sim.raft.trio import A, B, C, Trio


@pytest.fixture
def short(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Trio]:
    """C needs a snapshot, and has room for only its first chunks."""
    trio = Trio(tmp_path, journal_entries_max=40, journal_tail_entries=0, chunk_bytes=64, chunks_in_flight_max=1)
    trio.elect(A)
    trio.crash(C)
    trio.propose(A, *(bytes(50) for _ in range(50)))
    trio.pump(A, B, seconds=2)
    trio.boot(C)
    write = trio.disks[C].write

    def limited(descriptor: int, data: bytes, offset: int) -> None:
        if offset >= 256 and Path(f"/proc/self/fd/{descriptor}").readlink().name == "snapshot.part":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        write(descriptor, data, offset)

    monkeypatch.setattr(trio.disks[C], "write", limited)
    yield trio
    for name in list(trio.replicas):
        trio.crash(name)


def test_the_snapshot_is_sent_anew_ever_more_rarely(short: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """It went at the full speed of the line that writers share."""
    with capture_logs() as logs:
        short.pump(seconds=40)
    assert 5 <= sum(line["event"] == "snapshot_receive_failed" for line in logs) <= 10
    monkeypatch.undo()
    short.pump(seconds=15)
    assert short.machines[C].commands == short.machines[A].commands


def test_the_leader_takes_no_more_snapshots_than_without_that_follower(short: Trio) -> None:
    """It kept its journal for a transfer that never ended, and so took one snapshot after the other."""
    leader, lengths, snapshots = short.replicas[A], list[int](), set[object]()
    for _ in range(100):
        short.propose(A, *(b"more" for _ in range(4)))
        short.pump(seconds=0.1)
        lengths.append(len(leader.journal))
        snapshots.add(leader._compaction.snapshot)
    assert len(snapshots) <= 1 + 400 // 40
    assert max(lengths[:50]) > 3 * 40 > max(lengths[50:]), "the journal is kept for the transfer only once"


def test_a_follower_with_room_catches_up_though_its_snapshot_takes_long(
    short: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The entries behind it were cut as soon as it was installed. Under steady writes it needed the next, for ever."""
    monkeypatch.undo()
    with capture_logs() as logs:
        for _ in range(100):
            short.propose(A, *(b"more" for _ in range(4)))
            short.pump(seconds=0.05)
    assert sum(line["event"] == "snapshot_installed" for line in logs) == 1
    assert len(short.machines[C].commands) >= len(short.machines[A].commands) - 4
    assert len(short.replicas[A].journal) < 2 * 40, "nothing is kept for it any more"


def test_a_snapshot_that_is_half_written_gives_its_room_to_the_journal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A replica whose journal finds no room does not go on with the snapshot, so that kept the disk full for good."""
    trio = Trio(tmp_path, journal_entries_max=20)
    trio.elect(A)
    follower = trio.replicas[B]
    monkeypatch.setattr(trio.machines[B], "snapshot", lambda: itertools.repeat(b""))  # a snapshot that never ends
    trio.propose(A, *(b"%d" % number for number in range(30)))
    trio.pump()
    assert (tmp_path / B / "snapshot.new").exists()
    trio.disks[B].full = True
    trio.propose(A, b"more")
    trio.pump()
    assert follower.leadership().why_none
    assert not (tmp_path / B / "snapshot.new").exists()
    for name in list(trio.replicas):
        trio.crash(name)
