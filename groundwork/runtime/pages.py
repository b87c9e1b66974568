"""The HTTP pages of a program: /health (it runs), /ready (it may serve), /metrics."""

from collections.abc import Callable
from functools import partial

import msgspec
from prometheus_client import CollectorRegistry, Gauge, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from groundwork.runtime.certificate_ends import authority_end_s
from groundwork.runtime.certificates import Certified, Files, is_usable, server_context, used_end_s, why_refused
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.http import HttpListener, HttpServer
from groundwork.runtime.rpc import check_transport, is_loopback


class Readiness(msgspec.Struct, frozen=True):
    """Whether a process may serve, and what it waits for where not."""

    ready: bool
    why: str
    node_id: str


class ProcessMetrics:
    """When a process began, and when its certificates end. The files are read at each scrape: they are renewed."""

    def __init__(self, registry: CollectorRegistry, own: TlsConfig | None = None, *others: Certified | None) -> None:
        """The sections of the configuration, where there are any. Only `own` names the authority that signed it."""
        self.start = Gauge(
            "metasrv_process_start_time_seconds", "When this process began, in seconds since 1970", registry=registry
        )
        self.start.set_to_current_time()
        self.end = Gauge(
            "metasrv_certificate_end_timestamp_seconds",
            "When a certificate of this process ends, in seconds since 1970; 0 where its file cannot be read. For the"
            " `authority` of `[tls]`: the earliest end among the authorities above that certificate",
            ["file"],
            registry=registry,
        )
        self.usable = Gauge(
            "metasrv_certificate_usable",
            "1 where this process would start with the certificate, the key and the authority that its files have now."
            " For `[tls]` that authority must also accept the certificate",
            ["file"],
            registry=registry,
        )
        for section in filter(None, (own, *others)):
            self.usable.labels(section.certificate).set_function(partial(is_usable, section))
            used_end_s(section)  # it has to know the one with which this process began
            self.end.labels(section.certificate).set_function(partial(used_end_s, section))
        if own is not None:  # open connections hide a certificate that others refuse, also that of Prometheus
            self.usable.labels(own.certificate).set_function(lambda: is_usable(own) and not why_refused(own))
            if own.authority and own.authority != own.certificate:
                self.end.labels(own.authority).set_function(partial(authority_end_s, own))


def pages(
    readiness: Callable[[], Readiness], registry: CollectorRegistry, refresh_gauges: Callable[[], None]
) -> Starlette:
    """The ASGI application."""

    async def health(_: Request) -> Response:
        return Response(b'{"status":"up"}', media_type="application/json")

    async def ready(_: Request) -> Response:
        now = readiness()
        return Response(msgspec.json.encode(now), 200 if now.ready else 503, media_type="application/json")

    async def metrics(_: Request) -> Response:
        refresh_gauges()
        return Response(generate_latest(registry), media_type=CONTENT_TYPE_PLAIN_0_0_4)

    return Starlette(routes=[Route("/health", health), Route("/ready", ready), Route("/metrics", metrics)])


def served_under(tls: TlsConfig | None) -> Callable[[Starlette, str], HttpListener]:
    """Makes the server of a program's pages. Off loopback only those see them who have a certificate of the cluster.

    It raises BadInput for such an address where the program has none itself.
    """

    def serve(app: Starlette, address: str) -> HttpListener:
        check_transport(address, tls, "http_listen")
        if tls is None or is_loopback(address):
            return HttpServer(app, address, any_name=False)
        return HttpServer(app, address, tls=server_context(Files(tls)))

    return serve
