"""A process's data folder: writable, locked by one process, and of one cluster and node once it is used."""

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import msgspec

from groundwork.core.errors import BadInput
from groundwork.runtime.accounts import check_not_root_in
from groundwork.runtime.disk import Disk, exists, make_folder
from groundwork.runtime.mounts import check_mounted

VERSION = 1
WRITE_ANEW = "if the configuration is that of the last start in this folder, delete this file, and it is written anew"
OWNER_FILES = ("identity.json", "folder.json")  # that of metasrv and of a store, and that of a datanode
T = TypeVar("T")
# These errors come from a disk that fails, or from a mount whose server or program is gone.
BROKEN = (errno.EIO, errno.EBADMSG, errno.ESTALE, errno.ENOTCONN, errno.EHOSTDOWN, errno.ETIMEDOUT)


class FolderOwner(msgspec.Struct, frozen=True, omit_defaults=True):
    """Whose folder it is. `folder_id`: a random id, where a program wants to prove that it has the same folder."""

    format: str
    version: int
    cluster_id: str
    node_id: str
    folder_id: str = ""


def denied(error: PermissionError) -> BadInput:
    """For a file in a data folder."""
    cure = "give the whole folder back to the account of the service (`chown -R`)"
    return BadInput("data_dir", f"this account may not use {error.filename}, as after a command of root: {cure}")


def broken(error: OSError) -> str:
    """The line for a file on a disk or a mount that fails. Raises the error where it is any other."""
    if error.errno not in BROKEN or not error.filename:  # a connection has some of these errors, too
        raise error
    return f"{error.filename}: {error.strerror}: its disk or its mount fails. Look at `dmesg`, mend it, and try again"


class LockedFolder:
    """Holds the lock while it is open. The operating system drops it with the process, however that ends.

    `name` is the file that holds `mine` once the folder is made; `cure` says what to do where a file cannot be read.
    """

    def __init__(self, path: Path, name: str, mine: FolderOwner, cure: str) -> None:
        self.path = path
        self.held = mine
        self.made_now = False
        self._file = path / name
        self._cure = cure
        self._disk = Disk()
        self._descriptor = -1

    def open(self, clear: Callable[[Path], bool] = lambda _: False, holds_data: bool = True) -> None:
        """Make, lock and check the folder. Raises BadInput that says what to do.

        A folder of another cluster is taken as a new one where `clear` finds that it was never used, and empties it.
        One that `holds_data` is not begun on a disk that is not mounted. One that is in use there is not locked out.
        """
        if holds_data and not os.access(self._file, os.F_OK):
            check_mounted(self.path, "data_dir")
        try:
            check_not_root_in(self._file, "data_dir")
            make_folder(self.path)
            self._descriptor = self._disk.lock(self.path / "lock")
        except BlockingIOError as error:
            raise BadInput("data_dir", f"{self.path} is locked by a live process: stop that one first") from error
        except OSError as error:
            if isinstance(error, PermissionError) and os.access(self.path, os.F_OK):
                raise denied(error) from error
            raise BadInput("data_dir", f"cannot write in {self.path}: {error.strerror}") from error
        try:
            self._check_identity(clear)
        except BadInput:
            self.close()
            raise

    def close(self) -> None:
        if self._descriptor >= 0:
            self._disk.close(self._descriptor)
            self._descriptor = -1

    def forget(self) -> None:
        """A folder that this process made is no cluster's again: what it was told turned out to be wrong."""
        if self.made_now:
            self._file.unlink(missing_ok=True)

    def read(self, path: Path, kind: type[T]) -> T | None:
        """A record, or None where there is none. Raises BadInput."""
        try:
            return msgspec.json.decode(path.read_bytes(), type=kind)
        except FileNotFoundError:
            return None
        except PermissionError as error:
            raise denied(error) from error
        except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
            raise BadInput("data_dir", f"{path} cannot be read ({error}): {self._cure}") from error

    def write(self, path: Path, record: msgspec.Struct) -> None:
        """Replace a record, durably and whole. Raises BadInput."""
        try:
            self._disk.put(path, msgspec.json.encode(record))
        except OSError as error:
            raise BadInput("data_dir", f"cannot write in {self.path}: {error.strerror}") from error

    def check_format(self, path: Path, held: str, version: int) -> None:
        """Raises BadInput for a record of another program or of a newer release."""
        if held != self.held.format:
            raise self._of_another_program(f"{path.name} says {held!r}")
        if version > VERSION:
            raise BadInput("data_dir", f"{path} is of version {version}, newer than {VERSION}: upgrade this program")

    def _of_another_program(self, sign: str) -> BadInput:
        cure = "correct data_dir, or mount the right disk there"
        return BadInput("data_dir", f"{self.path} is the folder of another program: {cure} ({sign})")

    def _check_identity(self, clear: Callable[[Path], bool]) -> None:
        mine, held = self.held, self.read(self._file, FolderOwner)
        if held is None:
            for name in OWNER_FILES:
                if exists(self.path / name):
                    raise self._of_another_program(f"it has {name}")
        else:
            self.check_format(self._file, held.format, held.version)
        if held is None or (held.cluster_id != mine.cluster_id and clear(self.path)):
            self.write(self._file, mine)
            self.made_now = True
            return
        for field in ("cluster_id", "node_id"):
            configured, found = getattr(mine, field), getattr(held, field)
            if configured != found:
                raise BadInput(
                    "data_dir",
                    f"{self.path} belongs to {field} {found}, the configuration says {configured}: "
                    f"correct {field} or data_dir; or, if that {field} was a mistake at its first start, "
                    "move the folder aside",
                )
        if mine.folder_id and not held.folder_id:
            raise BadInput("data_dir", f"{self._file} names no folder_id: {self._cure}")
        self.held = held
