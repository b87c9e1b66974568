"""The frontend: stateless, any number of them. Wires routes, datanodes, the write path and SQL to HTTP."""

import asyncio
from collections.abc import Callable
from functools import partial

import structlog
from prometheus_client import generate_latest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from groundwork.client.routes import RouteClient
from groundwork.core.errors import BadInput
from groundwork.objects import open_object_store
from groundwork.runtime.certificates import Files, first_end_s, server_context, server_credentials
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.free_memory import rest_collector
from groundwork.runtime.http import HttpServer
from groundwork.runtime.pages import ProcessMetrics
from groundwork.runtime.workers import ThreadWorkers
from metasrv_frontend.administration import Administration
from metasrv_frontend.catalog import Catalog
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.copies import Copies
from metasrv_frontend.ingest import Ingest
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.protocols.flight import FlightServer
from metasrv_frontend.protocols.guard import Guard
from metasrv_frontend.protocols.influx import WriteApi
from metasrv_frontend.protocols.influx_buckets import BucketsApi
from metasrv_frontend.protocols.influx_query import QueryApi
from metasrv_frontend.protocols.otlp import OtlpApi
from metasrv_frontend.protocols.postgres import PostgresServer
from metasrv_frontend.protocols.prometheus import PrometheusApi
from metasrv_frontend.protocols.receiver import Receiver
from metasrv_frontend.protocols.sql_http import SqlApi
from metasrv_frontend.query import Queries
from metasrv_frontend.query_engine.processes import Engines
from metasrv_frontend.readiness import Readiness
from metasrv_frontend.regions.datanodes import Datanodes
from metasrv_frontend.regions.owners import Owners
from metasrv_frontend.regions.route_waits import RouteWaits
from metasrv_frontend.regions.scanner import RegionReader
from metasrv_frontend.regions.writer import RegionWriter
from metasrv_frontend.traces import Traces
from metasrv_frontend.users import Users

log = structlog.get_logger()
WORKER_THREADS = 4
STOP_MS_MAX = 5_000
STOP_LOOK_MS = 10
BALANCER_MS = 3_000  # a balancer asks /ready at least so often
QUIET_MS = 1_000  # no request for so long: the balancer sends no more
MANY_REQUESTS, COLLECTOR_REST_MS = 200, 2_000


class Frontend:
    """One frontend process's parts. start() returns once it listens; it is ready when it has routes.

    `standalone` says what else keeps a standalone from being ready, in words that everybody may read at /ready.
    """

    def __init__(self, config: FrontendConfig, standalone: Callable[[], str] = lambda: "") -> None:
        self._config, self._standalone = config, standalone
        self._clock = clock = SystemClock()
        self._stopping = False
        self._under_way = 0
        self._collector_rest: asyncio.Task[None] | None = None
        self._balanced_until_ms = self._quiet_at_ms = 0.0
        self.metrics = Metrics()
        ProcessMetrics(self.metrics.registry, config.tls, config.client_tls)
        ends_s = partial(first_end_s, config.tls, config.client_tls)
        self.routes = RouteClient(config.metasrv, config.cluster_id, config.tls, clock, config.node_id, ends_s)
        self._workers = ThreadWorkers("frontend", WORKER_THREADS)
        self._query_workers = ThreadWorkers("queries", config.in_flight_queries_max)  # each waits for its engine
        self._store_workers = ThreadWorkers("object-store", WORKER_THREADS)  # a mount that hangs stops only COPY
        self._engines = Engines(config.query_bytes_max, config.query_rows_max, self._query_workers)
        self._waits = RouteWaits(self.routes, clock)
        self._nodes = Datanodes(config.cluster_id, config.tls)
        self._readiness = Readiness(self.routes, self._nodes, clock)
        self.routes.unreached = self._readiness.unreached
        writer = RegionWriter(self.routes, self._waits, self._nodes, clock, self.metrics)
        owners = Owners(self.routes, self._waits, clock, self.metrics)
        scanner = RegionReader(owners, self._waits, self._nodes, self.metrics)
        ingest = Ingest(config, self.routes, writer, clock, self._workers)
        catalog = Catalog(self.routes, clock)
        kept = config.object_store
        store = None if kept is None else open_object_store(kept, self._store_workers, config.tls, keeps_reserve=True)
        copies = Copies(store, clock, config.query_bytes_max)
        administration = Administration(catalog, self.routes, owners, self._nodes, clock)
        self._queries = Queries(config, catalog, scanner, ingest, clock, self._engines, administration, copies)
        writer.outages.is_crowded = lambda: 2 * ingest.memory.held > config.in_flight_bytes_max
        owners.outages.is_crowded = lambda: 2 * self._queries.running > config.in_flight_queries_max
        self.metrics.queries_waiting.set_function(lambda: self._queries.waiting)
        self._traces = Traces(config.traces, clock, self.metrics)
        receiver = Receiver(config, ingest, clock, self._workers, self.metrics, self._traces)
        self.app = Starlette(
            routes=[
                Route("/health", self._health),
                Route("/ready", self._ready),
                Route("/metrics", self._metrics),
                *WriteApi(receiver, ingest).routes(),
                *BucketsApi(receiver, self.routes, clock, config).routes(),
                *QueryApi(receiver, ingest, self._queries, self.routes, clock, config, self.metrics).routes(),
                *PrometheusApi(receiver, ingest, self._queries, self.routes, clock, config, self.metrics).routes(),
                *OtlpApi(receiver, ingest).routes(),
                *SqlApi(config, self._queries, clock, self._workers, self.metrics).routes(),
            ]
        )
        self.app.add_middleware(_Counted, self)
        users = Users(config.users_file, config.wrong_passwords_max, config.cluster_id, clock, self._workers)
        self.app.add_middleware(Guard, users)
        self.metrics.users_stale.set_function(users.is_stale)
        shown = TlsConfig(config.client_tls.certificate, config.client_tls.key, "") if config.client_tls else None
        tls = server_context(Files(shown)) if shown else None
        credentials = server_credentials(Files(shown)) if shown else None
        self._http = HttpServer(self.app, config.http_listen, tls=tls, unsent_bytes_max=config.queries_bytes_max)
        self._postgres = PostgresServer(config, self._queries, clock, self.metrics, users, tls)
        self._flight = FlightServer(config, self._queries, ingest, clock, self.metrics, users, credentials)

    async def start(self) -> None:
        """Watch routes and listen. Raises BadInput when the port cannot be had."""
        await self._http.start()
        if self._config.postgres_listen:
            await self._postgres.start()
        if self._config.flight_listen:
            await self._flight.start()
        await self.routes.start()
        log.info("frontend_started", http=self._config.http_listen, metasrv=self._config.metasrv)

    def waits_for(self) -> str:
        """What keeps this frontend from being ready, for people; "" when nothing does."""
        return "it is stopping" if self._stopping else self.routes.waits_for() or self._readiness.why_not()

    async def failed(self) -> None:
        """Returns never; raises BadInput when metasrv is another cluster's from the start."""
        why = await self.routes.foreign()
        raise BadInput("cluster_id", f"{why}: correct cluster_id or metasrv")

    async def stop(self) -> None:
        """Say that it is not ready, finish what is under way for a while, stop listening, let go of everything."""
        self._stopping = True
        self._flight.take_no_more(STOP_MS_MAX / 1000)
        await self._postgres.take_no_more()
        until_ms = self._clock.now_ms() + STOP_MS_MAX
        while self._is_in_use() and self._clock.now_ms() < until_ms:
            await self._clock.sleep(STOP_LOOK_MS)
        log.info("frontend_stopping", requests_cut=self._under_way)
        await self._http.stop()
        if self._collector_rest is not None:
            self._collector_rest.cancel()
        await self._postgres.stop()
        await self._flight.stop()
        await self._queries.stop()
        await self._traces.stop()
        await self._waits.stop()
        await self._nodes.stop()
        await self.routes.stop()
        self._workers.close()
        self._query_workers.close()
        self._store_workers.close(wait=False)  # a file gets its name only when it is whole
        self._engines.close()
        log.info("frontend_stopped")

    def _is_in_use(self) -> bool:
        """Also between two requests of a balancer: the next one would meet a connection that is just being closed."""
        more_may_come = self._clock.now_ms() < min(self._balanced_until_ms, self._quiet_at_ms)
        return more_may_come or self._under_way > 0 or self._postgres.busy or self._flight.busy

    async def _health(self, _: Request) -> Response:
        return JSONResponse({"status": "pass", "name": "metasrv-frontend", "message": "running"})

    @property
    def running_queries(self) -> int:
        """How many run now."""
        return self._queries.running

    def count(self, step: int, path: str) -> None:
        """One request more, or less, is under way."""
        self._under_way += step
        # Requests pile up in a failover. Each collection of garbage would look at all of them in vain.
        piles_up = step > 0 and self._under_way == MANY_REQUESTS
        if piles_up and (self._collector_rest is None or self._collector_rest.done()):
            self._collector_rest = asyncio.create_task(self._clock.sleep(COLLECTOR_REST_MS), name="collector rests")
            rest_collector(until=self._collector_rest)
        if path == "/ready":
            self._balanced_until_ms = self._clock.now_ms() + BALANCER_MS
        else:
            self._quiet_at_ms = self._clock.now_ms() + QUIET_MS

    async def _ready(self, _: Request) -> Response:
        why = self.waits_for() or self._standalone()
        if why:
            return JSONResponse({"ready": False, "reason": why}, status_code=503)
        return JSONResponse({"ready": True, "revision": self.routes.revision})

    async def _metrics(self, _: Request) -> Response:
        return Response(generate_latest(self.metrics.registry), media_type="text/plain; version=0.0.4")


class _Counted:
    """Counts requests under way, so that a graceful stop can wait for them, and those that meet a defect."""

    def __init__(self, app: ASGIApp, frontend: Frontend) -> None:
        self._app = app
        self._frontend = frontend

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._frontend.count(1, scope["path"])
        try:
            await self._app(scope, receive, send)
        except Exception:
            self._frontend.metrics.requests.labels("http", "500").inc()
            raise
        finally:
            self._frontend.count(-1, scope["path"])
