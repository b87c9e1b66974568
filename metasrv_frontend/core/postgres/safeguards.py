"""Changes that are refused, since a client of PostgreSQL believes that they cannot happen."""

from groundwork.core.table import DATABASE
from metasrv_frontend.core.postgres.settings import Settings
from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.sql.statements import CopyOut, Parsed, changed_by
from metasrv_frontend.core.sql.text import READS, Statement


class ReadOnly(QueryFailed):
    """A change by a client that has said that it only reads."""

    def __init__(self, verb: str) -> None:
        cure = "BEGIN READ WRITE, or SET default_transaction_read_only = off"
        super().__init__(Code.PERMISSION_DENIED, f"cannot execute {verb} in a read-only transaction: {cure}")


def may_be_unsafe(statement: Statement, settings: Settings) -> bool:
    """Whether it has to be parsed for check_safe()."""
    if statement.verb in READS:
        return False
    return settings.read_only or (settings.database != DATABASE and DATABASE in (settings.schema, *statement.names()))


def check_safe(verb: str, change: Parsed, settings: Settings) -> None:
    """Raises QueryFailed. To a client of another database `public` is a schema of that one. Here it is other data."""
    if settings.read_only and not isinstance(change, CopyOut):
        raise ReadOnly(verb)
    databases = {name.database or settings.schema for name in changed_by(change)}
    if settings.database != DATABASE and DATABASE in databases:
        said = f"{DATABASE} is another database here, and no schema of {settings.database!r}, so nothing was changed"
        raise QueryFailed(Code.INVALID_ARGUMENTS, f"{said}: leave out `{DATABASE}`, or connect to it")
