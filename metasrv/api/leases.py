"""What a heartbeat is answered: noted first, then a confirmed round, then the core decides from the applied state."""

import asyncio

from groundwork.core.errors import NotLeader
from groundwork.core.heartbeat import Grant
from groundwork.core.wire import heartbeat_from_wire, verdict_to_wire
from groundwork.protos.metasrv.v1 import heartbeat_pb2
from metasrv.api.parts import Parts
from metasrv.core.replicated.records import NodeStatus

GATHER_MS = 8  # beats that come within this time share one round of the quorum, which costs more than a beat


class Leases:
    """The Judge of metasrv.api.heartbeat."""

    def __init__(self, parts: Parts) -> None:
        self._clock, self._consensus, self._machine = parts.clock, parts.consensus, parts.machine
        self._book, self._metrics, self._poke = parts.book, parts.metrics, parts.poke
        self._address = parts.config.peers[parts.config.node_id]
        self._next_round: asyncio.Task[int] | None = None

    def note(self, beat: heartbeat_pb2.BeatRequest, heard_ms: float) -> None:
        """Remember that the node was heard at that time of this replica's clock."""
        now_ms = self._clock.now_ms()
        news = self._book.heard(heartbeat_from_wire(beat), now_ms, max(0.0, now_ms - heard_ms))
        node = self._machine.state.nodes.get(beat.sender.node_id)
        if news or (node and node.status is NodeStatus.SUSPECT and node.incarnation == beat.sender.incarnation):
            self._poke.set()

    async def answer(self, beat: heartbeat_pb2.BeatRequest) -> heartbeat_pb2.BeatReply:
        """A grant or a refusal. Raises NotLeader."""
        leadership = self._consensus.leadership()
        if not leadership.is_leader:
            raise NotLeader(leadership.leader_id)
        term = await self._confirmed()
        verdict = self._book.decide(self._machine.state, heartbeat_from_wire(beat))
        if isinstance(verdict, Grant):
            self._metrics.grants.inc()
        else:
            self._metrics.refusals.labels(verdict.name.lower()).inc()
        reply = verdict_to_wire(beat.beat, verdict, term, self._address)
        reply.wall_ms = self._clock.wall_ms()
        return reply

    async def _confirmed(self) -> int:
        """The term, by a round that has not begun yet: an earlier one would not show that this leader still leads."""
        if self._next_round is None:
            self._next_round = asyncio.create_task(self._round(), name="round of beats")
            self._next_round.add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(self._next_round)

    async def _round(self) -> int:
        await self._clock.sleep(GATHER_MS)
        self._next_round = None  # who comes from now on is late for this one
        return await self._consensus.confirm()
