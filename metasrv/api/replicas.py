"""Between replicas: the leader answers beats that followers relay, and followers tell a new leader what they heard."""

from typing import Any

import structlog

from groundwork.core.errors import ConsensusError
from groundwork.protos.metasrv.v1 import replica_pb2
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasServicer
from metasrv.api.leases import Leases
from metasrv.api.parts import Parts
from metasrv.core.leases import Past

log = structlog.get_logger()


class Replicas(ReplicasServicer):
    """The service that replicas offer each other."""

    def __init__(self, parts: Parts, leases: Leases) -> None:
        self._clock, self._consensus, self._book = parts.clock, parts.consensus, parts.book
        self._leases, self._metrics = leases, parts.metrics
        self._since_ms = parts.clock.now_ms()

    async def Heard(self, request: replica_pb2.HeardRequest, context: Any) -> replica_pb2.HeardReply:
        """What did you hear, and how long ago?"""
        if request.only_clock:
            return replica_pb2.HeardReply(wall_ms=self._clock.wall_ms())
        now_ms, past = self._clock.now_ms(), self.past()
        self._book.awake(now_ms)  # the question may be what woke it
        heard = (
            replica_pb2.HeardNode(node_id=h.node_id, incarnation=h.incarnation, age_ms=max(0, int(h.age_ms)))
            for h in self._book.memory(now_ms)
        )
        leaders = (
            replica_pb2.HeardLeader(replica_id=leader_id, age_ms=max(0, int(ago_ms)))
            for leader_id, ago_ms in sorted(past.led_ago_ms.items())
        )
        return replica_pb2.HeardReply(
            nodes=heard, listening_ms=max(0, int(past.listening_ms)), term=past.term, leaders=leaders
        )

    def past(self) -> Past:
        """What this replica knows of the leaders before."""
        listening_ms = self._clock.now_ms() - self._since_ms
        return Past(self._consensus.leadership().term, self._consensus.led_ago_ms(), listening_ms)

    async def Relay(self, request: replica_pb2.RelayRequest, context: Any) -> replica_pb2.RelayReply:
        """Beats that a follower heard. One confirmed round is enough for all."""
        self._metrics.beats.labels("relayed").inc(len(request.beats))
        beats = [self._leases.note(relayed.beat, relayed.age_ms) for relayed in request.beats]
        try:
            replies = await self._leases.answer(beats)
        except ConsensusError as error:
            log.debug("relayed_beats_not_answered", beats=len(beats), reason=str(error))
            return replica_pb2.RelayReply()
        told = replica_pb2.RelayReply()
        for beat, reply in zip(beats, replies, strict=True):
            told.answers.add(node_id=beat.heartbeat.node_id, incarnation=beat.heartbeat.incarnation, reply=reply)
        return told
