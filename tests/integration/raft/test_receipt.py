"""The receipt behind the last frame of a journal tells damage from a write that a crash tore."""

import errno
import os
import random
from contextlib import closing, suppress
from pathlib import Path

import pytest

from groundwork.core.errors import Damaged
from groundwork.raft.journal import DiskFull, Journal, Membership
from groundwork.runtime.disk import Disk
from tests.integration.raft.test_files import CLUSTER, NODE, RECEIPT_BYTES, again, journal
from tests.sim.raft.crashing_disk import CrashingDisk, PowerLost

__all__ = ["journal"]  # a fixture


@pytest.mark.parametrize("receipt", ["written after the sync", "written at a start"])
@pytest.mark.parametrize("promise", ["an entry", "a vote"])
def test_damage_in_the_last_frame_is_no_torn_end(journal: Journal, tmp_path: Path, promise: str, receipt: str) -> None:
    """P1: the replica started as if it had never promised that, and could help to elect a leader without it."""
    path, start = tmp_path / "journal", journal.size_bytes
    if promise == "a vote":
        journal.setCurrentTerm(4, "metasrv-3")
    else:
        journal.add(b"\0acknowledged", 12, 3)
    journal.sync()
    if receipt == "written at a start":  # a power loss took the first one
        os.truncate(path, journal.size_bytes)
        again(path)
    whole = path.read_bytes()[: journal.size_bytes + RECEIPT_BYTES]
    for at in range(start, journal.size_bytes):
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
        with pytest.raises(Damaged, match="--rejoin"):
            again(path)


def test_a_receipt_may_be_torn_or_damaged(journal: Journal, tmp_path: Path) -> None:
    """Nothing is lost with it. A start writes it anew, and a start that finds it adds nothing."""
    path = tmp_path / "journal"
    whole = path.read_bytes()[: journal.size_bytes + RECEIPT_BYTES]
    for at in range(journal.size_bytes, len(whole)):
        for left in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :], whole):
            path.write_bytes(left)
            assert again(path) == (list(range(1, 12)), 3, "metasrv-2")
            assert path.read_bytes() == whole


def test_no_power_loss_looks_like_damage(journal: Journal, tmp_path: Path) -> None:
    """At any step of three syncs, whichever of the unsynced writes reach the disk. What was synced is there."""
    path = tmp_path / "journal"
    before = path.read_bytes()
    for seed in range(200):
        path.write_bytes(before)
        chance = random.Random(seed)
        disk, synced = CrashingDisk(chance), 11
        opened = Journal.open(path, CLUSTER, NODE, disk)
        disk.steps_left = seed % 10
        with suppress(PowerLost):
            for index in range(12, 15):
                opened.add(chance.randbytes(chance.choice((1, 100, 70_000))), index, 3)
                opened.sync()
                synced = index
        disk.lose_unsynced()
        assert again(path)[0][-1] in (synced, synced + 1), seed


@pytest.mark.parametrize("before", ["a sync", "a start", "a cut"])
def test_a_full_disk_gets_no_receipt_for_what_it_did_not_take(journal: Journal, tmp_path: Path, before: str) -> None:
    """P1: a replica that rejoins would have its vote back after a restart, without the entries that earned it."""

    class Tight(Disk):
        """It has room for a receipt only."""

        def write(self, descriptor: int, data: bytes, offset: int) -> None:
            if len(data) > RECEIPT_BYTES:
                raise OSError(errno.ENOSPC, "No space left on device")
            super().write(descriptor, data, offset)

    journal.set_standing(Membership.REJOINING)
    if before == "a cut":
        journal.rewrite()
    journal.sync()
    if before == "a start":
        journal = Journal.open(tmp_path / "journal", CLUSTER, NODE, Disk())
    journal._disk = Tight()
    journal.add(bytes(100), 12, 3)
    journal.set_standing(Membership.JOINED)
    with pytest.raises(DiskFull):
        journal.sync()
    assert (tmp_path / "journal").stat().st_size == journal.size_bytes + RECEIPT_BYTES
    journal.close()
    with closing(Journal.open(tmp_path / "journal", CLUSTER, NODE, Disk())) as found:
        assert (found.last_index, found.standing) == (11, Membership.REJOINING)


def test_p1_a_frame_whose_sync_failed_is_not_read_from_the_cache(
    journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P1: Linux keeps such pages as clean ones. A start took them for durable, and a reboot found a hole in the log."""
    path = tmp_path / "journal"
    on_the_medium, last_index = path.read_bytes(), journal.last_index

    def failing(_descriptor: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    def advised(_descriptor: int, offset: int, size: int, advice: int) -> None:
        if (offset, size, advice) == (0, 0, os.POSIX_FADV_DONTNEED):
            path.write_bytes(on_the_medium)

    with monkeypatch.context() as kernel:
        kernel.setattr(os, "fdatasync", failing)
        kernel.setattr(os, "posix_fadvise", advised)
        journal.add(b"\0in the cache only", last_index + 1, 3)
        with pytest.raises(OSError, match="Input/output"):
            journal.sync()
    with closing(Journal.open(path, CLUSTER, NODE, Disk())) as found:
        assert found.last_index == last_index
