"""Channels to datanodes, and the writes to each: what waits for a node at the same moment travels in one request.

A write that may have to wait there (its region is opening or gets a new column, or it was refused before) travels apart
from the others, so that it does not hold their answers back. Many such writes share requests among themselves. A large
batch travels alone, so that its datanode can read it in place. Everything is bounded: requests under way for each node,
bytes and regions of one request.
"""

import asyncio
import math
import secrets
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import grpc
import grpc.aio

from groundwork.core.errors import ANOTHER_NODE, LATER_ROUND, BadInput, Unknown
from groundwork.core.large_writes import LARGE_BYTES, encode_large
from groundwork.core.routes import Phase, Route
from groundwork.protos.datanode.v1 import datanode_pb2, datanode_pb2_grpc
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.rpc import aio_channel
from metasrv_frontend.core.outcomes import FailedAttempt, Then, refusal_of
from metasrv_frontend.core.rows import Piece

WRITE = "/datanode.v1.Datanode/Write"
ATTEMPT_MS_MAX = 5_000
MORE_MS = 16_000  # for each LARGE_BYTES under way: over a thin line, what is sent again only holds up the first
REQUEST_BYTES_MAX = 16 << 20
REQUEST_REGIONS_MAX = 1_000
TOGETHER_MAX = 8  # requests under way to one node, those with many regions
WAITING_MAX = 1_000  # writes under way to one node, for each of the queues `apart` and `alone`
APART_FEW = 8  # up to so many writes that travel apart get a request each; more share requests
APART_REGIONS_MAX = 100  # of such a request: it is answered while the regions of later ones are still opening
ALIKE = 0.1  # writes share such a request only if their time limits differ by at most this fraction
SCHEMAS_MAX = 100_000  # regions of one node of which it is remembered in which schema they were written
DIAL_AGAIN_MS = 1_000  # at most so often while another datanode answers at an address
REFUSED_MS = 60_000  # so long a datanode counts as out of reach after it has refused this frontend
UNUSED_MS = 600_000  # no request is on its way for so long
Who = tuple[str, str, int]  # address, node id, incarnation


@dataclass(eq=False)
class _Item:
    piece: Piece
    epoch: int
    until_ms: float  # the deadline of its client, by the clock of the event loop
    answer: "asyncio.Future[FailedAttempt | None]"
    within_ms: int = 0  # the time limit of this attempt, set when it leaves its queue
    was_cut: bool = False  # the attempt before had no answer in time: the same time would not do now, either


def _size(items: list[_Item]) -> int:
    return sum(len(item.piece.batch) for item in items)


def _now_ms() -> float:
    return asyncio.get_running_loop().time() * 1000


@dataclass
class _Queue:
    """Writes of one kind that have not left yet. `may_wait`: the datanode may make them wait for their regions."""

    regions_max: int
    may_wait: bool
    requests: int = 0  # under way
    writes: int = 0  # in those requests
    bytes: int = 0  # of those writes
    items: deque[_Item] = field(default_factory=deque)

    def leaving(self) -> Iterator[list[_Item]]:
        """The requests that may leave now. Each counts as under way until ended() is called for it."""
        regions_max = 1 if self.may_wait and len(self.items) <= APART_FEW else self.regions_max
        while self.items and (self.writes < WAITING_MAX if self.may_wait else self.requests < TOGETHER_MAX):
            if items := self._take(regions_max):
                self.requests += 1
                self.writes += len(items)
                self.bytes += _size(items)
                yield items

    def ended(self, items: list[_Item]) -> None:
        self.requests -= 1
        self.writes -= len(items)
        self.bytes -= _size(items)

    def within_ms(self, items: list[_Item]) -> float:
        """The time limit of a request. A datanode of release 0.5 knows only this one, not that of each write."""
        return (min if self.may_wait else max)(item.within_ms for item in items)

    def _take(self, regions_max: int) -> list[_Item]:
        """The next request, in queue order."""
        items: list[_Item] = []
        size, now_ms = 0, _now_ms()
        while self.items and len(items) < regions_max:
            item = self.items[0]
            before = 0 if self.may_wait else self.bytes + size
            most_ms = ATTEMPT_MS_MAX + (before + len(item.piece.batch)) // LARGE_BYTES * MORE_MS
            most_ms += MORE_MS if item.was_cut else 0
            item.within_ms = max(1, round(min(item.until_ms - now_ms, most_ms)))
            if items and size + len(item.piece.batch) > REQUEST_BYTES_MAX:
                break
            if items and self.may_wait and not math.isclose(item.within_ms, items[0].within_ms, rel_tol=ALIKE):
                break
            self.items.popleft()
            if item.until_ms <= now_ms and not item.answer.done():
                item.answer.set_result(FailedAttempt("NO_ANSWER", Then.NEWER_ROUTE, "its time ran out in the frontend"))
            if not item.answer.done():
                items.append(item)
                size += len(item.piece.batch)
        return items


def unreachable(node_id: str, error: grpc.aio.AioRpcError) -> FailedAttempt:
    """What a broken call means: whether the rows are kept is not known."""
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return FailedAttempt("NO_ANSWER", Then.NEWER_ROUTE, f"{node_id} did not answer in time")
    return FailedAttempt("UNREACHABLE", Then.NEWER_ROUTE, f"{node_id}: {error.code().name}: {error.details() or ''}")


def _encoded(request: datanode_pb2.WriteRequest, items: list[_Item]) -> bytes:
    """Add a write for each item to `request`, and encode it."""
    for i in items:  # made in their place: a list of them would be copied, rows and all
        piece = i.piece
        write = request.writes.add(
            region_id=piece.region_id, epoch=i.epoch, schema_version=piece.schema_version, rows=piece.rows,
            deletes=piece.deletes, within_ms=i.within_ms,
        )  # fmt: skip
        if len(items) == 1 and len(piece.batch) >= LARGE_BYTES:
            return encode_large(request, piece.batch)
        write.batch = bytes(piece.batch)
    return request.SerializeToString()


class _Link:
    """One incarnation of one datanode."""

    def __init__(self, channel: grpc.aio.Channel, target: datanode_pb2.Target, route: Route) -> None:
        self.use(channel)
        self.target = target
        self.together = _Queue(REQUEST_REGIONS_MAX, may_wait=False)
        self.apart = _Queue(APART_REGIONS_MAX, may_wait=True)
        self.alone = _Queue(1, may_wait=True)
        self._tasks: set[asyncio.Task[None]] = set()
        self._pump_due = False
        self._sender, self._round = secrets.randbits(64), 0
        self._timed_out = False  # a request of this round did, and may still arrive
        self._schemas: dict[int, int] = {}  # by region: the newest version in which it has taken a write
        self.calls = 0  # under way, beside writes
        self.route, self.used_ms = route, _now_ms()  # the last that led here, and when
        self.denied_ms = -math.inf  # when it refused the certificate of this frontend, unless it has answered since

    def use(self, channel: grpc.aio.Channel) -> None:
        """For all calls from now on."""
        self.stub: datanode_pb2_grpc.DatanodeAsyncStub = datanode_pb2_grpc.DatanodeStub(channel)
        self._write = channel.unary_unary(WRITE, bytes, datanode_pb2.WriteReply.FromString)  # of what is encoded
        self.dialled_ms = _now_ms()
        self.is_astray = False  # another datanode answers on this channel

    def refused(self, refusal: FailedAttempt | None) -> FailedAttempt | None:
        """Note who has refused, and pass it on."""
        self.is_astray |= refusal is not None and refusal.message.startswith(ANOTHER_NODE)
        return refusal

    @property
    def is_calling(self) -> bool:
        """Whether anything is under way."""
        return bool(self._tasks or self.calls)

    @property
    def idle(self) -> bool:
        """Whether nothing waits here or is under way."""
        return not (self.is_calling or self.together.items or self.apart.items or self.alone.items)

    def has_new_schema(self, piece: Piece) -> bool:
        """Whether its region took older ones only. It then needs a new manifest, which may wait behind a flush."""
        return self._schemas.get(piece.region_id, piece.schema_version) < piece.schema_version

    def _note_schema(self, piece: Piece) -> None:
        if self._schemas.get(piece.region_id, 0) < piece.schema_version:
            if len(self._schemas) >= SCHEMAS_MAX:
                self._schemas.clear()
            self._schemas[piece.region_id] = piece.schema_version

    def submit(self, item: _Item, queue: _Queue) -> None:
        """Queue an item. It leaves after the callers that are ready now have queued theirs too."""
        queue.items.append(item)
        if not self._pump_due:
            self._pump_due = True
            asyncio.get_running_loop().call_soon(self._pump)

    async def stop(self) -> None:
        """Cancel what is under way."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _pump(self) -> None:
        self._pump_due = False
        queues = self.alone, self.apart, self.together
        if self._timed_out and not any(queue.requests for queue in queues):
            # The connection may have broken since, and no call was there to notice.
            self._round, self._timed_out = self._round + 1, False
        for queue in queues:
            for items in queue.leaving():
                task = asyncio.create_task(self._send(items, queue))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)

    async def _send(self, items: list[_Item], queue: _Queue) -> None:
        try:
            answers = await self._call(items, queue.within_ms(items))
        finally:
            queue.ended(items)
            if queue.items:
                self._pump()
        for item, answer in zip(items, answers, strict=True):
            if answer is None:
                self._note_schema(item.piece)
            if not item.answer.done():
                item.answer.set_result(answer)

    async def _call(self, items: list[_Item], within_ms: float) -> list[FailedAttempt | None]:
        """One answer an item: outcomes come in the order of the writes."""
        request = datanode_pb2.WriteRequest(target=self.target, sender=self._sender, round=self._round)
        try:
            reply = await self._write(_encoded(request, items), timeout=within_ms / 1000)
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.PERMISSION_DENIED:
                self.denied_ms = _now_ms()
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                self._timed_out = True  # a new round now would refuse the other requests on a slow line
            else:
                # Its connection broke, and it may still arrive, behind what is sent on the next one.
                self._round = max(self._round, request.round + 1)
            refusal = unreachable(self.target.node_id, error)
            return [refusal] * len(items)
        self.denied_ms = -math.inf
        is_newest = (request.sender, request.round) == (self._sender, self._round)
        if is_newest and any(o.message == LATER_ROUND for o in reply.outcomes):
            # This machine was set back with its memory, and has forgotten rounds: it goes on as another sender.
            self._sender = secrets.randbits(64)
        if [o.region_id for o in reply.outcomes] != [i.piece.region_id for i in items]:
            return [
                FailedAttempt("UNKNOWN_OUTCOME", Then.NEWER_ROUTE, f"{self.target.node_id} answered for others")
            ] * len(items)
        return [self.refused(refusal_of(o)) for o in reply.outcomes]


class Datanodes:
    """All links. One channel a node and address; those that nobody uses any more are closed when another is opened."""

    def __init__(self, cluster_id: str, tls: TlsConfig | None) -> None:
        self._cluster_id = cluster_id
        self._tls = tls
        self._links: dict[Who, _Link] = {}
        self._channels: dict[tuple[str, str], grpc.aio.Channel] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def write(
        self, route: Route, piece: Piece, within_ms: float, retried: bool, moves: bool = False, was_cut: bool = False
    ) -> "asyncio.Future[FailedAttempt | None]":
        """Hand a piece to the route's owner. The answer is None when its rows are kept; cancel it to give up.

        A region that `moves` travels alone: only then does its old owner wait until it can name the new one.
        """
        item = _Item(piece, route.epoch, _now_ms() + within_ms, asyncio.get_running_loop().create_future())
        item.was_cut = was_cut
        try:
            link = self._link(route)
        except Unknown as error:
            item.answer.set_result(FailedAttempt("UNREACHABLE", Then.NEWER_ROUTE, str(error)))
            return item.answer
        if moves or route.phase is Phase.STOPPING or len(piece.batch) >= LARGE_BYTES:
            link.submit(item, link.alone)
        elif retried or route.phase is not Phase.SERVING or link.has_new_schema(piece):
            link.submit(item, link.apart)
        else:
            link.submit(item, link.together)
        return item.answer

    @contextmanager
    def calling(self, route: Route) -> "Iterator[tuple[datanode_pb2_grpc.DatanodeAsyncStub, datanode_pb2.Target]]":
        """The owner's calls, and to whom to address them, for one of them. Its channel stays open meanwhile.

        A channel that is closed under a call ends it as if the caller had been cancelled.
        """
        link = self._link(route)
        link.calls += 1
        try:
            yield link.stub, link.target
        finally:
            link.calls -= 1

    def refused(self, route: Route, refusal: FailedAttempt) -> None:
        """Note what a call beside the writes was answered."""
        if link := self._links.get((route.address, route.node_id, route.incarnation)):
            link.refused(refusal)

    def connections(self) -> Iterator[tuple[Route, bool]]:
        """The last route to each datanode that was asked for something, and whether it is connected and lets us in.

        Channels notice by themselves that a peer is gone; they connect again when somebody wants it, as here.
        """
        for who, link in self._links.items():
            state = self._channels[who[:2]].get_state(try_to_connect=True)
            yield link.route, state is grpc.ChannelConnectivity.READY and _now_ms() - link.denied_ms > REFUSED_MS

    def forget_unused(self, is_needed: Callable[[Route], bool]) -> None:
        """Close the channels to datanodes that are gone. Else they would be dialled for ever."""
        old = {who: link for who, link in self._links.items() if _now_ms() - link.used_ms > UNUSED_MS}
        self._forget([who for who, link in old.items() if link.idle and not is_needed(link.route)])

    async def stop(self) -> None:
        """Cancel what is under way and close the channels."""
        for link in self._links.values():
            await link.stop()
        for channel in self._channels.values():
            await channel.close()
        await asyncio.gather(*self._closing, return_exceptions=True)
        self._links.clear()
        self._channels.clear()

    def _link(self, route: Route) -> _Link:
        who = (route.address, route.node_id, route.incarnation)
        link = self._links.get(who)
        if link is None:
            self._forget([w for w, old in self._links.items() if w[1] == route.node_id and old.idle])
            channel = self._channels.get(who[:2]) or self._dial(route)
            target = datanode_pb2.Target(
                cluster_id=self._cluster_id, node_id=route.node_id, incarnation=route.incarnation
            )
            link = self._links[who] = _Link(channel, target, route)
        elif link.is_astray and _now_ms() - link.dialled_ms >= DIAL_AGAIN_MS and not self._is_in_use(who[:2]):
            self._dial(route)
        link.route, link.used_ms = route, _now_ms()
        return link

    def _is_in_use(self, where: tuple[str, str]) -> bool:
        """Whether a call is under way on that channel. It would never be answered if that were closed."""
        return any(link.is_calling for who, link in self._links.items() if who[:2] == where)

    def _dial(self, route: Route) -> grpc.aio.Channel:
        """A new channel, which looks the name up anew: gRPC never does that while its connection holds."""
        where = (route.address, route.node_id)
        try:
            channel = aio_channel(route.address, self._tls)
        except BadInput as error:  # as while the certificate of this frontend is being replaced
            raise Unknown(f"{route.node_id} cannot be called just now: {error}") from error
        if where in self._channels:
            self._close(where)
        self._channels[where] = channel
        for who, link in self._links.items():
            if who[:2] == where:
                link.use(channel)
        return channel

    def _forget(self, idle: Iterable[Who]) -> None:
        """Their channels stay only where another link uses the address."""
        for who in idle:
            del self._links[who]
            if not any(w[:2] == who[:2] for w in self._links):
                self._close(who[:2])

    def _close(self, where: tuple[str, str]) -> None:
        task = asyncio.create_task(self._channels.pop(where).close(grace=1.0))
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)
