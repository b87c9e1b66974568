"""Commands on their way into the log: encoded, timed, counted, and their refusals turned into typed errors."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

import msgspec
import structlog

from groundwork.core.consensus import Applied, Consensus
from groundwork.core.errors import BadInput, NotLeader, Refused, Unknown
from groundwork.core.ports import Clock
from groundwork.runtime.outcomes import outcome_seen
from metasrv.api.metrics import Metrics
from metasrv.core.commands import Command, Decline, encode
from metasrv.core.lost_changes import has_just_begun_again
from metasrv.core.machine import Machine
from metasrv.core.replicated.audit import Outcome

log = structlog.get_logger()
PROPOSE_DEADLINE_MS = 5_000
FOLLOWED_MS_MAX = 3_600_000  # a last resort: the log answers each command when its leadership ends, too
Proposals = list[asyncio.Task[Applied]]
R = TypeVar("R")


class Proposer:
    """The one way by which anything in this program changes the replicated state."""

    def __init__(self, consensus: Consensus, machine: Machine, clock: Clock, metrics: Metrics) -> None:
        self.consensus = consensus
        self.clock = clock
        self._machine = machine
        self._metrics = metrics
        self.made_lost_changes = 0  # the generation for which this replica has done so
        self._followed: dict[asyncio.Task[Any] | None, Proposals] = {}

    @property
    def waits_for_lost_changes(self) -> bool:
        """Whether a new generation has yet to learn what its regions know (metasrv/core/lost_changes.py)."""
        state = self._machine.state
        return has_just_begun_again(state) and self.made_lost_changes < state.generation

    def why_too_new(self, command: Command) -> str:
        """The refusal of a command at which an older replica would stop (docs/decisions/0026); "" for any other."""
        active = self._machine.state.feature_level
        if command.feature_level > active:
            return f"it needs feature level {command.feature_level}, and {active} is active: see `metactl activate`"
        return ""

    async def propose(self, command: Command, deadline_ms: float = PROPOSE_DEADLINE_MS) -> Outcome:
        """The outcome, refused or not. Raises NotLeader, Unknown, BadInput (too large)."""
        if self.waits_for_lost_changes and self.consensus.leadership().is_leader:
            raise Unknown("a new generation begins: the leader reads the manifests of all regions first")
        return await self.propose_first(command, deadline_ms)

    async def propose_first(self, command: Command, deadline_ms: float = PROPOSE_DEADLINE_MS) -> Outcome:
        """As propose, for what a new generation must do before anything else."""
        if needs := self.why_too_new(command):
            return Outcome(self._machine.state.revision, type(command).__name__, refused=needs)
        began_ms = self.clock.now_ms()
        stamped = msgspec.structs.replace(command, wall_ms=self.clock.wall_ms())
        with self._metrics.in_flight.track_inprogress():
            applied = await self._applied(encode(stamped), deadline_ms)
        self._metrics.propose_s.observe((self.clock.now_ms() - began_ms) / 1000)
        outcome = applied.outcome
        if not isinstance(outcome, Outcome):
            raise Unknown(
                f"the state machine answered {type(outcome).__name__}: this replica restored a snapshot since"
            )
        if outcome.refused:
            self._metrics.command_refusals.labels(type(command).__name__).inc()
            log.info("command_refused", kind=outcome.kind, reason=outcome.refused, revision=outcome.revision)
        return outcome

    @contextmanager
    def followed(self, proposals: Proposals) -> Iterator[None]:
        """List what this task proposes. Each is done once it has an outcome, also where the task gave up before."""
        task = asyncio.current_task()
        self._followed[task] = proposals
        try:
            yield
        finally:
            del self._followed[task]

    async def _applied(self, command: bytes, deadline_ms: float) -> Applied:
        proposals = self._followed.get(asyncio.current_task())
        if proposals is None:
            return await self.consensus.propose(command, deadline_ms)
        proposal = asyncio.create_task(self.consensus.propose(command, FOLLOWED_MS_MAX), name="proposal")
        proposal.add_done_callback(outcome_seen)
        proposals.append(proposal)
        await asyncio.wait([proposal], timeout=deadline_ms / 1000)
        if not proposal.done():
            raise Unknown(f"the log took over {deadline_ms:.0f} ms: the command may still commit")
        return proposal.result()

    async def commit(self, command: Command, deadline_ms: float = PROPOSE_DEADLINE_MS) -> Outcome:
        """As propose, but a refusal is raised."""
        outcome = await self.propose(command, deadline_ms)
        if outcome.refused:
            raise self.refusal(outcome)
        return outcome

    async def answer_once(self, request_id: str, answer: Callable[[], Awaitable[R]]) -> R:
        """What `answer` returns. Its refusal is raised only once it is final: see decline()."""
        try:
            return await answer()
        except (Refused, BadInput) as refused:
            try:
                if await self.decline(request_id):
                    raise
            except Unknown as error:
                raise Unknown(f"it would be refused ({refused}), but that could not be logged: {error}") from error
        return await answer()  # as a repeat of what was carried out

    async def confirm(self) -> int:
        """The term, as Consensus.confirm. Raises Unknown with the reason where the log is known to be held up."""
        if why := self.consensus.leadership().why_none:
            raise Unknown(why)
        return await self.consensus.confirm()

    async def answer_as_leader(self, request_id: str, answer: Callable[[], Awaitable[R]]) -> R:
        """What `answer` returns or raises. Where that request is not in the log, it is made sure who leads first.

        A leader that was replaced would say "it exists" of a table that its successor has dropped. Raises NotLeader.
        """
        term = self.consensus.leadership().term

        async def check() -> None:
            if request_id not in self._machine.state.answers and await self.confirm() != term:
                raise NotLeader(None)

        try:
            found = await answer()
        except (Refused, BadInput):
            await check()
            raise
        await check()
        return found

    async def decline(self, request_id: str) -> bool:
        """Make sure that a request is never carried out. False where another attempt of it was, meanwhile.

        A caller sends a request by several replicas. One that a slow link delivers late would drop what was made since.
        """
        state = self._machine.state
        if request_id and request_id not in state.answers and not state.closed:
            await self.propose(Decline(request_id=request_id))
        return self._machine.state.done(request_id) is None

    def refusal(self, outcome: Outcome) -> Refused:
        """A cluster that was given up refuses everything, also what its successor will take."""
        return Refused("closed" if self._machine.state.closed else "conflict", outcome.refused)
