"""Somebody may delete bodies under a store that runs. Until it finds out, the others count on its copies.

To read everything takes hours. So it keeps an eye on one body of each kind, and looks for all when one of them is gone.
It does the same when their folder is another one: a disk that is mounted late hides all that came before it.
"""

import asyncio
from functools import partial
from itertools import islice
from pathlib import Path

import structlog

from groundwork.core.ports import Workers
from sitestore.bodies import Bodies
from sitestore.core.body import Body
from sitestore.machine import Machine

log = structlog.get_logger()
LOOK_S = 5.0
OLDEST_MAX = 100_000  # names among which one is chosen


class SpotCheck:
    """Of a site with data: a witness gives up its bodies by itself."""

    def __init__(self, machine: Machine, bodies: Bodies, folder: Path, workers: Workers) -> None:
        self._folder, self._inode = folder, _inode_of(folder)
        self._machine, self._bodies, self._workers = machine, bodies, workers
        self._watched: dict[bool, tuple[str, Body]] = {}  # by whether it has a file of its own
        self._chosen_at = 0  # the revision

    async def run(self) -> None:
        """For ever."""
        while True:
            await asyncio.sleep(LOOK_S)
            if not self._machine.is_witness:
                await self.look()

    async def look(self) -> None:
        """Once."""
        if (inode := await self._workers.run(partial(_inode_of, self._folder))) not in (None, self._inode):
            self._inode = inode
            self._look_for_all("bodies_folder_replaced", folder=str(self._folder))
        self._choose()
        for key, body in list(self._watched.values()):
            has_part = await self._workers.run(partial(self._bodies.has_part_of, body))
            if not has_part and self._machine.counts_as_here(key, body):
                self._look_for_all("body_gone", key=key)
                return

    def _look_for_all(self, why: str, **which: str) -> None:
        log.warning(why, **which, means="all bodies are looked for, and copied where they are missing")
        self._bodies.sync()  # it lets go of segments that may be deleted, or hidden
        self._machine.look_for({key: body for key, body in self._machine.names.bodies() if not body.is_inline})

    def _choose(self) -> None:
        """The oldest: a newer one may have come after the others were deleted."""
        names, counts_as_here = self._machine.names, self._machine.counts_as_here
        self._watched = {kind: one for kind, one in self._watched.items() if counts_as_here(*one)}
        kinds = 2 if names.files else 1
        if len(self._watched) >= kinds or self._chosen_at == names.revision:
            return
        self._chosen_at = 0 if self._machine.unseen else names.revision
        for key, body in islice(names.bodies(), OLDEST_MAX):
            if not body.is_inline and bool(body.file) not in self._watched and counts_as_here(key, body):
                self._watched[bool(body.file)] = key, body
                if len(self._watched) == kinds:
                    return


def _inode_of(folder: Path) -> tuple[int, int] | None:
    """Its device and its number there; None where it cannot be looked at."""
    try:
        found = folder.stat()
    except OSError:  # reads and writes tell of a disk that fails
        return None
    return found.st_dev, found.st_ino
