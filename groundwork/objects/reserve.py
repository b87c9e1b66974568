"""The room that a directory keeps free on its disk. Even a drop has to write before it frees anything."""

import errno
import os
import shutil

from groundwork.core.manifest import is_manifest, is_sst

RESERVE_BYTES = 512 << 20
DISK_PART_MAX = 10  # a small disk keeps a tenth of itself
RESERVE_INODES = 4_096
PLENTY_INODES = 16 * RESERVE_INODES
MARK_BYTES_MAX = 256  # a seal, a marker or a canary is smaller, and an entry with a row is larger
LANES = "lanes/"
PLENTY_BYTES = 8 << 30  # more than lanes write in the few seconds between two looks of their datanode


class Reserve:
    """Of one directory. Its methods wait for the disk, and several threads may call them."""

    def __init__(self, folder: str) -> None:
        self._folder = folder
        self._reserve_bytes = 0
        self.room_bytes = 1  # at the last look(); before the first one there is some

    def look(self) -> int:
        """How much room there is beyond the reserve; below 0 where that is being used. Raises OSError."""
        total, _, free = shutil.disk_usage(self._folder)
        self._reserve_bytes = min(RESERVE_BYTES, total // DISK_PART_MAX)
        inodes = os.statvfs(self._folder)
        # Scarce inodes are converted to bytes, so that one reserve covers both. btrfs and CephFS report 0 or -1.
        if 0 < inodes.f_favail < PLENTY_INODES:
            reserve_inodes = max(1, min(RESERVE_INODES, inodes.f_files // DISK_PART_MAX))
            free = min(free, self._reserve_bytes * inodes.f_favail // reserve_inodes)
        self.room_bytes = room = free - self._reserve_bytes if total else PLENTY_BYTES  # some file systems tell no size
        return room

    def check(self, key: str, size: int) -> None:
        """Raise OSError, as a full disk does, where an object may not have the room that it needs.

        Manifests and marks may use all of the reserve. SSTs may use half, since the log goes once they are there.
        Lanes may use a quarter. By then their datanode refuses new rows, but the appends that are under way must
        succeed, since strong reads and moves wait for them.
        """
        is_of_lane = key.startswith(LANES)
        if size <= MARK_BYTES_MAX or is_manifest(key):
            return
        if is_of_lane and self.room_bytes >= PLENTY_BYTES:
            return  # on a file system of the network, each look is a round trip
        if size > self.look() + self._reserve_bytes * (0.25 if is_of_lane else 0.5 if is_sst(key) else 0):
            left = f"{self._reserve_bytes / 2**20:,.0f} MiB"
            raise OSError(errno.ENOSPC, f"the disk is full, but for the last {left}, which are kept for making room")
