"""Root works in the folder of a service with the rights of that service's account, and no more.

A service that was taken over can put a link to any file into its folder, and name any path in its settings.
"""

import ctypes
import getpass
import os
import pwd
import stat
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import TypeVar

from groundwork.core.check import require
from groundwork.core.errors import BadInput
from groundwork.core.ids import NAME_CHARS_MAX
from groundwork.core.ports import Workers

T = TypeVar("T")
_libc = ctypes.CDLL(None)


def who() -> str:
    """What the account is called that runs this."""
    try:
        return getpass.getuser()[:NAME_CHARS_MAX]
    except (KeyError, OSError):
        return "unknown"


def check_not_root_in(path: Path, field: str) -> None:
    """Raise BadInput where this is root, and that belongs to another account, which could not use what root leaves."""
    if _libc.setfsuid(-1):  # this only asks who the thread is to files
        return
    try:
        found = path.stat()
        if not (uid := found.st_uid):
            return
        folder = path if stat.S_ISDIR(found.st_mode) else path.parent
        with tempfile.TemporaryFile(dir=folder) as trial:  # some mounts give every file to one account
            of_root = os.fstat(trial.fileno()).st_uid
    except OSError:  # mostly it is not there yet; whatever else it is, its first use tells
        return
    if uid != of_root:
        why = f"{path} belongs to another account, which could not use the files that root would leave beside it"
        raise BadInput(field, f"{why}: type the same behind `sudo -u '#{uid}'`")


def as_owner_of(folder: Path) -> AbstractContextManager[None]:
    """Owner.acting() of that folder; nothing where there is none to look at."""
    return Owner(folder).acting() if os.access(folder, os.F_OK) else nullcontext()


class Owner:
    """The account to which a folder belongs now. Raises OSError."""

    def __init__(self, folder: Path) -> None:
        found = folder.stat()
        self.uid = found.st_uid
        try:
            self._gid = pwd.getpwuid(self.uid).pw_gid  # that of the folder may be root's
        except KeyError:
            self._gid = found.st_gid

    @contextmanager
    def acting(self) -> Iterator[None]:
        """Where this is root: this thread, and those that it starts meanwhile, have the owner's rights to files.

        Other threads stay root. So no `await` belongs in here: the tasks that run meanwhile would be the owner too.
        """
        if os.geteuid() or not self.uid:
            yield
            return
        if os.getgroups():
            os.setgroups([])  # for good, and for all threads: root needs none of them
        gid, uid = _libc.setfsgid(self._gid), _libc.setfsuid(self.uid)
        try:
            # These calls report no failure: each returns what held before it.
            now = _libc.setfsgid(self._gid), _libc.setfsuid(self.uid)
            require(now == (self._gid, self.uid), f"root may not act as the account {self.uid} here")
            yield
        finally:
            _libc.setfsuid(uid)
            _libc.setfsgid(gid)


class OwnersWorkers:
    """Workers that do everything as the owner."""

    def __init__(self, workers: Workers, owner: Owner) -> None:
        self._workers, self._owner = workers, owner

    async def run(self, work: Callable[[], T]) -> T:
        """As Workers.run."""
        return await self._workers.run(self._owner.acting()(work))
