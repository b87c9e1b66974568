"""A replica at rest writes nothing. With a dead disk it would seem healthy, and end when an election needs it.

So one byte is written into its lock file now and then. Nothing waits for that: a slow disk starts no election.
Each such attempt also checks that the folder was not moved, and that no disk was mounted over it.
"""

import asyncio
import errno
import os
from pathlib import Path

from groundwork.raft.moved import Moved, is_deleted
from groundwork.runtime.disk import Disk
from groundwork.runtime.folder import BROKEN
from groundwork.runtime.workers import ThreadWorkers

TRY_S = 30.0
HANGS_S = 5.0  # one byte may wait behind much that others write
_DEAD = frozenset({*BROKEN, errno.EROFS})


async def until_dead(folder: Path, disk: Disk, hangs: asyncio.Event) -> str:
    """Wait until the disk is dead or the folder was replaced, and return the reason.

    A full disk does not count, since it may get room again. `hangs` is set for as long as an attempt is overdue.
    """

    def attempt() -> None:
        is_deleted(first, folder / "lock")  # it raises Moved; a deleted folder is left to the journal
        descriptor = disk.open(folder / "lock")  # one of its own, since an attempt that hangs outlives the replica
        try:
            disk.write(descriptor, b"\n", 0)
            disk.sync(descriptor)
        finally:
            disk.close(descriptor)

    first, workers = os.open(folder / "lock", os.O_PATH), ThreadWorkers("raft-disk", 1)
    try:
        while True:
            await asyncio.sleep(TRY_S)
            overdue = asyncio.get_running_loop().call_later(HANGS_S, hangs.set)
            try:
                await workers.run(attempt)
            except Moved as error:
                return str(error)
            except OSError as error:
                if error.errno in _DEAD:
                    return f"the disk failed: {error!r}"
            finally:
                overdue.cancel()
                hangs.clear()
    finally:
        workers.close(wait=False)
        os.close(first)
