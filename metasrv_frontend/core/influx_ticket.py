"""The ticket with which a client of InfluxDB 3 asks over Arrow Flight. It is JSON, and read on the event loop."""

import msgspec

from groundwork.core.errors import BadInput
from metasrv_frontend.core.sql.errors import Unsupported


class _Ticket(msgspec.Struct):
    """Only these strings are decoded. Everything else is skipped, so deep nesting costs no extra time."""

    sql_query: str
    database: str
    query_type: str = "sql"
    params: msgspec.Raw = msgspec.Raw(b"null")


def read_influx_ticket(ticket: bytes) -> tuple[str, str]:
    """The database and the query. Raises BadInput, Unsupported."""
    try:
        asked = msgspec.json.decode(ticket, type=_Ticket)
    except (ValueError, RecursionError) as error:
        raise BadInput("ticket", f"it needs sql_query and database as texts: {error}") from error
    if asked.query_type != "sql" or bytes(asked.params).translate(None, b" \t\r\n") not in (b"null", b"{}", b"[]"):
        raise Unsupported("a query of InfluxDB 3 in another language than SQL, or with parameters,")
    return asked.database, asked.sql_query
