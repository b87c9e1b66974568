"""Whom a site asks for a piece that it lacks. A host without power refuses nothing, so no reader waits long for one."""

import asyncio
from collections.abc import Callable, Mapping

import grpc.aio
import structlog

from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc

log = structlog.get_logger()
ANSWER_S = 10.0


class Sources:
    """`sites` are the other sites, by their names."""

    def __init__(self, sites: "Mapping[str, pb_grpc.SitesAsyncStub]") -> None:
        self._sites, self._asked_first = sites, list(sites)

    def ask_last(self, name: str | None) -> None:
        """From now on."""
        self._asked_first.sort(key=lambda other: other == name)

    async def ask(
        self, request: pb.CopyRequest, is_whole: Callable[[bytes], bool], without: str, patience_s: float | None
    ) -> pb.Piece | None:
        """The piece, from any site but `without`; or that they all lack it; None where neither is known.

        Where one has not answered after `patience_s`, the next one is asked, too.
        """
        others = [name for name in self._asked_first if name != without]
        asked, all_lack = list[asyncio.Task[pb.Piece | None]](), True
        try:
            while others or asked:
                if others:
                    name = others.pop(0)
                    asked.append(asyncio.create_task(self._ask(name, request)))
                await asyncio.wait(asked, timeout=patience_s if others else None, return_when=asyncio.FIRST_COMPLETED)
                if others and not asked[-1].done():
                    self.ask_last(name)
                for task in [task for task in asked if task.done()]:
                    asked.remove(task)
                    reply = task.result()
                    if reply is not None and not reply.lacks and is_whole(reply.body):
                        return reply
                    all_lack &= reply is not None and reply.lacks
        finally:
            for task in asked:
                task.cancel()
        return pb.Piece(lacks=True) if all_lack else None

    async def _ask(self, name: str, request: pb.CopyRequest) -> pb.Piece | None:
        try:
            return await self._sites[name].Copy(request, timeout=ANSWER_S)
        except grpc.aio.AioRpcError as error:
            log.debug("copy_not_given", site=name, reason=error.details())
            self.ask_last(name)
            return None
