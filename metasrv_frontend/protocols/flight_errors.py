"""Refusals as the statuses of gRPC, for clients of Flight SQL."""

import grpc

from groundwork.core.errors import MetasrvError
from metasrv_frontend.bodies import TooSlow
from metasrv_frontend.core.results import Code
from metasrv_frontend.core.users import NotAllowed, NotLetIn
from metasrv_frontend.protocols.sql_http import code_of, counted_elsewhere
from metasrv_frontend.users import TooManyTries

EARLY_S = 1.0  # a deadline ends a little sooner for the client than here
STATUSES = {
    Code.UNSUPPORTED: grpc.StatusCode.UNIMPLEMENTED,
    Code.INTERNAL: grpc.StatusCode.INTERNAL,
    Code.TABLE_COLUMN_EXISTS: grpc.StatusCode.ALREADY_EXISTS,
    Code.TABLE_ALREADY_EXISTS: grpc.StatusCode.ALREADY_EXISTS,
    Code.DATABASE_ALREADY_EXISTS: grpc.StatusCode.ALREADY_EXISTS,
    Code.TABLE_NOT_FOUND: grpc.StatusCode.NOT_FOUND,
    Code.DATABASE_NOT_FOUND: grpc.StatusCode.NOT_FOUND,
    Code.STORAGE_UNAVAILABLE: grpc.StatusCode.UNAVAILABLE,
    Code.RESOURCES_EXHAUSTED: grpc.StatusCode.RESOURCE_EXHAUSTED,
}


class TooManyCalls(MetasrvError):
    """As many calls are under way as may be."""

    def __init__(self, calls: int) -> None:
        super().__init__(f"{calls} calls are under way (flight_calls_max); ask again")


def status_of(error: MetasrvError) -> grpc.StatusCode:
    """The one that a call ends with."""
    match error:
        case NotLetIn():
            return grpc.StatusCode.UNAUTHENTICATED
        case NotAllowed():
            return grpc.StatusCode.PERMISSION_DENIED
        case TooSlow():
            return grpc.StatusCode.DEADLINE_EXCEEDED
        case TooManyTries() | TooManyCalls():
            return grpc.StatusCode.RESOURCE_EXHAUSTED
        case _:
            return STATUSES.get(code_of(error), grpc.StatusCode.INVALID_ARGUMENT)


def counted(error: MetasrvError) -> str:
    """Its status in the metrics."""
    return "503" if isinstance(error, TooManyCalls) else counted_elsewhere(error, status_of(error).name)


def status_of_cancelled(left_s: float | None) -> grpc.StatusCode:
    """What the client of a cancelled call has seen. gRPC does not tell whether its deadline was the reason."""
    is_late = left_s is not None and left_s < EARLY_S
    return grpc.StatusCode.DEADLINE_EXCEEDED if is_late else grpc.StatusCode.CANCELLED
