"""The records of the replicated state: frozen, small, and shared wherever two of them say the same.

Most are array-like on disk: fields are only ever appended, with a default, so that an older snapshot stays readable.
Times named `wall_ms` come from commands and are for people. None can be part of a cycle, so the garbage collector need
not walk over them (gc=False): with 1,000,000 regions a full collection took 184 ms.
"""

import enum
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from groundwork.core.ids import Count, Lane, Token
from groundwork.core.orders import StayEnd
from groundwork.core.routes import Phase
from groundwork.core.table import Table, title_of

LANES_MAX = 64
MOVES_MAX, REBALANCE_MOVES_MAX = 256, 64  # unless metasrv.toml says otherwise: each batch reads its lanes anew


class NodeStatus(enum.IntEnum):
    """What metasrv has committed about a datanode's current incarnation."""

    UP = 1
    SUSPECT = 2  # silent for a lease: no grants before Clear
    RELEASED = 3  # its death was witnessed, or it stopped gracefully: its lanes are over
    LOST = 4  # failed over: its lanes are over


class StayRecord(Struct, frozen=True, array_like=True, gc=False):
    """A region's time in a lane: an entry of the trim index. Positions below `covered` are in SSTs."""

    lane: Lane
    epoch: Token  # of the claim that began it
    covered: Count = 0


class RegionRecord(Struct, frozen=True, array_like=True, gc=False):
    """One partition. `lane` is its owner's; `stay_epoch` is that of its claim there (below `epoch` once resumed)."""

    lane: Lane
    epoch: Token
    phase: Phase
    stay_epoch: Token
    stays: tuple[StayRecord, ...]
    ends: tuple[StayEnd, ...] = ()


class NodeRecord(Struct, frozen=True, gc=False):
    """A datanode under its node id, in its latest incarnation."""

    node_id: str
    incarnation: Token
    folder_id: str
    locality: str
    address: str
    capacity_regions: int
    lanes: int
    status: NodeStatus
    orders_revision: int = 0  # the last revision that changed its orders
    silent_ms: int = 0  # when it became suspect
    why: str = ""  # of its status
    registered_wall_ms: int = 0
    level: int = 1  # the highest feature level that it knows


class LaneState(Struct, frozen=True, array_like=True, gc=False):
    """What is committed about a lane. Without a record a lane is over."""

    over: bool = False
    reached: int = 0  # the highest position that any report covered: an end read no later than the index
    trim: int = 0  # positions below it may be deleted; only grows
    changed: int = 0  # revision of the last change to the stays in it
    computed: int = 0  # revision at which its trim point was last computed


class TableRecord(Table, frozen=True, gc=False):
    """A table and what becomes of it. While it is dropped its regions go one by one."""

    dropping: int = 0  # the token of the drop, 0: none
    remaining: int = 0  # regions not yet confirmed as dropped
    request_id: str = ""

    @property
    def title(self) -> str:
        """What people call it: names may have dots in them."""
        return title_of(self.database, self.name)


class MigrationRecord(Struct, frozen=True, array_like=True, gc=False):
    """A planned move of one region. `attempt` is its token; a report counts only for its own attempt."""

    attempt: Token
    source: Lane
    target: Lane
    stopping: bool = False  # the owner was told to stop; before that it serves while the target tails
    who: str = ""
    why: str = ""
    started_wall_ms: int = 0


class DrainRecord(Struct, frozen=True, array_like=True, gc=False):
    """All regions are to leave this node, and none are placed on it."""

    procedure_id: Token
    who: str
    by_node: bool  # asked for by the datanode's own graceful stop: it ends with that incarnation
    started_wall_ms: int


class PauseRecord(Struct, frozen=True, array_like=True, gc=False):
    """Maintenance: no failover and no voluntary move away within the scope, until it expires."""

    scope: str  # cluster, site/NAME, node/NAME, table/NAME
    reason: str
    who: str
    expires_wall_ms: int


class Failure(Struct, frozen=True, array_like=True, gc=False):
    """What the owner of a region last reported as gone wrong. Forgotten when the region serves again."""

    epoch: Token
    kind: str  # fenced, lane_over, lane_not_over, newer_epoch, trimmed, damaged, store_unavailable
    message: str
    read_only: bool
    wall_ms: int
    times: int = 1
    accepted: bool = False  # set by the AcceptLoss of release 0.5; it gives up nothing any more


class LastBackup(Struct, frozen=True, array_like=True, gc=False):
    """The last backup that was taken, or proven."""

    number: Count
    ended_ms: Count  # by the wall clock
    took_ms: Count
    incomplete: Count = 0  # regions of which it has only the beginning; of a proof, what it found wrong


class Config(Struct, frozen=True, gc=False):
    """What every leader must agree on. Times in milliseconds.

    These defaults never change, since a logged command leaves them out. A new default goes into metasrv/config.py.
    """

    lease_ms: Annotated[int, Meta(ge=50, le=600_000)] = 3_000
    beat_ms: Annotated[int, Meta(ge=10, le=60_000)] = 500
    tick_ms: Annotated[int, Meta(ge=1, le=10_000)] = 100  # how often the leader judges
    unwell_ms: Annotated[int, Meta(ge=100)] = 6_000  # since the last durable append, or store probe
    breaker_fraction: Annotated[float, Meta(ge=0, le=1)] = 0.5
    failover_regions_max: Annotated[int, Meta(ge=1)] = 10_000  # in one command: an apply stalls all else (0030)
    moves_max: Annotated[int, Meta(ge=1, le=10_000)] = 16  # regions on the move at once for drains
    rebalance_moves_max: Annotated[int, Meta(ge=0, le=10_000)] = 4
    rebalance_spread: Annotated[float, Meta(ge=0, le=1)] = 0.1  # of the mean load: hysteresis
    settle_ms: Annotated[int, Meta(ge=0)] = 60_000  # a node must be well for so long before work is moved back to it
    prepare_deadline_ms: Annotated[int, Meta(ge=1)] = 120_000
    stop_deadline_ms: Annotated[int, Meta(ge=1)] = 2_000
    trim_every_ms: Annotated[int, Meta(ge=1)] = 5_000
    lease_held_ms: Annotated[int, Meta(ge=0, le=600_000)] = 0  # a longer lease of before, which may not have run out
    by_hand: tuple[str, ...] = ()  # settings that an operator changed: they count, and not those of metasrv.toml

    @property
    def lease_ms_max(self) -> int:
        """The longest lease that a datanode may hold now: silence is judged by it."""
        return max(self.lease_ms, self.lease_held_ms)

    @property
    def late_ms(self) -> float:
        """A datanode that is silent for so long has missed a beat: those who would get its regions read ahead."""
        return 2 * self.beat_ms

    @property
    def dubious_ms(self) -> float:
        """A datanode that is silent for so long is given nothing: it may be the next to be lost."""
        return max(2.5 * self.beat_ms, self.lease_ms / 2)

    def kept_in(self, wanted: "Config") -> "Config":
        """`wanted`, but for what an operator changed."""
        return replace(wanted, by_hand=self.by_hand, **{name: getattr(self, name) for name in self.by_hand})

    def then(self, wanted: "Config") -> "Config":
        """`wanted` as it may follow this one: a shorter lease is granted at once, and judged by once others ran out."""
        held_ms = self.lease_ms_max
        return replace(self.kept_in(wanted), lease_held_ms=held_ms if held_ms > wanted.lease_ms else 0)
