"""The name of a log: random bytes in the entry with which its first leader began it.

Three replicas that all start with empty folders, as when their disks are not mounted, begin a second log under the same
cluster_id. It has other entries under the same places and terms, which Raft would take for the same. So replicas whose
logs have different names stay apart. A log that release 0.5 began has no name, and keeps nobody out.
"""

from pathlib import Path

from groundwork.core.errors import ForeignCluster
from groundwork.raft import frames
from groundwork.raft.journal import Journal
from groundwork.runtime.disk import FULL, Disk, exists

HISTORY = "history"  # the file has the name for longer than the log has that entry
FIRST_ENTRY, NAME_BYTES = 2, 8
GROWN = frames.frame(b"grown up", 0)  # the file of each log that began with a state, behind that entry


class History:
    """`name` is empty until it is certain."""

    def __init__(self, folder: Path, journal: Journal, disk: Disk) -> None:
        self._path, self._journal, self._disk = folder / HISTORY, journal, disk
        self._told: dict[str, bytes] = {}
        self._began_empty = journal.last_index < FIRST_ENTRY
        if self._began_empty and exists(self._path):  # it is of a log that was deleted
            self._path.unlink()
            disk.sync_folder(folder)
        found = frames.frame_at(self._path.read_bytes(), 0) if exists(self._path) else None
        self.name = bytes(found[1]) if found else b""  # a damaged one must keep nobody out

    def meet(self, peer: str, name: bytes) -> None:
        """Raises ForeignCluster where that replica has another log."""
        self._told[peer] = name
        if name and self.name and name != self.name:
            raise ForeignCluster(
                f"the log of {peer} is not the one in {self._path.parent}: the cluster was begun a second time, as "
                "when no host had its disk mounted. Stop all programs, give each host the folders that it had before, "
                "and start them. Keep the other folders: only they have what was written meanwhile"
            )

    def keep(self, leader: str | None) -> None:
        """Learn the name, and write it down. For the thread that has just synced the log."""
        journal = self._journal
        if self.name or journal.commit_index < FIRST_ENTRY:
            return
        if journal.first_index < FIRST_ENTRY:
            name = journal[FIRST_ENTRY - journal.first_index].payload[1:]
        else:  # a log that it had before is not known to be that of its leader
            name = self._told.get(leader or "", b"") if self._began_empty else b""
        if len(name) != NAME_BYTES:
            return
        try:  # no sync holds up the turn: a name that is lost keeps nobody out
            descriptor = self._disk.open(self._path, create=True)
            try:
                self._disk.write(descriptor, frames.frame(name, 0), 0)
            finally:
                self._disk.close(descriptor)
        except OSError as error:
            if error.errno not in FULL:
                raise
            return  # the log says that the disk is full, when it meets that
        self.name = name
