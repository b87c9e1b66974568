"""Which database a client means."""

from starlette.requests import Request

from groundwork.core.errors import BadInput
from groundwork.core.table import NAME_BYTES_MAX
from metasrv_frontend.core.forms import fields_of
from metasrv_frontend.core.session import database_named


def database_of(request: Request) -> str:
    """`db`, or the `bucket` of v2 without a retention policy behind it, or GreptimeDB's header. Raises BadInput."""
    asked = fields_of(request.scope["query_string"])
    named = (
        asked.get("db") or asked.get("bucket", "").partition("/")[0] or request.headers.get("x-greptime-db-name", "")
    )
    name = database_named(named)
    if len(name.encode()) > NAME_BYTES_MAX:
        raise BadInput("db", f"a name of {len(name.encode())} bytes; at most {NAME_BYTES_MAX}")
    return name
