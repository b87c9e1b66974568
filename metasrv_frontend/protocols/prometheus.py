"""HTTP: a Prometheus server writes its samples here, and reads them back to answer PromQL over them."""

import asyncio
import functools
from collections.abc import Callable
from typing import NamedTuple, TypeVar

import cramjam
import pyarrow as pa
from google.protobuf.message import DecodeError
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from groundwork.client.routes import RouteClient
from groundwork.core.errors import BadInput, MetasrvError
from groundwork.core.patterns import compiles_at_once
from groundwork.core.ports import Clock
from groundwork.core.table import Table
from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from metasrv_frontend.bodies import UnknownEncoding
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.budget import TooMuchData
from metasrv_frontend.core.density import check_protobuf
from metasrv_frontend.core.prometheus import Metric, metrics_of, patterns_in, rows_of, series_of, sql_of
from metasrv_frontend.core.refusals import Refusals, RefusalsOnce
from metasrv_frontend.core.results import TooBig
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.table_rows import TableRows
from metasrv_frontend.ingest import LONG_BYTES, Ingest, Intake
from metasrv_frontend.metrics import Metrics
from metasrv_frontend.protocols.databases import database_of
from metasrv_frontend.protocols.deadlines import deadline_of, left
from metasrv_frontend.protocols.receiver import Outcome, Receiver
from metasrv_frontend.protocols.sql_http import counted_as
from metasrv_frontend.protocols.whole_series import with_all_tags
from metasrv_frontend.query import Queries
from metasrv_frontend.selects import Asker, Gone, Result
from metasrv_frontend.still_wanted import give_way

QUERY_BYTES_MAX = 1 << 20
DECODED_TIMES = 10  # what a body takes once it is read, by its size: messages of few bytes each take more
BEGINS_VERSION_2 = b"\x22"  # field 4, its list of symbols: 1.0 has no such field
M = TypeVar("M", wire.ReadRequest, wire.WriteRequest)
T = TypeVar("T")
PACKED = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}


class Found(NamedTuple):
    """The samples of a metric, as an Arrow stream."""

    metric: Metric
    rows: bytes


class PrometheusApi:
    """Remote write 1.0 and remote read."""

    def __init__(
        self,
        receiver: Receiver,
        ingest: Ingest,
        queries: Queries,
        routes: RouteClient,
        clock: Clock,
        config: FrontendConfig,
        metrics: Metrics,
    ) -> None:
        self._receiver = receiver
        self._ingest = ingest
        self._queries = queries
        self._routes = routes
        self._clock = clock
        self._config = config
        self._requests = functools.partial(metrics.requests.labels, "remote_read")

    def routes(self) -> list[Route]:
        """As GreptimeDB has them."""
        return [
            Route("/v1/prometheus/write", self.write, methods=["POST"]),
            Route("/v1/prometheus/read", self.read, methods=["POST"]),
        ]

    async def write(self, request: Request) -> Response:
        """Write samples: 204 when every region has them."""
        write = _refuse_version_2 if "write.v2" in request.headers.get("content-type", "") else self._write
        return await self._receiver.receive(request, RefusalsOnce(), write, _answer)

    async def _write(self, body: bytes, intake: Intake) -> int:
        if body.startswith(BEGINS_VERSION_2):  # under the content type of 1.0, it would be a request without series
            return await _refuse_version_2(body, intake)
        intake.share.cover(DECODED_TIMES * len(body))
        tables = await self._ingest.worked(len(body), functools.partial(_rows, body, intake.refusals))
        return await self._ingest.write_tables(tables, intake)

    async def read(self, request: Request) -> Response:
        """The series of each query."""
        try:
            until_ms = self._clock.now_ms() + deadline_of(
                request, self._config.deadline_ms, self._config.deadline_ms_max
            )
            asked = await self._receiver.read(request, QUERY_BYTES_MAX, until_ms)
            gone = asyncio.create_task(left(request))
            try:
                asker = Asker(Session(database_of(request)), False, True, until_ms, gone, request.state.user)
                plain = request.headers.get("user-agent", "").startswith("Prometheus/2.")
                results = await self._results(_decoded(wire.ReadRequest(), asked), asker, plain)
            finally:
                gone.cancel()
            packed = await self._ingest.worked(1 << 20, functools.partial(_packed, results))
        except (ClientDisconnect, Gone):
            self._requests("499").inc()
            return Response(status_code=499)
        except MetasrvError as error:
            self._requests(counted_as(error)).inc()
            return PlainTextResponse(str(error), 400 if isinstance(error, BadInput | TooMuchData) else 503)
        self._requests("200").inc()
        return Response(packed, headers=PACKED)

    async def _results(self, request: wire.ReadRequest, asker: Asker, plain: bool) -> list[wire.QueryResult]:
        """The rows of all its metrics together may have as many bytes as those of one query. Raises BadInput."""
        await self._routes.ready(asker.until_ms - self._clock.now_ms())
        await self._routes.catch_up(asker.until_ms)
        results, size = [wire.QueryResult() for _ in request.queries], 0
        for query, result in zip(request.queries, results, strict=True):
            match = functools.partial(metrics_of, self._routes.tables(asker.session.database), query.matchers, plain)
            for metric in await self._matched(match, query, asker):
                read = functools.partial(self._samples, metric.field, query, asker, plain)
                if (found := await with_all_tags(self._routes, metric.table, read)) is None:
                    continue
                if (size := size + len(found.rows)) > self._config.query_bytes_max:
                    raise self._too_large()
                await self._ingest.worked(len(found.rows), functools.partial(_add_series, result, *found))
        return results

    async def _samples(self, field: str, query: wire.Query, asker: Asker, plain: bool, table: Table) -> Found | None:
        metrics = await self._matched(lambda: metrics_of([table], query.matchers, plain), query, asker)
        metric = next((one for one in metrics if one.field == field), None)
        if metric is None or (sql := await self._matched(lambda: sql_of(metric, query), query, asker)) is None:
            return None
        (statement,) = await self._queries.read(sql)
        try:
            found = await self._queries.execute(statement, asker)
        except TooBig as error:  # its advice is about SQL
            raise self._too_large() from error
        assert isinstance(found, Result)
        return Found(metric, found.body)

    async def _matched(self, match: Callable[[], T], query: wire.Query, asker: Asker) -> T:
        """On a worker where the query has patterns that take some time. Raises BadInput, Gone, Unknown."""
        await give_way(self._clock, asker.gone, asker.until_ms)
        is_slow = patterns_in(query.matchers) and not all(compiles_at_once(one.value) for one in query.matchers)
        return await self._ingest.worked(LONG_BYTES if is_slow else 0, match)

    def _too_large(self) -> BadInput:
        most = f"{self._config.query_bytes_max:,} bytes (query_bytes_max)"
        return BadInput("matchers", f"their samples need over {most}: name fewer metrics or series, or a shorter time")


async def _refuse_version_2(_body: bytes, _intake: Intake) -> int:
    raise UnknownEncoding(
        "remote write 2.0 is not spoken here, so nothing was written: "
        "set `protobuf_message: prometheus.WriteRequest` in `remote_write` of Prometheus"
    )


def _decoded(message: M, body: bytes) -> M:
    try:
        check_protobuf(body, message.DESCRIPTOR)
        message.ParseFromString(body)
    except DecodeError as error:
        raise BadInput("body", f"it is no {message.DESCRIPTOR.name} of Prometheus: {error}") from error
    return message


def _rows(body: bytes, refusals: Refusals) -> dict[str, TableRows]:
    return rows_of(_decoded(wire.WriteRequest(), body), refusals)


def _answer(outcome: Outcome) -> Response:
    if outcome.status == 204:
        return Response(status_code=204)
    said = outcome.refusals.said("series") if outcome.error is None else str(outcome.error)
    return PlainTextResponse(said, outcome.status)


def _add_series(result: wire.QueryResult, metric: Metric, rows: bytes) -> None:
    result.timeseries.extend(series_of(metric, pa.ipc.open_stream(rows).read_all()))


def _packed(results: list[wire.QueryResult]) -> bytes:
    return bytes(cramjam.snappy.compress_raw(wire.ReadResponse(results=results).SerializeToString()))
