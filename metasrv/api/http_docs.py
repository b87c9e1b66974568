"""What the HTTP API answers: the messages of protos/metasrv/v1 as JSON. The OpenAPI document is made from them."""

from typing import Any

import msgspec
from google.protobuf.message import Message
from msgspec import Struct

from groundwork.core.documents import add_schema
from groundwork.protos.metasrv.v1.admin_pb2 import Event, ExplainReply, StatusReply
from groundwork.protos.metasrv.v1.routes_pb2 import RoutesReply
from metasrv.core.overview import Overview

VERSION = "1"


class HealthDoc(Struct, frozen=True):
    """GET /health and /ready."""

    ok: bool
    why: str  # it is not ready; "" where it is
    node_id: str
    leader_id: str
    revision: int


class ErrorBody(Struct, frozen=True, omit_defaults=True):
    """`kind` is for programs. A stale caller (409) gets the current owner and epoch."""

    kind: str
    message: str
    field: str = ""
    route: dict[str, Any] | None = None


class ErrorDoc(Struct, frozen=True):
    """Every answer that is not 2xx."""

    error: ErrorBody


def _parameter(name: str, where: str, what: str, required: bool = False, kind: str = "string") -> dict[str, Any]:
    return {"name": name, "in": where, "required": required, "description": what, "schema": {"type": kind}}


_EPOCH = _parameter(
    "epoch", "query", "the epoch that the caller holds; 409 where it is not the current one", kind="integer"
)
_REGION = "a region: 1.0, cpu.0 by the name of its table, or its number, decimal or 0x hexadecimal"
_DATABASE = _parameter("database", "query", "where the table of that name is; without it: public")
_PATHS: dict[str, tuple[str, type[Struct | Message] | None, list[dict[str, Any]], tuple[int, ...]]] = {
    "/v1/routes": (
        "A table and where its regions are; with all partition tags as tag.NAME=VALUE, the one region of that key",
        RoutesReply,
        [
            _parameter("table", "query", "the table's name", required=True),
            _DATABASE,
            _EPOCH,
        ],
        (400, 404, 409, 503),
    ),
    "/v1/routes/regions/{region_id}": (
        "Where one region is",
        RoutesReply,
        [_parameter("region_id", "path", _REGION, required=True), _DATABASE, _EPOCH],
        (400, 404, 409, 503),
    ),
    "/v1/cluster": ("Replicas, datanodes and counts", StatusReply, [], (503,)),
    "/v1/events": (
        "The audit trail as server-sent events, each data line an Event; goes on as things happen",
        Event,
        [
            _parameter(
                "from_revision", "query", "only what came after it; or Last-Event-ID, that of an event", kind="integer"
            )
        ],
        (400,),
    ),
    "/v1/explain": (
        "Why a datanode or a region is where and how it is, as `metactl explain` says it",
        ExplainReply,
        [
            _parameter("node_id", "query", "a datanode; either this or region_id"),
            _parameter("region_id", "query", _REGION),
            _DATABASE,
        ],
        (400, 404, 503),
    ),
    "/v1/overview": (
        "What the dashboard shows, made at most once a second; the header age-ms says how long ago",
        Overview,
        [],
        (),
    ),
    "/health": ("This process runs", HealthDoc, [], ()),
    "/ready": ("This replica knows a leader and has applied the state", HealthDoc, [], (503,)),
    "/metrics": ("Prometheus metrics", None, [], ()),
}


def openapi(node_id: str) -> dict[str, Any]:
    """The OpenAPI 3.1 document."""
    _, schemas = msgspec.json.schema_components(
        [HealthDoc, ErrorDoc, Overview], ref_template="#/components/schemas/{name}"
    )
    failed = {"application/json": {"schema": {"$ref": "#/components/schemas/ErrorDoc"}}}
    paths: dict[str, Any] = {}
    for path, (what, kind, parameters, errors) in _PATHS.items():
        media, schema = "application/json", {"type": "string"}
        if kind is None:
            media = "text/plain"
        elif issubclass(kind, Message):
            schema = add_schema(schemas, kind.DESCRIPTOR)
        else:
            schema = {"$ref": f"#/components/schemas/{kind.__name__}"}
        if kind is Event:
            media = "text/event-stream"
        responses: dict[str, Any] = {"200": {"description": what, "content": {media: {"schema": schema}}}}
        responses |= {str(code): {"description": "see error.kind", "content": failed} for code in errors}
        paths[path] = {"get": {"summary": what, "parameters": parameters, "responses": responses}}
    return {
        "openapi": "3.1.0",
        "info": {"title": "metasrv", "version": VERSION, "description": f"Any replica answers; this is {node_id}."},
        "paths": paths,
        "components": {"schemas": schemas},
    }
