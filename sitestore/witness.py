"""A witness gives up a file only when both other sites have read theirs, and found each checksum right.

A site counts a file as its own by its name and size. It may have gone bad there long ago, and a site that becomes the
witness would then delete the last good copy. Smaller bodies need no such question: a site reads them when it starts.
Only while a site counts any body as lost are they asked about, too: this disk may have come back with it.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping

import grpc.aio
import msgspec

from groundwork.core.ports import Workers
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from sitestore.bodies import Bodies
from sitestore.copies import COPIED_BYTES_A_SECOND, COPIES_AT_ONCE, DEADLINE_S
from sitestore.core.body import PIECE_BYTES, Body
from sitestore.machine import Machine
from sitestore.pace import Pace
from sitestore.retries import RETRY_S

RETRY_S_MAX = 600.0  # a file that is damaged in all three sites stays, and is asked about ever more rarely


class Witness:
    """`sites` are the other sites. `complete` is the place in the log up to which both of them lack nothing."""

    def __init__(
        self, machine: Machine, bodies: Bodies, workers: Workers, sites: "Mapping[str, pb_grpc.SitesAsyncStub]",
        complete: Callable[[], int], cluster_id: str,
    ) -> None:  # fmt: skip
        self._machine, self._bodies, self._workers = machine, bodies, workers
        self._sites, self._complete, self._cluster_id = sites, complete, cluster_id
        self._reading = Pace(COPIED_BYTES_A_SECOND)
        self._put_off: dict[str, tuple[float, float]] = {}  # by key: until when, and for how long

    async def run(self) -> None:
        """For ever."""
        while True:
            await self._machine.has_unchecked.wait()
            await self.give_up_files()
            if self._machine.unchecked:
                await asyncio.sleep(RETRY_S)
            else:
                self._machine.has_unchecked.clear()

    async def give_up_files(self) -> None:
        """One round. A site that finds damage copies the file anew, so a later round gets further."""
        unchecked = self._machine.unchecked
        self._put_off = {key: when for key, when in self._put_off.items() if key in unchecked}
        files = iter(list(unchecked.items()) if self._complete() else ())
        await asyncio.gather(*(self._give_up(files) for _ in range(COPIES_AT_ONCE)))

    async def _give_up(self, files: Iterator[tuple[str, Body]]) -> None:
        """Several share the files, since each piece takes a way to the other sites and back."""
        unchecked, now_s = self._machine.unchecked, asyncio.get_running_loop().time
        for key, body in files:
            until_s, waited_s = self._put_off.get(key, (0.0, 0.0))
            if now_s() < until_s or unchecked.get(key) != body:
                continue
            if not self._complete():
                return  # for now no file may go, and to look at each would stop the loop
            if not await self._may_go(key, body):
                self._put_off[key] = now_s() + waited_s, min(2 * waited_s + RETRY_S, RETRY_S_MAX)
            elif self._complete() and unchecked.get(key) == body:  # a site may have been lost meanwhile
                self._machine.leave_to_others([(key, unchecked.pop(key))])

    async def _may_go(self, key: str, body: Body) -> bool:
        if not await self._workers.run(lambda: self._bodies.has_part_of(body)):
            return True
        raw = msgspec.msgpack.encode(body)
        for number in range(body.pieces):
            await self._reading.spend(min(PIECE_BYTES, body.size))
            request = pb.CopyRequest(body=raw, piece=number, cluster_id=self._cluster_id, key=key, check_only=True)
            if not all(await asyncio.gather(*(_has(site, request) for site in self._sites.values()))):
                return False
        return True


async def _has(site: "pb_grpc.SitesAsyncStub", request: pb.CopyRequest) -> bool:
    try:
        return not (await site.Copy(request, timeout=DEADLINE_S)).lacks
    except grpc.aio.AioRpcError:
        return False
