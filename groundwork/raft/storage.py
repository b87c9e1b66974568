"""One replica's folder: journal and snapshot, opened together, brought in line, and locked against a second process."""

import secrets
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

import structlog
from zlib_ng.zlib_ng import crc32

from groundwork.core.errors import BadInput, Damaged, NewerFormat, StoreUnavailable
from groundwork.raft.config import RaftConfig
from groundwork.raft.journal import ROOM_BYTES, DiskFull, Journal, Membership
from groundwork.raft.journal_header import WHAT_TO_DO
from groundwork.raft.snapshot import SnapshotInfo, inspect
from groundwork.runtime.disk import Disk, exists, make_folder

log = structlog.get_logger()
BEGINS = "begins"  # the file of a replica that is given the state of another home, until there is a log beside it
ORIGIN = "origin"  # the file that names the replica from whose state `begin-again` made this folder


def new_origin(node_id: str) -> str:
    """Such as "store-1 5f0c19aa 0b37e2d1": the replica, a number for this run of the command, and a checksum."""
    said = f"{node_id} {secrets.token_hex(4)}"
    return f"{said} {crc32(said.encode()):08x}"


def is_origin(text: str, replicas: Collection[str]) -> bool:
    """False for a damaged one. Earlier releases wrote only the name."""
    said, _, checksum = text.rpartition(" ")
    return text in replicas or (bool(said) and checksum == f"{crc32(said.encode()):08x}")


@dataclass
class Storage:
    """What was found. `snapshot` is None where none was ever taken."""

    journal: Journal
    snapshot: SnapshotInfo | None
    snapshot_path: Path
    lock: int
    disk: Disk

    def close(self) -> None:
        """Let go of the files and the lock."""
        self.journal.close()
        self.disk.close(self.lock)


def open_storage(config: RaftConfig, disk: Disk) -> Storage:
    """Recover from disk. Raises Damaged, ForeignCluster or StoreUnavailable with what to do.

    Raises BadInput when the folder is in use.
    """
    make_folder(config.data_dir, disk.sync_folder)
    lock = _lock(config.data_dir, disk)
    try:
        return _open(config, disk, lock)
    except (OSError, DiskFull) as error:
        disk.close(lock)
        raise disk_failed(config.data_dir, error) from error
    except BaseException:
        disk.close(lock)
        raise


def disk_failed(folder: Path, error: Exception) -> StoreUnavailable:
    """The error for a replica that cannot start, since its disk fails."""
    return StoreUnavailable(
        f"the disk failed while the log in {folder} was opened: {error}. Nothing is lost: start this replica again "
        "when the disk is well, or with --rejoin on another one"
    )


def _open(config: RaftConfig, disk: Disk, lock: int) -> Storage:
    journal_path, snapshot_path = config.data_dir / "journal", config.data_dir / "snapshot"
    for leftover in (".new", ".part"):
        journal_path.with_name("journal" + leftover).unlink(missing_ok=True)
        snapshot_path.with_name("snapshot" + leftover).unlink(missing_ok=True)
    (config.data_dir / BEGINS).unlink(missing_ok=True)  # it has begun: should it lose its log, it does not do so again
    disk.sync_folder(config.data_dir)  # who gave one of them its name may have been killed before that was durable
    try:
        journal, snapshot = _read(config, journal_path, snapshot_path, disk)
    except Damaged as damage:
        if not config.rejoin or isinstance(damage, NewerFormat):
            raise
        log.warning("rejoin_sets_damaged_files_aside", reason=str(damage))
        _set_aside(journal_path, snapshot_path)
        journal, snapshot = None, None
    if journal is None:
        standing = Membership.REJOINING if config.rejoin else Membership.BLANK
        journal = Journal.create(journal_path, config.cluster_id, config.node_id, standing, disk)
        log.info("journal_created", standing=standing.name.lower(), path=str(journal_path))
    elif config.rejoin and journal.standing is Membership.JOINED:
        log.info("rejoin_not_needed", reason="the journal is whole", path=str(journal_path))
    journal.room_bytes = config.staggered(ROOM_BYTES)
    return Storage(journal, snapshot, snapshot_path, lock, disk)


def _read(
    config: RaftConfig, journal_path: Path, snapshot_path: Path, disk: Disk
) -> tuple[Journal | None, SnapshotInfo | None]:
    snapshot = inspect(snapshot_path, config.cluster_id) if exists(snapshot_path) else None
    if not exists(journal_path):
        if snapshot is not None:
            raise Damaged(f"{snapshot_path} is there and {journal_path} is not. {WHAT_TO_DO}")
        return None, None
    journal = Journal.open(journal_path, config.cluster_id, config.node_id, disk)
    try:
        _align(journal, snapshot, journal_path)
    except BaseException:
        journal.close()
        raise
    return journal, snapshot


def _align(journal: Journal, snapshot: SnapshotInfo | None, path: Path) -> None:
    """Let the journal stand on the snapshot, before the core looks at either (a crash may have come between them)."""
    covered = snapshot.index if snapshot else 1
    if journal.first_index > covered:
        raise Damaged(
            f"{path} begins at entry {journal.first_index} and the snapshot ends at {covered}: what lies between is "
            f"gone. {WHAT_TO_DO}"
        )
    if snapshot is None:
        return
    if journal.term_of(snapshot.index) == snapshot.term:
        journal.setRaftCommitIndex(snapshot.index)
        return
    journal.reset(snapshot.index, snapshot.term)
    journal.sync()


def _set_aside(*paths: Path) -> None:
    for path in paths:
        if exists(path):
            number = 1
            while exists(aside := path.with_name(f"{path.name}.damaged-{number}")):
                number += 1
            path.rename(aside)


def _lock(folder: Path, disk: Disk) -> int:
    try:
        return disk.lock(folder / "lock")
    except BlockingIOError as error:
        raise BadInput("data_dir", f"{folder} is in use by another process") from error
