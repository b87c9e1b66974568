"""What every part of the engine shares, and the regions' tables."""

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from datanode_agent.core.cautious_time import CautiousTime
from datanode_agent.core.memory import MemoryBudget
from datanode_agent.core.replay_pace import ReplayPace
from datanode_agent.engine.config import EngineConfig
from datanode_agent.engine.lanes import OwnLane
from datanode_agent.engine.metrics import EngineMetrics
from datanode_agent.engine.waiting import Changed
from groundwork.core.ids import table_of
from groundwork.core.ports import Clock, LogStore, ObjectStore, Workers
from groundwork.core.reports import Report
from groundwork.core.table import TIME_MIN, Table

HINDRANCE_MS = 60_000  # longer than from one failed attempt to the next: a seal tries for 30 s


class LeaseView(Protocol):
    """What the engine asks of the lease keeper."""

    def valid(self) -> bool:
        """Whether this node may serve now."""
        ...


@dataclass
class Context:
    """One engine's surroundings. `incarnation` is 0 until start()."""

    node_id: str
    store: ObjectStore
    logs: LogStore
    clock: Clock
    workers: Workers
    config: EngineConfig
    lease: LeaseView
    report: Callable[[Report], None]
    metrics: EngineMetrics
    memory: MemoryBudget
    is_standalone: bool = False  # then its store may be set back without a new generation
    incarnation: int = 0
    level: int = 1  # the feature level that is active, as far as it has heard
    lanes: dict[int, OwnLane] = field(default_factory=dict)
    tables: dict[int, Table] = field(default_factory=dict)
    tables_changed: Changed = field(default_factory=Changed)
    pace: ReplayPace = field(default_factory=ReplayPace)
    time: CautiousTime = field(default_factory=CautiousTime)
    doubts_time: bool = False  # no other host has said what time it is
    used_ms: float = 0.0  # when somebody last wrote, read, or had something opened here
    doubted_ms: float = -math.inf  # when metasrv last asked for proofs
    full_ms: float = -math.inf  # when the object store last refused an object for lack of room
    room_bytes: float = math.inf  # where the object store is a directory: on its disk, beyond the reserve
    _names: int = 0
    _hindered: tuple[str, float] = ("", 0.0)  # why, and until when that is told

    def unique(self) -> str:
        """A name that no other process and no other call gives out: the incarnation is one process life's alone.

        A cluster that is set up anew has the same incarnations. Backups know files by name, so it has the time, too.
        """
        self._names += 1
        return f"{self.incarnation:016x}-{self._names:x}-{self.clock.wall_ms():x}"

    def used(self) -> None:
        """Somebody needs the object store now."""
        self.used_ms = self.clock.now_ms()

    def expires_below(self, table: Table) -> int:
        """Which rows may be deleted. Without a lease none: the time to live may have been raised meanwhile."""
        # The time is read before the lease is checked, since the process may be frozen between the two.
        wall_ms = self.time.wall_ms(self.clock.wall_ms(), self.clock.now_ms())
        return table.expires_below(wall_ms) if self.lease.valid() and not self.doubts_time else TIME_MIN

    def hindered(self, why: str) -> None:
        """An append, a file, a manifest, a seal, a replay or a probe has to be tried again."""
        self._hindered = why, self.clock.now_ms() + HINDRANCE_MS

    def failed(self, work: str, why: str) -> None:
        """Count it for the alert, and keep its reason for `metactl explain`."""
        self.metrics.failures.labels(work).inc()
        self.hindered(why)

    def hindrance(self, now_ms: float) -> str:
        """The last reason for that; "" where there was none within a minute."""
        why, until_ms = self._hindered
        return why if now_ms < until_ms else ""

    def learn(self, told: Table) -> None:
        """Keep what is said of a table, unless a newer one is known."""
        known = self.tables.get(told.table_id)
        if known is None or known.schema.version <= told.schema.version:
            self.tables[told.table_id] = told

    def table(self, region_id: int) -> Table | None:
        """The region's table, or None where it is not known here."""
        return self.tables.get(table_of(region_id))
