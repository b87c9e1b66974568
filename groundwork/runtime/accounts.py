"""Root works in the folder of a service with the rights of that service's account, and no more.

A service that was taken over can put a link to any file into its folder, and name any path in its settings.
"""

import ctypes
import getpass
import os
import pwd
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

from groundwork.core.check import require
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
