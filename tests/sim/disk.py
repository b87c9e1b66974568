"""The disk of one simulated machine: real files that forget what was not synced, and that can fail, fill and hang."""

import asyncio
import contextlib
import errno
import os
import random
from collections.abc import Callable
from pathlib import Path

from tests.sim.processes import SimProcess
from tests.sim.raft.crashing_disk import CrashingDisk


class SimDisk(CrashingDisk):
    """Counts as effects of its process; after the process's end it does nothing."""

    def __init__(self, process: SimProcess, chance: random.Random) -> None:
        super().__init__(chance)
        self._process = process
        self._is_gone = self.fail_syncs = False
        self.hang_s = 0.0  # how long the next sync of the journal takes
        self.on_hang: Callable[[float], None] = lambda for_s: None
        self._hanging: tuple[Path, int] | None = None
        self._held: list[tuple[int, bytes, int]] = []  # writes that a real process would make only after that sync
        process.on_resume.append(self.returned)

    @property
    def hangs(self) -> bool:
        """Whether a sync has begun and not returned."""
        return self._hanging is not None

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Write."""
        self._process.effect()
        if self._hanging is not None and self._hanging[0] == self._paths.get(descriptor):
            self._held.append((descriptor, data, offset))
        else:
            super().write(descriptor, data, offset)

    def _write_held(self) -> None:
        """As a rule that is a receipt, which a full disk may refuse."""
        held, self._held = self._held, []
        for one in held:
            with contextlib.suppress(OSError):
                super().write(*one)

    def sync(self, descriptor: int) -> None:
        """Sync, or fail to."""
        self._process.effect()
        if self.fail_syncs:
            raise OSError(errno.EIO, "Input/output error")
        path = self._paths[descriptor]
        if self._hanging is not None and self._hanging[0] == path:
            self._write_held()
        if self.hang_s and path.name == "journal":
            for_s, self.hang_s = self.hang_s, 0.0
            self._hanging = (path, os.fstat(descriptor).st_size)
            self.on_hang(for_s)  # what this turn still sends waits until the process goes on: the sync has not returned
            return
        super().sync(descriptor)

    def returned(self) -> None:
        """The sync that hung is done."""
        if self._hanging is not None:
            path, size = self._hanging
            self._hanging = None
            self._synced[path] = max(size, self._synced.get(path, 0))
            self._overwritten.pop(path, None)
            self._write_held()

    def replace(self, source: Path, target: Path) -> None:
        """Rename."""
        self._process.effect()
        super().replace(source, target)

    def truncate(self, descriptor: int, size: int) -> None:
        """Cut."""
        self._process.effect()
        self._write_held()
        super().truncate(descriptor, size)

    def close(self, descriptor: int) -> None:
        """The descriptors of a dead process are closed already, also when it is woken after the run to clean up."""
        if not self._is_gone or descriptor in self._paths:
            self._held = [one for one in self._held if one[0] != descriptor]
            super().close(descriptor)

    def process_gone(self, power_lost: bool) -> None:
        """What the process wrote stays, unless the machine lost its power."""
        self._is_gone, self._hanging, self._held = True, None, []
        for descriptor in self._locks:
            os.close(descriptor)
        self._locks.clear()
        if power_lost:
            self.lose_unsynced()
            return
        for descriptor in self._paths:
            os.close(descriptor)
        self._paths.clear()


class SimLogThread:
    """That of a replica's log: while a sync hangs, only the log waits, and its process goes on."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk

    def start(self, work: Callable[[], None]) -> "asyncio.Future[None]":
        """Run `work` here."""
        return asyncio.get_running_loop().create_task(self._run(work))

    async def _run(self, work: Callable[[], None]) -> None:
        await asyncio.sleep(0)
        waits_s: list[float] = []
        held, self._disk.on_hang = self._disk.on_hang, waits_s.append
        try:
            work()
        finally:
            self._disk.on_hang = held
        if waits_s:
            await asyncio.sleep(waits_s[0])
            self._disk.returned()
