"""The data folder of a datanode: the proof of succession, and the registration in force.

`folder.json` holds the random id that proves to metasrv that a new process is the successor of the old one.
`incarnation.json` holds the registration in force, so that `datanode-agent release` can give it back once every
process of the unit is gone. That says nothing about the processes of another machine, or of another folder. So the
record names where it was written, and a copy of it releases nobody.
"""

import mmap
import secrets
from contextlib import suppress
from pathlib import Path

import msgspec

from groundwork.runtime.folder import VERSION, FolderOwner, LockedFolder

FORMAT = "datanode-folder"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


class _Registration(msgspec.Struct, frozen=True):
    format: str
    version: int
    incarnation: int
    place: str = ""  # release 0.5 wrote none


class DataFolder(LockedFolder):
    """See groundwork.runtime.folder."""

    def __init__(self, path: Path, cluster_id: str, node_id: str) -> None:
        mine = FolderOwner(FORMAT, VERSION, cluster_id, node_id, secrets.token_hex(16))
        super().__init__(path, "folder.json", mine, "a datanode keeps no data here, start with an empty data_dir")
        self._registration = path / "incarnation.json"
        self._in_force = mmap.mmap(-1, 8)  # shared with processes that are forked from this one

    @property
    def folder_id(self) -> str:
        """The id that the folder was given when it was made."""
        return self.held.folder_id

    def incarnation(self) -> int | None:
        """The registration that was made in this folder since the machine started, and is not released; or None."""
        held = self.read(self._registration, _Registration)
        if held is None:
            return None
        self.check_format(self._registration, held.format, held.version)
        return held.incarnation if held.place in ("", self._place()) else None

    def _place(self) -> str:
        """Device and inode tell this folder from a copy on this host. The boot id tells it from one on another."""
        try:
            found = self.path.stat()
            return f"{BOOT_ID.read_text().strip()} {found.st_dev} {found.st_ino}"
        except OSError:  # where /proc is hidden, a copy cannot be told from its original
            return ""

    def registered(self, incarnation: int) -> None:
        """Remember the registration in force. Raises BadInput where that is only in memory."""
        self._in_force[:] = incarnation.to_bytes(8)
        self.write(self._registration, _Registration(FORMAT, VERSION, incarnation, self._place()))

    def released(self) -> None:
        """Forget it: metasrv knows that it is over."""
        # On a read-only disk the record stays. That does no harm, since a release names the incarnation that it ends.
        with suppress(OSError):
            self._registration.unlink()
        self._in_force[:] = bytes(8)

    @property
    def in_force(self) -> int:
        """The registration of this process, or of the one that it was forked from; 0 where there is none."""
        return int.from_bytes(self._in_force)
