"""What heartbeats are answered: each is noted first, then a quorum confirms the leader, then the core decides."""

from collections.abc import Sequence
from typing import NamedTuple

from groundwork.core.errors import NotLeader
from groundwork.core.heartbeat import Grant, Heartbeat
from groundwork.core.wire import heartbeat_from_wire, verdict_to_wire
from groundwork.protos.metasrv.v1 import heartbeat_pb2
from metasrv.api.parts import Parts
from metasrv.core.replicated.records import NodeStatus


class Beat(NamedTuple):
    """A heartbeat that was noted."""

    request: heartbeat_pb2.BeatRequest
    heartbeat: Heartbeat  # the same, decoded
    heard_ms: float  # by the clock of this replica


class Leases:
    """Decides about beats from the applied state and the leader's memory."""

    def __init__(self, parts: Parts) -> None:
        self._clock, self._consensus, self._machine = parts.clock, parts.consensus, parts.machine
        self._book, self._metrics, self._poke = parts.book, parts.metrics, parts.poke
        self._clocks = parts.clocks
        self._address = parts.config.peers[parts.config.node_id]

    def note(self, request: heartbeat_pb2.BeatRequest, age_ms: float = 0.0) -> Beat:
        """Remember that the node was heard, here or so long ago at another replica."""
        now_ms, heartbeat = self._clock.now_ms(), heartbeat_from_wire(request)
        news = self._book.heard(heartbeat, now_ms, age_ms, request.beat)
        node = self._machine.state.nodes.get(heartbeat.node_id)
        if news or (node and node.status is NodeStatus.SUSPECT and node.incarnation == heartbeat.incarnation):
            self._poke.set()
        return Beat(request, heartbeat, now_ms - age_ms)

    async def answer(self, beats: Sequence[Beat]) -> list[heartbeat_pb2.BeatReply]:
        """A grant or a refusal for each, after one round of the quorum that begins now. Raises NotLeader."""
        leadership = self._consensus.leadership()
        if not leadership.is_leader:
            raise NotLeader(leadership.leader_id)
        term = await self._consensus.confirm()
        verdicts = [self._book.decide(self._machine.state, beat.heartbeat) for beat in beats]
        replies, wall_ms, sure_ms = [], self._clock.wall_ms(), self._clocks.sure_wall_ms()
        for beat, verdict in zip(beats, verdicts, strict=True):
            replies.append(verdict_to_wire(beat.request.beat, verdict, term, self._address))
            replies[-1].wall_ms, replies[-1].sure_wall_ms = wall_ms, sure_ms
        refusals = [verdict for verdict in verdicts if not isinstance(verdict, Grant)]
        self._metrics.grants.inc(len(verdicts) - len(refusals))
        for refusal in refusals:
            self._metrics.refusals.labels(refusal.name.lower()).inc()
        return replies
