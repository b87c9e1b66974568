"""What a PostgreSQL connection keeps between messages: prepared statements, portals, and the columns it has told."""

from collections.abc import Iterable
from typing import NamedTuple

import pyarrow as pa

from groundwork.core.errors import BadInput
from metasrv_frontend.core.postgres.messages import BadMessage, Bind, Parse
from metasrv_frontend.core.postgres.rows import columns_of
from metasrv_frontend.core.postgres.settings import Done
from metasrv_frontend.protocols.postgres_errors import NoSuchStatement
from metasrv_frontend.protocols.postgres_outcomes import Outcome

KEPT_MAX = 1_000  # statements of one connection, and as many portals
KEPT_BYTES_MAX = 16 << 20  # their text, with the values
TYPE_BYTES = 4  # what the type of a parameter takes in memory
FORMAT_BYTES = 40  # and the format of a column, at most
COLUMN_BYTES = 200  # and a column that the client was told of


class Described(NamedTuple):
    """A statement as it was asked about, and the columns that its client was told: by these it reads all later rows."""

    sql: str
    schema: pa.Schema | None

    def is_like(self, schema: pa.Schema | None) -> bool:
        """Whether a client would be told the same of these columns."""
        return self.schema is None or (schema is not None and columns_of(schema) == columns_of(self.schema))


class Portal:
    """A statement with its values."""

    def __init__(self, statement: Parse, sql: str, formats: tuple[int, ...], described: Described | None) -> None:
        self.statement = statement
        self.described = described  # None: the client was told of no columns
        self.sql = sql
        self.formats = formats
        self.outcome: Outcome | None = None

    def close(self) -> None:
        """Let go of its rows."""
        if self.outcome is not None:
            self.outcome.close()


class Kept:
    """Those of one connection, each by its name."""

    def __init__(self) -> None:
        self.statements: dict[str, Parse] = {}
        self.described: dict[str, Described] = {}  # of those statements
        self.portals: dict[str, Portal] = {}

    def check_room(self, count: int, size: int) -> None:
        """Raise BadInput unless there is room for one of this size, beside `count` others of its kind."""
        named = (self.statements, self.described, self.portals)
        texts = sum(len(name) + len(one.sql) for kept in named for name, one in kept.items())
        typed = (*self.statements.values(), *(portal.statement for portal in self.portals.values()))
        held = texts + TYPE_BYTES * sum(len(statement.types) for statement in typed)
        held += COLUMN_BYTES * sum(map(len, self._schemas()))
        for portal in self.portals.values():
            held += FORMAT_BYTES * len(portal.formats)
            if self.statements.get(portal.statement.name) is not portal.statement:  # only the portal keeps it
                held += len(portal.statement.name) + len(portal.statement.sql)
        if count >= KEPT_MAX or held + size > KEPT_BYTES_MAX:
            raise BadInput("statement", f"a connection keeps at most {KEPT_MAX} statements, of {KEPT_BYTES_MAX} bytes")

    def _schemas(self) -> Iterable[pa.Schema]:
        """The columns that are kept, each list of them once."""
        told = (*self.described.values(), *(portal.described for portal in self.portals.values()))
        return {id(one.schema): one.schema for one in told if one and one.schema is not None}.values()

    def told(self, sql: str, schema: pa.Schema | None) -> Described:
        """What is kept of the columns of a statement. Many have the same, and share them."""
        if schema is not None:
            schema = next((one for one in self._schemas() if one.equals(schema, check_metadata=True)), schema)
        return Described(sql, schema)

    def keep(self, parse: Parse) -> None:
        """Keep a statement, in place of one with the same name. Raises BadInput."""
        self.check_room(len(self.statements), len(parse.sql))
        self.statements[parse.name] = parse
        self.described.pop(parse.name, None)

    def bind(self, bind: Bind, sql: str) -> None:
        """Keep a portal, in place of one with the same name. `sql` has its values. Raises BadInput, BadMessage."""
        if len(self.portals) >= KEPT_MAX:
            raise BadMessage(f"a connection has at most {KEPT_MAX} portals")
        self.check_room(len(self.portals), len(sql))
        self.forget("P", bind.portal)
        statement, described = self.statement(bind.statement), self.described.get(bind.statement)
        self.portals[bind.portal] = Portal(statement, sql, bind.result_formats, described)

    def statement(self, name: str) -> Parse:
        """Raises NoSuchStatement."""
        if name not in self.statements:
            raise NoSuchStatement(f"there is no prepared statement {name!r}")
        return self.statements[name]

    def portal(self, name: str) -> Portal:
        """Raises NoSuchStatement."""
        if name not in self.portals:
            raise NoSuchStatement(f"there is no portal {name!r}")
        return self.portals[name]

    def note_columns(self, portal: Portal, schema: pa.Schema | None) -> None:
        """The client is told these columns of a portal. JDBC reads later portals of its statement by them, too."""
        portal.described = self.told(portal.sql, schema)
        if schema is not None and self.statements.get(portal.statement.name) is portal.statement:
            self.described[portal.statement.name] = portal.described

    def forget(self, kind: str, name: str) -> None:
        """Let go of a statement ("S") or a portal ("P"), if there is one of that name."""
        if kind == "S":
            self.statements.pop(name, None)
            self.described.pop(name, None)
        elif name in self.portals:
            self.portals.pop(name).close()

    def clean(self, done: Done) -> None:
        """Let go of what DEALLOCATE, DISCARD or CLOSE names. Raises NoSuchStatement."""
        if done.forgets:
            self.forget("S", self.statement(done.forgets).name)
        if done.tag in ("DEALLOCATE ALL", "DISCARD ALL"):
            for name in self.statements.keys() - {""}:
                self.forget("S", name)
        if done.tag == "CLOSE CURSOR ALL":
            self.close_portals()

    def close_portals(self) -> None:
        """Let go of all of them."""
        while self.portals:
            self.portals.popitem()[1].close()
