"""Which database a client means."""

import re
from collections.abc import Iterable

from starlette.datastructures import Headers
from starlette.requests import Request

from groundwork.core.errors import BadInput
from groundwork.core.table import DATABASE, NAME_BYTES_MAX
from metasrv_frontend.core.forms import fields_of
from metasrv_frontend.core.session import database_named

_COUNTS = re.compile(rb"(?:db|bucket|precision)=")  # other parameters may come twice: they mean nothing here
_HEADERS = ("database", "x-greptime-db-name", "db", "bucket", "bucket-name")


def meant_as_database(parameters: Iterable[str]) -> list[str]:
    """Those of these names by which a client may have tried to name a database."""
    return [name for name in parameters if name.lower() in ("db", "dbname", "database", "bucket", "bucketid")]


def database_of(request: Request, writes: bool = False) -> str:
    """`db`, or the `bucket` of v2 without a retention policy behind it, or GreptimeDB's header. Raises BadInput."""
    asked = fields_of(b"&".join(filter(_COUNTS.match, request.scope["query_string"].split(b"&"))))
    named = (
        asked.get("db") or asked.get("bucket", "").partition("/")[0] or request.headers.get("x-greptime-db-name", "")
    )
    if writes and not named and (meant := meant_as_database(request.query_params)):
        raise BadInput(min(meant), "it is empty, or not read here, so the rows would go to public: write db=NAME")
    name = database_named(named)
    if len(name.encode()) > NAME_BYTES_MAX:
        raise BadInput("db", f"a name of {len(name.encode())} bytes; at most {NAME_BYTES_MAX}")
    return name


def database_of_call(headers: Headers) -> str:
    """That of a call of Flight, by the first header that names one. Raises BadInput where all of them are empty."""
    sent = [header for header in _HEADERS if header in headers]
    for header in sent:
        if named := headers[header]:
            return named if header == "database" else database_named(named.partition("/")[0])
    if sent:
        raise BadInput(sent[0], "this header is empty: name a database in it, or leave it out for `public`")
    return DATABASE
