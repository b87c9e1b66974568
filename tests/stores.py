"""The stores of three sites on one event loop, with real sockets and disks, for tests."""

import secrets
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from groundwork.objects.sites import SitesStore
from groundwork.raft import RaftLimits
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.disk import Disk
from sitestore.config import SitestoreConfig
from sitestore.environment import LIMITS, of_this_machine
from sitestore.service import Service
from tests.integration.raft.cluster import until
from tests.ports import free_ports

NAMES = ("store-1", "store-2", "store-3")


class FaultyDisk(Disk):
    """A real disk, until a test makes it slow or says how much room it has."""

    def __init__(self, room_bytes: int | None = None) -> None:
        self.room_bytes = room_bytes
        self.sync_s = 0.0  # each sync takes so much longer

    def free_bytes(self, folder: Path) -> int:
        return super().free_bytes(folder) if self.room_bytes is None else self.room_bytes

    def sync(self, descriptor: int) -> None:
        if self.sync_s:
            time.sleep(self.sync_s)
        super().sync(descriptor)


class Stores:
    """Made on the loop that they run on. A test may stop, empty and start each as it likes."""

    def __init__(
        self, folder: Path, limits: RaftLimits = LIMITS, tls: Callable[[str], TlsConfig] | None = None, **settings: Any
    ) -> None:
        self.folder, self._limits = folder, limits
        cluster_id, ports = secrets.token_hex(16), iter(free_ports(6))
        peers = {name: f"127.0.0.1:{next(ports)}" for name in NAMES}
        self.configs = {
            name: SitestoreConfig(
                cluster_id,
                name,
                str(folder / name),
                peers[name],
                f"127.0.0.1:{next(ports)}",
                peers,
                tls=tls(name) if tls is not None else None,
                **settings,
            )
            for name in NAMES
        }
        self.running: dict[str, Service] = {}
        self._disks: dict[str, FaultyDisk] = {}
        self._clients: list[SitesStore] = []

    async def start(self, *names: str) -> None:
        """Start these, or all, and wait until every one that runs is ready."""
        for name in names or NAMES:
            disk = self._disks[name] = FaultyDisk()
            self.running[name] = Service(self.configs[name], False, of_this_machine(self._limits, disk=disk))
            await self.running[name].start()
        await until(lambda: not any(service.waits_for() for service in self.running.values()), "all stores are ready")

    async def stop(self, *names: str) -> None:
        """Stop these, or all."""
        for name in names or tuple(self.running):
            await self.running.pop(name).stop()

    async def lose(self, name: str) -> None:
        """Stop one, and delete everything that it has."""
        await self.stop(name)
        shutil.rmtree(self.folder / name)

    async def move(self, folder: Path) -> None:
        """Stop all, and start them with the data folders below that one."""
        await self.stop()
        self.folder = folder
        for name, config in self.configs.items():
            self.configs[name] = msgspec.structs.replace(config, data_dir=str(folder / name))
        await self.start()

    def begin_generation(self, generation: int) -> None:
        """Those that are started from now on are of that one."""
        for name, config in self.configs.items():
            self.configs[name] = msgspec.structs.replace(config, generation=generation)

    def client(self, first: str = "store-1", tls: TlsConfig | None = None) -> SitesStore:
        """As a process in the site of `first` has it."""
        addresses = [self.configs[name].listen for name in sorted(NAMES, key=lambda name: name != first)]
        self._clients.append(SitesStore(addresses, tls))
        return self._clients[-1]

    def slow_down(self, name: str, sync_s: float) -> None:
        """From now on each sync of this store takes so much longer, as on a failing disk."""
        self._disks[name].sync_s += sync_s

    def leave_room(self, name: str, room_bytes: int) -> None:
        """From now on the disk of this store has so much more room than its reserve."""
        self._disks[name].room_bytes = self.configs[name].reserve_bytes + room_bytes

    async def hang_up(self) -> None:
        """Close the connections of all clients so far. Each has some dozens, and the stores may serve many tests."""
        while self._clients:
            await self._clients.pop().close()
