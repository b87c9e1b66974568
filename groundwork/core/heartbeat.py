"""Heartbeats and their answers: what a datanode says of itself, and the lease that the leader grants or refuses.

A heartbeat proves that the datanode works, not only that it lives. Ages are read when it leaves: when the event loop, a
lane or the object store hangs while the network lives, they grow, and nobody has to notice it there (T5, T6, T7).
"""

import enum

from msgspec import Struct

from groundwork.core.ids import Lane

STREAMS = "heartbeats"  # what the plain streams are for on which datanodes send them


class LaneHealth(Struct, frozen=True):
    """How one lane of the datanode works."""

    index: int
    open: bool  # its OPEN mark is durable, and nobody has sealed it
    append_age_ms: int  # for how long an append waits, and none becomes durable; or since it should have been opened


class Heartbeat(Struct, frozen=True):
    """How a datanode is at this moment."""

    node_id: str
    incarnation: int
    lanes: tuple[LaneHealth, ...] = ()
    store_probe_age_ms: int = 0  # for how long the object store does not answer
    unflushed_bytes: int = 0
    replay_ms: int = 0  # what a replay of its lanes would take, were it lost now, as it measured itself
    replay_objective_ms: int = 0
    unleased_ms: int = 0  # for how long it has had no lease, though it should have one
    answer_ms: int = 0  # how soon the leader answered a heartbeat, at best, of late
    clock_ahead_ms: int = 0  # of the leader's clock
    release: str = ""  # that it runs
    hindrance: str = ""  # for people: why it has to try a request to its stores again
    flush_age_ms: int = 0  # for how long its slowest region has tried to flush
    stores_unreached: tuple[str, ...] = ()  # the addresses of stores to which it has had no connection for long
    directory_room_bytes: int | None = None  # where the object store is a directory: beyond its reserve

    @property
    def open_lanes(self) -> frozenset[int]:
        """The lanes that could take appends when this was read."""
        return frozenset(lane.index for lane in self.lanes if lane.open)

    @property
    def waits_ms(self) -> int:
        """How long the longest is that something hangs."""
        return max((self.store_probe_age_ms, *(lane.append_age_ms for lane in self.lanes if lane.open)))


class Expected(Struct, frozen=True):
    """Regions that a datanode would be given if their owner, quiet just now, were lost: it may read ahead."""

    lane: Lane  # in which their owner writes
    region_ids: tuple[int, ...]


class Grant(Struct, frozen=True):
    """A lease. It counts only for a datanode that has applied its orders up to `assignment_revision`."""

    lease_ms: int  # from when the datanode sent the heartbeat
    beat_ms: int  # how often it is to send one
    assignment_revision: int
    lanes: tuple[int, ...]  # indices of its lanes that have not ended
    expected: tuple[Expected, ...] = ()
    prove: bool = False  # something hangs at a datanode: this one proves now that its lanes and the store work
    feature_level: int = 0  # the one that is active; 0 from a release that does not say


class LeaseRefusal(enum.IntEnum):
    """Why there is no lease. The values are those of metasrv.v1.Refusal."""

    NOT_LEADER = 1
    SUSPECTED = 2
    SUPERSEDED = 3
    UNKNOWN_NODE = 4
    FOREIGN_CLUSTER = 5

    @classmethod
    def _missing_(cls, value: object) -> "LeaseRefusal":
        """The reason of a newer release says only that this replica grants nothing."""
        return cls.NOT_LEADER
