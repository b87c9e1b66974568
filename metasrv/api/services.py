"""Everything that one replica answers: all gRPC services behind one guard, and HTTP, over the same state."""

from collections.abc import Callable
from functools import partial

from starlette.applications import Starlette

from groundwork.core.heartbeat import STREAMS
from groundwork.objects.manifests import Readable
from groundwork.protos.metasrv.v1.admin_pb2_grpc import add_AdminServicer_to_server
from groundwork.protos.metasrv.v1.catalog_pb2_grpc import add_CatalogServicer_to_server
from groundwork.protos.metasrv.v1.nodes_pb2_grpc import add_NodesServicer_to_server
from groundwork.protos.metasrv.v1.replica_pb2_grpc import add_ReplicasServicer_to_server
from groundwork.protos.metasrv.v1.routes_pb2_grpc import add_RoutesServicer_to_server
from groundwork.runtime.rpc_checks import CheckedCalls
from groundwork.runtime.shared_port import SharedServer
from metasrv.api.dashboard import Summary
from metasrv.api.heartbeat import Heartbeats
from metasrv.api.http import HttpApi
from metasrv.api.leases import Leases
from metasrv.api.nodes import Nodes
from metasrv.api.operations import Admin
from metasrv.api.parts import Parts
from metasrv.api.replicas import Replicas
from metasrv.api.routes import Routes
from metasrv.api.status import StatusFace
from metasrv.api.tables import Catalog


class Services:
    """Builds the services, adds them to a gRPC server, and makes the HTTP application."""

    def __init__(self, parts: Parts, waits_for: Callable[[], str], store: Readable | None = None) -> None:
        self._feeds = parts.feeds
        leases, status = Leases(parts), StatusFace(parts, waits_for)
        self._beats = Heartbeats(parts, leases)
        self.replicas = Replicas(parts, leases)
        self._nodes, self._routes, self._catalog = Nodes(parts, store), Routes(parts), Catalog(parts)
        summary = Summary(parts, status)
        self._admin = Admin(parts, status, summary)
        self.denied, self.watch_peers = self._admin.denied, status.watch_peers
        self.check_no_clone = status.check_no_clone
        self._http = HttpApi(parts, self._routes, self._admin, status, summary, waits_for)

    def add_to(self, server: SharedServer, guard: CheckedCalls) -> None:
        """Add all gRPC services, and the streams of heartbeats, which the guard of its calls checks, too."""
        server.add_streams(STREAMS, partial(self._beats.accept, guard))
        add_ReplicasServicer_to_server(self.replicas, server)
        add_NodesServicer_to_server(self._nodes, server)
        add_RoutesServicer_to_server(self._routes, server)
        add_CatalogServicer_to_server(self._catalog, server)
        add_AdminServicer_to_server(self._admin, server)

    async def stop(self) -> None:
        """Let watchers go to another replica by themselves, and end what goes on in the background."""
        self._feeds.close()
        await self._admin.stop()

    def http_app(self) -> Starlette:
        """The HTTP application."""
        return self._http.app()
