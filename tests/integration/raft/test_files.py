"""Journal and snapshot on real files: what is cut, what is refused, what is never trusted."""

import errno
import hashlib
import itertools
import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from groundwork.core.check import InvariantViolated
from groundwork.core.errors import BadInput, Damaged, ForeignCluster, NewerFormat, StoreUnavailable
from groundwork.raft import pinned as guard
from groundwork.raft.config import RaftConfig
from groundwork.raft.journal import DiskFull, Journal, Membership
from groundwork.raft.snapshot import SLICE_BYTES_MAX, SnapshotWriter, inspect, slices
from groundwork.raft.storage import open_storage
from groundwork.runtime.disk import Disk
from tests.sim.raft.crashing_disk import CrashingDisk, PowerLost

CLUSTER, NODE = "c" * 32, "metasrv-1"
RECEIPT_BYTES = 40  # with a vote for metasrv-2


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[Journal]:
    """Ten entries in five synced frames, term 3, a vote for metasrv-2."""
    made = Journal.create(tmp_path / "journal", CLUSTER, NODE, Membership.JOINED, Disk())
    made.setCurrentTerm(3, "metasrv-2")
    for index in range(2, 12):
        made.add(b"\0entry %d" % index, index, 3)
        if index % 2:
            made.sync()
    yield made
    made.close()


def again(path: Path) -> tuple[list[int], int, str | None]:
    """What a restart finds: indices, term, vote."""
    opened = Journal.open(path, CLUSTER, NODE, Disk())
    found = [entry.idx for entry in opened[:]], opened.getCurrentTerm(), opened.getVotedForNodeId()
    opened.close()
    return found


def test_everything_synced_is_found_again(journal: Journal, tmp_path: Path) -> None:
    """Entries, term and vote survive; what was not synced does not pretend to."""
    journal.add(b"\0unsynced", 12, 3)
    assert again(tmp_path / "journal") == (list(range(1, 12)), 3, "metasrv-2")


def test_a_sync_waits_for_the_frame_alone(journal: Journal, tmp_path: Path) -> None:
    """The file is longer than what is in it: a sync that changes its size waits for the file system's log as well."""
    before = (tmp_path / "journal").stat().st_size
    for index in range(12, 112):
        journal.add(bytes(1_000), index, 3)
        journal.sync()
    assert (tmp_path / "journal").stat().st_size == before
    assert again(tmp_path / "journal")[0] == list(range(1, 112))


def test_what_a_killed_replica_had_written_is_durable_before_it_counts(tmp_path: Path) -> None:
    """P1: killed before its sync, a replica reads its entry back from the machine's memory, and tells a leader so."""
    path, disk = tmp_path / "journal", CrashingDisk(random.Random(1))
    killed = Journal.create(path, CLUSTER, NODE, Membership.JOINED, disk)
    killed.add(b"\0entry", 2, 1)
    disk.steps_left = 1  # it writes, and does not sync any more
    with pytest.raises(PowerLost):
        killed.sync()
    after = CrashingDisk(random.Random(1))
    after.holds_what(disk)
    assert Journal.open(path, CLUSTER, NODE, after).last_index == 2
    after.lose_unsynced()
    assert again(path) == ([1, 2], 0, None)


def test_a_killed_replica_had_given_its_new_journal_a_name(tmp_path: Path) -> None:
    """P1: what it is told now goes into that file: with a name that a power cut takes back, all of it would be lost."""
    disk = CrashingDisk(random.Random(2))
    killed = open_storage(config(tmp_path), disk).journal
    disk.steps_left = 3  # the new file is written, synced and renamed; its folder is not synced any more
    with pytest.raises(PowerLost):
        killed.rewrite()
    after = CrashingDisk(random.Random(1))
    after.holds_what(disk)
    journal = open_storage(config(tmp_path), after).journal
    journal.add(b"\0entry", 2, 1)
    journal.sync()
    after.lose_unsynced()
    assert open_storage(config(tmp_path), Disk()).journal.last_index == 2


def test_a_torn_tail_is_cut_at_every_length(journal: Journal, tmp_path: Path) -> None:
    """Cut anywhere inside its last frame, a journal opens with all frames before it, and can be written again."""
    path = tmp_path / "journal"
    whole = path.read_bytes()[: journal.size_bytes]
    last = whole.rindex(b"\xf5fr\xa1")
    for length in range(last + 1, len(whole)):
        for tail in (b"", bytes(50)):
            path.write_bytes(whole[:length] + tail)
            assert again(path) == (list(range(1, 10)), 3, "metasrv-2")
            assert path.stat().st_size == last + RECEIPT_BYTES


@pytest.mark.parametrize("damage", ["flip", "zero", "hole"])
def test_damage_in_the_middle_refuses_to_start(journal: Journal, tmp_path: Path, damage: str) -> None:
    """A bad frame with a good one behind it was durable once: no start, and a message that says what to do."""
    path = tmp_path / "journal"
    whole = bytearray(path.read_bytes())
    frames = [at for at in range(len(whole)) if whole.startswith(b"\xf5fr\xa1", at)]
    if damage == "flip":
        whole[frames[2] + 20] ^= 1
    elif damage == "zero":
        whole[frames[2] : frames[3]] = bytes(frames[3] - frames[2])
    else:
        del whole[frames[2] : frames[3]]
    path.write_bytes(bytes(whole))
    with pytest.raises(Damaged, match="--rejoin"):
        again(path)


def test_a_copied_frame_is_not_taken_for_a_frame(journal: Journal, tmp_path: Path) -> None:
    """A command may contain the bytes of a frame: torn behind it, it is still a torn tail and no damage."""
    path = tmp_path / "journal"
    size = journal.size_bytes
    journal.add(b"\0" + path.read_bytes()[:size], 12, 3)
    journal.sync()
    os.truncate(path, journal.size_bytes - 1)
    assert again(path)[0] == list(range(1, 12))
    assert path.stat().st_size == size + RECEIPT_BYTES


def test_foreign_and_newer_journals_are_refused(journal: Journal, tmp_path: Path) -> None:
    """T20: another cluster's or another replica's journal is refused untouched; so is a format of the future."""
    path = tmp_path / "journal"
    before = path.read_bytes()
    with pytest.raises(ForeignCluster, match=CLUSTER):
        Journal.open(path, "d" * 32, NODE, Disk())
    with pytest.raises(ForeignCluster, match=NODE):
        Journal.open(path, CLUSTER, "metasrv-2", Disk())
    assert path.read_bytes() == before
    path.write_bytes(before[:8] + b"\2\0" + before[10:])
    with pytest.raises(NewerFormat, match="format 2"):
        again(path)


def test_cutting_the_front_survives_a_crash_at_any_step(journal: Journal, tmp_path: Path) -> None:
    """Compaction is a new file and a rename: whatever step comes last, all entries above the cut are there."""

    class Stops(Disk):
        """Fails at step `left`."""

        def __init__(self, left: int) -> None:
            self.left = left

        def _count(self) -> None:
            self.left -= 1
            if self.left < 0:
                raise KeyboardInterrupt

        def write(self, descriptor: int, data: bytes, offset: int) -> None:
            self._count()
            super().write(descriptor, data, offset)

        def sync(self, descriptor: int) -> None:
            self._count()
            super().sync(descriptor)

        def replace(self, source: Path, target: Path) -> None:
            self._count()
            super().replace(source, target)

    for left in itertools.count():
        opened = Journal.open(tmp_path / "journal", CLUSTER, NODE, Stops(left + 1))  # opening syncs once
        opened.setRaftCommitIndex(8)
        try:
            opened.cut_front(6)
        except KeyboardInterrupt:
            assert again(tmp_path / "journal")[0] == list(range(1, 12))
        else:
            assert again(tmp_path / "journal") == (list(range(6, 12)), 3, "metasrv-2")
            break
        finally:
            opened.close()
    assert left == 3


def test_a_long_journal_is_cut_into_frames_that_are_read_back(
    journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: what is left after a cut may be longer than a frame: while a follower receives a snapshot, it grows."""
    monkeypatch.setattr("groundwork.raft.frames.FRAME_BYTES_MAX", 200)
    journal.setRaftCommitIndex(8)
    journal.cut_front(2)
    assert again(tmp_path / "journal") == (list(range(2, 12)), 3, "metasrv-2")
    journal.add(bytes(300), 12, 3)
    with pytest.raises(InvariantViolated, match="read back"):
        journal.sync()


@pytest.mark.parametrize("size", [1, 2_000], ids=["in the first frame", "in a later frame"])
def test_damage_in_a_journal_that_was_cut_is_no_torn_end(
    journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    """P1: nothing was written behind the cut yet; entries, term and vote must not vanish as if they had never been."""
    monkeypatch.setattr("groundwork.raft.frames.FRAME_BYTES_MAX", 4_000)
    journal.add(bytes(size), 12, 3)
    journal.add(b"\0the last entry", 13, 3)
    journal.setRaftCommitIndex(8)
    journal.cut_front(2)
    data = bytearray((tmp_path / "journal").read_bytes())
    data[data.index(b"the last entry")] ^= 4
    (tmp_path / "journal").write_bytes(data)
    with pytest.raises(Damaged, match="--rejoin"):
        again(tmp_path / "journal")


def test_a_full_disk_loses_nothing(journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """T10: a write that does not fit leaves the file as it was, and the next sync writes everything."""
    disk = journal._disk
    monkeypatch.setattr(disk, "write", _no_space)
    journal.add(b"\0more", 12, 3)
    with pytest.raises(DiskFull):
        journal.sync()
    journal.setRaftCommitIndex(8)
    with pytest.raises(DiskFull):
        journal.cut_front(5)
    assert again(tmp_path / "journal")[0] == list(range(1, 12))
    monkeypatch.undo()
    journal.sync()
    assert again(tmp_path / "journal")[0] == list(range(1, 13))


def _no_space(descriptor: int, data: bytes, offset: int) -> None:
    os.pwrite(descriptor, data[:10], offset)
    raise OSError(errno.ENOSPC, "No space left on device")


def config(folder: Path, rejoin: bool = False) -> RaftConfig:
    """One replica of three in `folder`."""
    peers = {"metasrv-1": "127.0.0.1:1", "metasrv-2": "127.0.0.1:2", "metasrv-3": "127.0.0.1:3"}
    return RaftConfig(cluster_id=CLUSTER, node_id=NODE, peers=peers, data_dir=folder, rejoin=rejoin)


def snapshot(folder: Path, index: int, term: int) -> None:
    """Put a snapshot in place, whose second slice was not there at once."""
    writer = SnapshotWriter(folder / "snapshot", CLUSTER, index, term, iter([b"one", b"", b"three"]), Disk())
    while not writer.step(1.0):
        pass


def test_a_snapshot_is_verified_to_the_last_byte(tmp_path: Path) -> None:
    """E13: every single flipped or missing byte is found before the state machine sees a slice of it."""
    snapshot(tmp_path, 7, 3)
    path = tmp_path / "snapshot"
    whole = path.read_bytes()
    assert list(slices(path)) == [b"one", b"three"]
    for at in range(len(whole)):
        path.write_bytes(whole[:at] + bytes((whole[at] ^ 4,)) + whole[at + 1 :])
        with pytest.raises((Damaged, ForeignCluster)):
            inspect(path, CLUSTER)
        path.write_bytes(whole[:at])
        with pytest.raises(Damaged):
            inspect(path, CLUSTER)


def test_a_slice_that_could_not_be_read_back_replaces_no_snapshot(tmp_path: Path) -> None:
    """P1: it would be noticed at the next start, when the journal that it stands for has been cut."""
    snapshot(tmp_path, 7, 3)
    writer = SnapshotWriter(tmp_path / "snapshot", CLUSTER, 9, 3, iter([bytes(SLICE_BYTES_MAX + 1)]), Disk())
    with pytest.raises(InvariantViolated, match="read back"):
        writer.step(1.0)
    writer.abort()
    assert inspect(tmp_path / "snapshot", CLUSTER).index == 7


def test_e10_snapshot_and_journal_are_brought_in_line(journal: Journal, tmp_path: Path) -> None:
    """E10: killed between the snapshot's rename and the journal's cut, a replica keeps everything behind it."""
    snapshot(tmp_path, 7, 3)
    storage = open_storage(config(tmp_path), Disk())
    assert storage.journal.last_index == 11
    assert storage.journal.getRaftCommitIndex() == 7
    storage.close()


def test_e10_a_journal_that_contradicts_the_snapshot_starts_over(journal: Journal, tmp_path: Path) -> None:
    """Killed between installing a leader's snapshot and the journal's reset: the conflicting entries go."""
    snapshot(tmp_path, 7, 5)
    storage = open_storage(config(tmp_path), Disk())
    assert [(entry.idx, entry.term) for entry in storage.journal[:]] == [(7, 5)]
    assert (storage.journal.getCurrentTerm(), storage.journal.getVotedForNodeId()) == (3, "metasrv-2")
    storage.close()


def test_a_missing_piece_refuses_to_start(journal: Journal, tmp_path: Path) -> None:
    """A journal whose beginning no snapshot covers, or a snapshot without a journal, is damage."""
    journal.setRaftCommitIndex(11)
    journal.cut_front(6)
    with pytest.raises(Damaged, match="--rejoin"):
        open_storage(config(tmp_path), Disk())
    snapshot(tmp_path, 8, 3)
    (tmp_path / "journal").unlink()
    with pytest.raises(Damaged, match="--rejoin"):
        open_storage(config(tmp_path), Disk())


def test_rejoin_sets_damaged_files_aside(journal: Journal, tmp_path: Path) -> None:
    """--rejoin keeps what it cannot read under another name, and starts over without a vote; never on a whole one."""
    storage = open_storage(config(tmp_path, rejoin=True), Disk())
    assert (storage.journal.standing, storage.journal.last_index) == (Membership.JOINED, 11)
    storage.close()
    (tmp_path / "journal").write_bytes(b"nonsense")
    storage = open_storage(config(tmp_path, rejoin=True), Disk())
    assert (storage.journal.standing, storage.journal.last_index) == (Membership.REJOINING, 1)
    assert (tmp_path / "journal.damaged-1").read_bytes() == b"nonsense"
    storage.close()
    storage = open_storage(config(tmp_path), Disk())
    assert storage.journal.standing is Membership.REJOINING, "the mark is durable"
    storage.close()


def test_rejoin_keeps_the_files_of_a_newer_release(journal: Journal, tmp_path: Path) -> None:
    """They are whole: an older program that sets them aside would forget what this replica promised."""
    path = tmp_path / "journal"
    whole = path.read_bytes()
    path.write_bytes(whole[:8] + b"\2\0" + whole[10:])
    with pytest.raises(NewerFormat, match="run the newer release"):
        open_storage(config(tmp_path, rejoin=True), Disk())
    assert path.exists()


def test_a_folder_is_used_once(tmp_path: Path) -> None:
    """Two processes on one folder would be one replica that votes twice."""
    storage = open_storage(config(tmp_path), Disk())
    with pytest.raises(BadInput, match="in use"):
        open_storage(config(tmp_path), Disk())
    storage.close()


def test_a_disk_that_fails_at_the_start_is_told(tmp_path: Path) -> None:
    """In a sentence that says what to do; and the replica starts when the disk is well."""

    class Fails(Disk):
        def sync(self, descriptor: int) -> None:
            raise OSError(errno.EIO, "Input/output error")

    open_storage(config(tmp_path), Disk()).close()
    with pytest.raises(StoreUnavailable, match=r"Input/output error.* start this replica again"):
        open_storage(config(tmp_path), Fails())
    open_storage(config(tmp_path), Disk()).close()


def test_t15_a_replica_may_list_itself(tmp_path: Path) -> None:
    """T15: the peers are all replicas, this one included; it is neither dialled nor counted twice."""
    made = config(tmp_path).check()
    assert (made.others, made.quorum) == (("metasrv-2", "metasrv-3"), 2)


def test_another_version_of_the_library_refuses_to_start(tmp_path: Path) -> None:
    """An upgrade of the Raft core fails loudly, naming the file, before anything runs on it."""
    (tmp_path / "syncobj.py").write_text("# another text\n")
    with pytest.raises(InvariantViolated, match="syncobj"):
        guard.check_source(tmp_path, {"syncobj.py": guard.SOURCES["syncobj.py"]})
    known = {"syncobj.py": hashlib.sha256((tmp_path / "syncobj.py").read_bytes()).hexdigest()}
    guard.check_source(tmp_path, known)
    with pytest.raises(InvariantViolated):
        guard.check_class(object)


@pytest.mark.slow
def test_a_journal_without_its_first_frame_is_damaged(journal: Journal, tmp_path: Path) -> None:
    """P1: that frame is durable before the file has its name. Without it, the replica would count as a new one."""
    path = tmp_path / "journal"
    journal.rewrite()
    whole = path.read_bytes()
    for length in range(whole.rindex(b"\xf5fr\xa1")):
        for bad in (whole[:length], whole[:length] + bytes(len(whole))):
            path.write_bytes(bad)
            with pytest.raises(Damaged, match="--rejoin"):
                again(path)
            assert path.read_bytes() == bad


def test_a_snapshot_whose_header_is_zeros_is_damaged(tmp_path: Path) -> None:
    """The checksum of no bytes is zero, too."""
    path = tmp_path / "snapshot"
    path.write_bytes(b"msrvsnp\n" + bytes(100))
    with pytest.raises(Damaged, match="--rejoin"):
        inspect(path, CLUSTER)
