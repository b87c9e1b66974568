"""How the three sites are, as each of them knows it: what they lack, what they missed, and how much room they have.

New objects are refused while fewer than two sites have room. Deleting needs some, too: full disks would stay full.
Manifests may use a part of the reserve, since no region opens, expires or is dropped without a new one.
A site that is away, or answers and does not keep up, has no room: else a witness would fill up to the last byte, and
take the majority with it.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping

import grpc.aio

from groundwork.core.errors import StoreUnavailable
from groundwork.objects.sites import ALL_FULL
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc

LOOK_S = 1.0
FIRST_LOOK_S = 0.25  # until this site has caught up
COPIES_MIN = 2
KEPT_FOR_THE_LOG = 0.25  # of the reserve; the last large body may leave only half of it
AWAY_S = 5.0  # one that is silent, or not ready, for less may be slow, and is not full for that


class Neighbours:
    """`status` is that of this site; `others` are the other sites, by their names.

    A witness is told by `both_have` up to where both others have everything. `catch_up` returns when this site has
    applied what it missed. `restarted` is called when another site has a new process, and so perhaps another disk.
    `is_back` is called then, too, and when one answers again.
    `looked` gets the status of this site and the answers of each look, also those of strangers.
    """

    def __init__(
        self,
        status: Callable[[], pb.StatusReply],
        others: "Mapping[str, pb_grpc.OperatorsAsyncStub]",
        reserve_bytes: int,
        both_have: Callable[[int], None],
        catch_up: Callable[[], Awaitable[None]],
        restarted: Callable[[], None] = lambda: None,
        looked: Callable[[pb.StatusReply, Mapping[str, pb.StatusReply]], None] = lambda *_: None,
        is_back: Callable[[], None] = lambda: None,
    ) -> None:
        self._looked, self._is_back = looked, is_back
        self._restarted, self._processes = restarted, dict[str, str]()
        self._status, self._others, self._reserve_bytes = status, others, reserve_bytes
        self._both_have, self._catch_up = both_have, catch_up
        self._had = self._have = -1  # the place in the log that the others had reached a look ago, and have now
        self._has_caught_up = False  # once: after a power cut the others, too, have applied less than was committed
        # Until they have answered or not, nothing speaks against them.
        self.heard: dict[str, pb.StatusReply | None] = dict.fromkeys(others, pb.StatusReply(free_bytes=reserve_bytes))

        self._silent_s: dict[str, float] = {}  # since when, by the loop's clock
        self._unready_s: dict[str, float] = {}  # the same, of those too that are not ready, and of this site
        self._few = (0, 0)
        self._few_s: float | None = None

        # Free bytes and reserve, as last heard; and of this site, from the first look on.
        self._room = dict.fromkeys(others, (0, 0))

    def missed(self, revision: int) -> int | None:
        """How many changes behind `revision` the others had applied a look ago; None until that is known."""
        missed = max(0, self._had - revision)
        return missed if missed or self._has_caught_up else None

    @property
    def have_lost_any(self) -> bool:
        """Whether one of them counts a body as lost. It does not count that one as lacking."""
        return any(site.lost for site in self.heard.values() if site is not None)

    @property
    def away(self) -> int:
        """How many do not answer."""
        return sum(reply is None for reply in self.heard.values())

    def one_copy(self) -> tuple[int, int]:
        """How many objects at most are on the disk of one site only, as far as this one knows, and their bytes.

        Those that two sites lack. A site that does not answer, and a witness, count as if they had nothing.
        """
        mine = self._status()
        lacking = (
            (mine.objects, mine.bytes) if site is None or site.witness else (site.lacking, site.lacking_bytes)
            for site in (mine, *self.heard.values())
        )  # fmt: skip
        return sorted(lacking)[-COPIES_MIN]

    def tell(self, status: pb.StatusReply, addresses: Mapping[str, str]) -> pb.StatusReply:
        """Add to a status what the last look found, and for how long that has been so."""
        now_s = asyncio.get_running_loop().time()
        status.one_copy, status.one_copy_bytes = self._few
        status.one_copy_ms = 0 if self._few_s is None else int(1000 * (now_s - self._few_s))
        for name, since_s in sorted(self._silent_s.items()):
            status.away.add(node_id=name, address=addresses[name], ms=int(1000 * (now_s - since_s)))
        return status

    def check_room(self, makes_room: bool = False) -> None:
        """Raise StoreUnavailable while no new object may come."""
        part = KEPT_FOR_THE_LOG if makes_room else 1
        full = {name for name, (free, reserve) in self._room.items() if free < reserve * part}
        if not full:
            return  # where two are away, that is the reason, and the log tells it
        now_s = asyncio.get_running_loop().time()
        away = {name for name, since_s in self._unready_s.items() if now_s - since_s >= AWAY_S}
        if len(self._room.keys() - full - away) < COPIES_MIN:
            cure = f"make some at {' or '.join(sorted(full))}, or bring back the site that is away or behind"
            raise StoreUnavailable(f"{ALL_FULL}: {cure}")

    async def watch(self) -> None:
        """Ask them again and again. For ever."""
        while True:
            await self.look()
            await asyncio.sleep(LOOK_S if self._has_caught_up else FIRST_LOOK_S)

    async def look(self) -> None:
        """Ask them once."""
        answers = await asyncio.gather(*(self._ask(name, site) for name, site in self._others.items()))
        mine = self._status()
        self._looked(mine, {name: one for name, one in zip(self._others, answers, strict=True) if one is not None})
        sites = {**self.heard, mine.node_id: mine}
        for name, reply in sites.items():
            if reply is not None:
                self._note_room(name, reply)
        now_s, self._few = asyncio.get_running_loop().time(), self.one_copy()
        self._few_s = (now_s if self._few_s is None else self._few_s) if self._few[0] else None
        self._silent_s = {n: self._silent_s.get(n, now_s) for n, reply in self.heard.items() if reply is None}
        self._unready_s = {n: self._unready_s.get(n, now_s) for n, r in sites.items() if r is None or r.waits_for}
        if mine.witness:
            self._both_have(self.complete())
        there = [site.revision for site in self.heard.values() if site is not None]
        if not there:
            self._have = -1  # whatever they do until they answer again, this site misses
        else:
            # Who is told of a change a moment later than others has not missed it, but for one that has just begun.
            self._had, self._have = max(there) if self._have < 0 else self._have, max(there)
            if not self._has_caught_up or self._status().revision < self._have:
                with contextlib.suppress(StoreUnavailable):  # it is asked again at the next look
                    await self._catch_up()
                    self._has_caught_up = True

    def _note_room(self, name: str, site: pb.StatusReply) -> None:
        """Each has a reserve of its own: that of a witness may be small. An older release does not tell it."""
        self._room[name] = (site.free_bytes, site.reserve_bytes or self._reserve_bytes)

    def complete(self) -> int:
        """The place in the log up to which both others have every body on their disks, and keep it.

        None of it while their files name another witness than this one's: one of the files is wrong.
        """
        mine = self._status().witness_id
        if any(site and site.HasField("witness_id") and site.witness_id != mine for site in self.heard.values()):
            return 0
        return min(0 if site is None or site.lacking or site.witness else site.revision for site in self.heard.values())

    async def _ask(self, name: str, site: "pb_grpc.OperatorsAsyncStub") -> pb.StatusReply | None:
        try:
            reply = await site.Status(pb.StatusRequest(), timeout=LOOK_S)
        except grpc.aio.AioRpcError:
            self.heard[name] = None
            return None
        before, is_new = self.heard[name], self._processes.setdefault(name, reply.process) != reply.process
        if is_new:
            self._processes[name] = reply.process
            self._restarted()
        # What another cluster's store has is no reason for a witness to give up anything.
        # Nor is what one store says under two names.
        self.heard[name] = reply if (reply.cluster_id, reply.node_id) == (self._status().cluster_id, name) else None
        if self.heard[name] is not None and (before is None or is_new):
            self._is_back()
        return reply
