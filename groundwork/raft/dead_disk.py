"""A replica at rest writes nothing. With a dead disk it would pass for well, and end just when an election needs it.

So one byte is written into its lock file now and then. The log does not wait for that: a slow disk starts no election.
"""

import asyncio
import errno
from contextlib import closing

from groundwork.raft.storage import Storage
from groundwork.runtime.workers import ThreadWorkers

TRY_S = 30.0
_DEAD = frozenset({errno.EIO, errno.EROFS})


async def until_dead(storage: Storage) -> OSError:
    """The error of the disk, once it fails. Cancel this, and wait for its end, before the storage is closed."""

    def attempt() -> None:
        storage.disk.write(storage.lock, b"\n", 0)
        storage.disk.sync(storage.lock)

    with closing(ThreadWorkers("raft-disk", 1)) as workers:
        while True:
            await asyncio.sleep(TRY_S)
            try:
                await workers.run(attempt)
            except OSError as error:
                if error.errno in _DEAD:  # others may pass, as a full disk does, and the log tells when it meets them
                    return error
