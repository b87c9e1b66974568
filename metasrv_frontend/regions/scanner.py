"""Reads regions for queries, in parallel and through failovers, inside the deadline and a budget of bytes.

A region's rows count only as a whole: when its stream breaks, what came is thrown away and the region read again. They
are not looked at here: the pieces of a region are one Arrow stream.
"""

import asyncio

import grpc
import grpc.aio

from groundwork.core.errors import MetasrvError
from groundwork.core.routes import Route
from groundwork.protos.datanode.v1 import datanode_pb2
from groundwork.runtime.outcomes import outcome_seen
from metasrv_frontend.core.budget import Share
from metasrv_frontend.core.explaining import Sent
from metasrv_frontend.core.outcomes import FailedAttempt, Then, refusal_of
from metasrv_frontend.core.pushdown import Read, regions_of_need
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.regions.datanodes import Datanodes, unreachable
from metasrv_frontend.regions.owners import Owners
from metasrv_frontend.regions.route_waits import RouteWaits
from metasrv_frontend.regions.streams import Disk, Stream

LOOK_MS = 300  # how often a silent stream is held against news of a newer route


class NotComputed(MetasrvError):
    """A datanode cannot run its part of a query: ask it for the rows."""


class RegionReader:
    """See the module docstring."""

    def __init__(self, owners: Owners, waits: RouteWaits, nodes: Datanodes, metrics: Metrics) -> None:
        self._owners = owners
        self._waits = waits
        self._nodes = nodes
        self._metrics = metrics

    async def read(
        self, read: Read, strong: bool, until_ms: float, budget: Share, question: int = 0, disk: Disk | None = None,
        expired: bool = False,
    ) -> list[Sent]:  # fmt: skip
        """What each region sends, on `disk` where the budget has no room for it.

        Datanodes let scans of one `question` take turns with those of others. With `expired` they also send the rows
        that are past the time to live and still stored.
        Raises RegionUnreachable, NotComputed, TooMuchData, Overloaded.
        """
        table, need = read.table, read.need
        columns = [c for c in table.schema.columns if c.name in need.columns] or [table.schema.time]
        stored = {tag.name: tag.stored_name for tag in table.schema.tags}
        tags = [datanode_pb2.TagValues(column=stored[name], values=values) for name, values in need.tags]

        began_ms = self._owners.clock.now_ms()

        async def attempt(route: Route, left_ms: float) -> Sent | FailedAttempt:
            with self._nodes.calling(route) as (stub, target):
                request = datanode_pb2.ScanRequest(
                    target=target,
                    region_id=route.region_id,
                    epoch=route.epoch,
                    schema_version=table.schema.version,
                    columns=[c.stored_name for c in columns],
                    names=[c.name for c in columns],
                    from_ns=need.from_ns if need.bounded else 0,
                    to_ns=need.to_ns if need.bounded else 0,
                    limit=need.limit,
                    strong=strong,
                    fragment=read.fragment,
                    tags=tags,
                    question=question,
                    expired=expired,
                    looks=read.looks,
                )
                found = await self._collect(stub.Scan(request, timeout=left_ms / 1000), route, Stream(budget, disk))
            if read.fragment and isinstance(found, FailedAttempt) and found.code == "BAD_REQUEST":
                raise NotComputed(found.message)
            if isinstance(found, FailedAttempt):
                self._nodes.refused(route, found)
                return found
            stream, cost = found
            took_ms = self._owners.clock.now_ms() - began_ms
            return Sent(stream.file or stream.pieces, stream.size, route.region_id, route.node_id, took_ms, cost)

        return await self._owners.ask(regions_of_need(table, need), until_ms, attempt)

    async def _collect(
        self, stream: "grpc.aio.UnaryStreamCall[datanode_pb2.ScanRequest, datanode_pb2.ScanReply]", route: Route,
        found: Stream,
    ) -> tuple[Stream, datanode_pb2.ScanCost] | FailedAttempt:  # fmt: skip
        """All of one stream, which ends here; it stays in the budget, or a refusal and nothing does."""
        cost = datanode_pb2.ScanCost()
        kept = False
        try:
            while True:
                reply = await self._next(stream, route)
                if isinstance(reply, FailedAttempt):
                    return reply
                if reply is None:
                    break
                if reply.HasField("refused"):
                    refusal = refusal_of(reply.refused)
                    return refusal or FailedAttempt("UNKNOWN_OUTCOME", Then.NEWER_ROUTE, "refused without a reason")
                await found.add(reply.ipc)
                cost = reply.cost
            kept = found.is_whole
        except grpc.aio.AioRpcError as error:
            return unreachable(route.node_id, error)
        else:
            self._metrics.scanned_bytes.inc(found.size)
            ended = FailedAttempt("NO_ANSWER", Then.NEWER_ROUTE, "the stream ended before its end")
            return (found, cost) if kept else ended
        finally:
            stream.cancel()
            if not kept:
                found.give_up()

    async def _next(
        self, stream: "grpc.aio.UnaryStreamCall[datanode_pb2.ScanRequest, datanode_pb2.ScanReply]", route: Route
    ) -> datanode_pb2.ScanReply | FailedAttempt | None:
        """The next piece, None at the end, or a refusal when the stream is silent and the region has moved."""
        reading = asyncio.ensure_future(stream.read())
        reading.add_done_callback(outcome_seen)
        try:
            while True:
                done, _ = await asyncio.wait({reading}, timeout=LOOK_MS / 1000)
                if done:
                    reply = reading.result()
                    return reply if isinstance(reply, datanode_pb2.ScanReply) else None
                if await self._waits.newer(route.region_id, route.epoch, 0) is not None:
                    return FailedAttempt(
                        "NO_ANSWER", Then.NEWER_ROUTE, f"{route.node_id} is silent and the region moved"
                    )
        finally:
            reading.cancel()
