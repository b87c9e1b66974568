"""ADMIN: what people order for tables and regions, where no statement of SQL says it."""

import grpc.aio
import pyarrow as pa

from groundwork.client.routes import RouteClient
from groundwork.core.ids import RegionName, region_text, token_text
from groundwork.core.ports import Clock
from groundwork.core.routes import Route
from groundwork.protos.datanode.v1 import datanode_pb2
from metasrv_frontend.catalog import Catalog
from metasrv_frontend.core.outcomes import FailedAttempt, refusal_of
from metasrv_frontend.core.sql.admin import table_named
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.statements import Flush, MigrateRegion, Parsed
from metasrv_frontend.regions.datanodes import Datanodes, unreachable
from metasrv_frontend.regions.owners import Owners
from metasrv_frontend.selects import Asker

FLUSHED = pa.schema({"regions": pa.int64()})
MIGRATED = pa.schema({"procedure_id": pa.string(), "plan": pa.string()})


def columns_of_order(order: Parsed) -> pa.Schema:
    """What it will be answered with."""
    return MIGRATED if isinstance(order, MigrateRegion) else FLUSHED


class Administration:
    """See the module docstring."""

    def __init__(self, catalog: Catalog, routes: RouteClient, owners: Owners, nodes: Datanodes, clock: Clock) -> None:
        self._catalog = catalog
        self._routes = routes
        self._owners = owners
        self._nodes = nodes
        self._clock = clock

    async def flush(self, order: Flush, asker: Asker) -> pa.Table:
        """Have rows in memory written to files, and these merged where that is asked for. Raises RegionUnreachable."""
        if order.table is not None:
            regions = list((await self._catalog.table(order.table, asker.session, asker.until_ms)).region_ids)
        else:
            regions = [(await self._known(order.region, asker)).region_id]

        async def attempt(route: Route, left_ms: float) -> FailedAttempt | None:
            with self._nodes.calling(route) as (stub, target):
                request = datanode_pb2.FlushRequest(target=target, region_ids=[route.region_id], merge=order.merge)
                try:
                    reply = await stub.Flush(request, timeout=left_ms / 1000)
                except grpc.aio.AioRpcError as error:
                    return unreachable(route.node_id, error)
                return refusal_of(reply.outcomes[0])

        return pa.table({"regions": [len(await self._owners.ask(regions, asker.until_ms, attempt))]}, FLUSHED)

    async def migrate(self, order: MigrateRegion, asker: Asker) -> pa.Table:
        """Begin to move a region. Raises BadInput, Refused."""
        route = await self._known(order.region, asker)
        if route.node_id != order.source:
            raise BadValue(f"region {region_text(route.region_id)} is on {route.node_id}, not on {order.source}")
        left_ms = max(1.0, asker.until_ms - self._clock.now_ms())
        body = {"region_ids": [route.region_id], "to": order.target}
        plan = await self._routes.calls.operate("migrate", body, asker.user.name, left_ms)
        procedure = token_text(plan.procedure_id) if plan.committed else None  # None: it is there already
        return pa.table({"procedure_id": [procedure], "plan": [plan.summary]}, MIGRATED)

    async def _known(self, region: int | RegionName, asker: Asker) -> Route:
        if isinstance(region, RegionName):
            table = await self._catalog.table(table_named(region.table), asker.session, asker.until_ms)
            if why := region.why_not(table.partitions):
                raise BadValue(why)
            region = table.region_ids[region.partition]
        route = self._routes.route(region)
        if route is None:
            raise BadValue(f"there is no region {region_text(region)}: information_schema.region_peers has them")
        return route
