"""Up to where all replicas have held the log. Each remembers it, so that it can tell one whose disk was set back.

A replica never gives up a committed entry that it has acknowledged. So where its log ends before that place, its folder
is an older copy: a volume was restored, or a disk was mounted again after the replica had gone on without it.
A place that is too low does no harm. So it is written seldom, and a damaged file counts as none.
"""

import math
from pathlib import Path
from typing import NoReturn

from groundwork.core.errors import BadInput, MetasrvError
from groundwork.raft import frames
from groundwork.raft.library import now_s
from groundwork.runtime.disk import FULL, Disk, exists

KEEP_S = 5.0
OTHER_HISTORY = "other-history"  # this file keeps a replica from starting


class OtherHistory(MetasrvError):
    """The two other replicas were set back, and went on without this one. It must not give up its log for theirs."""


class HeldByAll:
    """`last_index` is where the log in `folder` ends. Raises BadInput where it has met another history."""

    def __init__(self, folder: Path, last_index: int, disk: Disk) -> None:
        self._path, self._disk = folder / "held-by-all", disk
        if exists(folder / OTHER_HISTORY):
            raise BadInput("data_dir", _two_histories(folder))
        found = frames.frame_at(self._path.read_bytes(), 0) if exists(self._path) else None
        self._kept, self._kept_s = int.from_bytes(found[1], "little") if found else 0, -math.inf
        self.index = self._kept if self._kept <= last_index else 0  # else it is of a log that was deleted

    def learn(self, index: int) -> None:
        """All have held the log up to there."""
        self.index = max(self.index, index)

    def refuse(self, leader: str, index: int) -> NoReturn:
        """That leader lacks an entry that all have held. After a restart it may not send the same place again."""
        folder = self._path.parent
        self._disk.put(folder / OTHER_HISTORY, b"")
        raise OtherHistory(f"{leader} leads without entry {index:,}: {_two_histories(folder)}")

    def keep(self) -> None:
        """Make it durable, now and then. For the thread that has just synced the log."""
        index = self.index
        if index == self._kept or now_s() < self._kept_s + KEEP_S:
            return
        self._kept_s, is_new = now_s(), not exists(self._path)
        try:
            descriptor = self._disk.open(self._path, create=is_new)
            try:
                self._disk.write(descriptor, frames.frame(index.to_bytes(8, "little"), 0), 0)
                self._disk.sync(descriptor)
            finally:
                self._disk.close(descriptor)
        except OSError as error:
            if error.errno not in FULL:
                raise
            return  # the log says that the disk is full, when it meets that
        if is_new:
            self._disk.sync_folder(self._path.parent)
        self._kept = index


def _two_histories(folder: Path) -> str:
    return (
        f"the two other replicas went on from older copies of their disks, and only {folder} has what came after those"
        " copies. To keep that, stop all three and use `begin-again` here. To keep what the others have taken since,"
        f" move this data_dir aside. If they have their right disks again, delete {folder / OTHER_HISTORY}"
    )
