"""What one store stands on besides its configuration: its disk, who waits for that, its log, and its pages.

The program makes them for the machine that it runs on; a simulator brings its own, and everything else stays as it is.
"""

from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Protocol

import msgspec
from prometheus_client import CollectorRegistry
from starlette.applications import Starlette

from groundwork.core.consensus import StateMachine
from groundwork.core.ports import Workers
from groundwork.raft import EmbeddedRaft, RaftConfig, RaftLimits
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.disk import Disk
from groundwork.runtime.http import HttpListener
from groundwork.runtime.pages import served_under
from groundwork.runtime.workers import ThreadWorkers

WORKER_THREADS = 8
# The whole log is in memory, and bodies travel in it.
LIMITS = RaftLimits(command_bytes_max=1 << 20, journal_tail_entries=100, peer_window_bytes=16 << 20)


class Readers(Workers, Protocol):
    """Workers that end with the store."""

    def close(self) -> None:
        """Wait for what they do."""
        ...


@dataclass(frozen=True)
class Environment:
    """See the module docstring. `writer` does what it is given in order, one thing after the other."""

    disk: Disk
    readers: Readers
    writer: Executor
    consensus: Callable[[RaftConfig, StateMachine, CollectorRegistry], EmbeddedRaft]
    http: Callable[[Starlette, str], HttpListener]


def of_this_machine(limits: RaftLimits = LIMITS, tls: TlsConfig | None = None, disk: Disk | None = None) -> Environment:
    """The real ones."""
    disk = disk or Disk()

    def consensus(config: RaftConfig, machine: StateMachine, registry: CollectorRegistry) -> EmbeddedRaft:
        return EmbeddedRaft(msgspec.structs.replace(config, limits=limits), machine, registry=registry, disk=disk)

    return Environment(
        disk, ThreadWorkers("disk", WORKER_THREADS), ThreadPoolExecutor(1, "bodies"), consensus, served_under(tls)
    )
