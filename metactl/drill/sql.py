"""SQL over HTTP at a frontend: POST /v1/sql with the form field `sql`."""

import ssl
from collections.abc import Iterator
from typing import Any

import httpx
import msgspec

from groundwork.core.errors import MetasrvError
from metactl.drill.ledger import Row

DEADLINE_S = 60.0
ANSWER_S = 5.0  # behind a deadline, in which the frontend can say why it gave up
_NO_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # else each call reads the authorities of the machine: 80 ms


class SqlFailed(MetasrvError):
    """The frontend answered a statement with an error."""


def run_sql(frontend: str, statement: str, deadline_s: float | None = None) -> list[list[Any]]:
    """The rows of a query, or none for a statement that has no rows. Raises SqlFailed, which quotes the answer."""
    headers = {"x-deadline-ms": f"{deadline_s * 1000:.0f}"} if deadline_s else {}
    url, timeout_s = f"http://{frontend}/v1/sql", deadline_s + ANSWER_S if deadline_s else DEADLINE_S
    try:
        answer = httpx.post(
            url, data={"sql": statement}, headers=headers, timeout=timeout_s, verify=_NO_TLS, trust_env=False
        )  # not by way of a proxy: the writes of a drill take none either
    except httpx.HTTPError as error:
        raise SqlFailed(f"{statement[:80]!r}: {type(error).__name__} {error}") from error
    if answer.status_code != 200:
        raise SqlFailed(f"{statement[:80]!r}: status {answer.status_code} {answer.text[:500]}")
    output = msgspec.json.decode(answer.content).get("output", [])
    return [row for part in output for row in part.get("records", {}).get("rows", [])]


def read_back(frontend: str, table: str, deadline_s: float | None = None) -> Iterator[Row]:
    """Every row of the drill's table. Without a deadline it is the frontend's own."""
    statement = f"SELECT path, suffix, greptime_timestamp, size, cpu_ms FROM {table}"  # noqa: S608 - our own name
    for path, suffix, time_ns, size, cpu_ms in run_sql(frontend, statement, deadline_s):
        yield Row(path, suffix or "", time_ns, size, cpu_ms)
