"""The Admin service: what operators ask. What they change is in metasrv/core/commands; followers forward it."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any

import msgspec
import structlog

from groundwork.core.errors import BadInput, MetasrvError, NotLeader, Refused, Unknown
from groundwork.core.ids import region_text
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminServicer, AdminStub
from metasrv.api.dashboard import Summary
from metasrv.api.interceptor import was_forwarded, who_asks
from metasrv.api.parts import Parts
from metasrv.api.refusals import Refusals
from metasrv.api.status import StatusFace
from metasrv.api.turns import Turns
from metasrv.api.veto import Veto
from metasrv.api.wire import event_to_wire, plan_to_wire, procedure_to_wire
from metasrv.core import procedures
from metasrv.core.acts import arguments_kept, has_room
from metasrv.core.commands import (
    AcceptLossRequest,
    Asked,
    Caller,
    CancelRequest,
    DrainRequest,
    MigrateRequest,
    Note,
    Plan,
    Request,
    ResumeRequest,
    Undrain,
    cut,
    read_request,
)
from metasrv.core.explain import explain_node, explain_region
from metasrv.core.replicated.audit import listed
from metasrv.core.replicated.records import NodeStatus
from metasrv.core.verdicts import NO_LEADER

log = structlog.get_logger()
WAIT_MS = 1_000
EVENTS_IN_SLICE = 50
EXPORT_MS = 3_000
NOT_EXPORTED = (
    "the cluster is given up, but its metadata are not in the object store yet, which may be full or away: keep all "
    "metasrv and their folders, and type `metactl meta export` again until it ends without an error"
)


class Admin(AdminServicer):
    """See the module docstring."""

    def __init__(self, parts: Parts, status: StatusFace, summary: Summary) -> None:
        self._machine, self._proposer, self._forwarder = parts.machine, parts.proposer, parts.forwarder
        self._book, self._feeds, self._peers, self._metrics = parts.book, parts.feeds, parts.peers, parts.metrics
        self._status, self._summary, self._given_up = status, summary, parts.given_up
        self._refusals, self._turns = Refusals(parts), Turns()
        self._require_state, self._in_store = parts.require_state, parts.config.state == "store"
        self._veto = Veto(parts.config.veto, parts.clock) if parts.config.veto else None

    async def Status(self, request: admin_pb2.StatusRequest, context: Any) -> admin_pb2.StatusReply:
        """The leader's view; a replica that is asked by another one answers for itself."""
        if was_forwarded(context) and request.sender.node_id in self._peers.others:
            return await self._status.of_peer(request.of) if request.of else self._status.local()
        return await self._status.of_cluster(request, context)

    async def Operate(self, request: admin_pb2.OperateRequest, context: Any) -> admin_pb2.PlanReply:
        """A change: its plan, and without dry_run what the plan says."""
        request.who = who_asks(request.who, context, self._peers.addresses)
        return await self._forwarder.run(request, context, self._operate, lambda c: AdminStub(c).Operate)

    def denied(self, request: admin_pb2.OperateRequest, context: Any, error: MetasrvError) -> None:
        """Somebody asked for a change, and his certificate does not allow it."""
        self._refusals.note(request, who_asks(request.who, context, self._peers.addresses), error)

    async def stop(self) -> None:
        """End what goes on in the background."""
        await self._refusals.stop()

    async def Procedures(self, request: admin_pb2.ProceduresRequest, context: Any) -> admin_pb2.ProceduresReply:
        """Those in flight, and on request those that ended."""
        self._require_state()
        state = self._machine.state
        views = procedures.running(state) + (procedures.ended(state) if request.all else [])
        return admin_pb2.ProceduresReply(procedures=[procedure_to_wire(v) for v in views])

    async def Explain(self, request: admin_pb2.ExplainRequest, context: Any) -> admin_pb2.ExplainReply:
        """Sentences; with the leader's view of the node where there is a leader in reach (P6)."""
        if bool(request.node_id) == bool(request.region_id):
            raise BadInput("node_id", "name either a node_id or a region_id")
        try:
            return await self._forwarder.run(request, context, self._explain, lambda c: AdminStub(c).Explain)
        except NotLeader:
            known = await self._explain(request)
            return admin_pb2.ExplainReply(sentences=[NO_LEADER, *known.sentences])

    async def Overview(self, request: admin_pb2.OverviewRequest, context: Any) -> admin_pb2.OverviewReply:
        """What the dashboard shows."""
        made, age_ms = await self._summary.latest()
        return admin_pb2.OverviewReply(document=made, age_ms=age_ms)

    async def Events(self, request: admin_pb2.EventsRequest, context: Any) -> AsyncIterator[admin_pb2.Event]:
        """The audit trail after from_revision, or what operators did; with `follow` as it grows."""
        if not request.follow:
            self._require_state()
        async for event in self.events(request.from_revision, request.follow, request.acts, request.generation):
            yield event

    async def events(
        self, from_revision: int, follow: bool, acts: bool = False, generation: int = 0
    ) -> AsyncIterator[admin_pb2.Event]:
        """As Events, for HTTP too."""
        with self._feeds.audit.reader() as feed, self._metrics.watchers.labels("events").track_inprogress():
            while not self._feeds.closing:
                feed.take()
                newest, fork = self._machine.state.generation, 0
                if generation > newest:  # it may have been given up, and have events that the cluster has lost
                    raise Unknown(f"this replica is of generation {newest}, and you have heard of {generation}")
                if 0 < generation < newest:
                    fork = self._machine.forked_at(generation)
                    from_revision = min(from_revision, fork - 1)
                for count, event in enumerate(self._machine.events(from_revision + 1, acts), 1):
                    if count % EVENTS_IN_SLICE == 0:
                        await self._feeds.slices.next()
                    from_revision = max(from_revision, event.revision)
                    told = event_to_wire(event)
                    told.generation = generation = newest if event.revision >= fork else generation
                    yield told
                if not follow:
                    return
                await feed.wait(WAIT_MS)
        if not follow:  # an empty answer would say that nothing has happened
            raise Unknown("this replica is stopping")

    async def _operate(self, request: admin_pb2.OperateRequest) -> admin_pb2.PlanReply:
        wait_ms = 0 if self._machine.state.closed else EXPORT_MS  # who asks again hears why at once
        done = await self._answer(request, read_request(request.name, request.body))
        if self._machine.state.closed and not request.dry_run:
            try:
                async with asyncio.timeout(wait_ms / 1000):
                    await self._given_up.wait()  # or whoever stops this process next would stop it too early
            except TimeoutError:
                raise Unknown(NOT_EXPORTED) from None
        return done

    async def _answer(self, request: admin_pb2.OperateRequest, asked: Request) -> admin_pb2.PlanReply:
        """An operator who hears of a refusal, or that there is nothing to do, can rely on it.

        So can who reads the audit: a refusal is noted only when no other attempt can be carried out any more.
        """
        unrecorded = dict[Refused, str]()  # with its plan, if any. What the log itself refuses is in the audit already
        carry_out = partial(self._carry_out, request, asked, unrecorded)
        try:
            if request.dry_run:  # `metactl` ends where its plan is refused, and `--wait` where nothing is left to do
                return await self._proposer.answer_as_leader("", carry_out)
            if not asked.is_act or _by_program(request, asked):
                return await carry_out()
            done = await self._proposer.answer_once(request.request_id, carry_out)
            if done.committed or await self._proposer.decline(request.request_id):
                return done
            return await carry_out()
        except Refused as error:
            if error in unrecorded and asked.is_act and not request.dry_run:
                self._refusals.note(request, request.who, error, unrecorded[error])
            raise

    async def _carry_out(
        self, request: admin_pb2.OperateRequest, asked: Request, unrecorded: dict[Refused, str]
    ) -> admin_pb2.PlanReply:
        levels = await self._status.levels() if asked.about_replicas else {}
        if done := self._repeated(request, asked):
            return done
        if self._veto is not None and _may_be_vetoed(request, asked):
            with _refusal_into(unrecorded):
                plan = self._plan(request, asked, levels)
            shown = plan_to_wire(plan, committed=False)
            if not (plan.command or plan.transfer_to):
                return shown  # the next plan may have something to do, about which nobody was asked
            if not (isinstance(plan.command, Undrain) and self._failover_may_wait()):
                with _refusal_into(unrecorded, shown.summary):
                    await self._veto.ask(request, shown.summary)
        acts = asked.is_act and not request.dry_run
        async with self._turns.of(asked) if acts else nullcontext():
            if done := self._repeated(request, asked):
                return done
            with _refusal_into(unrecorded):
                plan = self._plan(request, asked, levels)
            if request.dry_run or not (plan.command or plan.transfer_to):
                return plan_to_wire(plan, committed=False)
            done = await self._commit(request, asked, plan)
        if plan.command is None:
            await self._transfer(request, plan.transfer_to)
        return done

    def _failover_may_wait(self) -> bool:
        """Whether regions need another owner. A silent or unwell datanode keeps its regions until another has room."""
        state = self._machine.state
        views = self._book.inventory(state, self._proposer.clock.now_ms())
        failing = (name for name in views.odd if state.nodes[name].status is NodeStatus.SUSPECT or views[name].trouble)
        return bool(state.lost) or any(map(state.node_region_count, failing))

    async def _transfer(self, request: admin_pb2.OperateRequest, to: str) -> None:
        """Hand over leadership. The audit has the act already, so add a record if it fails."""
        try:
            await self._proposer.consensus.transfer(to)
        except (NotLeader, Unknown, asyncio.CancelledError) as error:
            why = error if isinstance(error, MetasrvError) else Unknown(f"{to} was not seen to take over in time")
            # The request id is left out, so that each retry gets its own record.
            self._refusals.note(admin_pb2.OperateRequest(name=request.name, body=request.body), request.who, why)
            raise

    def _repeated(self, request: admin_pb2.OperateRequest, asked: Request) -> admin_pb2.PlanReply | None:
        """The answer to a repeat of what was committed: what it planned may not be there any more."""
        state = self._machine.state
        held = state.done(request.request_id)
        if held is None:
            return None
        act = next((act for act in reversed(state.acts) if act.revision <= held.revision), None)
        summary = act.sentence if act and act.revision == held.revision else "Committed already."
        return admin_pb2.PlanReply(
            committed=True, procedure_id=_begun(asked, held.value), revision=held.revision, summary=summary
        )

    def _plan(self, request: admin_pb2.OperateRequest, asked: Request, levels: Mapping[str, int]) -> Plan:
        state, clock, replicas = self._machine.state, self._proposer.clock, (self._peers.node_id, *self._peers.others)
        sender = request.sender
        caller = Caller(
            request.who, sender.node_id, replicas, clock.wall_ms(), levels, sender.incarnation, self._in_store,
            self._turns.planned(state),
        )  # fmt: skip
        plan = asked.plan(state, self._book.inventory(state, clock.now_ms()), caller)
        if plan.command and (needs := self._proposer.why_too_new(plan.command)):
            raise Refused("conflict", f"{needs}. After that, the plan is: {plan.sentence}")
        if request.shown and request.shown != plan_to_wire(plan, committed=False).summary:
            raise Refused("conflict", f"the plan has changed, so nothing was done. Now it is: {plan.sentence}")
        return plan

    async def _commit(self, request: admin_pb2.OperateRequest, asked: Request, plan: Plan) -> admin_pb2.PlanReply:
        """What a datanode or a frontend asks for pushes no act of an operator out of the record."""
        log.info("operation", name=request.name, who=request.who, sentence=plan.sentence)
        told, wall_ms = None, self._proposer.clock.wall_ms()
        if asked.is_act and (not _by_program(request, asked) or has_room(self._machine.state.acts, wall_ms)):
            told = Asked(request.name, arguments_kept(request.body), cut(plan_to_wire(plan, committed=False).summary))
        if plan.command is None:  # without the request id: it is not done yet
            await self._proposer.commit(Note(kind="transfer", sentence=plan.sentence, who=request.who, asked=told))
            return plan_to_wire(plan, committed=True)
        command = msgspec.structs.replace(plan.command, who=request.who, request_id=request.request_id, asked=told)
        with self._turns.committing(command):
            outcome = await self._proposer.commit(command)
        return plan_to_wire(plan, True, _begun(asked, outcome.value), outcome.revision)

    async def _explain(self, request: admin_pb2.ExplainRequest) -> admin_pb2.ExplainReply:
        self._require_state()
        state = self._machine.state
        leads = self._proposer.consensus.leadership().is_leader
        inventory = self._book.inventory(state, self._proposer.clock.now_ms()) if leads else None
        if request.region_id:
            if request.region_id not in state.regions:
                raise Refused("not_found", f"there is no region {region_text(request.region_id)}")
            owner = state.nodes.get(state.regions[request.region_id].lane.node_id)
            beat = self._book.last_beat(owner) if owner else None
            arrives = bool(state.arriving_of([request.region_id], self._proposer.clock.wall_ms()))
            return admin_pb2.ExplainReply(sentences=explain_region(state, request.region_id, inventory, beat, arrives))
        if request.node_id not in state.nodes:
            raise Refused(
                "not_found",
                f"no datanode {request.node_id!r} is registered (registered: {listed(sorted(state.nodes)) or 'none'}); "
                "a table is named as `metactl tables` lists it, and a region is TABLE.PARTITION, such as 1.0",
            )
        beat = self._book.last_beat(state.nodes[request.node_id])
        return admin_pb2.ExplainReply(sentences=explain_node(state, request.node_id, inventory, beat))


def _may_be_vetoed(request: admin_pb2.OperateRequest, asked: Request) -> bool:
    """A datanode that stops cannot wait for anybody, nor can failovers that were paused."""
    free = asked == DrainRequest(request.sender.node_id) or isinstance(asked, ResumeRequest)
    return asked.is_act and not request.dry_run and not free


def _by_program(request: admin_pb2.OperateRequest, asked: Request) -> bool:
    """Datanodes and frontends have to name themselves, and may ask for nothing else (roles.py).

    The name of anybody else who asks for a move was taken off (interceptor.py).
    """
    sender = request.sender.node_id
    return bool(sender) and (asked == DrainRequest(sender) or isinstance(asked, MigrateRequest))


def _begun(asked: Request, value: int) -> int:
    """The procedure that a command began. The value of a cancel counts regions; that of an acceptance is an epoch."""
    return 0 if isinstance(asked, (CancelRequest, AcceptLossRequest)) else value


@contextmanager
def _refusal_into(refusals: dict[Refused, str], plan: str = "") -> Iterator[None]:
    try:
        yield
    except Refused as error:
        refusals[error] = plan
        raise
