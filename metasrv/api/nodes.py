"""The Nodes service: registration, release, orders and reports."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any

import structlog

from groundwork.client.same_store import PROBES
from groundwork.core import reports
from groundwork.core.errors import BadInput, Refused, StoreError, Unknown
from groundwork.core.ids import Locality, check_node_id, first_token, generation_of, token_at
from groundwork.core.reports import Serving, Stopped
from groundwork.objects import generations
from groundwork.objects.keys import check_key
from groundwork.objects.manifests import Readable
from groundwork.protos.metasrv.v1 import nodes_pb2
from groundwork.protos.metasrv.v1.nodes_pb2_grpc import NodesServicer, NodesStub
from metasrv.api.batches import Batcher
from metasrv.api.order_writer import OrderWriter
from metasrv.api.parts import Parts
from metasrv.api.reports import REPORTS_MAX, reports_from_wire
from metasrv.core import commands
from metasrv.core.origin import ORIGIN, is_of_another
from metasrv.core.replicated.records import LANES_MAX

log = structlog.get_logger()
REPORTS_WAITING_MAX = 200_000
PROMPT_COMMITS_MAX = 8  # in flight
REFUSED_LOGGED_MAX = 10  # of one request
REGISTER_TRIES = 3
PROBE_S = 1.0


class Nodes(NodesServicer):
    """See the module docstring."""

    def __init__(self, parts: Parts, store: Readable | None = None) -> None:
        self._store, self._parts = store, parts
        self._machine, self._proposer, self._forwarder = parts.machine, parts.proposer, parts.forwarder
        self._book, self._feeds, self._metrics = parts.book, parts.feeds, parts.metrics
        self._one_snapshot = asyncio.Lock()
        self._skips_tokens = parts.config.state == "store"  # a standalone, once after its start
        self._reports: Batcher[reports.Report, int] = Batcher(self._commit_reports, REPORTS_MAX, REPORTS_WAITING_MAX)
        # A region is without an owner that serves until these are committed: they wait for no commit that is in flight.
        self._prompt: Batcher[reports.Report, int] = Batcher(
            self._commit_reports, REPORTS_MAX, REPORTS_WAITING_MAX, PROMPT_COMMITS_MAX
        )

    async def Register(self, request: nodes_pb2.RegisterRequest, context: Any) -> nodes_pb2.RegisterReply:
        """A new incarnation."""
        return await self._forwarder.run(request, context, self._register, lambda c: NodesStub(c).Register)

    async def Release(self, request: nodes_pb2.ReleaseRequest, context: Any) -> nodes_pb2.ReleaseReply:
        """A witnessed death, or a graceful stop."""
        return await self._forwarder.run(request, context, self._release, lambda c: NodesStub(c).Release)

    async def Report(self, request: nodes_pb2.ReportRequest, context: Any) -> nodes_pb2.ReportReply:
        """What the agent did."""
        return await self._forwarder.run(request, context, self._report, lambda c: NodesStub(c).Report)

    async def FindProbe(self, request: nodes_pb2.FindProbeRequest, context: Any) -> nodes_pb2.FindProbeReply:
        """In the store of this very replica. Raises Unknown where that does not say."""
        key = check_key(PROBES + request.name)
        if self._store is None:
            raise Unknown("this replica has no object store")
        try:
            async with asyncio.timeout(PROBE_S):
                body, marker, origin = await self._store.get_many([key, generations.key_of(1), ORIGIN])
        except (TimeoutError, StoreError) as error:
            raise Unknown(f"the object store did not answer: {error}") from error
        if is_of_another(origin, self._machine.state):
            self._parts.store_is_foreign()
            return nodes_pb2.FindProbeReply(found=False)
        if body is not None:
            self._parts.probes_missed = 0
        elif request.most_found:
            self._parts.probes_missed += 1
        # A standalone waits until its log is back. If its datanode ended it, the next start might begin a new database.
        if marker is None and (body is None or self._parts.config.state == "store"):
            raise Unknown("the object store of this replica is empty: its disk may not be mounted")
        return nodes_pb2.FindProbeReply(found=body is not None)

    async def Orders(self, request: nodes_pb2.OrdersRequest, context: Any) -> AsyncIterator[nodes_pb2.OrdersReply]:
        """What the datanode has missed, or else all its orders; then what changes."""
        node_id, incarnation = request.sender.node_id, request.sender.incarnation
        self._check_incarnation(node_id, incarnation)
        in_progress = self._metrics.watchers.labels("orders").track_inprogress()
        with self._feeds.orders(node_id, request.from_revision) as feed, self._feeds.phase() as phase_s, in_progress:
            writer = OrderWriter(self._machine, self._one_snapshot, node_id)
            while not self._feeds.closing:
                async for reply in writer.replies(feed):
                    self._check_incarnation(node_id, incarnation)  # it may have registered again while it waited
                    yield reply
                await feed.wait_quietly(phase_s)

    def _check_incarnation(self, node_id: str, incarnation: int) -> None:
        node = self._machine.state.nodes.get(node_id)
        if node is None or node.incarnation < incarnation:
            raise Unknown(
                f"this replica has not applied the registration of {node_id} {incarnation:#x} yet: ask another"
            )
        if node.incarnation > incarnation:
            raise Refused("superseded", f"{node_id} has registered again as {node.incarnation:#x}: register")

    async def _register(self, request: nodes_pb2.RegisterRequest) -> nodes_pb2.RegisterReply:
        node_id = check_node_id(request.sender.node_id)
        Locality.parse(request.locality)
        if not request.address:
            raise BadInput("address", "the address where clients reach this datanode is missing")
        if not 1 <= request.lanes <= LANES_MAX:
            raise BadInput("lanes", f"{request.lanes} is not from 1 to {LANES_MAX}")
        if not self._machine.state.cluster_id:
            raise Unknown("the cluster has not begun yet: the leader waits for the object store")
        for _ in range(REGISTER_TRIES):
            if self._machine.state.closed:
                raise Unknown("the metadata were given up here, and go on elsewhere")
            if self._skips_tokens and self._machine.state.nodes:
                await self._skip_tokens()
            command = self._registration(request, node_id)
            outcome = await self._proposer.propose(command)
            if not outcome.refused:
                break
            held = self._machine.state.nodes.get(node_id)
            if command.replaces == (held.incarnation if held else 0) and not self._machine.state.closed:
                raise Refused("register", outcome.refused)
        else:
            raise Unknown(f"{node_id} is being registered by others at the same time: {outcome.refused}")
        config = self._machine.state.config
        log.info("registered", node_id=node_id, incarnation=outcome.value, address=request.address)
        return nodes_pb2.RegisterReply(
            incarnation=outcome.value, lease_ms=config.lease_ms, beat_ms=config.beat_ms, revision=outcome.revision,
            replaced=command.replaces,
        )  # fmt: skip

    async def _skip_tokens(self) -> None:
        """Its folder may be an older copy. Lanes and files must not get names that backups have from the time since."""
        token = token_at(generation_of(self._machine.state.next_token), self._proposer.clock.wall_ms())
        await self._proposer.propose(commands.ReserveTable(newest_token=token))
        self._skips_tokens = False

    def _registration(self, request: nodes_pb2.RegisterRequest, node_id: str) -> commands.Register:
        state = self._machine.state
        held, heard = state.nodes.get(node_id), self._book.may_register(state, node_id, self._proposer.clock.now_ms())
        elsewhere = held and held.folder_id == request.folder_id and held.address != request.address
        if held and elsewhere and heard and state.is_alive(node_id, held.incarnation) and not request.takeover:
            raise Unknown(  # they would replace each other for ever; one that has only moved waits for a lease at most
                f"{node_id} is heard from {held.address}. If this is a copy of its data folder, stop this datanode, "
                "and give it an empty folder and an id of its own"
            )
        return commands.Register(
            request_id=request.request_id,
            node_id=node_id,
            folder_id=request.folder_id,
            locality=request.locality,
            address=request.address,
            lanes=request.lanes,
            capacity_regions=request.capacity_regions,
            replaces=held.incarnation if held else 0,
            takeover=request.takeover,
            level=max(1, request.feature_level),
            heard=heard,
        )

    async def _release(self, request: nodes_pb2.ReleaseRequest) -> nodes_pb2.ReleaseReply:
        sender = request.sender
        node = self._machine.state.nodes.get(sender.node_id)
        if node is None or node.incarnation < sender.incarnation:  # it may have registered with a later leader
            await self._proposer.confirm()
        if node is None:
            raise Refused("not_found", f"no datanode {sender.node_id!r} is registered")
        if node.incarnation == sender.incarnation:
            await self._proposer.commit(
                commands.Release(
                    node_id=sender.node_id,
                    incarnation=sender.incarnation,
                    witness=request.witness[:200],
                )
            )
            log.info("released", node_id=sender.node_id, incarnation=sender.incarnation, witness=request.witness)
        return nodes_pb2.ReleaseReply()

    async def _report(self, request: nodes_pb2.ReportRequest) -> nodes_pb2.ReportReply:
        items, refused = reports_from_wire(request)
        for answer in refused[:REFUSED_LOGGED_MAX]:
            log.warning("report_refused", node_id=request.sender.node_id, kind=answer.kind, why=answer.message)
        revision = self._machine.state.revision
        prompt = [item for item in items if isinstance(item, (Stopped, Serving))]
        # Old lanes are kept while a stay in them is known. A late report of a former generation could end that stay.
        first = first_token(max(self._machine.state.generation, self._parts.config.generation))
        others = [item for item in items if not isinstance(item, (Stopped, Serving)) and item.incarnation >= first]
        for batcher, some in ((self._prompt, prompt), (self._reports, others)):
            for start in range(0, len(some), REPORTS_MAX):
                revision = await batcher.submit(some[start : start + REPORTS_MAX])
        return nodes_pb2.ReportReply(revision=revision, refused=refused)

    async def _commit_reports(self, items: Sequence[reports.Report]) -> int:
        """Where they are too large for one command, in several: they are of many datanodes, which send none again."""
        try:
            outcome = await self._proposer.commit(commands.Reports(items=tuple(items)))
        except BadInput as error:
            if len(items) == 1:
                log.warning("report_refused", node_id=items[0].node_id, kind="bad_report", why=str(error))
                return self._machine.state.revision
            await self._commit_reports(items[: len(items) // 2])
            return await self._commit_reports(items[len(items) // 2 :])
        for index, reason in outcome.rejected[:10]:
            log.info("report_rejected", kind=type(items[index]).__name__, node_id=items[index].node_id, reason=reason)
        return outcome.revision
