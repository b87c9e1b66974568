"""HTTP and JSON for people, dashboards and programs without gRPC. Reads only; errors are typed."""

from collections.abc import AsyncIterator, Awaitable, Callable, Set
from typing import Any

import msgspec
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from groundwork.core.documents import document
from groundwork.core.errors import BadInput, MetasrvError, Refused, Unknown
from groundwork.core.ids import RegionName, parse_region, region_ids, region_text, token_text
from groundwork.protos.metasrv.v1 import admin_pb2, routes_pb2, types_pb2
from groundwork.runtime.crowds import IN_A_TURN
from groundwork.runtime.token_names import check_not_ended, has_ended
from metasrv.api import http_docs as docs
from metasrv.api.dashboard import FILES, HEADERS, TYPES, Summary, page
from metasrv.api.feeds import Slices
from metasrv.api.gauges import refresh_gauges
from metasrv.api.operations import Admin
from metasrv.api.parts import Parts
from metasrv.api.roles import check_page
from metasrv.api.routes import Routes
from metasrv.api.status import StatusFace

Handler = Callable[[Request], Awaitable[Response]]
Find = Callable[[routes_pb2.RoutesRequest], Awaitable[routes_pb2.RoutesReply]]


class HttpApi:
    """The routes of the Starlette application."""

    def __init__(
        self, parts: Parts, routes: Routes, admin: Admin, status: StatusFace, summary: Summary,
        waits_for: Callable[[], str],
    ) -> None:  # fmt: skip
        self._parts, self._machine, self._consensus = parts, parts.machine, parts.consensus
        self._routes, self._admin, self._status, self._waits_for = routes, admin, status, waits_for
        self._summary = summary
        self._turns = Slices(IN_A_TURN)  # a fleet may ask at one instant

    def app(self) -> Starlette:
        """The application."""
        handlers: dict[str, Handler] = {
            "/health": self._health,
            "/ready": self._ready,
            "/metrics": self._render_metrics,
            "/openapi.json": self._openapi,
            "/v1/routes": self._table_routes,
            "/v1/routes/regions/{region_id}": self._region_route,
            "/v1/cluster": self._cluster,
            "/v1/events": self._events,
            "/v1/explain": self._explain,
            "/v1/overview": self._overview,
            "/": dashboard_page,
            "/dashboard/{name}": dashboard_page,
        }
        handlers |= {path: self._by_role(handler) for path, handler in handlers.items() if path.startswith("/v1/")}
        app = Starlette(routes=[Route(path, typed(handler)) for path, handler in handlers.items()])
        app.add_exception_handler(404, _not_found)
        return app

    def _by_role(self, handler: Handler) -> Handler:
        async def answer(request: Request) -> Response:
            await self._turns.next()
            names, config = _names(request), self._parts.config
            if names is not None:
                check_not_ended(names)
                check_page(request.url.path, names, config.peers, config.access)
            return await handler(request)

        return answer

    async def _health(self, request: Request) -> Response:
        return as_json(self._health_doc())

    async def _ready(self, request: Request) -> Response:
        why = self._waits_for()
        return as_json(self._health_doc(why), 503 if why else 200)

    def _health_doc(self, why: str = "") -> docs.HealthDoc:
        leader = self._consensus.leadership().leader_id or ""
        return docs.HealthDoc(not why, why, self._parts.config.node_id, leader, self._machine.state.revision)

    async def _render_metrics(self, request: Request) -> Response:
        refresh_gauges(self._parts)
        return Response(self._parts.metrics.render(), media_type="text/plain; version=0.0.4")

    async def _openapi(self, request: Request) -> Response:
        return as_json(docs.openapi(self._parts.config.node_id))

    async def _table_routes(self, request: Request) -> Response:
        query = request.query_params
        tags = {k.removeprefix("tag."): v for k, v in query.items() if k.startswith("tag.")}
        unknown = [k for k in query if k not in ("table", "database", "epoch") and not k.startswith("tag.")]
        if unknown:
            raise BadInput(unknown[0], "unknown parameter; known: table, database, tag.NAME, epoch")
        if not query.get("table"):
            raise BadInput("table", "name the table: /v1/routes?table=NAME")
        wanted = routes_pb2.RoutesRequest(
            sender=self._sender(), table=query["table"], database=query.get("database", ""), tags=tags
        )
        reply = await self._routes.find(wanted, None)
        return _stale(query.get("epoch"), reply) or as_json(document(reply))

    async def _region_route(self, request: Request) -> Response:
        region_id = await _region(request.path_params["region_id"], request, self._sender(), self._find)
        wanted = routes_pb2.RoutesRequest(sender=self._sender(), region_ids=[region_id])
        reply = await self._routes.find(wanted, None)
        reply = reply if reply.routes else await self._routes.of_leader(wanted, None)
        if not reply.routes:
            raise Refused("not_found", f"there is no region {region_text(region_id)}")
        return _stale(request.query_params.get("epoch"), reply) or as_json(document(reply))

    async def _cluster(self, request: Request) -> Response:
        reply = await self._status.of_cluster(admin_pb2.StatusRequest(sender=self._sender()), None)
        return as_json(document(reply))

    async def _events(self, request: Request) -> Response:
        """Each has as its id the revision, and which event of it this is: a change may have several."""
        after = request.headers.get("last-event-id") or request.query_params.get("from_revision") or "0"
        revision, heard = (_number("from_revision", part or "0") for part in after.partition(".")[::2])

        async def lines() -> AsyncIterator[bytes]:
            last = number = 0
            async for event in self._admin.events(revision - 1 if heard else revision, follow=True):
                if has_ended(_names(request) or ()):
                    return  # who asks again is told why
                number = number + 1 if event.revision == last else 1
                last = event.revision
                if last > revision or number > heard:
                    data = msgspec.json.encode(document(event)).decode()
                    yield f"id: {last}.{number}\nevent: {event.kind}\ndata: {data}\n\n".encode()

        return StreamingResponse(lines(), media_type="text/event-stream", headers={"cache-control": "no-store"})

    async def _explain(self, request: Request) -> Response:
        asked = await explain_request(request, self._sender(), self._find)
        return as_json(document(await self._admin.Explain(asked, None)))

    async def _overview(self, request: Request) -> Response:
        made, age_ms = await self._summary.latest()
        headers = {"cache-control": "no-store", "age-ms": str(age_ms)}
        return Response(made, media_type="application/json", headers=headers)

    async def _find(self, wanted: routes_pb2.RoutesRequest) -> routes_pb2.RoutesReply:
        return await self._routes.find(wanted, None)

    def _sender(self) -> types_pb2.Sender:
        return types_pb2.Sender(cluster_id=self._machine.state.cluster_id)


async def explain_request(request: Request, sender: types_pb2.Sender, find: Find) -> admin_pb2.ExplainRequest:
    """What the query of /v1/explain asks for. Raises BadInput, Refused."""
    query = request.query_params
    region_id = await _region(query.get("region_id", "0"), request, sender, find)
    return admin_pb2.ExplainRequest(sender=sender, node_id=query.get("node_id", ""), region_id=region_id)


async def _region(text: str, request: Request, sender: types_pb2.Sender, find: Find) -> int:
    """The id for a number, for 1.0, or for cpu.0 in the database that the query names. Raises BadInput, Refused."""
    found = parse_region(text)
    if found is None:
        return _number("region_id", text, "a region, such as 1.0 or cpu.0, nor its number")
    if not isinstance(found, RegionName):
        return found
    database = request.query_params.get("database", "")
    table = (await find(routes_pb2.RoutesRequest(sender=sender, table=found.table, database=database))).table
    if why := found.why_not(table.partitions):
        raise Refused("not_found", why)
    return region_ids(table.table_id, table.partitions)[found.partition]


async def dashboard_page(request: Request) -> Response:
    """One of the files of the dashboard."""
    name = request.path_params.get("name", "index.html")
    if name not in FILES:
        raise Refused("not_found", f"the dashboard has no file {name!r}")
    return Response(page(name), media_type=TYPES[name.rpartition(".")[2]], headers=HEADERS)


def typed(handler: Handler) -> Handler:
    """The same, with typed errors as documents."""

    async def answer(request: Request) -> Response:
        try:
            return await handler(request)
        except BadInput as error:
            message = str(error).removeprefix(f"{error.field}: ")
            return as_json(docs.ErrorDoc(docs.ErrorBody("bad_input", message, error.field)), 400)
        except Refused as error:
            status = {"not_found": 404, "permission_denied": 403}.get(error.kind, 409)
            return as_json(docs.ErrorDoc(docs.ErrorBody(error.kind, str(error))), status)
        except MetasrvError as error:
            return as_json(docs.ErrorDoc(docs.ErrorBody("unavailable", str(error))), 503)

    return answer


async def _not_found(request: Request, error: Exception) -> Response:
    message = f"there is nothing at {request.url.path}; see /openapi.json"
    return as_json(docs.ErrorDoc(docs.ErrorBody("not_found", message)), 404)


def as_json(document: Any, status: int = 200) -> Response:
    return Response(msgspec.json.encode(document), status, media_type="application/json")


def _names(request: Request) -> Set[str] | None:
    """Those on the certificate of who asks; None where the connection is plain text."""
    names: Set[str] | None = request.scope.get("state", {}).get("names")
    return names


def _number(field: str, text: str, what: str = "a number") -> int:
    try:
        value = int(text, 0)
    except ValueError:
        value = -1
    if not 0 <= value < 2**63:
        raise BadInput(field, f"{text!r} is not {what} (decimal, or hexadecimal as 0x...)")
    return value


def _stale(epoch: str | None, reply: routes_pb2.RoutesReply) -> Response | None:
    """409 with the current owner where the caller's epoch is not the current one."""
    if epoch is None:
        return None
    held = _number("epoch", epoch)
    if len(reply.routes) != 1:
        raise BadInput("epoch", "an epoch is a region's: name one region, or all partition tags")
    route = reply.routes[0]
    if held == route.epoch:
        return None
    if held > route.epoch:
        raise Unknown(f"this replica knows no epoch above {token_text(route.epoch)}: keep your route, or ask another")
    message = f"epoch {token_text(held)} is not the current one, {token_text(route.epoch)}: use this route"
    return as_json(docs.ErrorDoc(docs.ErrorBody("stale_epoch", message, "epoch", document(route))), 409)
