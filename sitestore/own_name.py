"""Another process may have the name of this store: somebody copied its files to a second host, or cloned the machine.

Both would vote for one site, and push each other off the streams of the others. So whoever is not where `peers` says
that the store of this name is ends, and says why. It asks by its own `peers`, and by those of the other sites.
"""

import asyncio
from collections.abc import Iterable

import grpc.aio

from groundwork.core.errors import BadInput
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from groundwork.raft.again import group_id
from groundwork.runtime.calls import plain_calls
from sitestore.config import SitestoreConfig

LOOK_S = 5.0
ANSWER_S = 1.0
_ENDS = "Two stores with one name would push each other out, so this one ends: give its host the files of its own site"


class OwnName:
    """`process` is what this store says of itself in its status, and no other process does."""

    def __init__(self, config: SitestoreConfig, process: str, others: "Iterable[pb_grpc.OperatorsAsyncStub]") -> None:
        self._node_id, self._address, self._process = config.node_id, config.peers[config.node_id], process
        self._group_id, self._others = group_id(config.cluster_id, config.generation), list(others)
        self._channel = plain_calls(self._address, config.tls, server_name=config.node_id)
        self._stub: pb_grpc.OperatorsAsyncStub = pb_grpc.OperatorsStub(self._channel)

    async def close(self) -> None:
        """Hang up, before the event loop ends."""
        await self._channel.close()

    async def check(self) -> None:
        """Raise BadInput where another process answers at this store's address, or to another site under its name."""
        there, *reached = await asyncio.gather(
            self._other_process(self._stub), *(self._other_process(site, self._node_id) for site in self._others)
        )
        if there is not None:
            whom = f"another process answers as {there.node_id} at {self._address}, where `peers` has {self._node_id}"
            raise BadInput("node_id", f"{whom}. {_ENDS}, or correct the address in `peers`")
        if any(one and (one.node_id, one.cluster_id) == (self._node_id, self._group_id) for one in reached):
            whom = f"another process answers as {self._node_id} where the other sites look for it"
            raise BadInput(
                "node_id", f"{whom}. {_ENDS}. To move a store, stop it first, and correct `peers` everywhere"
            )

    async def _other_process(self, site: "pb_grpc.OperatorsAsyncStub", of: str = "") -> pb.StatusReply | None:
        try:
            reply = await site.Status(pb.StatusRequest(of=of), timeout=ANSWER_S)
        except grpc.aio.AioRpcError:
            return None  # nobody answers
        return None if reply.process == self._process else reply

    async def watch(self) -> None:
        """Look again and again: the other one may have been away. For ever, or until it raises BadInput."""
        while True:
            await asyncio.sleep(LOOK_S)
            await self.check()
