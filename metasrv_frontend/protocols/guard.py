"""Before every HTTP request: who sends it, and whether that user may. What says whether this runs is for everybody."""

import base64
import contextlib
from urllib.parse import parse_qs

from starlette.datastructures import Headers
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from groundwork.client.catalog import USER
from groundwork.core.errors import MetasrvError
from groundwork.runtime.http import let_in
from metasrv_frontend.core.users import ANYBODY, NotAllowed, NotLetIn, User
from metasrv_frontend.users import TooManyTries, Users

FOR_ALL = frozenset({"/health", "/ready", "/ping", "/v1/influxdb/ping", "/v1/influxdb/health"})
# These look at what each statement does: to read may take a POST.
BY_STATEMENT = frozenset({"/v1/sql", "/query", "/v1/influxdb/query"})
READS_BY_POST = frozenset({"/v1/prometheus/read", "/api/v2/query", "/v1/influxdb/api/v2/query"})


class Guard:
    """Passes requests on with their user in `state.user`. Others than GET and HEAD need the right to write."""

    def __init__(self, app: ASGIApp, users: Users) -> None:
        self._app = app
        self._users = users

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Let it through, or refuse it."""
        user = ANYBODY
        if self._users.needed and scope["path"] not in FOR_ALL:
            try:
                user = _allowed(await self._user(scope), scope)
            except (NotLetIn, NotAllowed, TooManyTries) as error:
                await _refusal(error, _writes(scope))(scope, receive, send)
                return
        scope.setdefault("state", {})["user"] = user
        if scope["path"] not in FOR_ALL:
            let_in(scope)
        USER.set(user.name)
        app = self._with_body if user is not ANYBODY and scope["method"] == "POST" else self._app
        await app(scope, receive, send)

    async def _with_body(self, scope: Scope, receive: Receive, send: Send) -> None:
        """A body may come minutes behind its password, so its user counts as he is at its end."""
        refused: list[MetasrvError] = []

        async def checked() -> Message:
            message = await receive()
            if message["type"] == "http.request" and not message.get("more_body"):
                try:
                    scope["state"]["user"] = _allowed(self._users.now(scope["state"]["user"]), scope)
                except (NotLetIn, NotAllowed) as error:
                    refused.append(error)
                    return {"type": "http.disconnect"}
            return message

        async def unless_refused(message: Message) -> None:
            if not refused:
                await send(message)

        await self._app(scope, checked, unless_refused)
        if refused:
            await _refusal(refused[0], _writes(scope))(scope, receive, send)

    async def _user(self, scope: Scope) -> User:
        found = credentials(Headers(scope=scope), scope["query_string"].decode("latin-1"))
        if found is None:
            raise NotLetIn("say who you are: Authorization: Basic, or Token NAME:PASSWORD")
        client = scope.get("client")
        return await self._users.by_password(*found, client[0] if client else "")


def _path(scope: Scope) -> str:
    return str(scope["path"]).removesuffix("\n")  # a route also takes its path with a line end behind it


def _writes(scope: Scope) -> bool:
    return scope["method"] not in ("GET", "HEAD") and _path(scope) not in BY_STATEMENT | READS_BY_POST


def _allowed(user: User, scope: Scope) -> User:
    """The same user. Raises NotAllowed."""
    if _path(scope) not in BY_STATEMENT:
        user.check("w" if _writes(scope) else "r")
    return user


def credentials(headers: Headers, query: str) -> tuple[str, str] | None:
    """Name and password, in any of the forms that clients of InfluxDB and GreptimeDB send."""
    scheme, _, value = (headers.get("x-greptime-auth") or headers.get("authorization", "")).partition(" ")
    if scheme.lower() == "basic":
        try:
            value = base64.b64decode(value + "=" * (-len(value) % 4), validate=True).decode()  # ADBC sends no padding
        except ValueError:
            return None
    elif scheme.lower() in ("token", "bearer"):
        with contextlib.suppress(UnicodeError):  # headers are read as Latin-1, and most clients write UTF-8
            value = value.encode("latin-1").decode()
    else:
        asked = parse_qs(query)
        return (asked["u"][-1], asked["p"][-1]) if "u" in asked and "p" in asked else None
    name, colon, password = value.partition(":")
    return (name, password) if colon else None


def _refusal(error: MetasrvError, writes: bool) -> JSONResponse:
    """In the fields that clients of InfluxDB and GreptimeDB read.

    A password that was not looked at may be right, and agents drop the rows that get a 429.
    """
    later = (503, "unavailable") if writes else (429, "too many requests")
    status, code = {NotLetIn: (401, "unauthorized"), NotAllowed: (403, "forbidden")}.get(type(error), later)
    headers = {"WWW-Authenticate": 'Basic realm="metasrv"'} if status == 401 else {}
    headers |= {"Retry-After": "60"} if isinstance(error, TooManyTries) else {}
    return JSONResponse({"code": code, "message": str(error), "error": str(error)}, status, headers)
