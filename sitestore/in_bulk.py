"""A site that starts looks for all bodies, and one with a new disk copies all. Most of them are small.

So many share one turn of a worker, and one call to another site. What it does not find is looked for by itself, and
only there a body counts as lost (copies.py).
"""

import asyncio
from collections.abc import Iterator, Sequence, Set
from functools import partial
from itertools import chain, compress

import msgspec

from groundwork.core.errors import BadInput
from groundwork.core.ports import Workers
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from sitestore.bodies import Bodies
from sitestore.core.body import BLOCK_BYTES, LOGGED_BYTES, Body
from sitestore.machine import Machine
from sitestore.pace import Pace
from sitestore.sources import Sources

Named = tuple[str, Body]
SHARED_MAX = 32  # bodies in one turn, or in one call. Those of a call are no larger together than one may be alone
CALLS_AT_ONCE = 8


class InBulk:
    """Of one site."""

    def __init__(self, machine: Machine, bodies: Bodies, workers: Workers, sources: Sources, cluster_id: str) -> None:
        self._machine, self._bodies, self._workers = machine, bodies, workers
        self._sources, self._cluster_id = sources, cluster_id

    async def look(self, wanted: Sequence[Named], damaged: Set[Body]) -> tuple[list[Named], list[Named]]:
        """Those that are on this disk and not known to be damaged, and those that are found damaged now.

        The first may not be durable yet.
        """
        spoiled = list[Named]()

        def here(some: Sequence[Named]) -> list[bool]:
            has = [self._bodies.has(body) and not self._bodies.is_damaged(body) for _, body in some]
            spoiled.extend(one for one, it in zip(some, has, strict=True) if not it and self._bodies.is_spoiled(one[1]))
            return has

        asked = [(key, body) for key, body in wanted if body not in damaged and self._machine.unseen.get(key) == body]
        turns = (partial(here, asked[at : at + SHARED_MAX]) for at in range(0, len(asked), SHARED_MAX))
        return list(compress(asked, chain(*await asyncio.gather(*map(self._workers.run, turns))))), spoiled

    async def copy(self, wanted: Sequence[Named], pace: Pace) -> list[Named]:
        """Those without a file of their own that another site has given. They are written, and not durable yet."""
        small = ((key, body) for key, body in wanted if not body.file and not self._bodies.is_in_memory(body))
        calls = _calls([(key, body) for key, body in small if self._machine.unseen.get(key) == body])
        copied = list[Named]()

        async def work() -> None:
            for some in calls:
                if len(some) > 1:
                    await pace.spend(sum(max(BLOCK_BYTES, body.size) for _, body in some))
                    copied.extend(await self._copy(some))

        await asyncio.gather(*(work() for _ in range(CALLS_AT_ONCE)))
        return copied

    async def _copy(self, some: Sequence[Named]) -> list[Named]:
        (key, first), (raw, *also) = some[0], (msgspec.msgpack.encode(body) for _, body in some)
        request = pb.CopyRequest(body=raw, cluster_id=self._cluster_id, key=key, also=also)
        reply = await self._sources.ask(request, first, "", None)
        return [
            (key, body)
            for (key, body), content in zip(some, () if reply is None else (reply.body, *reply.also), strict=False)
            # Nobody can delete it between this look and the write.
            if body.piece_is_whole(0, content) and self._machine.names.find(key) == body
            if self._bodies.write(body, content)
        ]

    async def own(self, raws: Sequence[bytes]) -> list[bytes]:
        """What this very site has of them, for another one. Raises BadInput."""
        bodies = [msgspec.msgpack.decode(raw, type=Body) for raw in raws[:SHARED_MAX]]
        if any(body.file for body in bodies) or sum(body.size for body in bodies) > LOGGED_BYTES:
            raise BadInput("also", f"it is for bodies without a file, and for {LOGGED_BYTES} bytes of them")
        return [found or b"" for found in await self._workers.run(lambda: self._bodies.read_each(bodies))]


def _calls(wanted: Sequence[Named]) -> Iterator[list[Named]]:
    some, size = list[Named](), 0
    for key, body in wanted:
        if len(some) == SHARED_MAX or size + body.size > LOGGED_BYTES:
            yield some
            some, size = [], 0
        some.append((key, body))
        size += body.size
    yield some
