"""Heartbeats as they arrive: noted at once, and answered together. A follower relays them to the leader.

A beat is noted before anything is awaited, so that a slow quorum never makes a healthy node look silent. Answers wait
for a round of the quorum (`confirm`) that began after the beat arrived: every answer of an older leader was sent
before its successor's election. Each agent has at most one beat in a round, and its newest waits for the next.
"""

import asyncio
from collections.abc import Mapping, Sequence

import grpc
import grpc.aio
import structlog
from google.protobuf.message import DecodeError

from groundwork.core import probes as marks
from groundwork.core.errors import ConsensusError, MetasrvError
from groundwork.core.heartbeat import LeaseRefusal
from groundwork.core.wire import verdict_to_wire
from groundwork.protos.metasrv.v1 import heartbeat_pb2, replica_pb2
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasStub
from groundwork.runtime.rpc_checks import CheckedCalls
from groundwork.runtime.served_calls import CallContext
from groundwork.runtime.streams import Receive, Stream
from metasrv.api.interceptor import HEARTBEATS
from metasrv.api.leases import Beat, Leases
from metasrv.api.parts import Parts

log = structlog.get_logger()
GATHER_MS = 8  # beats that come within this time share one round of the quorum, which costs more than a beat
BEATS_MAX = 1_000  # in one round
UNTAKEN_BYTES_MAX = 4 << 10  # who has not taken so much of the answers before gets no other
Who = tuple[str, int]  # node id, incarnation


class Heartbeats:
    """The plain streams on which datanodes send their heartbeats, one from each."""

    def __init__(self, parts: Parts, leases: Leases) -> None:
        self._cluster_id, self._clock, self._consensus = parts.config.cluster_id, parts.clock, parts.consensus
        self._leases, self._relay, self._metrics = leases, Relay(parts), parts.metrics
        self._heard = parts.metrics.beats.labels("direct")
        self._next: list[_Agent] = []  # those in the round that has not begun yet
        self._rounds: set[asyncio.Task[None]] = set()

    def accept(self, guard: CheckedCalls, stream: Stream) -> Receive:
        """One agent's stream."""
        return _Agent(self, guard, stream).receive

    def heard(self, agent: "_Agent", request: heartbeat_pb2.BeatRequest) -> None:
        """A beat has come, just now."""
        self._heard.inc()
        if request.sender.cluster_id != self._cluster_id:
            self._metrics.refusals.labels("foreign_cluster").inc()
            agent.send(verdict_to_wire(request.beat, LeaseRefusal.FOREIGN_CLUSTER))
            return
        beat = self._leases.note(request)
        if not request.led or self._consensus.leadership().is_leader:  # otherwise the leader answers this agent
            agent.newest = beat
            self._join(agent)

    def _join(self, agent: "_Agent") -> None:
        if agent.newest is None or agent.is_in_round:
            return
        if not self._next or len(self._next) == BEATS_MAX:
            self._next = []
            task = asyncio.create_task(self._round(self._next), name="round of beats")
            self._rounds.add(task)
            task.add_done_callback(self._rounds.discard)
        agent.is_in_round = True
        self._next.append(agent)

    async def _round(self, agents: "list[_Agent]") -> None:
        await self._clock.sleep(GATHER_MS)
        if self._next is agents:
            self._next = []  # who comes from now on is late for this one
        beats = [agent.take() for agent in agents]
        try:
            for agent, reply in zip(agents, await self.answer(beats), strict=True):
                if reply is not None:
                    agent.send(reply)
        except Exception:  # their next streams may do better, as after a failed call of gRPC
            log.exception("beats_not_answered")
            for agent in agents:
                agent.stream.abort()
        for agent in agents:
            agent.is_in_round = False
            self._join(agent)

    async def answer(self, beats: Sequence[Beat]) -> Sequence[heartbeat_pb2.BeatReply | None]:
        """One for each. It is None where the leader answers that agent itself, and this replica does not lead."""
        try:
            return await self._leases.answer(beats)
        except ConsensusError:
            relayed = await self._relay.relay([beat for beat in beats if not beat.request.led])
        return [None if beat.request.led else self._as_follower(beat, relayed) for beat in beats]

    def _as_follower(self, beat: Beat, relayed: Mapping[Who, heartbeat_pb2.BeatReply]) -> heartbeat_pb2.BeatReply:
        reply = relayed.get((beat.heartbeat.node_id, beat.heartbeat.incarnation))
        if reply is not None:
            marks.mark("grant_relayed")
            self._metrics.relayed.inc()
            reply.relayed = True
            return reply
        self._metrics.refusals.labels("not_leader").inc()
        term, leader_address = self._consensus.leadership().term, self._relay.leader_address()
        return verdict_to_wire(beat.request.beat, LeaseRefusal.NOT_LEADER, term, leader_address)


class _Agent:
    """One agent, as long as its stream lasts."""

    def __init__(self, heartbeats: Heartbeats, guard: CheckedCalls, stream: Stream) -> None:
        self._heartbeats, self._guard, self.stream = heartbeats, guard, stream
        self._context = CallContext(stream)
        self.newest: Beat | None = None  # that no round has taken yet
        self.is_in_round = self._is_over = False

    def receive(self, message: bytes | None) -> None:
        """One beat, or the end."""
        if message is None:
            self._is_over = True
            return
        try:
            request = heartbeat_pb2.BeatRequest.FromString(message)
            self._guard.check(HEARTBEATS, request, self._context)
        except (DecodeError, MetasrvError) as error:
            self.stream.send(heartbeat_pb2.BeatReply(refused=str(error)).SerializeToString())
            self.stream.close()
            return
        self._heartbeats.heard(self, request)

    def take(self) -> Beat:
        """Its newest beat, for a round that begins."""
        beat, self.newest = self.newest, None
        assert beat is not None
        return beat

    def send(self, reply: heartbeat_pb2.BeatReply) -> None:
        """Unless it has hung up, or has not taken the answers before."""
        if not self._is_over and self.stream.waiting_bytes < UNTAKEN_BYTES_MAX:
            self.stream.send(reply.SerializeToString())


class Relay:
    """Asks the leader what to answer to agents that it may not hear."""

    def __init__(self, parts: Parts) -> None:
        self._cluster_id, self._clock, self._consensus = parts.config.cluster_id, parts.clock, parts.consensus
        self._peers = parts.peers
        self._patience_s = parts.config.timing.lease_ms / 3 / 1_000

    def leader_address(self) -> str:
        """Of the leader as known here; empty where it is not."""
        return self._peers.addresses.get(self._consensus.leadership().leader_id or "", "")

    async def relay(self, beats: Sequence[Beat]) -> Mapping[Who, heartbeat_pb2.BeatReply]:
        """The leader's answers to these beats; none where they do not come in time."""
        leader, now_ms = self._consensus.leadership().leader_id, self._clock.now_ms()
        if not beats or leader not in self._peers.others:
            return {}
        request = replica_pb2.RelayRequest(cluster_id=self._cluster_id, replica_id=self._peers.node_id)
        for beat in beats:
            request.beats.add(beat=beat.request, age_ms=max(0, int(now_ms - beat.heard_ms)))
        try:
            reply = await ReplicasStub(self._peers.channel(leader)).Relay(request, timeout=self._patience_s)
        except grpc.aio.AioRpcError as error:
            log.debug("beats_not_relayed", beats=len(beats), reason=error.details() or error.code().name)
            return {}
        return {(answer.node_id, answer.incarnation): answer.reply for answer in reply.answers}
