"""Which site is asked for a piece that this one lacks. A host without power sends no error, so waits are short."""

import asyncio
from collections.abc import Mapping

import grpc.aio
import structlog

from groundwork.objects.link import Link
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from sitestore.core.body import LOGGED_BYTES, PIECE_BYTES, Body

log = structlog.get_logger()
ANSWER_S, SLOW_S = 10.0, 1.0
ASKED_LAST_S = 60.0  # for so long a site that did not answer, was slow, or lacked a piece, is asked last


class Sources:
    """`sites` are the other sites, by their names."""

    def __init__(self, sites: "Mapping[str, pb_grpc.SitesAsyncStub]") -> None:
        self._sites, self._asked_first = sites, list(sites)
        self._last_until_s = dict.fromkeys(sites, 0.0)
        self._slow_until_s = dict.fromkeys(sites, 0.0)
        self._link = Link()
        self._leader_id: str | None = None

    def spare(self, leader_id: str | None) -> None:
        """Every writer waits for the leader: ask it last, but before a site that was of no help lately.

        It is also asked before a slow site, unless it was slow, too. Then the line of this site may be the reason.
        """
        now_s, self._leader_id = asyncio.get_running_loop().time(), leader_id
        self._asked_first.sort(
            key=lambda name: (now_s < self._last_until_s[name], now_s < self._slow_until_s[name], name == leader_id)
        )

    def _ask_last(self, name: str) -> None:
        self._last_until_s[name] = asyncio.get_running_loop().time() + ASKED_LAST_S
        self._asked_first.sort(key=lambda other: other == name)

    async def ask(self, request: pb.CopyRequest, body: Body, without: str, patience_s: float | None) -> pb.Piece | None:
        """The piece, from any site but `without`; or that they all lack it; None where neither is known.

        Where one has not answered after `patience_s`, the next one is asked, too.
        """
        others = [name for name in self._asked_first if name != without]
        asked, all_lack = list[asyncio.Task[pb.Piece | None]](), True
        try:
            while others or asked:
                if others:
                    name = others.pop(0)
                    size = LOGGED_BYTES if request.also else min(body.size, PIECE_BYTES)
                    asked.append(asyncio.create_task(self._ask(name, request, size)))
                await asyncio.wait(asked, timeout=patience_s if others else None, return_when=asyncio.FIRST_COMPLETED)
                if others and not asked[-1].done():
                    self._ask_last(name)
                for task in [task for task in asked if task.done()]:
                    asked.remove(task)
                    reply = task.result()
                    if reply is not None and not reply.lacks and body.piece_is_whole(request.piece, reply.body):
                        return reply
                    all_lack &= reply is not None and reply.lacks
        finally:
            for task in asked:
                task.cancel()
        return pb.Piece(lacks=True) if all_lack else None

    async def _ask(self, name: str, request: pb.CopyRequest, size: int) -> pb.Piece | None:
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        try:
            with self._link.time_for(size, ANSWER_S) as time_s:
                reply = await self._sites[name].Copy(request, timeout=time_s)
        except grpc.aio.AioRpcError as error:
            log.debug("copy_not_given", site=name, reason=error.details())
            self._ask_last(name)
            return None
        if reply.lacks:  # as a witness does, which lacks the next one, too
            self._ask_last(name)
        elif now_s() - began_s > SLOW_S:
            self._slow_until_s[name] = now_s() + ASKED_LAST_S
            self.spare(self._leader_id)
        return reply
