"""HTTP: InfluxDB line protocol as clients of v1, v2 and v3 send it."""

import functools

import msgspec
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from metasrv_frontend.core.refusals import BadLine, Refusals, texts_of
from metasrv_frontend.ingest import Ingest, NotWritten
from metasrv_frontend.protocols.receiver import Outcome, Receiver

REGIONS_LISTED_MAX = 100
V3_WRITE = "/api/v3/write_lp"
# What clients that ask for a version get: the oldest that speaks both ways of writing.
VERSION_HEADERS = {"X-Influxdb-Version": "v1.8.10", "X-Influxdb-Build": "OSS"}


class WriteApi:
    """The write endpoints and what clients ask before they write."""

    def __init__(self, receiver: Receiver, ingest: Ingest) -> None:
        self._receiver = receiver
        self._ingest = ingest

    def routes(self) -> list[Route]:
        """Every path that clients use."""
        writes = ("/v1/influxdb/write", "/v1/influxdb/api/v2/write", "/api/v2/write", "/write", V3_WRITE)
        pings = ("/ping", "/v1/influxdb/ping")
        return [
            *(Route(path, self.write, methods=["POST"]) for path in writes),
            *(Route(path, self.ping, methods=["GET", "HEAD"]) for path in pings),
            *(Route(path, self.flux, methods=["POST"]) for path in ("/api/v2/query", "/v1/influxdb/api/v2/query")),
            *(Route(path, self.delete, methods=["POST"]) for path in ("/api/v2/delete", "/v1/influxdb/api/v2/delete")),
            Route("/v1/influxdb/health", self.health, methods=["GET"]),
        ]

    async def ping(self, request: Request) -> Response:
        """Whether somebody is there. The client for Arduino asks with `verbose`, and takes nothing but 200."""
        if request.query_params.get("verbose", "") not in ("", "0", "false"):
            return JSONResponse({"version": VERSION_HEADERS["X-Influxdb-Version"]}, headers=VERSION_HEADERS)
        return Response(status_code=204, headers=VERSION_HEADERS)

    async def health(self, _: Request) -> Response:
        """In the form that v2 clients read."""
        return JSONResponse({"name": "metasrv-frontend", "status": "pass", "message": "ready for writes", "checks": []})

    async def flux(self, _: Request) -> Response:
        """Clients take a 404 for a wrong bucket or token."""
        return _unsupported("queries in Flux are not supported: ask in InfluxQL, as a client of InfluxDB 1, or in SQL")

    async def delete(self, _: Request) -> Response:
        """A script may take a 404 to mean that there was nothing to delete."""
        return _unsupported(
            "deleting by this path is not supported, so nothing was deleted: "
            "send SQL to /v1/sql?db=DATABASE, as in DELETE FROM cpu WHERE host = 'a'"
        )

    async def write(self, request: Request) -> Response:
        """Write a body of lines: 204 when every region has its rows."""
        asked = request.query_params
        precision = asked.get("precision", "auto" if request.scope["path"].startswith(V3_WRITE) else "")
        refusals = Refusals(partial=asked.get("accept_partial", "true").lower() != "false")
        write = functools.partial(self._ingest.write_lines, precision)
        return await self._receiver.receive(request, refusals, write, _answer)


def _unsupported(said: str) -> Response:
    return JSONResponse({"code": "invalid", "message": said, "error": said}, 400, VERSION_HEADERS)


def _answer(outcome: Outcome) -> Response:
    """Each generation of clients finds its own: v1 `error`, v2 `code` and `message`, v3 `error` and `data`."""
    if outcome.status == 204:
        return Response(status_code=204, headers=VERSION_HEADERS)
    told: dict[str, object] = {}
    said = str(outcome.error)
    if outcome.error is None:
        said = f"partial write of line protocol occurred: {outcome.refusals.said('line')}"
    if isinstance(outcome.error, BadLine):
        said = f"parsing failed for write_lp endpoint: {said}; nothing of this request was written"
    if outcome.refusals.listed:
        texts = texts_of(outcome.body, (refusal.line for refusal in outcome.refusals.listed))
        told["data"] = [
            {"line_number": line, "error_message": reason, "original_line": texts.get(line, "")}
            for line, reason in sorted(outcome.refusals.listed)
        ]
    if isinstance(outcome.error, NotWritten):
        told |= _regions(outcome.error)
    told |= {"code": outcome.code, "message": said, "error": said}
    return Response(msgspec.json.encode(told), outcome.status, VERSION_HEADERS, media_type="application/json")


def _regions(error: NotWritten) -> dict[str, object]:
    return {
        "regions_undone": len(error.undone),
        "regions": [
            {
                "region_id": undone.region_id,
                "table": error.tables.get(undone.region_id, ""),
                "reason": undone.refusal.code,
                "message": undone.refusal.message,
            }
            for undone in error.undone[:REGIONS_LISTED_MAX]
        ],
    }
