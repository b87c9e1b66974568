"""The Nodes service: registration, release, orders and reports."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any

import structlog

from groundwork.core import reports
from groundwork.core.errors import BadInput, Refused, Unknown
from groundwork.core.ids import Lane, Locality, check_node_id, generation_of, token_at
from groundwork.core.orders import Order, Orders, TrimOrder
from groundwork.core.reports import Serving, Stopped
from groundwork.core.table import Table
from groundwork.core.wire import add_orders, orders_to_wire, table_to_wire
from groundwork.protos.metasrv.v1 import nodes_pb2
from groundwork.protos.metasrv.v1.nodes_pb2_grpc import NodesServicer, NodesStub
from metasrv.api.batches import Batcher
from metasrv.api.feeds import QUIET_S, Feed, Slices
from metasrv.api.parts import Parts
from metasrv.api.reports import REPORTS_MAX, reports_from_wire
from metasrv.api.state_feeds import NODE, TRIM, Key
from metasrv.core import commands
from metasrv.core.machine import Machine
from metasrv.core.replicated.orders import orders_for, orders_of, trim_orders_of
from metasrv.core.replicated.records import LANES_MAX

log = structlog.get_logger()
REPORTS_WAITING_MAX = 200_000
PROMPT_COMMITS_MAX = 8  # in flight
REFUSED_LOGGED_MAX = 10  # of one request
ORDERS_IN_SLICE = 500
TABLES_IN_REPLY_MAX, REPLY_FULL_BYTES = 20, 1 << 20  # each may have megabytes, and a connection takes 64 MB
REGISTER_TRIES = 3


class Nodes(NodesServicer):
    """See the module docstring."""

    def __init__(self, parts: Parts) -> None:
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

    async def Orders(self, request: nodes_pb2.OrdersRequest, context: Any) -> AsyncIterator[nodes_pb2.OrdersReply]:
        """All orders, then what changes."""
        node_id, incarnation = request.sender.node_id, request.sender.incarnation
        self._check_incarnation(node_id, incarnation)
        in_progress = self._metrics.watchers.labels("orders").track_inprogress()
        with self._feeds.orders(node_id) as feed, self._feeds.phase() as phase_s, in_progress:
            writer = _OrdersWriter(self._machine, self._feeds.slices, self._one_snapshot, node_id)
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
            incarnation=outcome.value, lease_ms=config.lease_ms, beat_ms=config.beat_ms, revision=outcome.revision
        )

    async def _skip_tokens(self) -> None:
        """Its folder may be an older copy. Lanes and files must not get names that backups have from the time since."""
        token = token_at(generation_of(self._machine.state.next_token), self._proposer.clock.wall_ms())
        await self._proposer.propose(commands.ReserveTable(newest_token=token))
        self._skips_tokens = False

    def _registration(self, request: nodes_pb2.RegisterRequest, node_id: str) -> commands.Register:
        state = self._machine.state
        held = state.nodes.get(node_id)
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
            heard=self._book.may_register(state, node_id, self._proposer.clock.now_ms()),
        )

    async def _release(self, request: nodes_pb2.ReleaseRequest) -> nodes_pb2.ReleaseReply:
        sender = request.sender
        node = self._machine.state.nodes.get(sender.node_id)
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
        if opened := [item for item in items if isinstance(item, Serving)]:
            seal_s, claim_s, replay_s = map(self._metrics.failover_s.labels, ("seal", "claim", "replay"))
            for item in opened:
                seal_s.observe(item.seal_ms / 1000)
                claim_s.observe(item.claim_ms / 1000)
                replay_s.observe(item.replay_ms / 1000)
        revision = self._machine.state.revision
        prompt = [item for item in items if isinstance(item, (Stopped, Serving))]
        others = [item for item in items if not isinstance(item, (Stopped, Serving))]
        for batcher, some in ((self._prompt, prompt), (self._reports, others)):
            for start in range(0, len(some), REPORTS_MAX):
                revision = await batcher.submit(some[start : start + REPORTS_MAX])
        return nodes_pb2.ReportReply(revision=revision, refused=refused)

    async def _commit_reports(self, items: Sequence[reports.Report]) -> int:
        outcome = await self._proposer.commit(commands.Reports(items=tuple(items)))
        for index, reason in outcome.rejected[:10]:
            log.info("report_rejected", kind=type(items[index]).__name__, node_id=items[index].node_id, reason=reason)
        return outcome.revision


class _OrdersWriter:
    """What one Orders stream has sent so far, and what it sends next."""

    def __init__(self, machine: Machine, slices: Slices, one_snapshot: asyncio.Lock, node_id: str) -> None:
        self._machine, self._slices, self._one_snapshot = machine, slices, one_snapshot
        self._node_id = node_id
        self._schemas: dict[int, int] = {}  # table id -> schema version sent
        self._trims: dict[Lane, TrimOrder] = {}

    async def replies(self, feed: Feed[Key]) -> AsyncIterator[nodes_pb2.OrdersReply]:
        """A snapshot, or the changes since, behind the tables that they need; with nothing new, an empty message.

        Encoded in slices, to stall nobody.
        """
        keys = feed.take()
        if keys is None:
            snapshot = asyncio.create_task(self._snapshot())
            try:
                while not (await asyncio.wait([snapshot], timeout=QUIET_S))[0]:
                    yield nodes_pb2.OrdersReply()  # or its datanode would give up, and lose its place
            finally:
                snapshot.cancel()
            tables, reply = snapshot.result()
        elif keys:
            tables, reply = await self._encoded(keys)
        else:
            tables, reply = (), nodes_pb2.OrdersReply(revision=self._machine.state.revision)
        some = nodes_pb2.OrdersReply()
        for table in tables:
            some.tables.append(table_to_wire(table))
            if table is tables[-1] or len(some.tables) >= TABLES_IN_REPLY_MAX or some.ByteSize() >= REPLY_FULL_BYTES:
                yield some
                some = nodes_pb2.OrdersReply()
        yield reply

    async def _snapshot(self) -> tuple[Sequence[Table], nodes_pb2.OrdersReply]:
        """Snapshots are made one at a time. If hundreds were made side by side, each would take as long as all."""
        async with self._one_snapshot:
            await self._slices.next()
            return await self._encoded(None)

    async def _encoded(self, keys: set[Key] | None) -> tuple[Sequence[Table], nodes_pb2.OrdersReply]:
        state = self._machine.state
        if keys is None:
            orders = orders_of(state, self._node_id)
            self._schemas.clear()
            trims = trim_orders_of(state, self._node_id)
            self._trims.clear()
        else:
            orders = orders_for(state, self._node_id, [k for kind, k in keys if kind == "region"])
            trims = trim_orders_of(state, self._node_id) if TRIM in keys or NODE in keys else []
        widened = [] if keys is None else [k for kind, k in keys if kind == "table" and k in self._schemas]
        reply = orders_to_wire(Orders(state.revision, trims=self._new_trims(trims), snapshot=keys is None))
        tables = self._new_tables(orders, widened)
        for start in range(0, len(orders), ORDERS_IN_SLICE):
            add_orders(reply, orders[start : start + ORDERS_IN_SLICE])
            await (self._slices.next() if keys is None else asyncio.sleep(0))  # what is new waits for nobody
        return tables, reply

    def _new_trims(self, trims: Sequence[TrimOrder]) -> tuple[TrimOrder, ...]:
        new = tuple(t for t in trims if self._trims.get(t.lane) != t)
        self._trims.update((t.lane, t) for t in new)
        return new

    def _new_tables(self, orders: Sequence[Order], widened: Sequence[int]) -> tuple[Table, ...]:
        found = []
        for table_id in sorted({o.table_id for o in orders} | set(widened)):
            table = self._machine.state.tables.get(table_id)
            if table is not None and self._schemas.get(table_id) != table.schema.version:
                self._schemas[table_id] = table.schema.version
                found.append(table.as_stored())
        return tuple(found)
