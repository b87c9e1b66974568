"""The bookkeeping of beats, without threads or streams: what a beat says, and what an answer changes.

Shared by the heartbeat threads (heartbeat.py) and by the simulator's tasks. Whoever sends calls next_beat() and puts
the message on every stream; whoever reads calls answered(). Both may run on threads: the lease has a lock.
"""

import threading
from collections.abc import Callable
from typing import NamedTuple, Protocol

from datanode_agent.core.lease import LeaseKeeper, Registration
from groundwork.core.clocks import Least
from groundwork.core.heartbeat import Expected, Grant, Heartbeat, LeaseRefusal
from groundwork.core.wire import heartbeat_to_wire, verdict_from_wire
from groundwork.protos.metasrv.v1 import heartbeat_pb2
from groundwork.runtime.clock import boottime_ms, wall_ms
from groundwork.runtime.release import release

BEATS_TIMED_MAX = 256
Now = Callable[[], float]


class HeartbeatResult(NamedTuple):
    """What one answer changed, for the loop."""

    replica: str
    leader_address: str  # empty where not known
    term: int
    incarnation: int
    standing: Registration
    admitted: frozenset[int]  # lanes that may acknowledge
    awaited_revision: int | None
    refusal: LeaseRefusal | None  # None: a lease was granted
    round_trip_ms: float
    expected: tuple[Expected, ...]  # regions that it would be given if others that are quiet now were lost
    prove: bool  # it is asked to prove that it works
    led: bool  # the replica granted the lease itself: it leads
    wall_ms: int = 0  # the time of day by which rows may be deleted; 0 where it did not say


class Lease:
    """The lease of one incarnation, as a LeaseView: mutated under a lock by threads, read by the loop without one."""

    def __init__(self, keeper: LeaseKeeper, now_ms: Now = boottime_ms) -> None:
        self.keeper = keeper
        self.lock = threading.Lock()
        self._now_ms = now_ms

    def valid(self) -> bool:
        """Whether this incarnation may serve now."""
        return self.keeper.valid(self._now_ms())

    def left_ms(self) -> float:
        """How long it still may."""
        return self.keeper.left_ms(self._now_ms())

    def announced(self, for_ms: float) -> None:
        """Orders are on their way, for at most so long without another word."""
        with self.lock:
            self.keeper.announced(self._now_ms() + for_ms)

    def applied(self, revision: int) -> bool:
        """The orders up to `revision` are applied. Whether a waiting grant counts now."""
        with self.lock:
            return self.keeper.applied(revision)

    def superseded(self) -> None:
        """Metasrv said so elsewhere: the lease ends at once."""
        with self.lock:
            self.keeper.refused(LeaseRefusal.SUPERSEDED, self._now_ms())


class HeartbeatSender(Protocol):
    """What the agent asks of whatever carries its beats."""

    beats_sent: int

    def start(self) -> None:
        """Begin; nothing is sent before enrol()."""
        ...

    def enrol(self, incarnation: int, lease_ms: float, beat_ms: float, heartbeat: Callable[[], Heartbeat]) -> Lease:
        """Beat for a new incarnation from now on. Its lease, which nobody has granted yet."""
        ...

    def nudge(self) -> None:
        """Beat now."""
        ...

    def refusal(self) -> str:
        """Why a replica does not let this datanode in; "" where none has said so."""
        ...

    def pause(self) -> None:
        """Send nothing until the next enrol()."""
        ...

    def stop(self) -> None:
        """End. May block for a moment."""
        ...


class Enrolled(NamedTuple):
    """The incarnation that beats now."""

    lease: Lease
    heartbeat: Callable[[], Heartbeat]


class Beating:
    """See the module docstring."""

    def __init__(self, cluster_id: str, now_ms: Now = boottime_ms, wall: Now = wall_ms) -> None:
        self._cluster_id = cluster_id
        self._now_ms = now_ms
        self._wall_ms = wall
        self._answers_ms, self._ahead_ms = Least(), Least()  # of the leader, and of its clock
        self._beat = 0
        self._sent_ms: dict[int, float] = {}
        self._led_beat = -1  # the last that the leader itself answered
        self.every_s = 0.0  # as the last grant said
        self.latest: heartbeat_pb2.BeatRequest | None = None
        self.enrolled: Enrolled | None = None

    def enrol(self, incarnation: int, lease_ms: float, beat_ms: float, heartbeat: Callable[[], Heartbeat]) -> Lease:
        """Beats are this incarnation's from now on."""
        lease = Lease(LeaseKeeper(incarnation, self._now_ms(), lease_ms), self._now_ms)
        self.every_s = beat_ms / 1000
        self.enrolled = Enrolled(lease, heartbeat)
        return lease

    def pause(self) -> None:
        """Nobody's."""
        self.enrolled = None
        self.latest = None

    def next_beat(self, enrolled: Enrolled) -> heartbeat_pb2.BeatRequest:
        """Number the next beat, note its send time with the lease keeper, and make its message."""
        self._beat += 1
        heartbeat, lease = enrolled.heartbeat(), enrolled.lease
        request = heartbeat_to_wire(self._cluster_id, self._beat, heartbeat)
        request.led = self._led_beat >= self._beat - 1
        request.answer_ms, request.clock_ahead_ms = self._answers_ms.value, self._ahead_ms.value
        request.release = release()
        with lease.lock:
            now_ms = self._now_ms()
            if heartbeat.open_lanes:  # without any it cannot follow its orders, and no grant counts before that
                request.unleased_ms = int(lease.keeper.unleased_ms(now_ms))
            lease.keeper.sent(self._beat, now_ms, heartbeat.open_lanes)
        self._sent_ms[self._beat] = now_ms
        self._sent_ms.pop(self._beat - BEATS_TIMED_MAX, None)
        self.latest = request
        return request

    def answered(self, replica: str, reply: heartbeat_pb2.BeatReply) -> HeartbeatResult | None:
        """Take an answer; what it changed, or None where nobody beats now."""
        enrolled = self.enrolled
        if enrolled is None:
            return None
        lease = enrolled.lease
        keeper = lease.keeper
        now_ms, verdict = self._now_ms(), verdict_from_wire(reply)
        round_trip_ms = now_ms - self._sent_ms.get(reply.beat, now_ms)
        if isinstance(verdict, Grant) and not reply.relayed:
            self._led_beat = max(self._led_beat, reply.beat)
            self._answers_ms.add(round_trip_ms)
            if reply.wall_ms:  # a leader of the release before does not say it
                self._ahead_ms.add(self._wall_ms() - reply.wall_ms)
        with lease.lock:
            if isinstance(verdict, Grant):
                self.every_s = verdict.beat_ms / 1000
                keeper.granted(reply.beat, verdict)
            elif keeper.asked(reply.beat):
                keeper.refused(verdict, now_ms)
            granted = verdict if isinstance(verdict, Grant) else None
            return HeartbeatResult(
                replica, reply.leader_address, reply.term, keeper.incarnation, keeper.standing, keeper.admitted,
                keeper.awaited_revision, verdict if isinstance(verdict, LeaseRefusal) else None,
                round_trip_ms, granted.expected if granted else (),
                granted is not None and granted.prove, granted is not None and not reply.relayed,
                reply.sure_wall_ms if reply.HasField("sure_wall_ms") else reply.wall_ms,
            )  # fmt: skip
