"""The dashboard on an operator's own machine: what it shows comes from metasrv, and he acts there as by commands.

metasrv sees his certificate, so it lets him do what his role allows. Whoever else reaches this port could act with that
certificate: so each request has to name the key that is on the address which he opens, and that no other page knows.
"""

import secrets

import msgspec
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from groundwork.client.replica_calls import DEADLINE_MS, ReplicaCalls
from groundwork.core.documents import document
from groundwork.core.errors import BadInput, PermissionDenied
from groundwork.protos.metasrv.v1 import admin_pb2, routes_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.protos.metasrv.v1.routes_pb2_grpc import RoutesStub
from metactl.commands.operate import arguments
from metasrv.api.http import Handler, as_json, dashboard_page, explain_request, typed

LOOK_MS = 5_000


class Change(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One of the requests of metasrv/core/commands, with its arguments as people type them."""

    name: str
    arguments: dict[str, str | bool | list[str]]
    dry_run: bool
    request_id: str
    shown: str = ""  # the plan that it must still have


class _Told(msgspec.Struct):
    as_leader: bool


def _is_of_leader(reply: admin_pb2.OverviewReply) -> bool:
    return msgspec.json.decode(reply.document, type=_Told).as_leader


class Dashboard:
    """Answers one browser. `who` is what its operator calls himself."""

    def __init__(self, calls: ReplicaCalls, who: str, key: str) -> None:
        self._calls, self._who, self._key = calls, who, key

    def app(self) -> Starlette:
        """The application."""
        return Starlette(
            routes=[
                Route("/", typed(dashboard_page)),
                Route("/dashboard/{name}", typed(dashboard_page)),
                Route("/v1/overview", typed(self._keyed(self._overview))),
                Route("/v1/explain", typed(self._keyed(self._explain))),
                Route("/v1/operate", typed(self._keyed(self._operate)), methods=["POST"]),
            ]
        )

    def _keyed(self, handler: Handler) -> Handler:
        async def answer(request: Request) -> Response:
            if not secrets.compare_digest(request.headers.get("x-key", "").encode(), self._key.encode()):
                raise PermissionDenied("open the address that `metactl dashboard` prints: it ends in a key")
            return await handler(request)

        return answer

    async def _overview(self, _: Request) -> Response:
        request = admin_pb2.OverviewRequest(sender=self._calls.sender)
        reply = await self._calls.look(lambda c: AdminStub(c).Overview, request, LOOK_MS, _is_of_leader)
        headers = {"cache-control": "no-store", "age-ms": str(reply.age_ms)}
        return Response(reply.document, media_type="application/json", headers=headers)

    async def _explain(self, request: Request) -> Response:
        asked = await explain_request(request, self._calls.sender, self._find)
        return as_json(document(await self._calls.call(lambda c: AdminStub(c).Explain, asked, LOOK_MS)))

    async def _find(self, wanted: routes_pb2.RoutesRequest) -> routes_pb2.RoutesReply:
        reply: routes_pb2.RoutesReply = await self._calls.call(lambda c: RoutesStub(c).Get, wanted, LOOK_MS)
        return reply

    async def _operate(self, request: Request) -> Response:
        """The plan, and without `dry_run` the change. Its request id makes it happen once, however often it is sent."""
        try:
            change = msgspec.json.decode(await request.body(), type=Change)
        except msgspec.MsgspecError as error:
            raise BadInput("body", str(error)) from None
        tables = (await self._calls.tables(DEADLINE_MS)).tables
        reply = await self._calls.operate(
            change.name, arguments(change.name, change.arguments, lambda: tables), self._who, DEADLINE_MS,
            dry_run=change.dry_run, request_id=change.request_id, shown=change.shown,
        )  # fmt: skip
        return as_json(document(reply))
