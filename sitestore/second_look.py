"""Before a reader is told that a body is lost, all sites are asked for it once more.

An operator gives up rows on that word, and a disk may be back since the body was counted as lost.
"""

import asyncio
import contextlib
from collections.abc import Iterable

import msgspec

from groundwork.core.ports import Workers
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from sitestore.bodies import Bodies
from sitestore.machine import Machine
from sitestore.sources import Sources

PATIENCE_S = 4.0  # the reader waits meanwhile
ASK_BOTH_S = 0.25
AT_ONCE = 32


class SecondLook:
    """A site that does not answer changes nothing: it has said before that it lacks the body."""

    def __init__(self, machine: Machine, bodies: Bodies, workers: Workers, sources: Sources, cluster_id: str) -> None:
        self._machine, self._bodies, self._workers = machine, bodies, workers
        self._sources, self._cluster_id = sources, cluster_id

    async def at(self, keys: Iterable[str]) -> None:
        """Ask again for the lost bodies of these keys. One is lost no more if any site has the missing piece."""
        lost = [key for key in keys if key in self._machine.lost]
        if not lost:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                for at in range(0, len(lost), AT_ONCE):
                    await asyncio.gather(*map(self._look, lost[at : at + AT_ONCE]))

    async def _look(self, key: str) -> None:
        if (lost := self._machine.lost.get(key)) is None:
            return
        body, number = lost
        if await self._workers.run(lambda: self._bodies.read(body, number)) is None:
            raw = msgspec.msgpack.encode(body)
            request = pb.CopyRequest(body=raw, piece=number, cluster_id=self._cluster_id, key=key)
            reply = await self._sources.ask(request, body, "", ASK_BOTH_S)
            if reply is None or reply.lacks:
                return
        if self._machine.lost.get(key) == lost:
            self._machine.look_for({key: body})
