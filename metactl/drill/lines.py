"""Line protocol over HTTP, as InfluxDB 1 and 2 take it, and InfluxQL to read it back. Also what this program speaks."""

import base64
import http.client
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import parse_qs, quote, unquote, urlencode, urlsplit

import msgspec

from groundwork.core.errors import BadInput
from metactl.drill.clients import RefusedForGood, Unanswered
from metactl.drill.inputs import to_line
from metactl.drill.ledger import Row

CLIENT_TIMEOUT_S = 60.0  # above the frontend's own deadline: it is the frontend that gives up, and says so
OWN_DATABASE = "drill"
SAID_CHARS_MAX = 500
SLICE_NS = 10**9  # the shortest time that is read by itself
FOR_NOW = (http.client.REQUEST_TIMEOUT, http.client.TOO_MANY_REQUESTS)
_HOST = re.compile(r"(?:[^:]+|\[.+\])(?::\d{1,5})?")


class _Series(msgspec.Struct):
    values: list[tuple[int, str, str | None, int, int | None]]
    partial: bool = False  # cut off at max-row-limit of InfluxDB 1


class _Result(msgspec.Struct):
    series: list[_Series] = []
    error: str = ""


class _Answer(msgspec.Struct):
    results: list[_Result]


@dataclass(frozen=True)
class LineProtocol:
    """One table behind any of these addresses (HOST:PORT). Without more it is that of a frontend of this program."""

    addresses: Sequence[str]
    table: str
    write_path: str = "/api/v2/write?bucket=public&precision=ns"
    query_path: str = "/query"
    database: str = "public"
    headers: Mapping[str, str] = field(default_factory=dict)
    encrypted: bool = False
    timeout_s: float = CLIENT_TIMEOUT_S

    @property
    def said(self) -> str:
        return f"{', '.join(self.addresses)}, database {self.database}"

    def prepare(self) -> None:
        """A table is made by its first write; a database that nobody named has to be made for InfluxDB 1."""
        if self.database == OWN_DATABASE:
            connection = self.connect(0)
            connection.query(f'CREATE DATABASE "{OWN_DATABASE}"')
            connection.close()

    def connect(self, number: int) -> "LineConnection":
        return LineConnection(self, number)


class LineConnection:
    """A client of it. Whoever does not answer, or refuses for now, is left for the next address."""

    def __init__(self, to: LineProtocol, prefer: int) -> None:
        kind = http.client.HTTPSConnection if to.encrypted else http.client.HTTPConnection
        self._connections = [kind(address, timeout=to.timeout_s) for address in to.addresses]
        self._turn = prefer
        self._to = to

    def write(self, rows: Sequence[Row]) -> None:
        self._post(self._to.write_path, "\n".join(to_line(self._to.table, row) for row in rows).encode())

    def read(self, began_ns: int, ended_ns: int) -> Iterator[Row]:
        columns = 'SELECT "path", "suffix", "size", "cpu_ms" FROM'
        asked = f'{columns} "{self._to.table}" WHERE time >= {began_ns} AND time < {ended_ns}'
        found = self.query(asked)
        if any(series.partial for series in found):
            if ended_ns - began_ns <= SLICE_NS:
                raise RefusedForGood(f"{asked!r}: the answer is cut off: raise max-row-limit")
            middle_ns = began_ns + max(1, (ended_ns - began_ns) // SLICE_NS // 2) * SLICE_NS
            yield from self.read(began_ns, middle_ns)
            yield from self.read(middle_ns, ended_ns)
            return
        for series in found:
            for time_ns, path, suffix, size, cpu_ms in series.values:
                yield Row(path, suffix or "", time_ns, size, cpu_ms)

    def query(self, statement: str) -> list[_Series]:
        """The series of one statement of InfluxQL."""
        form = urlencode({"db": self._to.database, "epoch": "ns", "q": statement}).encode()
        said = self._post(self._to.query_path, form, {"Content-Type": "application/x-www-form-urlencoded"})
        try:
            (result,) = msgspec.json.decode(said, type=_Answer).results
        except (msgspec.DecodeError, ValueError) as error:
            raise RefusedForGood(f"{statement!r}: not an answer of InfluxQL: {_text(said)}") from error
        if result.error and "database not found" not in result.error:  # then all rows are missing
            raise Unanswered(f"{statement!r}: {result.error}")
        return result.series

    def _post(self, path: str, body: bytes, headers: Mapping[str, str] | None = None) -> bytes:
        connection = self._connections[self._turn % len(self._connections)]
        try:
            connection.request("POST", path, body, {**self._to.headers, **(headers or {})})
            with connection.getresponse() as answer:
                status, said = answer.status, answer.read()
        except (http.client.HTTPException, OSError) as error:
            connection.close()  # the next request opens it again
            self._turn += 1
            raise Unanswered(f"{connection.host}:{connection.port}: {type(error).__name__} {error}") from error
        redirect = http.client.MULTIPLE_CHOICES <= status < http.client.BAD_REQUEST
        if redirect or status in FOR_NOW or status >= http.client.INTERNAL_SERVER_ERROR:
            self._turn += 1
            raise Unanswered(f"{connection.host}:{connection.port}: status {status} {_text(said)}")
        if status >= http.client.BAD_REQUEST:
            raise RefusedForGood(f"{connection.host}:{connection.port}: status {status} {_text(said)}")
        return said

    def close(self) -> None:
        for connection in self._connections:
            connection.close()


def _text(said: bytes) -> str:
    return said[:SAID_CHARS_MAX].decode(errors="replace")


def at_url(url: str, table: str, timeout_s: float) -> LineProtocol:
    """What http://[USER:PASSWORD@]HOST:PORT[,HOST:PORT][/PATH][?...] means. Raises BadInput."""
    wrong = BadInput("--target", "an HTTP address is http://HOST:PORT[,HOST:PORT], with ?db=NAME for InfluxDB 1, or "
                     "?bucket=NAME&org=NAME&token=TOKEN for InfluxDB 2")  # fmt: skip
    try:
        parts = urlsplit(url)
    except ValueError:
        raise wrong from None  # that error may have a part of the password
    user, _, hosts = parts.netloc.rpartition("@")
    given = {name: values[-1] for name, values in parse_qs(parts.query).items()}
    unknown = given.keys() - {"db", "bucket", "org", "token"}
    if not all(map(_HOST.fullmatch, hosts.split(","))) or unknown or {"db", "bucket"} <= given.keys():
        raise wrong
    if "@" in parts.path or not (token := given.get("token", "")).isprintable() or not token.isascii():
        raise wrong
    headers = {}
    if "token" in given:
        headers["Authorization"] = f"Token {token}"
    elif user:
        headers["Authorization"] = f"Basic {base64.b64encode(unquote(user).encode()).decode()}"
    base = parts.path.rstrip("/")
    database = given.get("db") or given.get("bucket") or OWN_DATABASE
    write_path = f"{base}/write?db={quote(database)}"
    if "bucket" in given:
        write_path = f"{base}/api/v2/write?bucket={quote(database)}&org={quote(given.get('org', ''))}&precision=ns"
    return LineProtocol(hosts.split(","), table, write_path, f"{base}/query", database, headers,
                        parts.scheme == "https", timeout_s)  # fmt: skip
