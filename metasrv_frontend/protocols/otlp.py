"""HTTP: OpenTelemetry's metrics, as protobuf or as JSON."""

import functools
import json
from typing import Any

import structlog
from google.protobuf import json_format
from google.protobuf.message import DecodeError
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsPartialSuccess,
    ExportMetricsServiceRequest,
    ExportMetricsServiceResponse,
)
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from groundwork.core.errors import BadInput
from metasrv_frontend.core.density import DEPTH_MAX, check_json, check_protobuf
from metasrv_frontend.core.json_depth import check_json_depth
from metasrv_frontend.core.otlp import rows_of
from metasrv_frontend.core.refusals import Refusals, RefusalsOnce
from metasrv_frontend.core.table_rows import TableRows
from metasrv_frontend.ingest import Ingest, Intake
from metasrv_frontend.protocols.receiver import Outcome, Receiver

log = structlog.get_logger()
PROTOBUF, JSON = "application/x-protobuf", "application/json"
DECODED_TIMES = 10  # what a body takes once it is read, by its size


class OtlpApi:
    """Metrics alone: there is no place yet for logs and traces."""

    def __init__(self, receiver: Receiver, ingest: Ingest) -> None:
        self._receiver = receiver
        self._ingest = ingest

    def routes(self) -> list[Route]:
        """Exporters add /v1/metrics to the address that they are given; GreptimeDB's users give /v1/otlp."""
        return [Route(path, self.write, methods=["POST"]) for path in ("/v1/metrics", "/v1/otlp/v1/metrics")]

    async def write(self, request: Request) -> Response:
        """Write data points; the answer says how many were refused."""
        kind = JSON if request.headers.get("content-type", "").startswith(JSON) else PROTOBUF

        async def write(body: bytes, intake: Intake) -> int:
            intake.share.cover(DECODED_TIMES * len(body))
            decode = functools.partial(_rows, body, kind, intake.refusals)
            return await self._ingest.write_tables(await self._ingest.worked(len(body), decode), intake)

        return await self._receiver.receive(request, RefusalsOnce(), write, functools.partial(_answer, kind))


def _rows(body: bytes, kind: str, refusals: Refusals) -> dict[str, TableRows]:
    request = ExportMetricsServiceRequest()
    try:
        if kind == JSON:
            check_json(body)
            _parse_json(body, request)
        else:
            check_protobuf(body, request.DESCRIPTOR)
            request.ParseFromString(body)
    except (DecodeError, json_format.ParseError) as error:
        raise BadInput("body", f"it is no ExportMetricsServiceRequest in {kind}: {error}") from error
    return rows_of(request, refusals)


def _parse_json(body: bytes, request: ExportMetricsServiceRequest) -> None:
    """As json_format.Parse(), which stops all threads for seconds on a long list of numbers. Raises ParseError.

    Here each number and each object passes through a function in Python, where other threads get their turn.
    """
    try:
        check_json_depth(body, 2 * DEPTH_MAX)  # each message may be in a list
        found = json.loads(
            body.decode(),
            parse_float=lambda text: float(text),
            parse_int=lambda text: int(text),
            object_pairs_hook=_object,
        )
        json_format.ParseDict(found, request, ignore_unknown_fields=True)
    except Exception as error:  # the library raises errors of many types for a value in the wrong place
        raise json_format.ParseError(str(error)) from error


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("an object has a key twice")
    return found


def _answer(kind: str, outcome: Outcome) -> Response:
    """A part that is refused is a success for the protocol: exporters send nothing again, and not all log it."""
    if outcome.error is not None:
        return Response(str(outcome.error), outcome.status, media_type="text/plain")
    told = ExportMetricsServiceResponse()
    if outcome.refusals.count:
        said = outcome.refusals.said("data point")
        log.warning("data_points_refused", reason=said)
        told.partial_success.CopyFrom(
            ExportMetricsPartialSuccess(rejected_data_points=outcome.refusals.count, error_message=said)
        )
    content = json_format.MessageToJson(told).encode() if kind == JSON else told.SerializeToString()
    return Response(content, 200, media_type=kind)
