"""What has to be agreed on by two of three sites, asked for in any of them: commands, and how fresh a read must be.

Whoever does not lead asks the site that does. A command is sent again only if it certainly was not committed.
"""

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TypeVar

import grpc.aio
import structlog

from groundwork.core.consensus import DISK_HANGS, Consensus, Leadership
from groundwork.core.errors import NotLeader, StoreUnavailable, Unknown
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1 import sitestore_pb2_grpc as pb_grpc
from groundwork.runtime.outcomes import outcome_of, outcome_seen
from sitestore.core import commands
from sitestore.core.commands import Command, Outcome
from sitestore.machine import Machine

log = structlog.get_logger()
T = TypeVar("T")
ELECTION_S = 4.0  # how long a site waits for a leader, from when it last heard one; an election takes up to two
ANSWER_S = 4.0  # how long it then waits for a majority
ROUNDS_AT_ONCE = 16  # so that between far sites nobody waits for the end of somebody else's
FEW_ROUNDS, GATHER_S = 4, 0.002  # while so many are under way, the next one waits a moment for more callers
LOOK_AGAIN_S = 0.05  # a new leader may not know yet that it leads
HANDED_OVER_S = 0.25  # a leader that is well says meanwhile what became of the commands that it had
SLOW_S = 0.1  # a leader that takes longer for a command is compared with the third site
MUCH, MUCH_S = 20, 10.0  # so many commands within so long are much


class Agreement:
    """`sites` are the other sites, by their names."""

    def __init__(
        self, consensus: Consensus, machine: Machine, sites: "Mapping[str, pb_grpc.SitesAsyncStub]", cluster_id: str
    ) -> None:
        self._consensus, self._machine, self._sites, self._cluster_id = consensus, machine, sites, cluster_id
        self._changed = asyncio.Event()
        self._leader_id: str | None = None
        self._alone_since_s: float | None = None  # when this site last heard a leader, if it hears none now
        self._questions: dict[asyncio.Timeout, float] = {}  # those that wait for the leader's answer
        self._next_round: asyncio.Task[None] | None = None
        self._rounds, self._under_way = asyncio.Semaphore(ROUNDS_AT_ONCE), 0
        self._confirming: set[asyncio.Task[int]] = set()
        self._asked_s = deque[float](maxlen=MUCH)
        self.took_long = asyncio.Event()  # a command that another site was asked to commit
        consensus.on_leadership(self._leadership_changed)

    @property
    def is_asked_much(self) -> bool:
        """Whether clients of this site write: to them a leader elsewhere is twice as far."""
        now_s = asyncio.get_running_loop().time()
        return len(self._asked_s) == MUCH and now_s - self._asked_s[0] < MUCH_S

    def check_disk(self) -> None:
        """Raise StoreUnavailable while the log or the bodies of this site wait for a disk that hangs."""
        if self._consensus.leadership().why_none == DISK_HANGS or self._machine.bodies_hang:
            raise StoreUnavailable(f"this site takes nothing: {DISK_HANGS}")

    async def is_led(self) -> None:
        """Return when there is a leader: without one a file gets no name, and is not swept. Raises StoreUnavailable."""
        if self._consensus.leadership().leader_id is None:
            await self.caught_up()

    async def commit(self, command: Command) -> Outcome:
        """Have it applied. Raises StoreUnavailable: its outcome is not known."""
        raw = commands.encode(command)
        self._asked_s.append(asyncio.get_running_loop().time())

        async def ask(leader: "pb_grpc.SitesAsyncStub") -> Outcome | None:
            return (await self._forward(leader, raw))[0]

        return await self._at_leader(lambda: self.propose(raw), ask)

    async def commit_each(self, several: Sequence[Command]) -> list[Outcome]:
        """As commit(), with one call to the leader. Those that it certainly has not committed go by themselves."""
        leader = self._sites.get(self._consensus.leadership().leader_id or "")
        told = [] if leader is None else await self._forward(leader, *map(commands.encode, several))
        outcomes = {at: outcome for at, outcome in enumerate(told) if outcome is not None}
        self._asked_s.extend([asyncio.get_running_loop().time()] * len(outcomes))
        left = [at for at in range(len(several)) if at not in outcomes]
        outcomes.update(zip(left, await asyncio.gather(*(self.commit(several[at]) for at in left)), strict=True))
        return [outcomes[at] for at in range(len(several))]

    async def _forward(self, leader: "pb_grpc.SitesAsyncStub", raw: bytes, *also: bytes) -> list[Outcome | None]:
        """What propose() returned there, for each command that it has begun."""
        late = asyncio.get_running_loop().call_later(SLOW_S, self.took_long.set)
        try:
            request = pb.ProposeRequest(command=raw, also=also, cluster_id=self._cluster_id)
            reply = await self._while_it_leads(leader.Propose(request, timeout=ANSWER_S), HANDED_OVER_S)
        except TimeoutError as error:
            raise StoreUnavailable("the site that led did not answer, and is no longer followed") from error
        except grpc.aio.AioRpcError as error:
            raise StoreUnavailable(f"the site that led did not answer: {error.details()}") from error
        finally:
            late.cancel()
        return [Outcome(one.outcome) if one.leads else None for one in (reply, *reply.also)]

    async def propose(self, raw: bytes) -> Outcome | None:
        """Commit it here; None where this site does not lead, and it certainly was not committed."""
        try:
            applied = await self._consensus.propose(raw, ANSWER_S * 1000)
        except NotLeader:
            return None
        except Unknown as error:
            raise StoreUnavailable(str(error)) from error
        assert isinstance(applied.outcome, Outcome)
        return applied.outcome

    async def caught_up(self) -> None:
        """Return when this site has applied all that was acknowledged anywhere before the call.

        Callers share a round if it begins after all of their calls. Raises StoreUnavailable.
        """
        if self._next_round is None:
            self._next_round = asyncio.create_task(self._round())
            self._next_round.add_done_callback(outcome_seen)
        await outcome_of(self._next_round)

    async def _round(self) -> None:
        async with self._rounds:
            if self._under_way >= FEW_ROUNDS:
                await asyncio.sleep(GATHER_S)
            self._next_round = None  # who comes from now on is late for this one
            self._under_way += 1
            try:
                await self._catch_up()
            finally:
                self._under_way -= 1

    async def _catch_up(self) -> None:
        async def ask(leader: "pb_grpc.SitesAsyncStub") -> int | None:
            term = self._consensus.leadership().term if self._consensus.counts() else 0
            try:
                request = pb.LatestRequest(cluster_id=self._cluster_id, term=term)
                reply = await self._while_it_leads(leader.Latest(request, timeout=ANSWER_S), 0.0)
            except (grpc.aio.AioRpcError, TimeoutError):
                return None  # a question may be asked again
            return reply.revision if reply.leads else None

        revision = await self._at_leader(self.latest, ask)
        try:
            async with asyncio.timeout(ANSWER_S):
                await self._machine.reached(revision)
        except TimeoutError:
            raise StoreUnavailable("this site is behind the others, and copies what it missed") from None

    async def _while_it_leads(self, answer: Awaitable[T], longer_s: float) -> T:
        """Wait for the leader's answer. Raises TimeoutError `longer_s` after this site has ceased to follow it."""
        async with asyncio.timeout(None) as question:
            self._questions[question] = longer_s
            try:
                return await answer
            finally:
                self._questions.pop(question, None)

    async def latest(self, followed_in: int = 0) -> int | None:
        """What a reader must have applied to see all that was acknowledged before this call; None unless it leads.

        `followed_in` is the term of a site that asks. Where that is the term of this leader, the two are the majority
        that confirms it: no other leader can have had one before the question. Else a majority is asked.
        """
        revision, leadership = self._machine.names.revision, self._consensus.leadership()
        if not leadership.is_leader:
            return None  # it may lead by the time it is confirmed, and have applied more by then
        confirming = asyncio.create_task(self._consensus.confirm())  # the others hear with it of what is committed
        self._confirming.add(confirming)
        confirming.add_done_callback(self._confirming.discard)
        confirming.add_done_callback(outcome_seen)
        if leadership.term == followed_in:
            return revision
        try:
            await confirming
        except NotLeader:
            return None
        return revision

    async def _at_leader(
        self, here: Callable[[], Awaitable[T | None]], ask: "Callable[[pb_grpc.SitesAsyncStub], Awaitable[T | None]]"
    ) -> T:
        """Do it where the leader is, as soon as there is one.

        Whoever comes when that has taken too long already is sent to the next site at once.
        """
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        while True:
            self._changed.clear()
            leadership, done = self._consensus.leadership(), None
            leader = self._sites.get(leadership.leader_id or "")
            if leadership.is_leader:
                done = await here()
            elif leader is not None:
                done = await ask(leader)
            if done is not None:
                return done
            if now_s() >= min(began_s, math.inf if self._alone_since_s is None else self._alone_since_s) + ELECTION_S:
                break
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOK_AGAIN_S):
                    await self._changed.wait()
        why = leadership.why_none or "two of three must be up and reach each other"
        raise StoreUnavailable(f"this site hears no leader of the store: {why}")

    def _leadership_changed(self, leadership: Leadership) -> None:
        now_s, before, self._leader_id = asyncio.get_running_loop().time(), self._leader_id, leadership.leader_id
        if leadership.leader_id is not None:
            self._alone_since_s = None
        elif self._alone_since_s is None:
            # So those who are cut off from the leader alone get to the third site before their datanode is given up.
            heard_s_ago = self._consensus.led_ago_ms().get(before or "", 0.0) / 1000
            self._alone_since_s = now_s - min(heard_s_ago, ELECTION_S / 2)
        if leadership.leader_id != before:
            for question, longer_s in self._questions.items():
                question.reschedule(now_s + longer_s)  # a leader that lost its power, or its link, never says no
            self._questions.clear()
        log.info("leadership", term=leadership.term, leader_id=leadership.leader_id, mine=leadership.is_leader)
        self._changed.set()
