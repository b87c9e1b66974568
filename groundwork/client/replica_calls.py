"""How every program calls metasrv: any replica answers, and one that hangs or is gone holds nobody up.

The replica that answered last is asked first. What fails for a passing reason is asked of the next one, and again after
a pause, until the caller's deadline. Changes carry a request id that stays the same over all tries, so that metasrv
applies them once. One address where another cluster answers, or a replica that alone does not let the caller in, is
like one where nobody answers: the others judge for themselves.
"""

import asyncio
import math
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence, Sized
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Any, TypeVar

import grpc
import grpc.aio
import msgspec

from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError, NotLeader, PermissionDenied, Unknown
from groundwork.core.ports import Clock
from groundwork.protos.metasrv.v1 import admin_pb2, admin_pb2_grpc, catalog_pb2, catalog_pb2_grpc, types_pb2
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.names import look_up_early
from groundwork.runtime.rpc import raise_if_cancelled, transport_in_use
from groundwork.runtime.rpc_errors import leader_hint, typed

R = TypeVar("R")
ATTEMPT_MS_MAX = 6_000
HEDGE_MS = 400
ALONE_MS = 3_000  # of an attempt beside which no other may run: the next replica would perhaps do it at once
OTHERS_MS = 1_500  # a leader waits half a second for the status of a replica that is cut off
OLD_MS = 10_000  # for so long a replica of release 0.5 is not asked for the newest revision again
RETRY_MS_MIN = 25
RETRY_MS_MAX = 1_000
SILENT_MS_MIN = 1_000  # a replica that had less time to answer may only be busy
EVENTS_MS_MAX = 10_000
FOLLOW_MS = 5_000
PARTS_MAX = 1_000  # of a list of tables, each of some megabytes
MAY_BE_DONE = "Whether it was done is not known"
KNOWS_NO_LEADER = str(NotLeader(None))

# Which method of which stub, given a channel: lambda channel: CatalogStub(channel).CreateTable
DEADLINE_MS = 10_000
Method = Callable[[grpc.aio.Channel], Callable[..., Awaitable[R]]]
Turn = Callable[[], AbstractAsyncContextManager[None]]  # of a caller who limits how many of his calls are under way


def are_enough(strangers: Sized, addresses: Sized) -> bool:
    """Whether the caller is turned away at so many addresses that the rest of them is no majority."""
    return 2 * len(strangers) >= len(addresses)


def _is_turned_away(reason: MetasrvError) -> bool:
    """By what is in the file of that one replica. Other refusals come from the state, which all of them share."""
    return isinstance(reason, ForeignCluster | PermissionDenied)


def _names_a_leader(status: admin_pb2.StatusReply) -> bool:
    return bool(status.leader_id)


class ReplicaCalls:
    """Channels to every replica, opened when first used, and the replica that answered last."""

    def __init__(
        self,
        addresses: Sequence[str],
        cluster_id: str,
        tls: TlsConfig | None = None,
        clock: Clock | None = None,
        node_id: str = "",
    ) -> None:
        if not addresses:
            raise BadInput("metasrv", "at least one address of a metasrv replica is needed")
        self.addresses = list(dict.fromkeys(addresses))
        self.clock: Clock = clock or SystemClock()
        self.sender = types_pb2.Sender(cluster_id=cluster_id, node_id=node_id)
        self.trouble = ""  # why no replica takes the calls; "" once one did
        self.closed = False
        self._tls = tls
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._preferred = 0
        self._old_until_ms = -math.inf
        if transport_in_use() is None:
            look_up_early(self.addresses)

    def channel(self, address: str) -> grpc.aio.Channel:
        if address not in self._channels:
            self._channels[address] = plain_calls(address, self._tls)
        return self._channels[address]

    async def call(
        self, method: Method[R], request: Any, deadline_ms: float | None, *, hedged: bool = True,
        turn: Turn = nullcontext,
    ) -> R:  # fmt: skip
        """Call until a replica answers; without a deadline for ever.

        Raises BadInput, Refused and ForeignCluster as metasrv does, Unknown at the deadline.

        A replica that is silent for HEDGE_MS, stopped or overloaded, holds no call: the next is asked beside it. Not
        `hedged`, for what should not run twice at once: then the next is asked when that one has failed.
        Each try waits for a `turn`. A pause holds none, since what metasrv puts off may stay so for long.
        """
        until = math.inf if deadline_ms is None else self.clock.now_ms() + deadline_ms
        pause_ms, why = float(RETRY_MS_MIN), ""
        while True:
            is_late = until - self.clock.now_ms() < SILENT_MS_MIN
            try:
                async with turn():
                    reply = await self._ask_all(method, request, until, hedged)
            except _NoneAnswered as error:
                raise_if_cancelled()
                name = request.DESCRIPTOR.name.removesuffix("Request")
                # A round that the deadline cuts short knows less than the one before it.
                is_cut = self.clock.now_ms() >= until - RETRY_MS_MIN
                if not (why and is_cut and (is_late or KNOWS_NO_LEADER in why)):
                    why = str(error)
                self.trouble = f"no metasrv replica took its call {name}; the last was {why}"
                if until - self.clock.now_ms() <= pause_ms:
                    raise Unknown(
                        f"no metasrv replica of {', '.join(self.addresses)} completed {name} within "
                        f"{deadline_ms:,.0f} ms; the last was {why}{_what_became(request)}"
                    ) from error
                await self.clock.sleep(pause_ms)
                pause_ms = min(2 * pause_ms, RETRY_MS_MAX)
            else:
                self.trouble = ""
                return reply

    async def _ask_all(self, method: Method[R], request: Any, until: float, hedged: bool) -> R:
        """The first answer of any replica, the preferred one first. Raises what one says for good, or _NoneAnswered."""
        count = len(self.addresses)
        turns = [(self._preferred + n) % count for n in range(count)]
        asked: dict[asyncio.Task[R], int] = {}
        timer: asyncio.Task[None] | None = None
        leader = last = leaderless = ""
        strangers: dict[int, str] = {}
        try:
            while turns or asked:
                if last and self.clock.now_ms() >= until:
                    break
                if turns and (timer is None or timer.done() or not asked):
                    index = turns.pop(0)
                    asked[asyncio.create_task(self._ask(method, request, index, until, hedged))] = index
                    if timer is not None:
                        timer.cancel()
                    timer = asyncio.create_task(self.clock.sleep(HEDGE_MS if hedged else ALONE_MS))
                assert timer is not None
                watched = [*asked, timer] if turns else [*asked]
                await asyncio.wait(watched, return_when=asyncio.FIRST_COMPLETED)
                for task in [t for t in asked if t.done()]:
                    index = asked.pop(task)
                    error = task.exception()
                    if error is None:
                        self._preferred = index
                        return task.result()
                    if not isinstance(error, grpc.aio.AioRpcError):
                        raise error
                    reason = typed(error)
                    if _is_turned_away(reason):
                        strangers[index] = f"{self.addresses[index]}: {reason}"
                    # Without a reason of metasrv's own it may be the fault of this one: an older version, or a proxy.
                    if not (isinstance(reason, Unknown) or index in strangers) or are_enough(strangers, self.addresses):
                        raise reason from error
                    last = f"{self.addresses[index]}: {reason}"
                    leaderless = last if str(reason) == KNOWS_NO_LEADER else leaderless
                    leader = leader_hint(error) or leader
                    turns.sort(key=lambda turn: self.addresses[turn] != leader)
        finally:
            await _cancelled([*asked, *([timer] if timer is not None else [])])
        self.prefer_next()
        self.prefer(leader)
        raise _NoneAnswered("; and ".join(dict.fromkeys([last, leaderless or last, *strangers.values()])))

    async def _ask(self, method: Method[R], request: Any, index: int, until: float, hedged: bool) -> R:
        timeout_ms = max(1.0, min(until - self.clock.now_ms(), ATTEMPT_MS_MAX if hedged else ALONE_MS))
        return await method(self.channel(self.addresses[index]))(request, timeout=timeout_ms / 1000)

    async def operate(
        self, name: str, body: Any, who: str, deadline_ms: float, *, dry_run: bool = False, request_id: str = "",
        shown: str = "", sender: types_pb2.Sender | None = None,
    ) -> admin_pb2.PlanReply:  # fmt: skip
        """Change the cluster by one of the requests of metasrv/core/commands; with `dry_run` only its plan is made.

        Raises as call() does. To ask again after Unknown, give the same `request_id`: it is applied once.
        """
        request = admin_pb2.OperateRequest(
            sender=sender or self.sender, name=name, body=msgspec.json.encode(body).decode(), dry_run=dry_run, who=who,
            request_id=request_id or uuid.uuid4().hex, shown=shown,
        )  # fmt: skip
        # A transfer is in no log, so metasrv would not know a repeat.
        hedged = name != "transfer-leader"
        return await self.call(lambda c: admin_pb2_grpc.AdminStub(c).Operate, request, deadline_ms, hedged=hedged)

    async def status(self, deadline_ms: float) -> admin_pb2.StatusReply:
        """The cluster at a glance. Raises as call() does."""
        request = admin_pb2.StatusRequest(sender=self.sender)
        return await self.look(lambda c: admin_pb2_grpc.AdminStub(c).Status, request, deadline_ms, _names_a_leader)

    async def look(self, method: Method[R], request: Any, deadline_ms: float, has_leader: Callable[[R], bool]) -> R:
        """Ask for what a replica also tells without a leader. Raises as call() does.

        A replica that hears no leader may only be cut off. So the others are asked before it is believed.
        """
        until = self.clock.now_ms() + deadline_ms

        async def led(index: int) -> R | None:
            try:
                other = await self._ask(method, request, index, min(until, self.clock.now_ms() + OTHERS_MS), True)
            except grpc.aio.AioRpcError:
                return None
            if not has_leader(other):
                return None
            self._preferred = index
            return other

        first = await self.call(method, request, deadline_ms)
        if has_leader(first):
            return first
        others = await asyncio.gather(*(led(at) for at in range(len(self.addresses)) if at != self._preferred))
        return next(filter(None, others), first)

    async def tables(self, deadline_ms: float, *, asks_leader: bool = True) -> catalog_pb2.ListTablesReply:
        """All tables and databases as of one revision. The deadline is that of each part. Raises as call() does.

        Where a leader is in reach, they have every change that was acknowledged before the call.
        """
        request = catalog_pb2.ListTablesRequest(sender=self.sender, in_parts=True)
        if asks_leader:
            newest = await self.newest_revision(min(deadline_ms, OTHERS_MS))
            request.sender.revision = max(self.sender.revision, newest)
        known: dict[int, types_pb2.Table] = {}
        for _ in range(PARTS_MAX):
            part = await self.call(lambda c: catalog_pb2_grpc.CatalogStub(c).ListTables, request, deadline_ms)
            if not part.more:
                tables = sorted([*part.tables, *(known[one] for one in part.unchanged)], key=lambda t: t.table_id)
                return catalog_pb2.ListTablesReply(
                    revision=part.revision, tables=tables, databases=part.databases, closed=part.closed
                )
            for table in part.tables:
                known[table.table_id], request.known[table.table_id] = table, table.schema_version
        raise Unknown(f"the list of tables has not ended after {PARTS_MAX:,} parts: they change faster than they come")

    async def newest_revision(self, within_ms: float) -> int:
        """That of the leader; 0 where none says it. Each replica is asked once: an outage is not waited out."""
        request = catalog_pb2.ListTablesRequest(sender=self.sender, in_parts=True, only_newest_revision=True)
        until, preferred = self.clock.now_ms() + within_ms, self._preferred
        if self.clock.now_ms() < self._old_until_ms:
            return 0
        try:
            reply = await self._ask_all(lambda c: catalog_pb2_grpc.CatalogStub(c).ListTables, request, until, True)
        except _NoneAnswered:
            raise_if_cancelled()
            self._preferred = preferred  # a backup asks one after the other then
            return 0
        if reply.tables:  # of release 0.5, which makes sure of nothing, and sends megabytes each time
            self._old_until_ms = self.clock.now_ms() + OLD_MS
        return reply.revision

    async def events(
        self, from_revision: int = 0, *, follow: bool = False, acts: bool = False, generation: int = 0,
        missed: Callable[[int], None] = lambda _: None, unreached: Callable[[str], None] = lambda _: None,
    ) -> AsyncIterator[admin_pb2.Event]:  # fmt: skip
        """What happened after a revision, or what operators did, going on at another replica when a stream breaks.

        A generation above `generation` is told from its beginning, since it may use revisions again.
        With `follow` it ends only when these calls are closed. It turns to the next replica every few seconds then: one
        that is cut off is silent, like one that has nothing to tell. `missed` hears a revision behind which events may
        be gone, since they were taken too slowly. `unreached` hears why, once all replicas have failed three times in
        a row. Raises as call() does.
        """
        turn = self._preferred  # it has answered last, and the first of all may be cut off
        broken = told = 0  # `told` are the events of that revision which were heard: one may have many
        strangers: set[str] = set()
        while not self.closed:
            skipped, after = told, from_revision - (1 if told else 0)
            request = admin_pb2.EventsRequest(
                sender=self.sender, from_revision=after, follow=follow, acts=acts, generation=generation
            )
            address = self.addresses[turn % len(self.addresses)]
            turn += 1
            strangers.discard(address)
            stream = admin_pb2_grpc.AdminStub(self.channel(address)).Events(
                request, timeout=(FOLLOW_MS if follow else EVENTS_MS_MAX) / 1000
            )
            try:
                async for event in stream:
                    if event.generation > generation > 0:
                        skipped = told = 0
                    generation = max(generation, event.generation)
                    if skipped and event.revision == from_revision:
                        skipped -= 1
                        continue
                    if skipped:
                        missed(from_revision)
                    broken = skipped = 0
                    told = told + 1 if event.revision == from_revision else 1
                    from_revision = event.revision
                    yield event
            except asyncio.CancelledError:
                if not self.closed:
                    raise
            except grpc.aio.AioRpcError as error:
                raise_if_cancelled()
                is_quiet = follow and error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
                broken, reason = 0 if is_quiet else broken + 1, typed(error)
                if _is_turned_away(reason):
                    strangers.add(address)
                may_pass = isinstance(reason, Unknown) or address in strangers
                has_tried_all = not follow and broken >= 3 * len(self.addresses)
                if not may_pass or are_enough(strangers, self.addresses) or has_tried_all:
                    raise reason from error
                if broken == 3 * len(self.addresses):
                    unreached(f"{address}: {reason}")
            else:
                if not follow:
                    return
            await self.clock.sleep(100)

    async def close(self) -> None:
        self.closed = True
        for channel in self._channels.values():
            await channel.close()
        self._channels.clear()

    def prefer(self, address: str) -> None:
        """Ask that replica first from now on, if it is one of ours: somebody said that it leads."""
        if address in self.addresses:
            self._preferred = self.addresses.index(address)

    def prefer_next(self) -> None:
        """Ask another replica next time: the one that answered last may be behind."""
        self._preferred = (self._preferred + 1) % len(self.addresses)


def _what_became(request: Any) -> str:
    """What the caller must know of a change; a question has left nothing behind."""
    changes = "request_id" in request.DESCRIPTOR.fields_by_name and not getattr(request, "dry_run", False)
    return f". {MAY_BE_DONE}" if changes else ""


class _NoneAnswered(Exception):
    """Of a whole round; the text is what the last one said."""


async def _cancelled(tasks: list[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
