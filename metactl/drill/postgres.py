"""A database that speaks as PostgreSQL does, by psycopg; which host of several takes writes is left to its URL."""

import datetime
import os
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from groundwork.core.errors import BadInput
from metactl.drill.clients import RefusedForGood, Unanswered
from metactl.drill.ledger import Row

EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
MICROSECOND = datetime.timedelta(microseconds=1)
TABLE_DEADLINE_S = 60.0  # a cluster may have much to do for a new table
REPLACE = " ON CONFLICT (path, suffix, at) DO UPDATE SET size = excluded.size, cpu_ms = excluded.cpu_ms"
NO_URL = "not a connection string of PostgreSQL; in a password write %25 for %, %40 for @, %2F for /"
FOR_GOOD = (psycopg.ProgrammingError, psycopg.DataError, psycopg.IntegrityError, psycopg.NotSupportedError)


@dataclass(frozen=True)
class Postgres:
    """One table behind a connection string. Raises BadInput for one that cannot be read."""

    url: str
    table: str
    timeout_s: float

    @property
    def said(self) -> str:
        try:
            parts = conninfo_to_dict(self.url)
        except psycopg.ProgrammingError:  # which quotes it, with its password
            raise BadInput("--target", NO_URL) from None
        ports = str(parts.get("port", "")).replace(",", "")
        if "@" in f"{parts.get('host')}{parts.get('dbname')}" or (ports and not ports.isdigit()):
            raise BadInput("--target", NO_URL)
        return f"{parts.get('host', 'this machine')}:{parts.get('port', 5432)}, database {parts.get('dbname', '')}"

    def prepare(self) -> None:
        connection = replace(self, timeout_s=max(self.timeout_s, TABLE_DEADLINE_S)).connect(0)
        columns = "path TEXT NOT NULL, suffix TEXT NOT NULL, at TIMESTAMPTZ NOT NULL, size BIGINT, cpu_ms BIGINT"
        connection.run(f"CREATE TABLE IF NOT EXISTS {self.table} ({columns}, PRIMARY KEY (path, suffix, at))")
        connection.close()

    def connect(self, _number: int) -> "PostgresConnection":
        return PostgresConnection(self)


class PostgresConnection:
    """A client of it; connects at its first statement, and again after a failure."""

    def __init__(self, to: Postgres) -> None:
        self._to = to
        self._connection: psycopg.Connection[Any] | None = None
        self._replace = REPLACE

    def write(self, rows: Sequence[Row]) -> None:
        into = f"INSERT INTO {self._to.table} (path, suffix, at, size, cpu_ms) VALUES "  # noqa: S608 - our own name
        into += ", ".join(["(%s, %s, %s, %s, %s)"] * len(rows))
        values = [v for r in rows for v in (r.path, r.suffix, _at(r.time_ns), r.size, r.cpu_ms)]
        try:
            self.run(into + self._replace, values)
        except RefusedForGood as refused:
            if not self._replace or not isinstance(refused.__cause__, psycopg.errors.FeatureNotSupported):
                raise
            self._replace = ""  # a time series database replaces a row of the same key anyway
            self.run(into, values)

    def read(self, began_ns: int, ended_ns: int) -> Iterator[Row]:
        asked = f"SELECT path, suffix, at, size, cpu_ms FROM {self._to.table} WHERE at >= %s AND at < %s"  # noqa: S608 - our own name
        try:
            found = self.run(asked, [_at(began_ns), _at(ended_ns)])
        except RefusedForGood as refused:
            if not isinstance(refused.__cause__, psycopg.errors.UndefinedTable):
                raise
            found = []  # all rows are missing
        for path, suffix, at, size, cpu_ms in found:
            at = at if at.tzinfo else at.replace(tzinfo=datetime.UTC)
            yield Row(path, suffix, (at - EPOCH) // MICROSECOND * 1_000, size, cpu_ms)

    def run(self, statement: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        """The rows of a statement, none where it has none."""
        try:
            if self._connection is None:
                given: dict[str, Any] = conninfo_to_dict(self._to.url)
                if "," in given.get("host", ""):  # else libpq takes the first that answers, also a standby
                    given.setdefault("target_session_attrs", "read-write")
                given["connect_timeout"] = max(2, round(self._to.timeout_s))
                self._connection = psycopg.connect(**given, autocommit=True, cursor_factory=psycopg.ClientCursor)
            with _hung_up(self._connection, self._to.timeout_s):
                cursor = self._connection.execute(statement, values or None)
                return cursor.fetchall() if cursor.description else []
        except FOR_GOOD as error:
            raise RefusedForGood(f"{self._to.said}: {error}") from error
        except psycopg.Error as error:  # also a standby that takes no writes: the next connection may find the primary
            self.close()
            raise Unanswered(f"{self._to.said}: {error}") from error

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


@contextmanager
def _hung_up(connection: "psycopg.Connection[Any]", after_s: float) -> Iterator[None]:
    """Hang up on a server that says nothing for so long: psycopg itself would wait for ever."""
    with socket.socket(fileno=os.dup(connection.fileno())) as line:
        timer = threading.Timer(after_s, _shut, [line])
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()


def _shut(line: socket.socket) -> None:
    with suppress(OSError):  # the server was faster
        line.shutdown(socket.SHUT_RDWR)


def _at(time_ns: int) -> datetime.datetime:
    return EPOCH + time_ns // 1_000 * MICROSECOND
