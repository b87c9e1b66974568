"""Refusals as PostgreSQL's clients read them: a SQLSTATE of five letters, and the words."""

from groundwork.core.errors import MetasrvError
from metasrv_frontend.core.postgres.messages import BadMessage, report
from metasrv_frontend.core.postgres.safeguards import ReadOnly
from metasrv_frontend.core.postgres.settings import InFailedBlock
from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.users import NotLetIn
from metasrv_frontend.protocols.sql_http import code_of, counted_elsewhere
from metasrv_frontend.selects import Gone
from metasrv_frontend.users import TooManyTries

SQLSTATES = {
    Code.UNKNOWN: "XX000",
    Code.INTERNAL: "XX000",
    Code.UNSUPPORTED: "0A000",
    Code.INVALID_ARGUMENTS: "22023",
    Code.INVALID_SYNTAX: "42601",
    Code.PLAN_QUERY: "42000",
    Code.ENGINE_EXECUTE_QUERY: "22000",
    Code.TABLE_ALREADY_EXISTS: "42P07",
    Code.TABLE_NOT_FOUND: "42P01",
    Code.TABLE_COLUMN_NOT_FOUND: "42703",
    Code.TABLE_COLUMN_EXISTS: "42701",
    Code.DATABASE_NOT_FOUND: "3F000",
    Code.DATABASE_ALREADY_EXISTS: "42P06",
    Code.STORAGE_UNAVAILABLE: "58030",
    Code.RESOURCES_EXHAUSTED: "53000",
    Code.PERMISSION_DENIED: "42501",
}


class TooManyConnections(MetasrvError):
    """As many clients are connected as may."""

    def __init__(self, connections: int) -> None:
        super().__init__(f"{connections} clients are connected (postgres_connections_max): close one")


class SlowLogin(MetasrvError):
    """A client took too long to log in, or the longest of too many."""


class Stopping(MetasrvError):
    """A client logs in or begins a statement, and the frontend is about to end."""

    def __init__(self) -> None:
        super().__init__("this frontend is stopping, so nothing more is run: connect again, to another one")


class NoSuchStatement(MetasrvError):
    """A client names a statement or a portal that it has not made, or has closed."""


class OtherColumns(QueryFailed):
    """A prepared statement has other columns than its client was told."""

    def __init__(self) -> None:
        super().__init__(Code.UNSUPPORTED, "the columns of the statement have changed: prepare it again")


class CopyBroken(MetasrvError):
    """A COPY from a client that was not written to its end."""

    def __init__(self, why: MetasrvError, rows: int) -> None:
        before = f"the {rows:,} rows before these are written" if rows else "no row before these was written"
        super().__init__(f"{_words(why)}; {before}")
        self.why = why


def sqlstate(error: MetasrvError) -> str:
    """What kind of refusal it is."""
    match error:
        case CopyBroken():
            return sqlstate(error.why)
        case BadMessage():
            return "08P01"
        case TooManyConnections():
            return "53300"
        case Stopping():
            return "57P01"
        case NoSuchStatement():
            return "26000"
        case NotLetIn():
            return "28P01"
        case TooManyTries():
            return "28000"
        case InFailedBlock():
            return "25P02"
        case ReadOnly():
            return "25006"
        case Gone() | SlowLogin():
            return "57014"
        case _:
            return SQLSTATES[code_of(error)]


def counted(error: MetasrvError) -> str:
    """Its status in the metrics."""
    if isinstance(error, CopyBroken):
        return counted(error.why)
    return "503" if isinstance(error, TooManyConnections) else counted_elsewhere(error, sqlstate(error))


def refusal(error: MetasrvError, severity: str = "ERROR", also: str = "") -> bytes:
    """The message for a client."""
    # By this name of PostgreSQL's, clients know that they are to prepare the statement again.
    routine = {"R": "RevalidateCachedQuery"} if isinstance(error, OtherColumns) else {}
    return report(b"E", {"S": severity, "V": severity, "C": sqlstate(error), "M": _words(error) + also, **routine})


def warning(words: str) -> bytes:
    """Something that a client should know."""
    return report(b"N", {"S": "WARNING", "V": "WARNING", "C": "01000", "M": words})


def _words(error: MetasrvError) -> str:
    return "the statement was cancelled" if isinstance(error, Gone) else str(error)
