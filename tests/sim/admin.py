"""Typed callers for metasrv's Admin service: what `metactl` and drills use.

Every call tries the replicas in turn inside its deadline. Raises BadInput, Refused, ForeignCluster; Unknown at the
deadline: then ask again under the same request id, which is applied once.
"""

from collections.abc import AsyncIterator, Sequence

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.protos.metasrv.v1 import admin_pb2, catalog_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from metasrv.core.commands import (
    OPERATIONS,
    AcceptLossRequest,
    CancelRequest,
    DrainRequest,
    ExportRequest,
    ForgetRequest,
    MigrateRequest,
    PauseRequest,
    RebalanceRequest,
    Request,
    ResumeRequest,
    TransferRequest,
)

DEADLINE_MS = 10_000


class AdminClient:
    """See the module docstring. `who` goes into the audit trail with every change."""

    def __init__(self, calls: ReplicaCalls, who: str = "") -> None:
        self.calls = calls
        self.who = who

    async def status(self, deadline_ms: float = DEADLINE_MS) -> admin_pb2.StatusReply:
        """Replicas, nodes, counts, pauses."""
        request = admin_pb2.StatusRequest(sender=self.calls.sender)
        return await self.calls.call(lambda c: AdminStub(c).Status, request, deadline_ms)

    async def tables(self, deadline_ms: float = DEADLINE_MS) -> catalog_pb2.ListTablesReply:
        """All tables."""
        return await self.calls.tables(deadline_ms)

    async def migrate(
        self,
        region_ids: Sequence[int],
        to_node: str = "",
        *,
        dry_run: bool = False,
        request_id: str = "",
        deadline_ms: float = DEADLINE_MS,
    ) -> admin_pb2.PlanReply:
        """Move regions; without `to_node` the planner chooses."""
        return await self._change(MigrateRequest(tuple(region_ids), to_node), dry_run, request_id, deadline_ms)

    async def drain(
        self,
        node_id: str,
        *,
        undo: bool = False,
        dry_run: bool = False,
        request_id: str = "",
        deadline_ms: float = DEADLINE_MS,
    ) -> admin_pb2.PlanReply:
        """Move all regions off a node and place none there, or end that (`undo`)."""
        return await self._change(DrainRequest(node_id, undo), dry_run, request_id, deadline_ms)

    async def pause(
        self,
        scope: str,
        for_ms: int,
        reason: str,
        *,
        dry_run: bool = False,
        request_id: str = "",
        deadline_ms: float = DEADLINE_MS,
    ) -> admin_pb2.PlanReply:
        """Take no decisions about a scope (cluster, site/NAME, node/NAME, table/NAME) for a while."""
        return await self._change(PauseRequest(scope, for_ms, reason), dry_run, request_id, deadline_ms)

    async def resume(
        self, scope: str, *, dry_run: bool = False, request_id: str = "", deadline_ms: float = DEADLINE_MS
    ) -> admin_pb2.PlanReply:
        """End a pause."""
        return await self._change(ResumeRequest(scope), dry_run, request_id, deadline_ms)

    async def cancel(
        self, procedure_id: int, *, dry_run: bool = False, request_id: str = "", deadline_ms: float = DEADLINE_MS
    ) -> admin_pb2.PlanReply:
        """Cancel a procedure that has not come to its point of no return."""
        return await self._change(CancelRequest(procedure_id), dry_run, request_id, deadline_ms)

    async def procedures(
        self, *, ended_too: bool = False, deadline_ms: float = DEADLINE_MS
    ) -> Sequence[admin_pb2.Procedure]:
        """Procedures that run, with `ended_too` also those that the audit trail still holds."""
        request = admin_pb2.ProceduresRequest(sender=self.calls.sender, all=ended_too)
        reply = await self.calls.call(lambda c: AdminStub(c).Procedures, request, deadline_ms)
        return reply.procedures

    async def explain(
        self, *, node_id: str = "", region_id: int = 0, deadline_ms: float = DEADLINE_MS
    ) -> Sequence[str]:
        """Why a node or region is where it is, in sentences with figures (P6)."""
        request = admin_pb2.ExplainRequest(sender=self.calls.sender, node_id=node_id, region_id=region_id)
        reply = await self.calls.call(lambda c: AdminStub(c).Explain, request, deadline_ms)
        return reply.sentences

    async def transfer_leader(
        self, to: str, *, dry_run: bool = False, deadline_ms: float = DEADLINE_MS
    ) -> admin_pb2.PlanReply:
        """Hand leadership to a replica."""
        return await self._change(TransferRequest(to), dry_run, "", deadline_ms)

    async def accept_loss(
        self, region_id: int, *, dry_run: bool = False, request_id: str = "", deadline_ms: float = DEADLINE_MS
    ) -> admin_pb2.PlanReply:
        """Let a region that is read-only for damaged entries serve without them, for good."""
        return await self._change(AcceptLossRequest(region_id), dry_run, request_id, deadline_ms)

    async def forget(
        self, node_id: str, *, dry_run: bool = False, request_id: str = "", deadline_ms: float = DEADLINE_MS
    ) -> admin_pb2.PlanReply:
        """Take a datanode that is gone for good off the books."""
        return await self._change(ForgetRequest(node_id), dry_run, request_id, deadline_ms)

    async def rebalance(
        self, *, dry_run: bool = False, request_id: str = "", deadline_ms: float = DEADLINE_MS
    ) -> admin_pb2.PlanReply:
        """Give every datanode its share of the regions now."""
        return await self._change(RebalanceRequest(), dry_run, request_id, deadline_ms)

    async def export(self, *, request_id: str = "", deadline_ms: float = DEADLINE_MS) -> admin_pb2.PlanReply:
        """Give the cluster up, and put its metadata into the object store."""
        return await self._change(ExportRequest(), False, request_id, deadline_ms)

    async def _change(self, asked: Request, dry_run: bool, request_id: str, deadline_ms: float) -> admin_pb2.PlanReply:
        """Say who asks, and under which request id, so that a repeat is applied once."""
        name = next(name for name, kind in OPERATIONS.items() if isinstance(asked, kind))
        return await self.calls.operate(name, asked, self.who, deadline_ms, dry_run=dry_run, request_id=request_id)

    def events(self, from_revision: int = 0, *, follow: bool = False) -> AsyncIterator[admin_pb2.Event]:
        """The audit trail after a revision."""
        return self.calls.events(from_revision, follow=follow)
