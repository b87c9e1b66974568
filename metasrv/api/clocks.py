"""The time of day by which datanodes delete old rows: one that a second host has reached, too.

A datanode often shares its host, and so its clock, with the leader. If that clock is ahead, all rows seem old.
"""

import asyncio

import grpc.aio

from groundwork.core.errors import BadInput
from groundwork.core.ports import Clock
from groundwork.protos.metasrv.v1 import replica_pb2
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasStub
from metasrv.api.forward import Peers

ASK_MS = 60_000  # between two rounds
ASK_FIRST_MS = 2_000  # between two rounds, until another replica has answered
ANSWER_S = 2.0


class OtherClocks:
    """What a replica knows of the clocks of the other replicas."""

    def __init__(self, cluster_id: str, peers: Peers, clock: Clock) -> None:
        self._cluster_id, self._peers, self._clock = cluster_id, peers, clock
        self._offset_ms: float | None = None  # the latest time of day that was told, less the monotonic clock here

    def sure_wall_ms(self) -> int:
        """A time that both this replica and another one have reached. It is 0 until another one has answered."""
        if not self._peers.others:
            return self._clock.wall_ms()
        if self._offset_ms is None:
            return 0
        return max(0, min(self._clock.wall_ms(), int(self._clock.now_ms() + self._offset_ms)))

    async def follow(self) -> None:
        """Ask the others again and again, until it is cancelled."""
        while True:
            offsets_ms = await asyncio.gather(*map(self._ask, self._peers.others))
            self._offset_ms = max((one for one in offsets_ms if one is not None), default=self._offset_ms)
            await self._clock.sleep(ASK_FIRST_MS if offsets_ms and self._offset_ms is None else ASK_MS)

    async def _ask(self, node_id: str) -> float | None:
        """The offset of its clock. It is None where that replica is away, or its release does not say the time."""
        request = replica_pb2.HeardRequest(cluster_id=self._cluster_id, only_clock=True)
        try:
            reply = await ReplicasStub(self._peers.channel(node_id)).Heard(request, timeout=ANSWER_S)
        except (grpc.aio.AioRpcError, BadInput):  # the second: its own certificate cannot be read
            return None
        return reply.wall_ms - self._clock.now_ms() if reply.wall_ms else None
