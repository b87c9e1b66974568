"""HTTP: the buckets of InfluxDB 2, which are databases, for clients that look for one or make it before they write."""

import asyncio
import hashlib
from typing import Annotated, Any

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from groundwork.client.routes import RouteClient
from groundwork.core.database import Database
from groundwork.core.errors import BadInput, MetasrvError, Refused
from groundwork.core.ports import Clock
from metasrv_frontend.config import FrontendConfig
from metasrv_frontend.core.session import new_database
from metasrv_frontend.protocols.deadlines import deadline_of, left
from metasrv_frontend.protocols.receiver import PASSING, Receiver
from metasrv_frontend.selects import Gone
from metasrv_frontend.still_wanted import check_still_wanted

BODY_BYTES_MAX = 64 << 10
SECONDS_MAX = 2**63 // 10**9  # InfluxDB counts them as nanoseconds
ORG_ID = "0000000000000001"  # there is one organization, whatever it is called


class Rule(msgspec.Struct):
    """How long a bucket keeps its data; 0 is for ever."""

    everySeconds: Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX)] = 0  # the protocol's name


class Wanted(msgspec.Struct):
    """A bucket to be made."""

    name: str
    retentionRules: list[Rule] | None = None  # the client for Go sends null


class BucketsApi:
    """See the module docstring."""

    def __init__(self, receiver: Receiver, routes: RouteClient, clock: Clock, config: FrontendConfig) -> None:
        self._receiver = receiver
        self._routes = routes
        self._clock = clock
        self._config = config

    def routes(self) -> list[Route]:
        """As InfluxDB 2 has them."""
        return [
            Route("/api/v2/orgs", self.orgs, methods=["GET"]),
            Route("/api/v2/buckets", self.buckets, methods=["GET", "POST"]),
            Route("/api/v2/buckets/{id}", self.drop, methods=["DELETE"]),
        ]

    async def orgs(self, request: Request) -> Response:
        """The one that a client asks for."""
        return JSONResponse({"orgs": [{"id": ORG_ID, "name": request.query_params.get("org", "metasrv")}]})

    async def buckets(self, request: Request) -> Response:
        """List them all, or the one of a name; or make one."""
        return await self._answered(request, self._make if request.method == "POST" else self._list)

    async def _list(self, request: Request, until_ms: float) -> Response:
        asked = request.query_params
        databases = self._routes.databases().values()
        name = asked.get("name", "")
        found = [_bucket(one, name) for one in databases if not name or _database(name) == one.name]
        found = [one for one in found if asked.get("id", one["id"]) == one["id"]]
        return JSONResponse({"links": {"self": "/api/v2/buckets"}, "buckets": found})  # no `next`: these are all

    async def drop(self, request: Request) -> Response:
        """Drop one with all that is in it."""
        return await self._answered(request, self._drop)

    async def _answered(self, request: Request, work: Any) -> Response:
        try:
            until_ms = self._clock.now_ms() + deadline_of(
                request, self._config.deadline_ms, self._config.deadline_ms_max
            )
            await self._routes.ready(until_ms - self._clock.now_ms())
            answer: Response = await work(request, until_ms)
        except (ClientDisconnect, Gone):
            return Response(status_code=499)
        except Refused as error:
            return _refusal(503 if error.kind in PASSING else 422 if error.kind == "exists" else 404, str(error))
        except MetasrvError as error:
            return _refusal(400 if isinstance(error, BadInput) else 503, str(error))
        return answer

    async def _make(self, request: Request, until_ms: float) -> Response:
        try:
            wanted = msgspec.json.decode(await self._receiver.read(request, BODY_BYTES_MAX, until_ms), type=Wanted)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise BadInput("body", f"it is no bucket: {error}") from error
        rules = wanted.retentionRules or []
        if len(rules) > 1:
            raise BadInput("retentionRules", "a bucket has one time to live: give one rule")
        made = Database(_database(wanted.name), sum(1_000 * rule.everySeconds for rule in rules))
        if made.ttl_ms and _names_a_policy(wanted.name):
            raise BadInput("name", f"all retention policies of {made.name!r} are one bucket here: name it without one")
        left_ms = max(1.0, until_ms - self._clock.now_ms())
        name = new_database(made.name, self._routes.databases())
        await self._routes.create_database(name, ttl_ms=made.ttl_ms, deadline_ms=left_ms)
        return JSONResponse(_bucket(made, wanted.name), 201)

    async def _drop(self, request: Request, until_ms: float) -> Response:
        wanted = request.path_params["id"]
        name = next((name for name in self._routes.databases() if _id(name) == wanted), None)
        if name is None:
            raise Refused("not_found", f"there is no bucket {wanted}; a retention policy cannot be deleted by itself")
        gone = asyncio.create_task(left(request))
        try:
            await check_still_wanted(self._clock, gone, until_ms)
        finally:
            gone.cancel()
        await self._routes.drop_database(name, deadline_ms=max(1.0, until_ms - self._clock.now_ms()))
        return Response(status_code=204)


def _id(name: str) -> str:
    return hashlib.blake2b(name.encode(), digest_size=8).hexdigest()


def _database(bucket: str) -> str:
    """As writes have it: what follows a slash is a retention policy."""
    return bucket.partition("/")[0]


def _names_a_policy(bucket: str) -> bool:
    return bucket.partition("/")[2] not in ("", "autogen")


def _bucket(database: Database, asked: str) -> dict[str, Any]:
    """Who asked for `prod/scratch` gets an id that deletes nothing: it would be all of `prod`."""
    name, rules = database.name, [{"type": "expire", "everySeconds": -(-database.ttl_ms // 1_000)}]
    its_id = _id(asked if _names_a_policy(asked) else name)
    return {"id": its_id, "orgID": ORG_ID, "type": "user", "name": name, "retentionRules": rules}


def _refusal(status: int, words: str) -> Response:
    code = {404: "not found", 422: "conflict", 400: "invalid"}.get(status, "unavailable")
    return JSONResponse({"code": code, "message": words}, status)
